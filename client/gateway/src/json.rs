//! JSON helpers for building records.

use serde_json::{Map, Value};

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
