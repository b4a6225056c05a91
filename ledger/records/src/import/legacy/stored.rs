//! Reproduces the ledger fields that the earlier importer wrote for a row.

use candor_ledger::canonical::Object;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::{Map, Value};

use super::row::{ImportFormat, import_row};
use super::timestamp::DateOrder;
use crate::import::file::Row;
use crate::record::privacy::{encode_name, is_identifier};
use crate::value::json;

/// The fields whose texts that importer percent-encoded.
const ENCODED: [&str; 8] = [
    "approved_by",
    "approver",
    "model",
    "model_version",
    "reader",
    "reviewer",
    "second_reviewer",
    "tool",
];

/// Returns the fields, before pseudonyms, under each date order that the earlier import may have used.
pub fn imported_fields(row: &Row, separator: Option<u8>, kind: &str) -> Vec<Object> {
    let columns: Option<Map<String, Value>> = match (&row.json, &row.columns) {
        (Some(text), _) => serde_json::from_str(text).ok(),
        (None, Ok(columns)) => Some(
            columns
                .iter()
                .filter(|(name, _)| !is_unnamed(name))
                .cloned()
                .collect(),
        ),
        (None, Err(_)) => None,
    };

    let fields = |dates| {
        let format = ImportFormat {
            decimal_comma: separator == Some(b';'),
            dates: Some(dates),
        };
        let record = import_row(columns.clone()?, kind, &format).ok()?.record;
        ledger_fields(&Value::Object(record).to_string())
    };

    [DateOrder::DayFirst, DateOrder::MonthFirst]
        .into_iter()
        .filter_map(fields)
        .collect()
}

fn is_unnamed(name: &str) -> bool {
    name.strip_prefix("column_")
        .is_some_and(crate::value::number::is_digits)
}

/// Returns the fields of a record, given as JSON, that the earlier importer stored permanently.
fn ledger_fields(text: &str) -> Option<Object> {
    let Value::Object(mut fields) = json::parse(text).ok()? else {
        return None;
    };

    fields.retain(|_, value| !value.is_null());
    let original_len = fields.len();
    fields.retain(|name, value| {
        match &*value {
            Value::String(text) if ENCODED.contains(&name.as_str()) => {
                *value = encode_name(text).into();
            }
            Value::Number(number) if name == "person" => *value = number.to_string().into(),
            _ => {}
        }
        name == "person" || (name != "features" && is_plain(value))
    });

    // That importer added the row's digest only if some field had become erasable.
    if fields.len() < original_len {
        let digest = TaggedDigest::sha3(sha3_256(text.as_bytes()));
        fields
            .entry("source_id")
            .or_insert_with(|| digest.to_string().into());
    }
    Some(json::to_canonical(&fields))
}

fn is_plain(value: &Value) -> bool {
    match value {
        Value::String(text) => is_identifier(text),
        Value::Array(items) => items.iter().all(is_plain),
        Value::Object(members) => members.values().all(is_plain),
        _ => true,
    }
}
