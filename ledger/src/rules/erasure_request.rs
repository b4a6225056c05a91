//! The records that announce an erasure to programs whose records have not reached the ledger yet.
//! No rule reads them.

use candor_verify::entry::Subject;

/// The ID of the decision under which a tenant's requests are recorded.
pub const DECISION: &str = "erasure-requests";

/// The same while the tenant lets entries expire. These requests have only a hash of their target,
/// because they stay after it has expired.
pub(crate) const HASHED_DECISION: &str = "candor.erasure-requests";

/// The kind of a request's record.
pub const KIND: &str = "erasure";

/// Returns whether a record of this subject and kind is an erasure request.
pub fn is_request(subject: &Subject, kind: &str) -> bool {
    kind == KIND
        && matches!(subject, Subject::Decision(id) if id == DECISION || id == HASHED_DECISION)
}
