//! Reads JSON of any shape without failing, and fits its values to the record schemas.

use candor_ledger::digest::sha3_256;
use candor_records::record::names;
use candor_records::transcript::wire::fields::MAX_COUNT;
pub(super) use candor_records::transcript::wire::fields::{Fields, is_blank, items, to_text};
use serde_json::Value;

/// The maximum length of a `name` in the record schemas.
const MAX_NAME_LEN: usize = 200;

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
