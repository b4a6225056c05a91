//! One check for each parser that we wrote. A check panics if the parser does, or if it breaks a
//! property such as a round trip. It returns whether the parser accepted the input.
#![allow(clippy::unwrap_used, reason = "a panic is how a check fails")]

mod formats;
mod streams;

// These parsers are private to their crates. Including their files also spares the fuzzer an
// instrumented build of the node, the gateway and the command line.
#[allow(dead_code, unreachable_pub, reason = "only the parser is used")]
#[path = "../../../client/gateway/src/events.rs"]
mod events;
#[allow(dead_code, unreachable_pub, reason = "only the parser is used")]
#[path = "../../../node/src/data/wal/frame.rs"]
mod frame;
#[allow(dead_code, unreachable_pub, reason = "only the parser is used")]
pub use formats::{canonical_json, entry, evidence, note, policy};
pub use streams::{import, server_sent_events, wal_frame};
