//! Follows one decision until an outcome carries out its result.
//!
//! Only that outcome is compared. If a reviewer overrides `reject` to `shortlist`, and the outcome
//! `shortlist` follows, then a `reject` after the interview is no longer about this decision.

use super::{against_review, agrees, contradiction, standing_result};
use crate::label::Label;
use crate::mandate::Mandate;
use crate::mandate::judgement::Answer::{No, NotEvidenced};
use crate::mandate::judgement::Finding;
use crate::mandate::judgement::Question::WithinBounds;
use crate::mandate::outcome_map::{carries_out, has_map};
use crate::review::{Review, ReviewAction};
use crate::schema::field;
use crate::trials::outcome_action;
use crate::view::Record;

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
}

struct Done<'e> {
    outcome: Record<'e>,
    /// The result that it carried out.
    result: String,
    /// The result that stood at the time, with which it was compared.
    standing: Option<Label<'e>>,
}

impl<'e> Progress<'e> {
    pub(super) fn of(decision: Record<'e>) -> Self {
        Self {
            decision: Some(decision),
            ..Self::default()
        }
    }

    /// Takes in an outcome. `ruling` is the review that says which result stands, if one does.
    pub(super) fn add_outcome(
        &mut self,
        outcome: Record<'e>,
        ruling: Option<&Review<'e>>,
        mandate: Option<&Mandate>,
    ) {
        let Some(action) = outcome_action(outcome) else {
            return;
        };
        // What follows a stop has rules of its own.
        if ruling.is_some_and(|review| review.action == Some(ReviewAction::Stop)) {
            return;
        }

        let standing = self.standing(ruling);
        let set_aside = ruling.and_then(|review| review.before.clone());
        let other = other_result(&action, set_aside.as_ref(), standing.as_ref(), mandate);
        let agreed = standing.clone().filter(|result| {
            carries_out(mandate, &action, result)
                || (other.is_none() && agrees(mandate, &action, result))
        });
        let is_settled = self
            .done
            .as_ref()
            .is_some_and(|done| done.standing == standing);

        if let Some(result) = agreed {
            self.mismatch = None;
            self.set_done(outcome, result.to_string(), standing);
        } else if is_settled {
            // It follows the one that carried the decision out.
        } else if let Some(result) = other {
            if self.object(outcome, &action, &result, ruling, mandate) {
                self.set_done(outcome, result, standing);
            }
        } else if let Some(review) = ruling
            && !has_map(mandate)
            && contradiction(action.as_str(), review).is_some()
        {
            let doubt = against_review(outcome, action.as_str(), review, NotEvidenced);
            self.doubts.push(doubt);
        }
    }

    /// Objects to an outcome that carries out another result. Returns false if that only rests on
    /// the order of an imported history, so that the outcome of the review can still come.
    fn object(
        &mut self,
        outcome: Record<'e>,
        action: &Label<'_>,
        result: &str,
        ruling: Option<&Review<'e>>,
        mandate: Option<&Mandate>,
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
        let is_violation = !is_open && (was_set_aside || has_map(mandate));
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
        self.violations.into_iter().chain(open)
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
    mandate: Option<&Mandate>,
) -> Option<String> {
    let named = mandate.into_iter().flat_map(Mandate::named_results);
    let mut results = set_aside.map(Label::to_string).into_iter().chain(named);
    results.find(|result| {
        let result = Label::new(result);
        standing != Some(&result) && carries_out(mandate, action, &result)
    })
}
