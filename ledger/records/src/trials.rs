//! Trials: uses of a model whose `environment` is `shadow` or `staging`.
//!
//! A trial takes no effect. But that label is its writer's statement, so an outcome that carries
//! one out makes it real. Say production declines a loan, and a shadow version approves it. The
//! outcome `declined` leaves the shadow without effect, and the outcome `approved` does not.

use std::collections::BTreeSet;

use candor_ledger::ids::Seq;

use crate::label::Label;
use crate::schema::{RecordKind, field};
use crate::view::Record;

/// Returns the records of a case that took no effect. `is_mapped` tells whether a mandate maps an
/// outcome's action to a result.
pub(crate) fn without_effect(
    records: &[Record<'_>],
    is_mapped: impl Fn(&Label<'_>, &Label<'_>) -> bool,
) -> BTreeSet<Seq> {
    let (trials, live): (Vec<Record<'_>>, Vec<_>) =
        records.iter().partition(|record| record.is_trial());
    if !trials.iter().any(|record| record.is_model_use()) {
        return BTreeSet::new();
    }

    let real = carried_out(&trials, &live, is_mapped);
    let real_seqs: BTreeSet<_> = real.iter().map(|decision| decision.entry.seq).collect();
    let real_models: BTreeSet<_> = real
        .iter()
        .map(|decision| decision.get(field::MODEL))
        .collect();
    let has_real_use = !real.is_empty() || live.iter().any(|record| record.is_model_use());

    let takes_effect = |record: &Record<'_>| match record.kind() {
        Some(RecordKind::Decision) => real_seqs.contains(&record.entry.seq),
        Some(RecordKind::Inference) => real_models.contains(&record.get(field::MODEL)),
        // The label excuses no tool call or guardrail of a real case.
        _ => has_real_use,
    };
    let others = trials.iter().filter(|record| !takes_effect(record));
    others.map(|record| record.entry.seq).collect()
}

/// Returns the trial decisions that an outcome carried out, before any carried out a live result.
fn carried_out<'e>(
    trials: &[Record<'e>],
    live: &[Record<'e>],
    is_mapped: impl Fn(&Label<'_>, &Label<'_>) -> bool,
) -> Vec<Record<'e>> {
    // Without a live decision, a review is about the trial.
    let mut live_results = BTreeSet::new();
    if live.iter().any(|record| record.is_a(RecordKind::Decision)) {
        for record in live {
            live_results.extend(record.get(field::PREDICTION));
            live_results.extend(record.get(field::HUMAN_DECISION));
        }
    }

    let mut seen = BTreeSet::new();
    for action in live.iter().filter_map(|record| outcome_action(*record)) {
        if !seen.insert(action.clone()) {
            continue;
        }
        let is_carried_out = |result: &Label<'_>| *result == action || is_mapped(&action, result);
        if live_results.iter().any(is_carried_out) {
            break;
        }

        let mut real = trials.to_vec();
        real.retain(|record| {
            let result = record.get(field::PREDICTION);
            record.is_a(RecordKind::Decision) && result.as_ref().is_some_and(is_carried_out)
        });
        if !real.is_empty() {
            return real;
        }
    }
    Vec::new()
}

/// Returns the action of a record, if that is an outcome.
pub(crate) fn outcome_action(record: Record<'_>) -> Option<Label<'_>> {
    if !record.is_a(RecordKind::Outcome) {
        return None;
    }
    let action = record.get(field::OUTCOME_ACTION.raw())?;
    Some(Label::from_value(action))
}
