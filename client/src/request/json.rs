//! Canonical form of the JSON that programs send to a model.
//!
//! The ledger's own JSON has no fractions and limited depth, but a request needs both. The
//! canonical text is JCS (RFC 8785), except that numbers have no exponent, integers keep 64 bits,
//! and keys are sorted by code point.

use std::collections::BTreeMap;
use std::fmt;

use candor_ledger::canonical::Value;
use candor_records::value::json::NUMBER_KEY;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// A JSON value. `2048` and `2048.0` are the same number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    /// Decimal text without exponent.
    Number(String),
    Text(String),
    List(Vec<Json>),
    Object(JsonObject),
}

pub(crate) type JsonObject = BTreeMap<String, Json>;

impl Json {
    /// Returns the canonical text of this value.
    pub(crate) fn to_text(&self) -> String {
        let list = |items: Vec<String>| items.join(",");
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(flag) => flag.to_string(),
            Self::Number(text) => text.clone(),
            Self::Text(text) => quoted(text),
            Self::List(items) => format!("[{}]", list(items.iter().map(Self::to_text).collect())),
            Self::Object(members) => {
                let member = |(name, value): (&String, &Self)| {
                    let name = quoted(name);
                    format!("{name}:{}", value.to_text())
                };
                format!("{{{}}}", list(members.iter().map(member).collect()))
            }
        }
    }
}

fn quoted(text: &str) -> String {
    Value::from(text).to_text()
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Json, E> {
        Ok(Json::Bool(flag))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Json, E> {
        Ok(Json::Number(number.to_string()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Json, E> {
        Ok(Json::Number(number.to_string()))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Json, E> {
        /// 2^63. Larger integers arrive rounded, so two different seeds could compare equal.
        const ROUNDED: f64 = 9_223_372_036_854_775_808.0;
        if number.is_nan() || number.abs() >= ROUNDED {
            return Err(E::custom("a number needs more than 64 bits"));
        }

        // Adding zero turns -0 into 0.
        Ok(Json::Number((number + 0.0).to_string()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Json, E> {
        Ok(Json::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
        }
        Ok(Json::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let mut members = JsonObject::new();
        while let Some((name, value)) = map.next_entry::<String, Json>()? {
            // Servers differ in which duplicate they use.
            if members.contains_key(&name) {
                let name = name.escape_debug();
                return Err(A::Error::custom(format!("duplicate key `{name}`")));
            }
            members.insert(name, value);
        }

        match members.get(NUMBER_KEY) {
            Some(Json::Text(number)) if members.len() == 1 => {
                self.visit_f64(number.parse().map_err(A::Error::custom)?)
            }
            _ => Ok(Json::Object(members)),
        }
    }
}
