//! What the user wants for rows whose IDs are in use, and how such rows are reported.

use candor_client::internal::OnChange;
use candor_client::{NewRecord, RowChange, RowConflict};
use candor_ledger::ids::Seq;

/// What the user wants for rows whose ids are in use, or may have been.
#[derive(Clone, Copy)]
pub struct Choices {
    /// What to do with a row that differs from the record of the same decision.
    pub on_change: OnChange,
    /// Add rows to the decisions that have their IDs, even if those name another model or person.
    pub merge: bool,
    /// Add rows even if they may bring back cases that have expired.
    pub allow_expired: bool,
}

pub(crate) fn describe_conflict(record: &NewRecord, conflict: &RowConflict) -> String {
    let other = match &conflict.model {
        Some(model) => format!("the model `{model}`"),
        None => "another person".to_owned(),
    };
    let subject = &record.subject;
    let location = describe_location(conflict.entry);
    format!("`{subject}` has {other} in {location}")
}

pub(crate) fn describe_change(record: &NewRecord, change: &RowChange) -> String {
    let difference = if change.fields.is_empty() {
        "its erasable contents".to_owned()
    } else {
        format!("`{}`", change.fields.join("`, `"))
    };
    let subject = &record.subject;
    let location = describe_location(change.entry);
    format!("`{subject}` is not added again: it differs from {location} in {difference}")
}

fn describe_location(entry: Option<Seq>) -> String {
    match entry {
        Some(seq) => format!("entry {seq}"),
        None => "an earlier row".to_owned(),
    }
}
