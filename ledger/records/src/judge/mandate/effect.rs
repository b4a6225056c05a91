//! What took effect in a case, by the mandates of its models.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;

use super::approvals::Approvals;
use super::interpretation::Interpretation;
use super::judgement::{Answer, Cause, Finding, Question};
use super::outcomes::agrees;
use super::reading::Reading;
use crate::case::Case;
use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, field};
use crate::record::trials::{self, outcome_action};
use crate::record::view::Record;
use crate::value::label::Label;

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
    pub fn has_approval_for(&self, model_use: Record<'_>) -> bool {
        let category = model_use.get(field::CATEGORY);
        self.latest(model_use, category, Reading::Timely).is_ok()
    }

    /// Returns the trials among a case's records that took no effect.
    fn without_effect(&self, records: &[Record<'_>]) -> BTreeSet<Seq> {
        if !records.iter().any(|record| record.is_trial()) {
            return BTreeSet::new();
        }

        let mandates: BTreeMap<_, _> = records
            .iter()
            .filter(|record| record.is_a(RecordKind::Decision))
            .filter_map(|record| self.mandate_of(*record))
            .collect();
        trials::without_effect(self.revision(), records, |action, result| {
            mandates.values().any(|terms| terms.maps(action, result))
        })
    }

    /// Returns those of a case's records that are judged. A trial is only if it stands alone, and
    /// its version has a mandate.
    pub(super) fn judged<'e>(&self, records: &[Record<'e>]) -> Vec<Record<'e>> {
        let without_effect = self.without_effect(records);
        let mut judged = records.to_vec();
        judged.retain(|record| !without_effect.contains(&record.entry.seq));
        if !self.is_trial(records) {
            return judged;
        }

        judged.retain(|record| !record.is_model_use() || self.mandate_of(*record).is_some());
        if !judged.iter().any(|record| record.is_model_use()) {
            judged.clear();
        }
        judged
    }

    /// Returns whether a case's verdict is counted apart from those on real use.
    pub(super) fn is_trial(&self, records: &[Record<'_>]) -> bool {
        self.revision().has(Rule::TrialsStayTrials) && trials::stand_alone(records.iter().copied())
    }

    /// Objects to an outcome that agrees with a trial, and with nothing else.
    pub(super) fn trial_objection(
        &self,
        records: &[Record<'_>],
        approvers: &[String],
    ) -> Option<Finding> {
        let decisions = || {
            records
                .iter()
                .filter(|record| record.is_a(RecordKind::Decision))
        };
        if !self.revision().has(Rule::TrialsStayTrials)
            || !decisions().any(|record| record.is_trial())
        {
            return None;
        }

        // A version on trial seldom has a mandate, so the other decisions tell what outcomes mean too.
        let mut by_terms = BTreeMap::new();
        for decision in decisions() {
            let (approval, mandate) = self.mandate_of(*decision).unzip();
            by_terms.insert((decision.get(field::MODEL), approval), (*decision, mandate));
        }
        let (outcome, matched) = trials::first_match(records, |outcome, action, result| {
            by_terms.values().any(|terms| {
                Interpretation::new(outcome, *terms, self, approvers).carries_out(action, result)
            })
        })?;

        let reason = format!(
            "the outcome `{}` agrees only with a decision that is labelled as a trial",
            outcome_action(outcome)?
        );
        let cites = &[matched.last()?.entry.seq];
        let mut finding = Finding::new(
            Question::WithinBounds,
            Answer::NotEvidenced,
            outcome,
            cites,
            reason,
        );
        finding.cause = Some(Cause::MatchedTrial);
        Some(finding)
    }
}

impl<'e> Case<'e> {
    /// Returns the case as its verdict under these approvals reads it.
    #[must_use]
    pub fn under(mut self, approvals: &Approvals) -> Self {
        let records: Vec<_> = self.records().collect();
        self.set_revision(approvals.revision());
        self.set_without_effect(approvals.without_effect(&records));
        self
    }

    /// Compares the outcomes with the result that stands. Returns `None` if none does.
    pub fn execution(&self, approvals: &Approvals) -> Option<Execution<'e>> {
        self.execution_for(approvals, &[])
    }

    /// Like [`Self::execution`], with the verifier's list of approvers.
    pub fn execution_for(
        &self,
        approvals: &Approvals,
        approvers: &[String],
    ) -> Option<Execution<'e>> {
        let result = self.result()?;
        let decision = self.decision()?;
        let terms = (
            decision,
            approvals.mandate_of(decision).map(|(_, terms)| terms),
        );

        let seq = decision.entry.seq;
        let first_filed = self.refiled().get(&seq).copied().unwrap_or(seq);
        let outcomes: Vec<_> = self
            .effective_records()
            .filter(|record| record.entry.seq > first_filed)
            .filter_map(|record| Some((record, outcome_action(record)?)))
            .collect();

        let agreeing = outcomes.iter().find(|(outcome, action)| {
            let interpretation = Interpretation::new(*outcome, terms, approvals, approvers);
            agrees(interpretation, action, &result)
        });
        Some(Execution {
            is_carried_out: agreeing.is_some(),
            action: agreeing
                .or(outcomes.first())
                .map(|(_, action)| action.clone()),
        })
    }
}
