//! Finds the decisions that repeat their model's previous one in a case, as when a program is rerun.
//!
//! An application also files a decision again to add its review. A repeat is not counted, and
//! shares the reviews of the first. It is still shown, and still judged.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::tenant::COMMITMENT_FIELD;
use candor_ledger::ids::Seq;

use crate::case::review::{Review, ReviewAction};
use crate::record::retraction::is_imported;
use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, field};
use crate::record::view::{Record, Revision};

/// Only this many of a case's records can be repeats. A longer one is a stream, such as an agent's work.
pub const RECORDS_MAX: usize = 64;

/// The fields that differ from one run to the next.
const OF_THE_RUN: [&str; 14] = [
    COMMITMENT_FIELD,
    candor_ledger::internal::mentions::FIELD,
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

/// The fields in which a decision states its review, and the note that some of them are erasable.
const OF_THE_REVIEW: [&str; 7] = [
    field::CANDOR_ERASABLE.name(),
    field::HUMAN_DECISION.name(),
    field::OVERRIDE.name(),
    "override_reason",
    field::REVIEWED.name(),
    field::REVIEWER.name(),
    field::REVIEW_REQUIRED.name(),
];

/// Returns whether two records state the same result and review, of the same model, input and person.
pub fn is_same(earlier: &Object, later: &Object) -> bool {
    is_same_without(earlier, later, &[])
}

/// Like [`is_same`], whatever they state about a review.
pub(crate) fn is_same_decision(earlier: Record<'_>, later: Record<'_>) -> bool {
    is_same_without(&earlier.body.record, &later.body.record, &OF_THE_REVIEW)
}

/// Returns whether a record can repeat a decision, or be repeated.
pub(crate) fn is_repeatable(record: Record<'_>) -> bool {
    record.is_a(RecordKind::Decision) && is_early(record) && has_result(&record.body.record)
}

/// Returns whether a record is among its case's first. Any part of the case gives the same answer.
pub(crate) fn is_early(record: Record<'_>) -> bool {
    usize::try_from(record.entry.n).is_ok_and(|position| position <= RECORDS_MAX)
}

fn is_same_without(earlier: &Object, later: &Object, ignored: &[&str]) -> bool {
    has_result(later) && statement(earlier, ignored).eq(statement(later, ignored))
}

fn has_result(fields: &Object) -> bool {
    let results = [
        field::OUTPUT_HASH.raw(),
        field::PREDICTION.raw(),
        field::SCORE.raw(),
    ];
    results.iter().any(|result| result.read(fields).is_some())
}

fn statement<'f>(
    fields: &'f Object,
    ignored: &[&str],
) -> impl Iterator<Item = (&'f str, &'f Value)> {
    // Beside a label, the output depends on which method of the model was called.
    let has_label = field::PREDICTION.read(fields).is_some();
    let is_ignored = move |name: &str| {
        OF_THE_RUN.contains(&name)
            || ignored.contains(&name)
            || (has_label && name == field::OUTPUT_HASH.name())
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

/// Returns the repeats that share the reviews of their first decision, each with that one.
pub(crate) fn refiled<'e>(
    revision: Revision,
    records: impl Iterator<Item = Record<'e>>,
) -> BTreeMap<Seq, Seq> {
    if !revision.has(Rule::RepeatsKeepReviews) {
        return BTreeMap::new();
    }
    find(revision, records.take_while(|record| is_early(*record)))
}

/// Returns each repeat among a case's first records, with the decision that counts in its place.
pub(crate) fn find<'e>(
    revision: Revision,
    records: impl Iterator<Item = Record<'e>>,
) -> BTreeMap<Seq, Seq> {
    let keeps_reviews = revision.has(Rule::RepeatsKeepReviews);
    let mut repeats = BTreeMap::new();
    let mut counted = BTreeMap::<_, Record<'_>>::new();
    let mut last_override = None;
    for record in records {
        let is_stop = record.get(field::REVIEW_ACTION) == Some(ReviewAction::Stop);
        if is_override(record) && !(keeps_reviews && is_stop) {
            last_override = Some(record);
        }
        if !record.is_a(RecordKind::Decision) {
            continue;
        }

        let is_repeat_of = |first: &&Record<'_>| {
            let since = last_override.filter(|review| review.entry.seq > first.entry.seq);
            if keeps_reviews {
                is_same_decision(**first, record)
                    && since.is_none_or(|review| reports(record, review))
            } else {
                is_same(&first.body.record, &record.body.record) && since.is_none()
            }
        };

        let model = (record.get(field::MODEL), record.get(field::MODEL_VERSION));
        // An import skips its own repeats, so a row that it adds differs in its time or contents.
        if let Some(first) = counted.get(&model).filter(is_repeat_of)
            && !is_imported(record)
            && first.entry.actor == record.entry.actor
        {
            repeats.insert(record.entry.seq, first.entry.seq);
        } else {
            counted.insert(model, record);
        }
    }
    repeats
}

/// Returns whether a decision reports an override that is on record, and so does not decide anew.
fn reports(decision: Record<'_>, review: Record<'_>) -> bool {
    Review::stated_in(decision).is_some_and(|stated| {
        stated.action != Some(ReviewAction::Confirm)
            && (stated.after.is_none() || stated.after == review.get(field::PREDICTION))
    })
}
