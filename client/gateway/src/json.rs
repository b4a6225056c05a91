//! JSON helpers for reading messages and building records.

pub(crate) use candor_records::transcript::wire::fields::parse_lenient;
use serde_json::{Map, Value};

/// Like `json!` for a record's fields, which it names by their constants in
/// [`candor_records::record::schema::field`]. A misspelt name would become a custom field.
macro_rules! record_fields {
    ($($field:ident: $value:expr),* $(,)?) => {
        serde_json::json!({ $((candor_records::record::schema::field::$field.name()): $value),* })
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
