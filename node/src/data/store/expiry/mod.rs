//! Replaces expired entries with stubs, in a node's own files and in those from a peer. `expired` keeps
//! track of them.

pub(super) mod import;
pub(super) mod release;
pub(super) mod repair;
pub(super) mod rewriter;
