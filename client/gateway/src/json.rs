//! JSON helpers for reading messages and building records.

use serde_json::{Map, Value};

/// Like `json!` for a record's fields, which it names by their constants in
/// [`candor_records::schema::field`]. A misspelt name would become a custom field.
macro_rules! record_fields {
    ($($field:ident: $value:expr),* $(,)?) => {
        serde_json::json!({ $((candor_records::schema::field::$field.name()): $value),* })
    };
}
pub(crate) use record_fields;

/// Returns the fields of a JSON object that are not null.
pub(crate) fn non_null_fields(object: Value) -> Map<String, Value> {
    match object {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .collect(),
        _ => Map::new(),
    }
}

/// Parses JSON, even if a string in it is not valid Unicode.
pub(crate) fn parse_lenient(bytes: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(bytes).or_else(|_| serde_json::from_str(&without_lone_surrogates(bytes)))
}

/// Replaces what JavaScript accepts in a string but Rust does not. A program that cuts a text in the
/// middle of an emoji sends half a surrogate pair.
fn without_lone_surrogates(bytes: &[u8]) -> String {
    const ESCAPE_LEN: usize = r"\uXXXX".len();

    let text = String::from_utf8_lossy(bytes);
    let code_unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();

    let mut repaired = String::with_capacity(text.len());
    let mut rest = &*text;
    while let Some(start) = rest.find('\\') {
        let (before, escape) = rest.split_at(start);
        let (len, replacement) = match (
            code_unit(escape),
            escape.get(ESCAPE_LEN..).and_then(code_unit),
        ) {
            // A high and a low surrogate form a valid pair.
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (2 * ESCAPE_LEN, None),
            (Some(0xd800..=0xdfff), _) => (ESCAPE_LEN, Some("\u{fffd}")),
            // Skip the escaped character too, because it may be a backslash.
            _ => (2, None),
        };

        let (original, after) = escape.split_at_checked(len).unwrap_or((escape, ""));
        repaired.push_str(before);
        repaired.push_str(replacement.unwrap_or(original));
        rest = after;
    }
    repaired + rest
}
