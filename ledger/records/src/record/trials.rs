//! Trials: uses of a model whose `environment` is `shadow` or `staging`.
//!
//! Beside a live use, a trial takes no effect. Alone, it keeps its result, and is counted apart.
//!
//! That label is its writer's statement. Say production declines a loan, a shadow version approves
//! it, and the outcome is `approved`. The shadow may have been used, or may just have been right,
//! so the verdict is left open. Revision 5 took such a trial for real.

use std::collections::BTreeSet;

use candor_ledger::ids::Seq;

use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, field};
use crate::record::view::{Record, Revision};
use crate::value::label::Label;

/// The action of an outcome that was recorded with a true result alone.
pub(crate) const OBSERVED: &str = "observed";

/// Returns the records of a case that took no effect. `is_mapped` tells revision 5 whether a mandate
/// maps an outcome's action to a result.
pub(crate) fn without_effect(
    revision: Revision,
    records: &[Record<'_>],
    is_mapped: impl Fn(&Label<'_>, &Label<'_>) -> bool,
) -> BTreeSet<Seq> {
    let (trials, live): (Vec<Record<'_>>, Vec<_>) =
        records.iter().partition(|record| record.is_trial());
    if !revision.has(Rule::Trials) || !trials.iter().any(|record| record.is_model_use()) {
        return BTreeSet::new();
    }

    let mut real = Vec::new();
    if !revision.has(Rule::TrialsStayTrials) {
        let matched = first_match(records, |_, action, result| {
            result == action || is_mapped(action, result)
        });
        real = matched.map(|(_, decisions)| decisions).unwrap_or_default();
    } else if stand_alone(records.iter().copied()) {
        return BTreeSet::new();
    }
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

/// Returns whether a case has decisions or model calls, and all of them are trials.
pub(crate) fn stand_alone<'e>(records: impl Iterator<Item = Record<'e>>) -> bool {
    let mut uses = records.filter(|record| record.is_model_use()).peekable();
    uses.peek().is_some() && uses.all(Record::is_trial)
}

/// Returns the first live outcome that agrees with decisions on trial, and those decisions, unless
/// it or an earlier one agrees with a live result. `agrees` gets an outcome, its action and a result.
pub(crate) fn first_match<'e>(
    records: &[Record<'e>],
    agrees: impl Fn(Record<'e>, &Label<'_>, &Label<'_>) -> bool,
) -> Option<(Record<'e>, Vec<Record<'e>>)> {
    let (trials, live): (Vec<Record<'e>>, Vec<_>) =
        records.iter().partition(|record| record.is_trial());

    // Without a live decision, a review is about the trial.
    let mut live_results = BTreeSet::new();
    if live.iter().any(|record| record.is_a(RecordKind::Decision)) {
        for record in &live {
            live_results.extend(record.get(field::PREDICTION));
            live_results.extend(record.get(field::HUMAN_DECISION));
        }
    }

    let mut seen = BTreeSet::new();
    for outcome in live {
        let Some(action) = outcome_action(outcome).filter(|action| seen.insert(action.clone()))
        else {
            continue;
        };
        let is_carried_out = |result: &Label<'_>| agrees(outcome, &action, result);
        if live_results.iter().any(is_carried_out) {
            break;
        }

        let mut matched = trials.clone();
        matched.retain(|record| {
            let result = record.get(field::PREDICTION);
            record.is_a(RecordKind::Decision) && result.as_ref().is_some_and(is_carried_out)
        });
        if !matched.is_empty() {
            return Some((outcome, matched));
        }
    }
    None
}

/// Returns the action of a record, if that is an outcome.
pub(crate) fn outcome_action(record: Record<'_>) -> Option<Label<'_>> {
    if !record.is_a(RecordKind::Outcome) {
        return None;
    }
    let action = record.get(field::OUTCOME_ACTION.raw())?;
    Some(Label::from_value(action))
}

/// Returns whether a record is an outcome whose action is prose, which no verdict can read.
pub(crate) fn has_erasable_action(record: Record<'_>) -> bool {
    record.is_a(RecordKind::Outcome) && record.has_erasable(field::OUTCOME_ACTION.name())
}

/// Returns whether an outcome only reports the true result, and no act.
pub(crate) fn is_observation(outcome: Record<'_>) -> bool {
    outcome.has(field::TRUTH) && outcome.get(field::OUTCOME_ACTION) == Some(OBSERVED)
}
