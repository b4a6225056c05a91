//! Judges the reviews of a use: who made them, and whether they can be read.

use std::collections::BTreeMap;

use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::Role;

use super::Judge;
use crate::case::review;
use crate::judge::mandate::approvals::Event;
use crate::judge::mandate::approvals::duties::{Author, Standing, deciders};
use crate::judge::mandate::due::is_in_order;
use crate::judge::mandate::evidence::is_unreadable;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced, Yes};
use crate::judge::mandate::judgement::Question::{Authorised, WithinBounds};
use crate::judge::mandate::judgement::{Finding, Question};
use crate::judge::mandate::reading::Reading;
use crate::judge::mandate::uses::ModelUse;
use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

/// A rule on who may review.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReviewerRule<'a> {
    Role,
    /// The authority that the use states.
    Authority(Option<&'a str>),
}

/// Lets uses under the same terms share one check of the reviewers.
#[derive(Default)]
pub(super) struct ReviewerChecks<'a> {
    /// By rule and approval, the objections to any of the case's reviews.
    objections: BTreeMap<(ReviewerRule<'a>, Seq), Vec<Finding>>,
    /// The approval and the use for which some were last due.
    last: BTreeMap<(ReviewerRule<'a>, Option<Seq>), (Seq, Seq)>,
}

impl<'a> Judge<'a> {
    /// Returns the reviews that decide whether a use had one within `hours`, and by whom.
    pub(super) fn reviews_after(&self, record: Record<'_>, hours: Option<u32>) -> Vec<Record<'a>> {
        let kind = RecordKind::Review.name();
        let mut reviews = self
            .index
            .evidence
            .for_use(kind, record, hours, self.reading);
        reviews.retain(|review| review.entry.seq > record.entry.seq);
        reviews
    }

    /// Checks that each reviewer held the role, if the tenant had reserved it.
    pub(super) fn check_review_roles(&mut self, record: Record<'a>, approval: Seq) {
        let approvals = self.approvals;
        self.check_reviewers(record, approval, ReviewerRule::Role, |review| {
            let actor = &review.entry.actor;
            let standing = approvals.standing(Author::of(review), Role::Review, &[]);
            (standing == Standing::Unentitled)
                .then(|| format!("`{actor}` recorded a review without the role `review`"))
        });
    }

    /// Objects to each review after a use for which `objection` gives a reason. That may depend
    /// only on the review, the approval and the rule.
    pub(super) fn check_reviewers(
        &mut self,
        record: Record<'a>,
        approval: Seq,
        rule: ReviewerRule<'a>,
        objection: impl Fn(Record<'a>) -> Option<String>,
    ) {
        let records = self.records;
        let checks = &mut self.reviewer_checks;
        let objections = checks
            .objections
            .entry((rule, approval))
            .or_insert_with(|| {
                let mut findings = Vec::new();
                for review in records
                    .iter()
                    .filter(|other| other.is_a(RecordKind::Review))
                {
                    if let Some(reason) = objection(*review) {
                        findings.push(Finding::new(Authorised, No, *review, &[approval], reason));
                    }
                }
                findings
            });
        if objections.is_empty() {
            return;
        }

        // An earlier use has raised them all. But reports before revision 3 repeat them whenever
        // another approval has come between.
        let seq = record.entry.seq;
        let scope = self
            .revision
            .has(Rule::ReviewerObjectionsOnce)
            .then_some(approval);
        let last = checks.last.insert((rule, scope), (approval, seq));
        if last.is_some_and(|(terms, model_use)| terms == approval && model_use < seq) {
            return;
        }

        let mut raised = objections.clone();
        raised.retain(|finding| finding.entry > seq);
        for finding in raised {
            self.push(finding);
        }
    }

    fn review_standing(&self, review: Record<'_>, model_use: Record<'_>) -> Standing {
        if !self.revision.has(Rule::SeparateDuties) {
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
        hours: Option<u32>,
        suffices: impl Fn(Vec<Record<'a>>) -> bool,
    ) {
        let mut independent = Vec::new();
        let mut other = None;
        for review in self.reviews_after(record, hours) {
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
        let mut is_stated = model_use.states_review;
        if !self.revision.has(Rule::ReviewsAreRead) {
            is_requested = record.get(field::REVIEW_REQUIRED) == Some(true);
            is_stated = record.get(field::REVIEWED) == Some(true);
        }
        if !is_requested {
            return;
        }

        let record = model_use.first;
        let reading = self.reading;
        let is_valid = |review: Record<'a>| is_in_order(review, record, reading);
        if self.reviews_after(record, None).into_iter().any(is_valid) {
            self.check_readable_review(WithinBounds, record);
            // Without known terms the answer is open already.
            if model_use.approval.is_some_and(Event::has_known_terms) {
                let suffices = |reviews: Vec<Record<'a>>| reviews.into_iter().any(is_valid);
                self.check_independent_review(WithinBounds, record, None, suffices);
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
        let reviews = self.reviews_after(record, None);
        if self.revision.has(Rule::ReviewsAreRead) && reviews.into_iter().all(is_unreadable) {
            let reason = "the review states an unknown action";
            self.add(question, NotEvidenced, record, &[], reason);
        }
    }
}
