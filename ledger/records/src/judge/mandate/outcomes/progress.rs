//! Follows one decision until an outcome carries out its result.
//!
//! Only that outcome is compared. If a reviewer overrides `reject` to `shortlist`, and the outcome
//! `shortlist` follows, then a `reject` after the interview is no longer about this decision.
//! Only a mandate's own map can say so: without one, that `reject` needs a further review.

use std::collections::BTreeSet;

use candor_ledger::ids::Seq;

use super::{against_review, agrees, contradiction, describe, respects, standing_result};
use crate::case::review::{Review, ReviewAction};
use crate::judge::mandate::interpretation::Interpretation;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Finding;
use crate::judge::mandate::judgement::Question::WithinBounds;
use crate::record::schema::field;
use crate::record::trials::{has_erasable_action, is_observation, outcome_action};
use crate::record::view::{Record, is_not_after};
use crate::value::label::Label;

#[derive(Default)]
pub(super) struct Progress<'e> {
    /// `None` before the case's first decision.
    decision: Option<Record<'e>>,
    /// The last outcome that carried out any result.
    done: Option<Done<'e>>,
    /// The objections that nothing ends.
    violations: Vec<Finding>,
    /// Objects that what was done is not the result which stands. It ends when the two agree.
    mismatch: Option<Finding>,
    /// The objections that rest on English words. An independent review ends them.
    doubts: Vec<Finding>,
    /// Whether the revision has the rule `OutcomesNeedMeaning`.
    needs_meaning: bool,
    /// The results that have stood so far.
    results: BTreeSet<Label<'e>>,
    unexplained: Vec<Unexplained<'e>>,
}

/// An outcome of unknown meaning after a reviewer's change. It may have carried out what was set
/// aside, so it keeps the case from a "yes" until another one carries out the reviewer's result.
struct Unexplained<'e> {
    action: Option<Label<'e>>,
    /// The result that stood at the time.
    standing: Option<Label<'e>>,
    finding: Finding,
}

struct Done<'e> {
    outcome: Record<'e>,
    /// The result that it carried out.
    result: String,
    /// The result that stood at the time, with which it was compared.
    standing: Option<Label<'e>>,
}

impl<'e> Progress<'e> {
    pub(super) fn new(decision: Option<Record<'e>>, needs_meaning: bool) -> Self {
        Self {
            decision,
            needs_meaning,
            ..Self::default()
        }
    }

    /// Returns whether it follows the decision in this entry.
    pub(super) fn is_about(&self, seq: Option<&Seq>) -> bool {
        self.decision
            .is_some_and(|decision| Some(&decision.entry.seq) == seq)
    }

    /// Returns whether an outcome has carried out the result that this review left standing.
    pub(super) fn has_carried_out(&self, review: &Review<'e>) -> bool {
        let done = self.done.as_ref().map(|done| Label::new(&done.result));
        done.is_some() && done == standing_result(review)
    }

    /// Takes in an outcome. `ruling` is the review that says which result stands, if one does.
    pub(super) fn add_outcome(
        &mut self,
        outcome: Record<'e>,
        ruling: Option<&Review<'e>>,
        interpretation: Interpretation<'_>,
    ) {
        // What follows a stop has rules of its own.
        if ruling.is_some_and(|review| review.action == Some(ReviewAction::Stop)) {
            return;
        }

        let standing = self.standing(ruling);
        let set_aside = ruling.and_then(|review| review.before.clone());
        self.results.extend(set_aside.clone());
        let change = ruling.filter(|review| self.needs_meaning && self.is_changed_by(review));
        let is_settled = self
            .done
            .as_ref()
            .is_some_and(|done| done.standing == standing);

        let Some(action) = outcome_action(outcome) else {
            if let Some(review) = change
                && has_erasable_action(outcome)
                && !is_settled
            {
                self.add_unexplained(outcome, review);
            }
            return;
        };

        let other = other_result(
            &action,
            set_aside.as_ref(),
            standing.as_ref(),
            interpretation,
        );
        let agreed = standing.clone().filter(|result| {
            interpretation.carries_out(&action, result)
                || (other.is_none() && agrees(interpretation, &action, result))
        });

        if let Some(result) = agreed {
            self.mismatch = None;
            self.unexplained
                .retain(|earlier| earlier.standing.is_some() && earlier.standing != standing);
            self.set_done(outcome, result.to_string(), standing);
        } else if is_settled {
            if let Some(review) = change {
                self.add_later_outcome(outcome, &action, other, review, interpretation);
            }
        } else if let Some(result) = other {
            if self.object(outcome, &action, &result, ruling, interpretation) {
                self.set_done(outcome, result, standing);
            }
        } else if let Some(review) = ruling
            && !interpretation.is_known()
        {
            if change.is_some() && !respects(&action, review) && !is_observation(outcome) {
                self.add_unexplained(outcome, review);
            } else if contradiction(action.as_str(), review).is_some() {
                let doubt = against_review(outcome, action.as_str(), review, NotEvidenced);
                self.doubts.push(doubt);
            }
        }
    }

    /// Returns whether any result has been set aside for the one that this review leaves standing.
    fn is_changed_by(&self, review: &Review<'e>) -> bool {
        let standing = standing_result(review);
        let is_other = |result| Some(result) != standing.as_ref();
        self.results.iter().any(is_other) || (review.is_override() && review.before.is_none())
    }

