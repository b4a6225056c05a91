//! The contents of a call's record: its request and response, within a record's size limit.

use std::borrow::Cow;

use candor_journal::oversized::{CONTENTS_BYTES_MAX, REQUEST_ROLE, shorten};
use candor_ledger::entry::MEDIA_TYPE_LEN_MAX;
use candor_ledger::internal::piece::PACKED_SIZE_MAX;
use candor_records::record::credentials;

/// One content, before it is fitted into the record.
pub(crate) struct RawContent<'a> {
    pub(crate) role: &'static str,
    pub(crate) media_type: &'a str,
    pub(crate) bytes: &'a [u8],
}

impl RawContent<'_> {
    /// A long conversation's request is mostly stored already. If not, the recorder shortens it.
    fn may_fit_once_packed(&self) -> bool {
        self.role == REQUEST_ROLE
            && self.media_type == "application/json"
            && self.bytes.len() <= PACKED_SIZE_MAX
    }
}

/// Returns the role, media type and encoded value of each content, and whether all are complete.
///
/// Small contents lose only their credentials, and larger ones share the remaining space. A content
/// that exceeds its share loses its embedded files first, and then its middle.
pub(crate) fn fit(contents: Vec<RawContent<'_>>) -> (Vec<(String, String, String)>, bool) {
    fit_with(contents, candor_journal::content::compressed)
}

/// Like [`fit`], with another encoding.
pub(super) fn fit_with(
    mut contents: Vec<RawContent<'_>>,
    encode: fn(&[u8]) -> String,
) -> (Vec<(String, String, String)>, bool) {
    contents.retain(|content| !content.bytes.is_empty());
    contents.sort_by_key(|content| content.bytes.len());

    let mut space = CONTENTS_BYTES_MAX;
    let mut is_complete = true;
    let mut fitted = Vec::new();
    for (index, content) in contents.iter().enumerate() {
        let share = space / (contents.len() - index);
        let mut bytes = credentials::mask(content.bytes);
        if bytes.len() > share && !content.may_fit_once_packed() {
            is_complete = false;
            bytes = Cow::Owned(shorten(&bytes, share));
        }

        space -= bytes.len().min(share);
        let value = encode(&bytes);
        fitted.push((
            content.role.to_owned(),
            media_type_or_default(content.media_type),
            value,
        ));
    }
    (fitted, is_complete)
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

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn a_request_is_stored_without_its_mcp_servers_token() {
        let request = RawContent {
            role: REQUEST_ROLE,
            media_type: "application/json",
            bytes: br#"{"tools": [{"authorization": "t0ken"}]}"#,
        };
        let (stored, is_complete) =
            fit_with(vec![request], |bytes| String::from_utf8_lossy(bytes).into());
        assert_eq!(
            stored[0].2,
            r#"{"tools": [{"authorization": "[credential removed]"}]}"#
        );
        assert!(is_complete);
    }

    #[test]
    fn a_streamed_answer_takes_a_tenth_of_its_size_in_the_journal() {
        let head = r#"data: {"id":"chatcmpl-k7q2m9x4","object":"chat.completion.chunk","model":"helper","choices":[{"delta":{"content":"#;
        let events: Vec<_> = (0..300)
            .map(|number| format!("{head}\"{}\"}}}}]}}", number * 7_919))
            .collect();
        let stream = events.join("\n\n");

        let (stored, is_complete) = fit(vec![RawContent {
            role: "answer",
            media_type: "text/event-stream",
            bytes: stream.as_bytes(),
        }]);
        let (_, _, value) = &stored[0];
        assert!(
            is_complete && value.len() < stream.len() / 10,
            "{}",
            value.len()
        );
        assert_eq!(candor_journal::content::len(value), stream.len());
    }
}
