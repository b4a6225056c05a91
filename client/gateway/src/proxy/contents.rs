//! The contents of a call's record: its request and response, within a record's size limit.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::MEDIA_TYPE_LEN_MAX;

/// The most bytes of contents in one record.
const CONTENTS_BYTES_MAX: usize = 5 << 20;

/// The length from which a run of base64 characters counts as an embedded file.
const FILE_LEN_MIN: usize = 16 << 10;

/// One content, before it is fitted into the record.
pub(crate) struct RawContent<'a> {
    pub(crate) role: &'static str,
    pub(crate) media_type: &'a str,
    pub(crate) bytes: &'a [u8],
}

/// Returns the role, media type and base64 value of each content, and whether all are complete.
///
/// Small contents are stored unchanged, and larger ones share the remaining space. A content that
/// exceeds its share loses its embedded files first, and then its end.
pub(crate) fn fit(mut contents: Vec<RawContent<'_>>) -> (Vec<(String, String, String)>, bool) {
    contents.retain(|content| !content.bytes.is_empty());
    contents.sort_by_key(|content| content.bytes.len());

    let mut space = CONTENTS_BYTES_MAX;
    let mut is_complete = true;
    let mut fitted = Vec::new();
    for (index, content) in contents.iter().enumerate() {
        let share = space / (contents.len() - index);
        let mut bytes = Cow::Borrowed(content.bytes);
        if bytes.len() > share {
            is_complete = false;
            bytes = Cow::Owned(without_files(content.bytes, share));
        }

        space -= bytes.len();
        let value = STANDARD.encode(bytes);
        fitted.push((
            content.role.to_owned(),
            media_type_or_default(content.media_type),
            value,
        ));
    }
    (fitted, is_complete)
}

/// Replaces embedded files by their digests, and cuts the result to `limit` bytes. JSON stays valid
/// unless it is cut.
fn without_files(bytes: &[u8], limit: usize) -> Vec<u8> {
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

        if output.len() > limit {
            break;
        }
    }

    output.truncate(limit);
    output
}

fn media_type_or_default(text: &str) -> String {
    let is_valid = !text.is_empty()
        && text.len() <= MEDIA_TYPE_LEN_MAX
        && text
            .bytes()
            .all(|byte| byte == b' ' || byte.is_ascii_graphic());
    if is_valid {
        text.to_owned()
    } else {
        "application/octet-stream".to_owned()
    }
}
