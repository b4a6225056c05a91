//! The rules through their public API: the entries that commands append, and those that replays
//! reject.

mod adversary;
mod decisions;
mod dedup;
pub(crate) mod expiry;
mod limits;
mod models;
mod past;
mod records;
mod replay;
mod support;
mod table;
mod vectors;
