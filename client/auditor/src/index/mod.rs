//! The index that proves completeness and absence: the auditor's question, and the recomputation in
//! a full replay.

pub(crate) mod args;
pub(crate) mod recompute;
