//! What took effect in a case, by the mandates of its models.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;

use super::approvals::Approvals;
use super::outcomes::agrees;
use super::reading::Reading;
use super::rules::Rule;
use crate::case::Case;
use crate::label::Label;
use crate::schema::{RecordKind, field};
use crate::trials::{self, outcome_action};
use crate::view::Record;

/// What the outcomes of a case show of the result that stands.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Execution<'e> {
    /// The action of the outcome that carried the result out, or else of the first that followed it.
    pub action: Option<Label<'e>>,
    /// Whether an outcome carried the result out.
    pub is_carried_out: bool,
}

impl Approvals {
    /// Returns whether an approval of a use's model version and category preceded it.
    #[doc(hidden)]
    pub fn has_approval_for(&self, model_use: Record<'_>) -> bool {
        let category = model_use.get(field::CATEGORY);
        self.latest(model_use, category, Reading::Timely).is_ok()
    }

    /// Returns the trials among a case's records that took no effect. A version on trial seldom has
    /// a mandate, so those of the case's other decisions tell what its outcomes mean too.
    pub(super) fn without_effect(&self, records: &[Record<'_>]) -> BTreeSet<Seq> {
        if !self.revision().has(Rule::Trials) || !records.iter().any(|record| record.is_trial()) {
            return BTreeSet::new();
        }

        let mandates: BTreeMap<_, _> = records
            .iter()
            .filter(|record| record.is_a(RecordKind::Decision))
            .filter_map(|record| self.mandate_of(*record))
            .collect();
        trials::without_effect(records, |action, result| {
            mandates.values().any(|terms| terms.maps(action, result))
        })
    }
}

impl<'e> Case<'e> {
    /// Returns the case as its verdict under these approvals reads it.
    #[doc(hidden)]
    #[must_use]
    pub fn under(mut self, approvals: &Approvals) -> Self {
        let records: Vec<_> = self.records().collect();
        self.set_without_effect(approvals.without_effect(&records));
        self
    }

    /// Compares the outcomes with the result that stands. Returns `None` if none does.
    #[doc(hidden)]
    pub fn execution(&self, approvals: &Approvals) -> Option<Execution<'e>> {
        let result = self.result()?;
        let decision = self.decision()?;
        let mandate = approvals.mandate_of(decision).map(|(_, terms)| terms);
        let actions: Vec<_> = self
            .effective_records()
            .filter(|record| record.entry.seq > decision.entry.seq)
            .filter_map(outcome_action)
            .collect();

        let agreeing = actions
            .iter()
            .find(|action| agrees(mandate, action, &result));
        Some(Execution {
            is_carried_out: agreeing.is_some(),
            action: agreeing.or(actions.first()).cloned(),
        })
    }
}
