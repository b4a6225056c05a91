//! Code shared by the command groups: output, errors, connections and argument types.

pub(crate) mod duration;
pub(crate) mod entry_status;
pub(crate) mod error;
pub(crate) mod output;
pub(crate) mod point_in_time;
pub(crate) mod session;
