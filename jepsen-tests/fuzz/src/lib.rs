//! One check for each parser that we wrote. A check panics if the parser does, or if it breaks a
//! property such as a round trip. It returns whether the parser accepted the input.
#![allow(clippy::unwrap_used, reason = "a panic is how a check fails")]

mod formats;
mod gateway;
mod node;
mod proofs;
mod reports;
mod streams;
#[cfg(test)]
mod tests;

pub use formats::{canonical_json, entry, evidence, note, policy};
pub use gateway::{journal_lines, json_array, multipart, ndjson, server_sent_events};
pub use node::{archive_index, command, wal_frame};
pub use proofs::{export, index_evidence, tile, timestamp, witness_request};
pub use reports::report_bundle;
pub use streams::import;
