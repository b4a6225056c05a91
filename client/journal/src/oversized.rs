//! Shortens contents that are too large for a record.

use candor_ledger::digest::{TaggedDigest, sha3_256};

/// The bytes of contents that fit into one record even if they cannot be packed.
pub const CONTENTS_BYTES_MAX: usize = 5 << 20;

/// The role of a proxied call's request, which is shortened only if it does not fit once packed.
pub const REQUEST_ROLE: &str = "request";

/// The length from which a run of base64 characters counts as an embedded file.
const FILE_LEN_MIN: usize = 16 << 10;

const CUT_MARK: &str = "[omitted: the middle]";

/// Replaces embedded files by their digests, and then cuts out the middle if the result exceeds
/// `limit` bytes: a request's newest turns are at its end. JSON stays valid unless it is cut.
pub fn shorten(bytes: &[u8], limit: usize) -> Vec<u8> {
    // Some JSON encoders write `/` as `\/`.
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=-_\\".contains(byte);
    let mut output = Vec::new();
    for run in bytes.chunk_by(|left, right| is_base64(left) == is_base64(right)) {
        // A backslash at the end escapes the next character, and has to stay with it.
        let backslashes = run.iter().rev().take_while(|byte| **byte == b'\\').count();
        let (file, rest) = run.split_at(run.len() - backslashes);
        if file.len() >= FILE_LEN_MIN && file.first().is_some_and(is_base64) {
            let len = file.len();
            let digest = TaggedDigest::sha3(sha3_256(file));
            output.extend_from_slice(format!("[omitted: {len} characters, {digest}]").as_bytes());
            output.extend_from_slice(rest);
        } else {
            output.extend_from_slice(run);
        }
    }

    if output.len() > limit {
        let half = limit.saturating_sub(CUT_MARK.len()) / 2;
        output.splice(half..output.len() - half, CUT_MARK.bytes());
        output.truncate(limit);
    }
    output
}
