//! The one entry that records a read of many contents. No rule reads it. Unstable.
//!
//! A *view* of one subject is a `record.read` in that subject's lifecycle, with a marked request ID.
//! It stands for the subject's contents up to the record that it names. Any other read is a record
//! that lists the positions.

use std::collections::{BTreeMap, BTreeSet};

use candor_verify::canonical::Value;
use candor_verify::entry::{Body, Entry, Subject};
use candor_verify::ids::{RequestId, Seq};

use crate::rules::{AddRecord, Operation};
use candor_verify::internal::{ValueExt as _, is_end, is_export};

/// The most records that one request names.
pub const RECORDS_MAX: usize = 1_000;

/// The most stored bytes in one response.
pub const BYTES_MAX: u64 = 8 << 20;

const DECISION: &str = "candor-searches";
const KIND: &str = "content_search";

/// Lists each position as its distance from the one before, beginning at 0.
const POSITIONS_FIELD: &str = "candor_read";

const VIEW_SUFFIX: &str = "e4904701";

/// Returns the subject of every batch read.
pub fn subject() -> Subject {
    Subject::Decision(DECISION.to_owned())
}

/// Turns a new request ID into that of a view.
pub fn view_request_id(id: RequestId) -> RequestId {
    let mut text = id.to_string();
    text.replace_range(text.len() - VIEW_SUFFIX.len().., VIEW_SUFFIX);
    RequestId::parse(&text).expect("invariant: only random digits have changed")
}

/// Returns whether a request ID is that of a view.
pub fn is_view(request_id: &str) -> bool {
    request_id.ends_with(VIEW_SUFFIX)
}

/// Returns the operation that records a read of these records, which belong to so many cases.
pub fn operation(records: &BTreeSet<Seq>, cases: usize) -> Operation {
    let previous = [0].into_iter().chain(records.iter().map(|seq| seq.0));
    let distances = records
        .iter()
        .zip(previous)
        .map(|(seq, previous)| Value::number(seq.0 - previous));
    let count = |number: usize| Value::number(u64::try_from(number).unwrap_or_default());
    let fields = [
        (POSITIONS_FIELD, Value::Array(distances.collect())),
        ("entries", count(records.len())),
        ("searched_cases", count(cases)),
    ];

    Operation::AddRecord(Box::new(AddRecord {
        subject: subject(),
        kind: KIND.to_owned(),
        schema: format!("candor.{KIND}/1"),
        record: fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        content: BTreeMap::new(),
    }))
}

/// Returns whether the operation records a batch read.
pub fn is_operation(operation: &Operation) -> bool {
    matches!(operation, Operation::AddRecord(add) if add.kind == KIND && add.record.get(POSITIONS_FIELD).is_some())
}

/// Returns the records that an entry lists as read, in order.
pub fn positions(entry: &Entry) -> Vec<Seq> {
    let distances = match &entry.body {
        Body::RecordAdd(add) if add.kind == KIND => {
            add.record.get(POSITIONS_FIELD).and_then(Value::as_array)
        }
        _ => None,
    };

    let mut positions = Vec::new();
    let mut position = 0_u64;
    for distance in distances.into_iter().flatten().filter_map(Value::as_u64) {
        position = position.saturating_add(distance);
        positions.push(Seq(position));
    }
    positions
}

/// Returns the word for the read that an entry records: `viewed`, `exported` or `searched`.
pub fn how(entry: &Entry) -> Option<&'static str> {
    match &entry.body {
        _ if is_end(entry) => None,
        Body::RecordRead(_) if is_export(entry) => Some("exported"),
        Body::RecordRead(_) => Some("viewed"),
        _ if positions(entry).is_empty() => None,
        _ => Some("searched"),
    }
}
