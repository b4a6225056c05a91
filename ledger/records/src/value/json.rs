//! Parses JSON without losing digits or members.
//!
//! The ledger stores integers below 2^53, and every other number as decimal text. `serde_json`
//! would round those through `f64` first, and would keep only the last of two equal keys.

use std::borrow::Cow;
use std::fmt;

use candor_ledger::canonical;
use candor_ledger::escape::escaped;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::value::number;

mod exact;

pub use exact::{Exact, ExactMembers};

/// The only key of the object in which `serde_json` hands a visitor a fraction, if any crate of the
/// program turns on its feature `arbitrary_precision`.
pub const NUMBER_KEY: &str = "$serde_json::private::Number";

/// Parses JSON. Fractions and large integers become decimal text, with every digit. Python's `NaN`
/// becomes null, and `Infinity` becomes text.
///
/// # Errors
/// Describes the syntax error, or names a duplicate key.
pub fn parse(text: &str) -> Result<Value, String> {
    let error = match serde_json::from_str(&replace_tokens(text, lossless_token)) {
        Ok(Unique(value)) => return Ok(value),
        Err(error) => error,
    };

    // Quoting shifts columns, so report the error at its position in the original. Only `Value` reads
    // past an unquoted fraction with every feature of `serde_json`, but it accepts duplicate keys.
    let original = if error.is_data() {
        serde_json::from_str::<Unique>(text).err()
    } else {
        serde_json::from_str::<Value>(text).err()
    };
    Err(original.unwrap_or(error).to_string())
}

/// Like [`parse`], but a number whose spelling `parse` changes, such as `3.10`, becomes that text.
/// Returns `None` if there is no such number.
#[cfg(feature = "files")]
pub(crate) fn parse_as_typed(text: &str) -> Option<Value> {
    match quote_respelled_numbers(text) {
        Cow::Borrowed(_) => None,
        Cow::Owned(quoted) => parse(&quoted).ok(),
    }
}

/// Quotes the numbers in a JSON text whose spelling [`parse`] would change.
pub fn quote_respelled_numbers(text: &str) -> Cow<'_, str> {
    replace_tokens(text, |token| {
        is_respelled(token).then(|| format!("\"{token}\""))
    })
}

fn is_respelled(token: &str) -> bool {
    // Without a trailing zero or an exponent, a fraction is in its shortest spelling.
    let is_long = token.contains(['e', 'E']) || (token.contains('.') && token.ends_with('0'));
    is_long && number::normalize(token, 0).is_some()
}

/// Parses the fields of a record.
///
/// # Errors
/// The message continues a sentence that begins with the record.
pub fn parse_fields(text: &str) -> Result<ExactMembers, String> {
    match Exact::parse_strictly(text) {
        Ok(Exact::Object(fields)) => Ok(fields),
        Ok(_) => Err("is not a JSON object".to_owned()),
        Err(error) => Err(format!("is not valid JSON: {error}")),
    }
}

/// Converts a result of [`parse`] to the ledger's JSON. Null members are dropped.
pub fn to_canonical(fields: &Map<String, Value>) -> canonical::Object {
    fields
        .iter()
        .filter(|(_, value)| !value.is_null())
        .map(|(name, value)| (name.clone(), canonical_value(value)))
        .collect()
}

/// Converts the ledger's JSON to that of `serde_json`.
pub fn from_canonical(fields: &canonical::Object) -> Map<String, Value> {
    fields
        .iter()
        .map(|(name, value)| (name.to_owned(), serde_value(value)))
        .collect()
}

/// Reads a record's erasable fields into the type of its permanent ones, so that one reader serves
/// both. They are stored as given, which the ledger's parser may refuse: a fraction becomes text.
pub fn parse_erasable_fields(content: &[u8]) -> Option<canonical::Value> {
    let text = std::str::from_utf8(content).ok()?;
    Some(canonical_with_nulls(&parse(text).ok()?))
}

fn canonical_with_nulls(value: &Value) -> canonical::Value {
    match value {
        Value::Array(items) => {
            canonical::Value::Array(items.iter().map(canonical_with_nulls).collect())
        }
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, member)| (name.clone(), canonical_with_nulls(member)));
            canonical::Value::Object(members.collect())
        }
        scalar => canonical_value(scalar),
    }
}

/// Converts one value of a result of [`parse`] to the ledger's JSON.
pub fn canonical_value(value: &Value) -> canonical::Value {
    match value {
        Value::Null => canonical::Value::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) => match number::safe_integer(&number.to_string()) {
            Some(integer) => canonical::Value::Int(integer),
            None => number.to_string().into(),
        },
        Value::String(text) => text.as_str().into(),
        Value::Array(items) => items.iter().map(canonical_value).collect::<Vec<_>>().into(),
        Value::Object(members) => to_canonical(members).into(),
    }
}

