//! Lenient access to the JSON that providers and their clients send.

use candor_ledger::canonical::INT_MAX;
use serde_json::Value;

/// The largest integer that the ledger stores.
pub const MAX_COUNT: u64 = INT_MAX.unsigned_abs();

/// Accessors that treat a missing member and a member of the wrong type alike.
pub trait Fields {
    /// Returns a member, or null.
    fn at(&self, name: &str) -> &Value;

    /// Returns a member that is a non-empty string.
    fn text(&self, name: &str) -> Option<&str> {
        self.at(name).as_str().filter(|text| !text.is_empty())
    }

    /// Returns the `type` member, or an empty string.
    fn kind(&self) -> &str {
        self.text("type").unwrap_or_default()
    }

    /// Returns the items of a member that is an array.
    fn list(&self, name: &str) -> &[Value] {
        self.at(name).as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns a member that is a count that the ledger can store.
    fn count(&self, name: &str) -> Option<u64> {
        self.at(name).as_u64().filter(|count| *count <= MAX_COUNT)
    }

    /// Checks whether a member holds anything: see [`is_blank`].
    fn has(&self, name: &str) -> bool {
        !is_blank(self.at(name))
    }

    /// Checks whether a member is present and neither null nor false. An empty object switches a
    /// feature on with its defaults.
    fn enables(&self, name: &str) -> bool {
        !matches!(self.at(name), Value::Null | Value::Bool(false))
    }

    /// Returns the first of these members that is not null.
    fn first_non_null(&self, names: &[&str]) -> Option<&Value> {
        names
            .iter()
            .map(|name| self.at(name))
            .find(|member| !member.is_null())
    }
}

impl Fields for Value {
    fn at(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }
}

/// Returns the items of an array, nothing for null, and any other value by itself.
pub fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

/// Checks whether `value` is null, false, empty, or made only of such values.
pub fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_blank),
        Value::Object(members) => members.values().all(is_blank),
    }
}

/// Returns a string as it is, null as an empty string, and any other value as JSON.
pub fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Parses JSON, even if a string in it is not valid Unicode.
pub fn parse_lenient(bytes: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(bytes).or_else(|_| serde_json::from_str(&without_lone_surrogates(bytes)))
}

/// Replaces what JavaScript accepts in a string but Rust does not. A program that cuts a text in the
/// middle of an emoji sends half a surrogate pair.
pub(crate) fn without_lone_surrogates(bytes: &[u8]) -> String {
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
