//! Converts one value to the type of its field.

use jiff::tz::TimeZone;
use serde_json::{Map, Value};

use super::path::{as_text, embedded_json};
use crate::record::fields::{self, FieldType, snake_case};
use crate::value::list::{self, Spelled};
use crate::value::number::{self, DecimalMark, is_digits};
use crate::value::time::{ALL_ORDERS, Clock, DateOrder};

/// What pandas, R, spreadsheets and databases write for a missing value.
const MISSING: [&str; 9] = [
    "", "#N/A", "<NA>", "NULL", "NaN", "NaT", "\\N", "nan", "null",
];

/// These can be real labels, so they mean "missing" only in other fields.
const MISSING_UNLESS_LABEL: [&str; 7] = ["-", "N/A", "NA", "None", "n/a", "none", "undefined"];

/// What is known about the column that a value comes from.
pub(crate) struct Format<'m> {
    pub(crate) clock: &'m Clock,
    pub(crate) orders: Vec<DateOrder>,
    /// `None` if a number that can be read in two ways is an error.
    pub(crate) mark: Option<DecimalMark>,
    pub(crate) unit: Option<&'m str>,
}

/// A converted value.
pub(crate) struct Converted {
    pub(crate) value: Value,
    /// The value had no time zone or unit, so a default or an option supplied it.
    pub(crate) is_assumed: bool,
}

pub(crate) fn is_missing(field_type: Option<&FieldType>, value: &Value) -> bool {
    match value {
        Value::String(text) => is_missing_text(field_type, text),
        _ => value.is_null(),
    }
}

pub(crate) fn is_missing_text(field_type: Option<&FieldType>, text: &str) -> bool {
    let text = text.trim();
    let is_label = matches!(field_type, Some(FieldType::Label | FieldType::Name));
    MISSING.contains(&text) || (!is_label && MISSING_UNLESS_LABEL.contains(&text))
}

/// Converts a value. The error continues a sentence that begins with the value.
pub(crate) fn convert(
    field_type: &FieldType,
    value: &Value,
    format: &Format<'_>,
) -> Result<Converted, String> {
    let mut is_assumed = false;
    let structure = || embedded_json(value).unwrap_or_else(|| value.clone());

    let value = match field_type {
        FieldType::Label | FieldType::Plain => match structure() {
            Value::String(text) => reject_spreadsheet_error(text.trim())?.into(),
            structure => structure,
        },
        FieldType::List(_) => parse_list(structure())?,
        FieldType::Tokens => parse_tokens(&structure())?,
        FieldType::Person => persons(value)?,
        FieldType::Name | FieldType::Digest => {
            reject_spreadsheet_error(&scalar_text(value)?)?.into()
        }
        FieldType::Choice(words) => choice(&scalar_text(value)?, words)?.into(),
        FieldType::Flag => parse_flag(&scalar_text(value)?)?.into(),
        FieldType::Count => parse_count(&scalar_text(value)?, format)?,
        FieldType::Share => parse_share(&scalar_text(value)?, format)?,
        FieldType::Decimal => {
            let text = scalar_text(value)?;
            is_assumed = format.unit.is_none() && number::split_unit(&text).1.is_empty();
            number::to_json(parse_quantity(&text, format)?)
        }
        FieldType::Time => {
            let reading = format
                .clock
                .read(&scalar_text(value)?, &format.orders, format.unit)?;
            is_assumed = reading.is_local;
            reading.time.to_string().into()
        }
    };
    Ok(Converted { value, is_assumed })
}

/// Like [`convert`], for a value that has no column to learn its format from.
pub(crate) fn convert_single(
    field_type: &FieldType,
    value: &Value,
    mark: Option<DecimalMark>,
) -> Result<Converted, String> {
    let format = Format {
        clock: &Clock::new(TimeZone::UTC),
        orders: ALL_ORDERS.to_vec(),
        mark,
        unit: None,
    };
    convert(field_type, value, &format)
}

/// Reads the id of a person, or a list of them.
pub(crate) fn persons(value: &Value) -> Result<Value, String> {
    let Value::Array(items) = value else {
        return identifier(value).map(Value::from);
    };
    items
        .iter()
        .filter(|item| !is_missing(None, item))
        .map(identifier)
        .collect()
}

/// Returns the persons in a [further alias](crate::record::persons::is_further_alias), or none for any other
/// field.
pub(crate) fn further_persons(name: &str, value: &Value) -> Vec<String> {
    if !crate::record::persons::is_further_alias(name) || is_missing(None, value) {
        return Vec::new();
    }
    let converted = persons(value).ok();
    converted
        .as_ref()
        .and_then(crate::record::persons::of)
        .unwrap_or_default()
}

/// Reads the id of a decision or a person.
pub(crate) fn identifier(value: &Value) -> Result<String, String> {
    let text = scalar_text(value)?;
    let is_rounded = text.contains("E+") || (text.contains("e+") && text.contains('.'));
    if is_rounded && number::normalize(&text.replace(',', "."), 0).is_some() {
        return Err(
            "is an id that a spreadsheet has rounded: export the column as text".to_owned(),
        );
    }

    // pandas writes the integers of a column with gaps as floats.
    let integer = text
        .strip_suffix(".0")
        .or_else(|| text.strip_suffix(",0"))
        .filter(|integer| is_digits(integer));
    Ok(reject_spreadsheet_error(integer.unwrap_or(&text))?.to_owned())
}

