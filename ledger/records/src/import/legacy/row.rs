//! Converts rows from spreadsheets and other systems into records.

use candor_ledger::entry::{Model, Subject};
use serde_json::{Map, Value};

use super::columns::{ValueType, find_field, rank, to_snake_case};
use super::timestamp::{self, DateOrder};
use crate::record::subject::parse_subject;

/// The number and date conventions of one file or source.
#[derive(Clone, Debug, Default)]
pub(crate) struct ImportFormat {
    /// Whether the decimal separator is a comma.
    pub decimal_comma: bool,
    /// The order of day and month. With `None`, ambiguous dates are rejected.
    pub dates: Option<DateOrder>,
}

/// An imported row, ready to be passed to the SDK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ImportedRecord {
    /// The decision or model that the record is about.
    pub subject: Subject,
    /// The record kind.
    pub kind: String,
    /// The record's fields.
    pub record: Map<String, Value>,
}

/// Converts a row to a record, mapping column names and normalizing values: `decisionId` becomes
/// `decision`, and `31.12.2026` a timestamp. `kind` is the default for rows without a `kind`
/// column.
///
/// # Errors
/// Returns a message that names the invalid or missing column.
pub(crate) fn import_row(
    columns: Map<String, Value>,
    kind: &str,
    format: &ImportFormat,
) -> Result<ImportedRecord, String> {
    let mut record = Map::new();
    let mut columns: Vec<_> = columns.into_iter().collect();
    // If several columns map to one field, the best match wins and the others keep their names.
    columns.sort_by_cached_key(|(name, _)| rank(name));
    for (name, value) in columns {
        let (mut field, mut value_type) = match find_field(&name) {
            Some((field, value_type)) => (field.to_owned(), value_type),
            None => (to_snake_case(&name), ValueType::Text),
        };
        if record.contains_key(&field) {
            field = to_snake_case(&name);
            value_type = ValueType::Text;
        }
        if record.contains_key(&field) {
            return Err(format!(
                "column `{name}` duplicates the field `{field}`: rename or remove it"
            ));
        }

        let value = convert_value(&name, value, value_type, format)?;
        record.insert(field, value);
    }

    let as_text = |value: Option<Value>| match value {
        Some(Value::String(text)) => Some(text),
        Some(Value::Number(number)) => Some(number.to_string()),
        _ => None,
    };

    // A model event is about the model. Every other row is about a decision.
    let is_event = record.contains_key("event") && !record.contains_key("decision");
    let default = if is_event { "model" } else { kind };
    let kind = as_text(record.remove("kind")).unwrap_or_else(|| default.to_owned());

    let subject = if is_event {
        let mut part = |name| as_text(record.remove(name));
        let name = part("model");
        let version = part("model_version");
        let (name, version) = name
            .zip(version)
            .ok_or("the model event has no model or version: add `model` and `model_version`")?;
        Subject::Model(Model { name, version })
    } else {
        let id = as_text(record.remove("decision"));
        parse_subject(&id.ok_or("the row has no decision id: add `decision`")?)?
    };

    Ok(ImportedRecord {
        subject,
        kind,
        record,
    })
}

fn convert_value(
    name: &str,
    value: Value,
    value_type: ValueType,
    format: &ImportFormat,
) -> Result<Value, String> {
    let text = match &value {
        Value::String(text) => text.clone(),
        // A Unix timestamp, or 0 or 1 for a boolean.
        Value::Number(number) if matches!(value_type, ValueType::Time | ValueType::Boolean) => {
            number.to_string()
        }
        _ => return Ok(value),
    };
    let value = convert_cell(&text, value_type, format);
    value.map_err(|error| format!("column `{name}`: {error}"))
}

/// Normalizes the text of one cell.
fn convert_cell(text: &str, value_type: ValueType, format: &ImportFormat) -> Result<Value, String> {
    let text = text.trim();
    Ok(match value_type {
        ValueType::Text => text.into(),
        ValueType::Keyword => text.to_lowercase().into(),
        ValueType::Time => timestamp::parse(text, format.dates)?.to_string().into(),
        ValueType::Boolean => match text.to_lowercase().as_str() {
            "true" | "yes" | "y" | "1" | "x" | "wahr" | "ja" => true.into(),
            "false" | "no" | "n" | "0" | "falsch" | "nein" => false.into(),
            _ => {
                return Err(format!(
                    "invalid boolean `{text}`: expected `true`, `false`, `yes` or `no`"
                ));
            }
        },
        ValueType::Decimal => parse_decimal(text, format.decimal_comma)?,
    })
}

/// Parses a number such as `0,91`, `91 %` or `1,240`. `comma` is set if the file uses a decimal
/// comma.
fn parse_decimal(text: &str, comma: bool) -> Result<Value, String> {
    let (number, is_percent) = match text.strip_suffix('%') {
        Some(number) => (number, true),
        None => (text, false),
    };
    let number: String = number
        .chars()
        .filter(|char| !char.is_whitespace())
        .collect();
    let groups: Vec<&str> = number.split(',').collect();

    // The comma in `1,240` separates thousands, but the one in `12,5` is always a decimal comma.
    let is_grouped = |groups: &[&str]| {
        groups.iter().skip(1).all(|group| {
            group
                .split('.')
                .next()
                .is_some_and(|integer| integer.len() == 3)
        })
    };
    let number = if comma || (groups.len() == 2 && !is_grouped(&groups)) {
        number.replace('.', "").replace(',', ".")
    } else if is_grouped(&groups) {
        number.replace(',', "")
    } else {
        return Err(format!("invalid number `{text}`"));
    };

    // A file with decimal commas may still contain numbers with a decimal point.
    let number = match text.parse::<f64>() {
        Ok(_) if !is_percent => text.to_owned(),
        _ => number,
    };

    let parsed: f64 = number
        .parse()
        .map_err(|_| format!("invalid number `{text}`"))?;
    let parsed = if is_percent { parsed / 100.0 } else { parsed };
    let value =
        serde_json::Number::from_f64(parsed).ok_or_else(|| format!("invalid number `{text}`"))?;
    Ok(Value::Number(value))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use serde_json::json;

    use super::*;

    fn import(row: Value) -> Result<ImportedRecord, String> {
        let Value::Object(columns) = row else {
            return Err("not an object".to_owned());
        };
        import_row(columns, "decision", &ImportFormat::default())
    }

    #[test]
    fn two_columns_for_one_field_are_both_kept_and_numbers_are_normalized() {
        let row = json!({ "requestId": "r-1", "decisionId": "loan-17", "modelName": "m", "modelId": "7", "Risk Tier": "HIGH" });
        let read = import(row).unwrap();
        assert_eq!(read.subject, Subject::Decision("loan-17".to_owned()));
        let expected =
            json!({ "request_id": "r-1", "model": "7", "model_name": "m", "risk": "high" });
        assert_eq!(Value::Object(read.record), expected);
        for (text, number) in [
            ("12,5", 12.5),
            ("1,240", 1240.0),
            ("1,240.5", 1240.5),
            ("0,91", 0.91),
            ("91 %", 0.91),
        ] {
            let read = import(json!({ "decision": "1", "latency": text })).unwrap();
            assert_eq!(
                read.record.get("latency_ms"),
                Some(&json!(number)),
                "{text}"
            );
        }

        assert!(import(json!({ "decision": "1", "latency": "1,2,3" })).is_err());
        let duplicate = import(json!({ "decision": "1", "salesRegion": "a", "Sales Region": "b" }));
        assert!(duplicate.unwrap_err().contains("duplicates the field"));
    }
}
