//! The records that need the right `write`, because they lead to erasure or silence what was found.
//! Nodes check this on admission. No rule reads it.

use candor_verify::entry::Subject;
use candor_verify::internal::stubs;

use super::roles::{self, Role};
use super::state::HOLD_KIND;
use super::{erasure_request, settings};
use crate::revocation;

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
    match role(kind, text) {
        Some(Role::Administer) if kind == settings::KIND => Some("changing the settings"),
        Some(Role::Administer) if kind == stubs::CONFIRMATION_KIND => {
            Some("confirming the retention settings")
        }
        Some(Role::Administer) => Some("changing a role"),
        Some(Role::Expire) => Some("letting entries expire"),
        Some(Role::LiftHold) => Some("lifting a legal hold"),
        Some(Role::Resolve) => Some("closing a finding"),
        Some(Role::Retract) => Some("retracting an import"),
        _ if erasure_request::is_request(subject, kind) => Some("requesting an erasure"),
        _ if kind == revocation::KIND => Some("revoking or reinstating an answer"),
        _ => None,
    }
}

/// Returns the role without which nodes can refuse a record. `text` is as for [`action`].
pub fn role<'r>(kind: &str, text: impl Fn(&str) -> Option<&'r str>) -> Option<Role> {
    match kind {
        HOLD_KIND if text("action") == Some("lift") => Some(Role::LiftHold),
        RETRACTION_KIND => Some(Role::Retract),
        FINDING_KIND if !matches!(text("step"), Some("assign" | "note" | "reopen")) => {
            Some(Role::Resolve)
        }
        stubs::CONFIRMATION_KIND | roles::KIND | settings::KIND => Some(Role::Administer),
        _ if stubs::is_kind(kind) => Some(Role::Expire),
        _ => None,
    }
}