fn serde_value(value: &canonical::Value) -> Value {
    match value {
        canonical::Value::Null => Value::Null,
        canonical::Value::Bool(flag) => (*flag).into(),
        canonical::Value::Int(integer) => (*integer).into(),
        canonical::Value::Str(text) => text.as_str().into(),
        canonical::Value::Array(items) => items.iter().map(serde_value).collect(),
        canonical::Value::Object(members) => from_canonical(members).into(),
    }
}

/// Quotes the integers in a JSON text that `serde_json` would round, and leaves the rest unchanged.
pub fn quote_long_numbers(text: &str) -> Cow<'_, str> {
    replace_tokens(text, |token| {
        let is_long = number::is_digits(token.trim_start_matches('-'))
            && token.parse::<i64>().is_err()
            && token.parse::<u64>().is_err();
        is_long.then(|| format!("\"{token}\""))
    })
}

/// Replaces numbers and bare words outside of strings.
fn replace_tokens(text: &str, mut replacement: impl FnMut(&str) -> Option<String>) -> Cow<'_, str> {
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
    let bytes = text.as_bytes();
    let mut quoted = String::new();
    let mut copied_len = 0;
    let mut offset = 0;

    while let Some(rest @ [first, ..]) = bytes.get(offset..) {
        if *first == b'"' {
            offset += string_len(rest);
            continue;
        }

        let end = offset + rest.iter().take_while(|byte| is_token(byte)).count();
        if let Some(replacement) = text.get(offset..end).and_then(&mut replacement) {
            quoted.extend([
                text.get(copied_len..offset).unwrap_or_default(),
                &replacement,
            ]);
            copied_len = end;
        }
        offset = end.max(offset + 1);
    }

    match copied_len {
        0 => text.into(),
        _ => (quoted + text.get(copied_len..).unwrap_or_default()).into(),
    }
}

/// Returns the length of the string literal that `bytes` begins with, including its quotes.
fn string_len(bytes: &[u8]) -> usize {
    let mut offset = 1;
    while let Some(byte) = bytes.get(offset) {
        offset += if *byte == b'\\' { 2 } else { 1 };
        if *byte == b'"' {
            break;
        }
    }
    offset
}

/// Rewrites a token that `serde_json` would round or reject. `None` leaves it as it is.
fn lossless_token(token: &str) -> Option<String> {
    match token {
        "NaN" => return Some("null".to_owned()),
        "Infinity" | "-Infinity" => return Some(format!("\"{token}\"")),
        _ if number::safe_integer(token).is_some() => return None,
        _ => {}
    }

    // JSON has no `007`; leave that for the parser to reject.
    serde_json::from_str::<serde::de::IgnoredAny>(token).ok()?;
    Some(number::to_json(number::normalize(token, 0)?).to_string())
}

/// A value whose objects have no duplicate keys.
struct Unique(Value);

impl<'de> Deserialize<'de> for Unique {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UniqueVisitor).map(Self)
    }
}

struct UniqueVisitor;

impl<'de> Visitor<'de> for UniqueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Value, E> {
        Ok(flag.into())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Value, E> {
        Ok(number.to_string().into())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Unique(item)) = access.next_element()? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((name, Unique(value))) = access.next_entry::<String, Unique>()? {
            if members.contains_key(&name) {
                return Err(A::Error::custom(format!(
                    "duplicate key `{}`",
                    escaped(&name)
                )));
            }
            // Every number that is in range has become an integer or a text by now.
            if name == NUMBER_KEY {
                return Err(A::Error::custom("number out of range"));
            }
            members.insert(name, value);
        }
        members.sort_keys();
        Ok(members.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_keep_every_digit_and_strings_are_left_alone() {
        let text = r#"{"id": 20260301000000000000001, "a": [1e-05, 2.0, -0.50, 7, NaN, -Infinity],
                       "amount": 1234567890123456.78, "é\"1.50 NaN": "\\", "b": 1.10}"#;
        let expected = json!({"id": "20260301000000000000001", "a": ["0.00001", 2, "-0.5", 7, null, "-Infinity"],
                              "amount": "1234567890123456.78", "é\"1.50 NaN": "\\", "b": "1.1"});
        assert_eq!(parse(text), Ok(expected));
    }

    #[test]
    fn duplicate_keys_and_invalid_numbers_are_errors() {
        for (text, expected) in [
            (r#"{"a": {"b": 1, "b": 2}}"#, "duplicate key `b`"),
            (r#"{"a": 0.5, "b": 007}"#, "column 18"),
            (r#"{"a": "open"#, "EOF"),
        ] {
            assert!(
                parse(text).is_err_and(|error| error.contains(expected)),
                "{text}"
            );
        }
    }
}
