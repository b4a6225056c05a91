//! Finds the decisions that repeat their model's previous one in a case, as when a program is rerun.
//!
//! This decides only what is counted. A repeat is still shown, and still judged.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::tenant::COMMITMENT_FIELD;
use candor_ledger::ids::Seq;

use crate::retraction::is_imported;
use crate::review::ReviewAction;
use crate::schema::{RecordKind, field};
use crate::view::Record;

/// Only this many of a case's records can be repeats. A longer one is a stream, such as an agent's work.
pub const RECORDS_MAX: usize = 64;

/// The fields that differ from one run to the next.
const OF_THE_RUN: [&str; 13] = [
    COMMITMENT_FIELD,
    field::CANDOR_KEY.name(),
    field::CANDOR_RUN.name(),
    field::CANDOR_UNRETURNED.name(),
    field::CAPTURE.name(),
    field::LATENCY_MS.name(),
    field::OCCURRED.name(),
    field::PARENT_SPAN_ID.name(),
    field::SOURCE.name(),
    field::SOURCE_ID.name(),
    field::SOURCE_SEQ.name(),
    field::SPAN_ID.name(),
    field::TRACE_ID.name(),
];

/// Returns whether two records state the same result, of the same model, input and person.
pub fn is_same(earlier: &Object, later: &Object) -> bool {
    let results = [
        field::OUTPUT_HASH.raw(),
        field::PREDICTION.raw(),
        field::SCORE.raw(),
    ];
    results.iter().any(|result| result.read(later).is_some())
        && statement(earlier).eq(statement(later))
}

fn statement(fields: &Object) -> impl Iterator<Item = (&str, &Value)> {
    // Beside a label, the output depends on which method of the model was called.
    let has_label = field::PREDICTION.read(fields).is_some();
    let is_ignored = move |name: &str| {
        OF_THE_RUN.contains(&name) || (has_label && name == field::OUTPUT_HASH.name())
    };
    fields.iter().filter(move |(name, _)| !is_ignored(name))
}

/// Returns whether a record sets the result aside, so that the same one is then a new decision.
pub fn is_override(record: Record<'_>) -> bool {
    record.is_a(RecordKind::Review)
        && record
            .get(field::REVIEW_ACTION)
            .is_some_and(ReviewAction::is_override)
}

pub(crate) fn find<'e>(records: impl Iterator<Item = Record<'e>>) -> BTreeMap<Seq, Seq> {
    let mut repeats = BTreeMap::new();
    let mut counted = BTreeMap::<_, Record<'_>>::new();
    for record in records {
        if is_override(record) {
            counted.clear();
        }
        if !record.is_a(RecordKind::Decision) {
            continue;
        }

        let model = (record.get(field::MODEL), record.get(field::MODEL_VERSION));
        // An import skips its own repeats, so a row that it adds differs in its time or contents.
        if let Some(first) = counted.get(&model)
            && !is_imported(record)
            && first.entry.actor == record.entry.actor
            && is_same(&first.body.record, &record.body.record)
        {
            repeats.insert(record.entry.seq, first.entry.seq);
        } else {
            counted.insert(model, record);
        }
    }
    repeats
}
