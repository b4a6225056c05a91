//! Reads the attributes of spans, log records and resources, whichever type a sender gives them.

use std::collections::BTreeMap;

use candor_ledger::canonical::INT_MAX;
use candor_records::record::persons;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use serde_json::{Map, Value};

use crate::ingest::non_empty_text;
use crate::json::parse_lenient;

/// The attributes that identify a person. Each becomes a pseudonym, so that any of them erases.
const PERSONS: [&str; 9] = [
    "user.id",
    "enduser.id",
    "user.email",
    "user.account_id",
    "user.account_uuid",
    "ai.telemetry.metadata.userId",
    "ai.telemetry.metadata.user_id",
    "gen_ai.user",
    "traceloop.association.properties.user_id",
];

const WORD_LEN_MAX: usize = 128;

/// Attributes by name. A method that takes several names uses the first that has a value.
#[derive(Default)]
pub(super) struct Attributes(BTreeMap<String, Value>);

impl Attributes {
    pub(super) fn new(attributes: Vec<KeyValue>) -> Self {
        Self(attributes.into_iter().map(member).collect())
    }

    pub(super) fn from_resource(resource: Option<Resource>) -> Self {
        resource.map_or_else(Self::default, |resource| Self::new(resource.attributes))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// Adds an attribute, unless the sender has set it.
    pub(super) fn set_default(&mut self, name: &str, value: impl Into<Value>) {
        self.0.entry(name.to_owned()).or_insert(value.into());
    }

    pub(super) fn text(&self, names: &[&str]) -> Option<String> {
        names
            .iter()
            .find_map(|name| non_empty_text(self.0.get(*name)))
    }

    /// Like [`Attributes::text`], but only for a value that [`is_word`].
    pub(super) fn word(&self, names: &[&str]) -> Option<String> {
        self.text(names).filter(|text| is_word(text))
    }

    pub(super) fn count(&self, names: &[&str]) -> Option<u64> {
        names.iter().find_map(|name| to_count(self.0.get(*name)?))
    }

    /// Parses an attribute that holds a structure, or its JSON text. Anything else is null.
    pub(super) fn json(&self, names: &[&str]) -> Value {
        let text = self.text(names).unwrap_or_default();
        parse_lenient(text.as_bytes()).unwrap_or_default()
    }

    /// Returns the attributes whose names start with `prefix`, under the rest of their names.
    pub(super) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Value)> {
        self.0
            .range(prefix.to_owned()..)
            .map_while(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    pub(super) fn has_any_prefix(&self, prefixes: &[&str]) -> bool {
        let has_any = |prefix: &&str| self.with_prefix(prefix).next().is_some();
        prefixes.iter().any(has_any)
    }

    /// Gathers a list that a convention spreads over attributes, as in `PREFIX0.content`.
    pub(super) fn gather_as_json(&self, prefix: &str) -> Option<String> {
        let members: Map<_, _> = self
            .with_prefix(prefix)
            .map(|(name, value)| (name.to_owned(), value.clone()))
            .collect();
        if members.is_empty() {
            return None;
        }
        Some(Value::Object(members).to_string())
    }

    pub(super) fn persons(&self) -> Vec<String> {
        PERSONS
            .iter()
            .filter_map(|name| self.text(&[*name]))
            // A collector may have masked the user as `[REDACTED]`, which must not cost the span.
            .flat_map(|text| persons::of(&text.as_str().into()).unwrap_or_else(|| vec![text]))
            .collect()
    }
}

/// Reads a count that an entry can hold.
pub(super) fn to_count(value: &Value) -> Option<u64> {
    let count = non_empty_text(Some(value))?.parse().ok()?;
    (count <= INT_MAX.unsigned_abs()).then_some(count)
}

/// Whether a text is an identifier that cannot be a prompt, a command, a path or an address.
pub(super) fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte);
    text.len() <= WORD_LEN_MAX && text.bytes().all(is_allowed)
}

fn member(attribute: KeyValue) -> (String, Value) {
    (attribute.key, to_json(attribute.value))
}

pub(super) fn to_json(any: Option<AnyValue>) -> Value {
    match any.and_then(|any| any.value) {
        Some(any_value::Value::StringValue(text)) => text.into(),
        Some(any_value::Value::BoolValue(flag)) => flag.into(),
        Some(any_value::Value::IntValue(number)) => number.into(),
        Some(any_value::Value::DoubleValue(number)) => number.into(),
        Some(any_value::Value::ArrayValue(list)) => {
            list.values.into_iter().map(Some).map(to_json).collect()
        }
        Some(any_value::Value::KvlistValue(list)) => {
            Value::Object(list.values.into_iter().map(member).collect())
        }
        _ => Value::Null,
    }
}
