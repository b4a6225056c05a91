//! The fields by which a gateway finds the earlier turns of a conversation.
//!
//! A proxied model call has a lookup key in `call_id`, which the nodes index, and marks in
//! `candor_turn`, which tell apart the calls under one key. Both are keyed digests. The released
//! schemas have neither, so only values of exactly this form are permanent.

use serde_json::Value;

use crate::schema::{RecordKind, field};

/// The start of a lookup key.
pub const KEY_PREFIX: &str = "link-";

/// The hex digits of a lookup key.
pub const KEY_DIGITS: usize = 32;

/// The hex digits of a mark.
pub const MARK_DIGITS: usize = 16;

/// The members of `candor_turn`.
const MARKS: [&str; 6] = ["answer", "calls", "context", "follows", "item", "seal"];

/// Whether a field holds a turn's lookup key or marks, which mean nothing to a reader.
pub fn is_link_field(kind: &str, name: &str, value: &Value) -> bool {
    match value {
        Value::String(text)
            if name == field::CALL_ID.name() || name == field::CONVERSATION.name() =>
        {
            let digits = text.strip_prefix(KEY_PREFIX);
            digits.is_some_and(|digits| is_hex(digits, KEY_DIGITS))
        }
        Value::Object(marks)
            if name == field::CANDOR_TURN.name() && kind == RecordKind::Inference =>
        {
            marks
                .iter()
                .all(|(name, value)| MARKS.contains(&name.as_str()) && has_only_marks(value))
        }
        _ => false,
    }
}

fn has_only_marks(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().all(has_only_marks),
        Value::String(text) => is_hex(text, MARK_DIGITS),
        _ => false,
    }
}

pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
