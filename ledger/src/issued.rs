//! The entries that files for outsiders need: the record of a report, by a salted digest of its data,
//! and the end of evidence. No rule reads them. Unstable.

use std::collections::BTreeMap;

use candor_verify::canonical::Object;
use candor_verify::entry::{self, Body, Entry, Subject};
use candor_verify::internal::{END_SEQ, END_SIZE, parse_hex};

use crate::rules::{AddRecord, Operation, ReadAsOf, ReadContent};

/// The kind of a report's record.
pub const KIND: &str = "candor.report";

const DECISION: &str = "candor.reports";
const DIGEST_FIELD: &str = "candor_report";

const END_ROLE: &str = "end";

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

/// Returns the operation that marks the end of a subject's evidence, whose parts have this digest.
/// The log and Candor's own subjects are no cases, and have no end.
pub fn end_operation(subject: &Subject, digest: [u8; 32]) -> Option<Operation> {
    match subject {
        Subject::Ledger => None,
        Subject::Decision(id) if id.starts_with("candor.") => None,
        Subject::Fingerprint(fingerprint) => Some(Operation::ReadAsOf(ReadAsOf {
            fingerprint: *fingerprint,
            moment: entry::ReadAsOf {
                as_of: END_SIZE,
                time: None,
            },
        })),
        Subject::Decision(_) | Subject::Model(_) => {
            Some(Operation::ReadContent(Box::new(ReadContent {
                subject: subject.clone(),
                seq: END_SEQ,
                role: END_ROLE.to_owned(),
                digest,
            })))
        }
    }
}
