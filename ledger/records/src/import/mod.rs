//! How a caller's fields, a row or a file become records.

#[cfg(feature = "files")]
pub mod file;
pub mod intake;
pub(crate) mod legacy;
pub(crate) mod mapping;
