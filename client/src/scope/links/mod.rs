//! One file for each way in which records lead to others.

pub(crate) mod aliases;
pub(crate) mod branches;
pub(crate) mod copies;
pub(crate) mod files;
pub(crate) mod nearby;
pub(crate) mod nested;
pub(crate) mod sessions;
pub(crate) mod spans;
pub(crate) mod strays;
