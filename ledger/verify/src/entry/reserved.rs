//! Records that `candor ops anchor` adds about the ledger itself: witnessed heads, time stamps and
//! index runs. They are ordinary `record.add` entries of a reserved tenant, so they need no rules
//! of their own.

use super::{Body, Entry, Subject};

/// The tenant of all reserved records.
pub const TENANT: &str = "_anchor";
/// The kind of a record that holds a head with its witnesses' cosignatures.
pub const HEAD: &str = "candor.head";
/// The kind of a record that holds a checkpoint with its RFC 3161 token.
pub const TIMESTAMP: &str = "candor.timestamp";
/// The role of the stamped checkpoint among the contents of such a record.
pub const STAMPED_ROLE: &str = "checkpoint";
/// The kind of a record that holds the root of an index run.
pub const INDEX: &str = "candor.index";

/// Returns the subject of index records under a version of the rules. Version 4 requires its own:
/// an earlier builder lacks some names, and would record false runs.
pub fn index_subject(rules: u32) -> Subject {
    Subject::Decision(if rules < 4 { "index" } else { "index.v4" }.to_owned())
}

/// Returns whether a record kind is reserved.
pub fn is_kind(kind: &str) -> bool {
    [HEAD, TIMESTAMP, INDEX].contains(&kind)
}

/// Returns the kind of a reserved record, or `None` for any other entry. The tenant is part of the
/// test, because earlier releases let every tenant use any kind.
pub fn kind_of(entry: &Entry) -> Option<&str> {
    match &entry.body {
        Body::RecordAdd(add) if entry.tenant == TENANT && is_kind(&add.kind) => Some(&add.kind),
        _ => None,
    }
}

/// Returns the one tenant that a reserved record is about, if it names one in its field `tenant`.
pub fn audience(entry: &Entry) -> Option<&str> {
    match &entry.body {
        Body::RecordAdd(add) if entry.tenant == TENANT => add.record.get("tenant")?.as_str(),
        _ => None,
    }
}
