//! The records of a tenant's settings. Nodes check on admission who may write one, and its outer
//! form. `candor_records::settings` reads their values. No rule reads them.

use candor_verify::canonical::{Object, Value};
use candor_verify::entry::Subject;

/// The decision id under which a tenant's settings are recorded.
pub const DECISION: &str = "candor.settings";

/// The kind of the records.
pub const KIND: &str = "candor.setting";

/// The schema of the records.
pub const SCHEMA: &str = "candor.setting/1";

/// Returns the subject of the records.
pub fn subject() -> Subject {
    Subject::Decision(DECISION.to_owned())
}

/// Returns whether a subject is that of the settings, and so is no case.
pub fn is_subject(subject: &Subject) -> bool {
    matches!(subject, Subject::Decision(id) if id == DECISION)
}

/// Returns whether a record has exactly a `section`, a `revision` and a `value`.
pub fn is_well_formed(record: &Object) -> bool {
    record.len() == 3
        && record.get("section").and_then(Value::as_str).is_some()
        && record.get("revision").and_then(Value::as_u64) > Some(0)
        && record.get("value").and_then(Value::as_object).is_some()
}