fn scalar_text(value: &Value) -> Result<String, String> {
    let unquoted = embedded_json(value).filter(Value::is_string);
    let text = as_text(unquoted.as_ref().unwrap_or(value));
    Ok(text
        .ok_or("is a list or an object: pass `--map FIELD=PATH` to choose a value in it")?
        .into_owned())
}

fn reject_spreadsheet_error(text: &str) -> Result<&str, String> {
    let errors = [
        "#DIV/0!", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!", "####",
    ];
    if errors.iter().any(|error| text.starts_with(error)) {
        return Err("is a spreadsheet error".to_owned());
    }
    Ok(text)
}

fn parse_list(value: Value) -> Result<Value, String> {
    let invalid = || "is not a list".to_owned();
    match value {
        Value::Array(_) => Ok(value),
        // Releases computed `source_id` from this form, so the intake reads a list such as `['a']`.
        Value::String(ref word) if !word.contains(' ') => Ok(vec![value].into()),
        Value::String(text) => match list::parse(&text) {
            Spelled::List(items) => Ok(items.into()),
            Spelled::Broken => Err(list::BROKEN.to_owned()),
            Spelled::Text => Err(invalid()),
        },
        _ => Err(invalid()),
    }
}

fn parse_tokens(value: &Value) -> Result<Value, String> {
    let invalid = "is not an object of token counts, such as {\"input\": 12, \"output\": 3}";
    let mut counts = Map::new();
    for (name, count) in value.as_object().ok_or(invalid)? {
        let known = fields::lookup(name).and_then(|known| known.field.strip_prefix("tokens."));
        if !count.is_null() {
            counts.insert(
                known.map_or_else(|| snake_case(name), str::to_owned),
                count.as_u64().ok_or(invalid)?.into(),
            );
        }
    }
    Ok(counts.into())
}

/// Returns the one of `words` that the text means, in any spelling or as a synonym. A row's `source_id`
/// depends on these synonyms, so further ones belong in `Status::read`.
pub(crate) fn choice(text: &str, words: &[String]) -> Result<String, String> {
    let word = snake_case(text);
    let synonym = match word.as_str() {
        "success" | "succeeded" | "successful" | "completed" => "ok",
        "failure" | "failed" => "error",
        "timed_out" => "timeout",
        other => other,
    };

    words
        .iter()
        .find(|known| **known == word || *known == synonym)
        .cloned()
        .ok_or_else(|| format!("is not one of: {}", words.join(", ")))
}

fn parse_flag(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" | "1.0" | "x" | "wahr" | "ja" | "vrai" | "oui" => Ok(true),
        "false" | "f" | "no" | "n" | "0" | "0.0" | "falsch" | "nein" | "faux" | "non" => Ok(false),
        _ => Err("is not `true` or `false`".to_owned()),
    }
}

fn parse_count(text: &str, format: &Format<'_>) -> Result<Value, String> {
    let count = number::to_json(parse_decimal(text, format.mark, 0)?);
    if count.is_u64() {
        Ok(count)
    } else {
        Err("is not a whole number from 0".to_owned())
    }
}

fn parse_share(text: &str, format: &Format<'_>) -> Result<Value, String> {
    // A percentage has its decimal point moved two places to the left.
    let (digits, shift) = match (text.strip_suffix('%'), format.unit) {
        (Some(digits), _) => (digits.trim(), -2),
        (None, Some("percent")) => (text, -2),
        (None, _) => (text, 0),
    };

    // No share has thousands, so its only mark is the decimal mark.
    let mark = if digits.contains(',') {
        DecimalMark::Comma
    } else {
        DecimalMark::Point
    };
    match parse_decimal(digits, Some(mark), shift)? {
        share if is_share_value(&share) => Ok(number::to_json(share)),
        _ => Err(
            "is not between 0 and 1: for percentages, pass `--unit confidence=percent`".to_owned(),
        ),
    }
}

/// Whether a normalized number is from 0 to 1.
pub(crate) fn is_share_value(number: &str) -> bool {
    matches!(number, "0" | "1") || number.starts_with("0.")
}

/// Reads a number. A duration, whose unit is in the text or the options, becomes milliseconds.
fn parse_quantity(text: &str, format: &Format<'_>) -> Result<String, String> {
    let (digits, suffix) = number::split_unit(text);
    let unit = if suffix.is_empty() {
        format.unit.unwrap_or("ms")
    } else {
        suffix
    };

    let shift = duration_shift(unit).ok_or("is not a number")?;
    parse_decimal(digits, format.mark, shift)
}

/// Returns the power of ten that converts a unit to milliseconds.
pub(crate) fn duration_shift(unit: &str) -> Option<i32> {
    match unit {
        "s" | "sec" | "seconds" => Some(3),
        "ms" => Some(0),
        "us" | "µs" => Some(-3),
        "ns" => Some(-6),
        _ => None,
    }
}

/// Reads a number and multiplies it by `10^shift`. `mark` counts only if both marks give a number.
fn parse_decimal(text: &str, mark: Option<DecimalMark>, shift: i32) -> Result<String, String> {
    let read = |mark| number::read(text, mark, shift);
    match (read(DecimalMark::Point), read(DecimalMark::Comma), mark) {
        (None, None, _) => Err("is not a number".to_owned()),
        (Some(point), Some(comma), None) if point != comma => {
            Err("is an ambiguous number: pass `--decimal point` or `--decimal comma`".to_owned())
        }
        (None, Some(number), _)
        | (_, Some(number), Some(DecimalMark::Comma))
        | (Some(number), _, _) => Ok(number),
    }
}
