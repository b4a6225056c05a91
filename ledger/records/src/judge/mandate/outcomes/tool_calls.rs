//! Judges the tools that ran after a reviewer had set a model's result aside.
//!
//! An agent acts through its tools, so it can ignore a reviewer without recording any outcome.

use candor_ledger::ids::Seq;

use super::describe;
use crate::case::review::{Review, ReviewAction};
use crate::judge::mandate::interpretation::Interpretation;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Finding;
use crate::judge::mandate::judgement::Question::WithinBounds;
use crate::record::schema::{Status, field};
use crate::record::view::{Record, is_not_after};
use crate::value::label::Label;

#[derive(Default)]
pub(super) struct ToolCalls {
    /// The objections that nothing ends.
    violations: Vec<Finding>,
    /// The objections to tools of unknown meaning.
    unexplained: Vec<Finding>,
    /// The review that an outcome or a tool has carried out.
    obeyed: Option<Seq>,
}

impl ToolCalls {
    /// Takes in a call that was made while this review said which result stands.
    pub(super) fn add(
        &mut self,
        call: Record<'_>,
        review: &Review<'_>,
        interpretation: Interpretation<'_>,
    ) {
        // A chat has no decision that names a result, but its answer can be overridden too.
        let set_aside = review.before.as_ref();
        let result = review.result();
        let is_unchanged = set_aside.is_some() && result.as_ref() == set_aside;
        let has_run = call.get(field::STATUS) != Some(Status::Refused);
        if !has_run || !review.is_override() || is_unchanged {
            return;
        }

        let name = Label::new(call.get(field::TOOL).unwrap_or_default());
        let carries_out = |result: &Label<'_>| interpretation.carries_out(&name, result);
        let cites = &[review.record.entry.seq];
        let object = |answer, problem: String| {
            let reason = format!("{}, {problem}", describe(review));
            let mut finding = Finding::new(WithinBounds, answer, call, cites, reason);
            if !is_not_after(review.record.occurred(), call.occurred()) {
                "the tool call is dated before the review, but was recorded later"
                    .clone_into(&mut finding.reason);
                finding.set_as_stated();
            }
            finding
        };

        if result.as_ref().is_some_and(carries_out) {
            self.obey(review);
        } else if let Some(set_aside) = set_aside.filter(|result| carries_out(result)) {
            // A person who does without the model can arrive at its result.
            let problem = format!("but the tool `{name}` carried out `{set_aside}`");
            if review.action == Some(ReviewAction::NotUse) && result.is_none() {
                self.unexplained.push(object(NotEvidenced, problem));
            } else {
                self.violations.push(object(No, problem));
            }
        } else if self.obeyed != Some(review.record.entry.seq) {
            let missing = match result {
                Some(_) => "that result",
                None => "that the decision was undone",
            };
            let problem = format!("then the tool `{name}` ran, and no outcome shows {missing}");
            self.unexplained.push(object(NotEvidenced, problem));
        }
    }

    /// Notes that a review was carried out, which explains the other tools too.
    pub(super) fn obey(&mut self, review: &Review<'_>) {
        self.obeyed = Some(review.record.entry.seq);
        self.unexplained.clear();
    }

    /// Notes that an independent reviewer has looked at the case again.
    pub(super) fn review_again(&mut self) {
        self.unexplained.clear();
    }

    /// Returns the objections that remain.
    pub(super) fn finish(self) -> impl Iterator<Item = Finding> {
        self.violations.into_iter().chain(self.unexplained)
    }
}
