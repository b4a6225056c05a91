//! Knows which records belong together. It only reads.

pub(crate) mod candidate;
pub(crate) mod id;
pub(crate) mod links;
pub(crate) mod survey;
