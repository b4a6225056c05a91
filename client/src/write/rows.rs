//! Adds the rows of files and data frames.

pub(crate) mod check;
