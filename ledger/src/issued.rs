//! The entry that records a report, by a salted digest of its data. No rule reads it. Unstable.

use std::collections::BTreeMap;

use candor_verify::canonical::Object;
use candor_verify::entry::{Body, Entry, Subject};
use candor_verify::internal::parse_hex;

use crate::rules::{AddRecord, Operation};

/// The kind of a report's record.
pub const KIND: &str = "candor.report";

const DECISION: &str = "candor.reports";
const DIGEST_FIELD: &str = "candor_report";

/// Returns the operation that records the report with this digest.
pub fn operation(digest: &[u8; 32]) -> Operation {
    Operation::AddRecord(Box::new(AddRecord {
        subject: Subject::Decision(DECISION.to_owned()),
        kind: KIND.to_owned(),
        schema: format!("{KIND}/1"),
        record: Object::from([(DIGEST_FIELD, hex::encode(digest).into())]),
        content: BTreeMap::new(),
    }))
}

/// Returns whether the operation records a report.
pub fn is_operation(operation: &Operation) -> bool {
    matches!(operation, Operation::AddRecord(add) if add.kind == KIND && add.record.get(DIGEST_FIELD).is_some())
}

/// Returns the digest of the report that an entry records.
pub fn digest_in(entry: &Entry) -> Option<[u8; 32]> {
    match &entry.body {
        Body::RecordAdd(add) if add.kind == KIND => {
            parse_hex(add.record.get(DIGEST_FIELD)?.as_str()?)
        }
        _ => None,
    }
}
