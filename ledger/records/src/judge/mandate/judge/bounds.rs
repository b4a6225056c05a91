//! "Within bounds?": whether the results respected the mandate, the policy and the guardrails.

use candor_ledger::ids::Seq;

use super::{Judge, describe_check, describe_result};
use crate::judge::mandate::due::DueRecord;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Question::WithinBounds;
use crate::judge::mandate::uses::{ModelUse, guardrails};
use crate::judge::mandate::{Bound, Mandate};
use crate::record::rules::Rule;
use crate::record::schema::field;
use crate::record::view::{Record, value_text};

/// The guardrail verdicts and policy outcomes that need no mandate to count as a pass.
const PASSED: [&str; 10] = [
    "allow",
    "allowed",
    "clean",
    "compliant",
    "met",
    "ok",
    "pass",
    "passed",
    "safe",
    "satisfied",
];

/// Those that count as a violation, unless a mandate allows them.
const FAILED: [&str; 11] = [
    "block",
    "blocked",
    "breached",
    "fail",
    "failed",
    "flagged",
    "non_compliant",
    "triggered",
    "unsafe",
    "violated",
    "violation",
];

const POLICY_OUTCOME: &str = field::POLICY_OUTCOME.name();

impl<'a> Judge<'a> {
    /// Judges the results that a record states about itself: guardrails and the policy's outcome.
    pub(super) fn check_stated_results(&mut self, record: Record<'_>, bounds: &[&Bound]) {
        for name in [field::GUARDRAILS.name(), field::POLICY.name()] {
            if self.revision.has(Rule::ErasableIsPresent) && record.has_erasable(name) {
                let reason = format!("`{name}` is erasable, so a failure in it would not show");
                self.add(WithinBounds, NotEvidenced, record, &[], reason);
            }
        }

        let outcome = record.field(POLICY_OUTCOME).map(value_text);
        let checks = guardrails(record).map(|(name, verdict)| (Some(name), verdict));
        // `guardrail` is `None` for the policy's outcome.
        for (guardrail, result) in checks.chain(outcome.map(|outcome| (None, outcome))) {
            let is_about = |bound: &Bound| match guardrail {
                Some(_) => bound.guardrail.as_deref() == guardrail,
                None => bound.field.as_deref() == Some(POLICY_OUTCOME),
            };
            let word = result.to_lowercase().replace(['-', ' '], "_");
            let is_allowed =
                |bound: &&Bound| is_about(bound) && bound.allows(&result, self.revision);
            if PASSED.contains(&word.as_str()) || bounds.iter().any(is_allowed) {
                continue;
            }

            let reason = describe_result(&describe_check(guardrail, POLICY_OUTCOME), &result);
            if FAILED.contains(&word.as_str()) {
                self.add(WithinBounds, No, record, &[], reason);
            } else {
                let reason = format!("{reason}, which no mandate lists as allowed");
                self.add(WithinBounds, NotEvidenced, record, &[], reason);
            }
        }
    }

    pub(super) fn check_within_bounds(
        &mut self,
        model_use: &ModelUse<'a>,
        mandate: &Mandate,
        approval: Seq,
    ) {
        let record = model_use.record;
        let cites = &[approval];
        if mandate.bounds.is_empty() && mandate.tools.is_none() {
            let reason = "the mandate states no bounds";
            self.answer_unstated(WithinBounds, record, approval, reason);
        }

        for bound in &mandate.bounds {
            let field = bound.field.as_deref().unwrap_or_default();
            let name = describe_check(bound.guardrail.as_deref(), field);
            if model_use.bounded_values(bound).is_empty() {
                let reason = format!("{name} is not recorded");
                self.add(WithinBounds, NotEvidenced, record, cites, reason);
            }

            let Some(value) = model_use.value_outside(bound, self.revision) else {
                continue;
            };

            let result = describe_result(&name, &value);
            if bound.review_within_hours.is_some() {
                let due = DueRecord {
                    model_use: model_use.first,
                    hours: bound.review_within_hours,
                    found: self.reviews_after(model_use.first, bound.review_within_hours),
                };
                let what = format!("{result}, so a review");
                self.check_due(WithinBounds, &what, &due, approval);
            } else {
                let reason = format!("{result}, which the mandate does not allow");
                self.add(WithinBounds, No, record, cites, reason);
            }
        }

        let mut reason = "all bounds are met".to_owned();
        if self.revision.has(Rule::BoundsAreNamed) {
            reason = format!("{reason}: {}", mandate.bounded_in_words(self.revision));
        }
        self.answer_yes_by_default(WithinBounds, model_use, cites, &reason);
    }
}
