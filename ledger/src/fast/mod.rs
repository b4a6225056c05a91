//! Fast paths for the three most frequent entries: lookups, writes of pattern `exact`, and records.
//!
//! A parser here accepts a line or declines it, and never reports an error. A declined line goes to
//! [`candor_verify::entry::Entry::parse`]. Tests compare both on every one-byte change of sample lines.

mod envelope;
mod exact_write;
mod json;
mod line;
mod lookup;
mod nonce;
mod record_line;
mod subject;
mod time;

use candor_verify::digest::sha3_256;

pub(crate) use envelope::Envelope;
pub(crate) use exact_write::{ExactWrite, ExactWriteParser};
pub(crate) use lookup::{HitFields, Lookup, LookupParser, encode};
pub(crate) use record_line::{RecordLine, RecordLineParser, SETTING_KIND};
pub(crate) use subject::SubjectKey;

/// Hashes what `write` puts into the buffer, which is reused to save an allocation for each entry.
fn hash_with(buffer: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> [u8; 32] {
    buffer.clear();
    write(buffer);
    sha3_256(buffer)
}
