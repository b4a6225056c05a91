//! Moves old files to the archive, reads them there, and rewrites them. `archived` has their formats.

pub(super) mod adoption;
pub(super) mod mover;
pub(super) mod reader;
pub(super) mod rewriter;