    /// Takes in an outcome that follows the one which carried out the reviewer's result. `other` is
    /// the result that it carries out instead, if that is known.
    fn add_later_outcome(
        &mut self,
        outcome: Record<'e>,
        action: &Label<'_>,
        other: Option<String>,
        review: &Review<'e>,
        interpretation: Interpretation<'_>,
    ) {
        let is_carried_out = |result| agrees(interpretation, action, result);
        let what = match other {
            _ if interpretation.has_map() => return,
            _ if self.results.iter().any(is_carried_out) => "what was set aside".to_owned(),
            Some(result) => format!("`{result}`"),
            None => return,
        };

        let reason = format!(
            "{}, but the later outcome `{action}` carries out {what}, which needs a further review",
            describe(review)
        );
        let cites = &[review.record.entry.seq];
        self.doubts.push(Finding::new(
            WithinBounds,
            NotEvidenced,
            outcome,
            cites,
            reason,
        ));
    }

    fn add_unexplained(&mut self, outcome: Record<'e>, review: &Review<'e>) {
        let action = outcome_action(outcome);
        let problem = match &action {
            Some(action) => format!("no approver has said what the outcome `{action}` means"),
            None => "the outcome's `action` is erasable, so it cannot be read".to_owned(),
        };
        let reason = format!("{}, and {problem}", describe(review));
        let cites = &[review.record.entry.seq];
        let mut finding = Finding::new(WithinBounds, NotEvidenced, outcome, cites, reason);
        if !is_not_after(review.record.occurred(), outcome.occurred()) {
            "the outcome is dated before the review, but was recorded later"
                .clone_into(&mut finding.reason);
            finding.set_as_stated();
        }

        self.unexplained.push(Unexplained {
            action,
            standing: standing_result(review),
            finding,
        });
    }

    /// Objects to an outcome that carries out another result. Returns false if that only rests on
    /// the order of an imported history, so that the outcome of the review can still come.
    fn object(
        &mut self,
        outcome: Record<'e>,
        action: &Label<'_>,
        result: &str,
        ruling: Option<&Review<'e>>,
        interpretation: Interpretation<'_>,
    ) -> bool {
        let Some(review) = ruling else {
            let Some((decision, standing)) = self.decision.zip(self.standing(None)) else {
                return false;
            };
            let reason = format!(
                "the model's result is `{standing}`, but the outcome is `{action}`, and no review \
                 explains that"
            );
            let cites = &[decision.entry.seq];
            let finding = Finding::new(WithinBounds, NotEvidenced, outcome, cites, reason);
            self.mismatch = Some(finding);
            return true;
        };

        // A person who does without the model can arrive at any result.
        let is_open = review.action == Some(ReviewAction::NotUse) && review.result().is_none();
        let was_set_aside = review.before == Some(Label::new(result));
        let is_violation = !is_open && (was_set_aside || interpretation.is_known());
        let answer = if is_violation { No } else { NotEvidenced };

        let finding = against_review(outcome, action.as_str(), review, answer);
        let is_in_order = !finding.is_as_stated();
        if is_violation || !is_in_order {
            self.violations.push(finding);
        } else {
            self.mismatch = Some(finding);
        }
        is_in_order
    }

    /// Takes in a review, after which `ruling` says which result stands.
    pub(super) fn add_review(&mut self, ruling: Option<&Review<'e>>, is_independent: bool) {
        if is_independent {
            self.doubts.clear();
        }
        let (Some(review), Some(standing)) = (ruling, self.standing(ruling)) else {
            return;
        };
        self.results.insert(standing.clone());
        // A person who did without the model can name their result after it was carried out.
        self.unexplained.retain(|earlier| {
            !is_independent
                || earlier.standing.is_some()
                || earlier.action.as_ref() != Some(&standing)
        });

        let Some(done) = &mut self.done else {
            return;
        };

        if standing == Label::new(&done.result) {
            done.standing = Some(standing);
            match &mut self.mismatch {
                Some(_) if is_independent => self.mismatch = None,
                Some(finding) if !finding.is_as_stated() => finding.set_as_stated(),
                _ => {}
            }
        } else if done.standing.as_ref() != Some(&standing) {
            let reason = format!(
                "`{}` had been carried out when a reviewer changed the result to `{standing}`, and \
                 no outcome shows that it was undone",
                done.result
            );
            let cites = &[review.record.entry.seq];
            let finding = Finding::new(WithinBounds, NotEvidenced, done.outcome, cites, reason);
            self.mismatch = Some(finding);
        }
    }

    /// Returns the objections that remain.
    pub(super) fn finish(self) -> impl Iterator<Item = Finding> {
        let open = self.mismatch.into_iter().chain(self.doubts);
        let unexplained = self.unexplained.into_iter().map(|outcome| outcome.finding);
        self.violations.into_iter().chain(open).chain(unexplained)
    }

    fn standing(&self, ruling: Option<&Review<'e>>) -> Option<Label<'e>> {
        match ruling {
            Some(review) => standing_result(review),
            None => self.decision?.get(field::PREDICTION),
        }
    }

    fn set_done(&mut self, outcome: Record<'e>, result: String, standing: Option<Label<'e>>) {
        self.done = Some(Done {
            outcome,
            result,
            standing,
        });
    }
}

/// Returns a result that an outcome carries out, other than the one that stands.
fn other_result(
    action: &Label<'_>,
    set_aside: Option<&Label<'_>>,
    standing: Option<&Label<'_>>,
    interpretation: Interpretation<'_>,
) -> Option<String> {
    let named = interpretation.named_results();
    let mut results = set_aside.map(Label::to_string).into_iter().chain(named);
    results.find(|result| {
        let result = Label::new(result);
        standing != Some(&result) && interpretation.carries_out(action, &result)
    })
}
