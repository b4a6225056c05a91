//! Reads JSON of any shape without failing, and fits its values to the record schemas.

use candor_ledger::canonical::INT_MAX;
use candor_ledger::digest::sha3_256;
use candor_records::names;
use serde_json::Value;

/// The maximum length of a `name` in the record schemas.
const MAX_NAME_LEN: usize = 200;

/// The largest integer that the ledger stores.
const MAX_COUNT: u64 = INT_MAX.unsigned_abs();

/// Accessors that treat a missing member and a member of the wrong type alike.
pub(super) trait Fields {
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

/// Checks whether `value` is null, false, empty, or made only of such values.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_blank),
        Value::Object(members) => members.values().all(is_blank),
    }
}

/// Checks that `object` holds nothing outside the `known` members.
pub(super) fn has_only(object: &Value, known: &[&str]) -> bool {
    let mut members = object.as_object().into_iter().flatten();
    members.all(|(name, value)| known.contains(&name.as_str()) || is_blank(value))
}

/// Adds up the counts that are present.
pub(super) fn sum(counts: impl IntoIterator<Item = Option<u64>>) -> Option<u64> {
    let present = counts.into_iter().flatten();
    present.reduce(|total, count| total.saturating_add(count).min(MAX_COUNT))
}

/// Returns a string as it is, null as an empty string, and any other value as JSON.
pub(super) fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Fits `text` to a `name` of the record schemas, or returns `None` if it is empty.
///
/// It is encoded as [`names::name`] does. A name that is too long is cut and ends in a digest,
/// so that different names stay different.
pub(crate) fn record_name(text: &str) -> Option<String> {
    let head = text.get(..text.floor_char_boundary(2 * MAX_NAME_LEN))?;
    let mut name = names::name(head);
    if name.len() > MAX_NAME_LEN {
        let digest = hex::encode(sha3_256(text.as_bytes()));
        let suffix = format!("~{digest:.16}");
        name.truncate(MAX_NAME_LEN - suffix.len());
        name.push_str(&suffix);
    }

    (!name.is_empty()).then_some(name)
}
