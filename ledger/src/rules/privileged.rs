//! The records that need the right `write`, because they lead to erasure or silence what was found.
//! Nodes check this on admission. No rule reads it.

use candor_verify::entry::Subject;

use super::erasure_request;
use super::state::HOLD_KIND;

/// The kind of the records that retract imported ones.
pub const RETRACTION_KIND: &str = "import_retraction";

/// The kind of the records of a finding's life.
pub const FINDING_KIND: &str = "finding_step";

/// Says what a record does, if that needs `write`. `text` returns the record's text fields.
pub fn action<'r>(
    subject: &Subject,
    kind: &str,
    text: impl Fn(&str) -> Option<&'r str>,
) -> Option<&'static str> {
    match kind {
        HOLD_KIND if text("action") == Some("lift") => Some("lifting a legal hold"),
        RETRACTION_KIND => Some("retracting an import"),
        FINDING_KIND if !matches!(text("step"), Some("assign" | "note" | "reopen")) => {
            Some("closing a finding")
        }
        _ if erasure_request::is_request(subject, kind) => Some("requesting an erasure"),
        _ => None,
    }
}
