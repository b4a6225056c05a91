//! Code shared by the command groups: output, errors, connections, secrets and argument types.

pub(crate) mod admin;
pub(crate) mod anchors;
pub(crate) mod entry_status;
pub(crate) mod error;
pub(crate) mod later_changes;
pub(crate) mod local_ledger;
#[cfg(feature = "server")]
pub(crate) mod log;
pub(crate) mod output;
pub(crate) mod point_in_time;
pub(crate) mod retry;
pub(crate) mod session;
pub(crate) mod time_zone;

pub(crate) use candor_runtime::duration;
pub(crate) use candor_services::secrets;
