//! Response types: verified values with their proofs, and reports built from them.

pub(crate) mod answer;
mod judgement;
pub(crate) mod output;
#[cfg(feature = "page")]
pub(crate) mod page;
pub(crate) mod point_in_time;
pub(crate) mod recorded;
pub(crate) mod report;
pub(crate) mod revoked;
pub(crate) mod story;
pub(crate) mod trail;
