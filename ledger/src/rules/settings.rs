//! The records of a tenant's settings. Nodes check on admission who may write one, and its outer
//! form. `candor_records::judge::settings` reads their values, and expiry reads the section `retention`.

use candor_verify::canonical::{Object, Value};
use candor_verify::entry::{Entry, RecordAdd, Subject};

/// The decision id under which a tenant's settings are recorded.
pub const DECISION: &str = "candor.settings";

/// The kind of the records.
pub const KIND: &str = crate::fast::SETTING_KIND;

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

/// Returns the section, the revision and the value of an entry's record, if it is a setting. It takes
/// effect only if that revision is greater than the section's last.
pub fn read<'a>(entry: &Entry, add: &'a RecordAdd) -> Option<(&'a str, u64, &'a Object)> {
    if add.kind != KIND || !is_subject(&entry.subject) {
        return None;
    }

    // No honest revision exceeds its entry's position, and a huge one would block all later ones.
    let revision = add.record.get("revision")?.as_u64()?;
    if revision > entry.seq.0 {
        return None;
    }

    let section = add.record.get("section")?.as_str()?;
    Some((section, revision, add.record.get("value")?.as_object()?))
}

/// Returns whether a record has exactly a `section`, a `revision` and a `value`.
pub fn is_well_formed(record: &Object) -> bool {
    record.len() == 3
        && record.get("section").and_then(Value::as_str).is_some()
        && record.get("revision").and_then(Value::as_u64) > Some(0)
        && record.get("value").and_then(Value::as_object).is_some()
}
