//! Judges the reviews of a use: who made them, and whether they can be read.

use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::Role;

use super::Judge;
use crate::mandate::approvals::duties::{Author, Standing, deciders};
use crate::mandate::due::is_in_order;
use crate::mandate::judgement::Answer::{No, NotEvidenced, Yes};
use crate::mandate::judgement::Question::{Authorised, WithinBounds};
use crate::mandate::judgement::{Finding, Question};
use crate::mandate::reading::Reading;
use crate::mandate::uses::ModelUse;
use crate::review::{self, Review};
use crate::schema::field;
use crate::view::{Record, Revision};

impl<'a> Judge<'a> {
    /// Checks that each reviewer held the role, if the tenant had reserved it.
    pub(super) fn check_review_roles(&mut self, record: Record<'a>, cites: &[Seq]) {
        for review in self.reviews_after(record) {
            if self.review_standing(review, record) == Standing::Unentitled {
                let actor = &review.entry.actor;
                let reason = format!("`{actor}` recorded a review without the role `review`");
                self.add(Authorised, No, review, cites, reason);
            }
        }
    }

    fn review_standing(&self, review: Record<'_>, model_use: Record<'_>) -> Standing {
        if self.revision < Revision::V3 {
            return Standing::Independent;
        }
        let author = Author::of(review);
        self.approvals
            .standing(author, Role::Review, &deciders(model_use))
    }

    /// Withholds the "yes" for a required review that only the decider or an ingester has supplied.
    /// `suffices` tells whether some of the reviews meet the requirement.
    pub(super) fn check_independent_review(
        &mut self,
        question: Question,
        record: Record<'a>,
        suffices: impl Fn(Vec<Record<'a>>) -> bool,
    ) {
        let mut independent = Vec::new();
        let mut other = None;
        for review in self.reviews_after(record) {
            match self.review_standing(review, record) {
                Standing::Independent if is_unreadable(review) => {}
                Standing::Independent => independent.push(review),
                standing => other = other.or(Some((review, standing))),
            }
        }

        if let Some((review, standing)) = other
            && !suffices(independent)
        {
            let reason = standing.explain("the review", &review.entry.actor);
            let mut finding = Finding::new(question, Yes, record, &[review.entry.seq], reason);
            finding.set_as_stated();
            self.push(finding);
        }
    }

    /// Judges a decision that says of itself that it needs a review.
    pub(super) fn check_own_review(&mut self, model_use: &ModelUse<'a>) {
        let record = model_use.record;
        let mut is_requested = review::is_requested(record);
        let mut is_stated = Review::stated_in(record).is_some();
        if self.revision < Revision::V3 {
            is_requested = record.get(field::REVIEW_REQUIRED) == Some(true);
            is_stated = record.get(field::REVIEWED) == Some(true);
        }
        if !is_requested {
            return;
        }

        let reading = self.reading;
        let is_valid = |review: Record<'a>| is_in_order(review, record, reading);
        if self.reviews_after(record).any(is_valid) {
            self.check_readable_review(WithinBounds, record);
            // Without a mandate the answer is open already.
            if model_use.terms().is_some() {
                let suffices = |reviews: Vec<Record<'a>>| reviews.into_iter().any(is_valid);
                self.check_independent_review(WithinBounds, record, suffices);
            }
        } else if !is_stated {
            let reason = "the decision awaits human review";
            self.add(WithinBounds, NotEvidenced, record, &[], reason);
        } else if self.reading != Reading::V1 {
            let reason = "the decision says that it was reviewed, but no review is recorded";
            let mut finding = Finding::new(WithinBounds, Yes, record, &[], reason.to_owned());
            finding.set_as_stated();
            self.push(finding);
        }
    }

    /// Withholds the "yes" for a required review if its action, such as `skipped` under a custom
    /// schema, may mean that nobody looked.
    pub(super) fn check_readable_review(&mut self, question: Question, record: Record<'a>) {
        if self.revision >= Revision::V3 && self.reviews_after(record).all(is_unreadable) {
            let reason = "the review states an unknown action";
            self.add(question, NotEvidenced, record, &[], reason);
        }
    }
}

fn is_unreadable(review: Record<'_>) -> bool {
    review.has(field::REVIEW_ACTION) && review.get(field::REVIEW_ACTION).is_none()
}
