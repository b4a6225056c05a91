//! The field in which a writer lists the persons whom a record's erasable data mentions. Unstable.

use candor_verify::canonical::{Object, Value};
use candor_verify::entry::RecordAdd;

/// A list of [tokens](token), or [`MANY`]. Only the SDK sets it.
pub const FIELD: &str = "candor_mentions";

/// Stands for a list that is too long for an entry.
pub const MANY: &str = "many";

/// The digits of a pseudonym that the list has.
const TOKEN_LEN: usize = 16;

/// Returns what the list has of a pseudonym.
pub fn token(pseudonym: &str) -> &str {
    let start = pseudonym.len().saturating_sub(TOKEN_LEN);
    pseudonym.get(start..).unwrap_or(pseudonym)
}

/// Returns the tokens in a record's list.
pub fn tokens(record: &Object) -> impl Iterator<Item = &str> {
    let list = record.get(FIELD).and_then(Value::as_array);
    list.unwrap_or_default().iter().filter_map(Value::as_str)
}

/// Whether a record is of a gateway's call that may have carried a batch of requests.
pub fn may_be_batch(kind: &str, record: &Object) -> bool {
    let path = record.get("operation").and_then(Value::as_str);
    let has_word = |word: &&str| path.is_some_and(|path| path.contains(word));
    kind == "api_call" && ["files", "uploads", "batch", "Batch"].iter().any(has_word)
}

/// Whether only a record's contents can tell whom they are about: it has an input and names nobody,
/// or may have a batch, and its writer has not listed whom it mentions.
pub fn is_unlisted(add: &RecordAdd) -> bool {
    let record = &add.record;
    if let Some(listed) = record.get(FIELD) {
        return listed.as_array().is_none();
    }

    // A span has its person from its trace, and is compared with that person's calls.
    let capture = record.get("capture").and_then(Value::as_str);
    let is_observed = matches!(capture, Some("callback" | "gateway" | "telemetry"));
    let has_input = add.content.contains_key("input") && !is_observed;
    (has_input && record.get("person").is_none())
        || (!add.content.is_empty() && may_be_batch(&add.kind, record))
}
