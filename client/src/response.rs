//! What a caller gets: values of which every check holds, and the proofs beside them.

pub(crate) mod output;
#[cfg(feature = "page")]
pub(crate) mod page;
pub(crate) mod point_in_time;
pub(crate) mod recorded;
pub(crate) mod report;
pub(crate) mod story;
pub(crate) mod trail;
