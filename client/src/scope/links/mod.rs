//! One file for each way in which records lead to others. None of them decides what a verb does.

pub(super) mod aliases;
pub(crate) mod answers;
pub(super) mod branches;
pub(crate) mod calls;
pub(super) mod copies;
pub(super) mod files;
pub(crate) mod mentions;
pub(super) mod nearby;
pub(super) mod nested;
pub(crate) mod outputs;
pub(super) mod people;
pub(super) mod sessions;
pub(super) mod spans;
