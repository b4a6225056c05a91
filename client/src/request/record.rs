//! New records about a decision or a model, and record searches.

use bytes::Bytes;
use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::rules::{Index, model_name, names};
use candor_records::privacy::{self, ERASABLE_FIELDS_ROLE};

use crate::request::json::Json;

/// The content role of the key that encrypts a record's other contents.
pub(crate) const KEY_ROLE: &str = "key";

/// A record to add to the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRecord {
    /// The decision or model that the record is about.
    pub subject: Subject,
    /// The record kind, such as `decision`, `review` or `outcome`.
    pub kind: String,
    /// The schema that the record follows, such as `candor.decision/1`.
    pub schema: String,
    /// The permanent fields; see [`NewRecord::new`]. `person` is sent as a pseudonym: the digest of
    /// the name, keyed if the client has a tenant key.
    pub record: Object,
    /// Erasable contents. They are encrypted with a per-record key before they leave this process.
    pub contents: Vec<NewContent>,
}

/// Erasable bytes that belong to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewContent {
    /// The content's role, such as `prompt`, `answer` or `explanation`. It is unique within the
    /// record.
    pub role: String,
    /// The media type of the bytes.
    pub media_type: String,
    /// The bytes.
    pub value: Bytes,
}

/// Search criteria. An entry must match all that are set, and at least one must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// The id of the decision that a record is about or a result was cached for, without
    /// `decision:`.
    pub decision: Option<String>,
    /// The trace id.
    pub trace_id: Option<String>,
    /// The person concerned, by the name that was passed when recording.
    pub person: Option<String>,
    /// The model's name.
    pub model: Option<String>,
    /// The model's version. Requires `model`.
    pub model_version: Option<String>,
    /// The principal that recorded the entry.
    pub actor: Option<String>,
    /// The record kind.
    pub kind: Option<String>,
}

impl NewRecord {
    /// Creates a record from a JSON object. Fractions become decimal strings, because the ledger
    /// has only integers. Null fields are omitted.
    ///
    /// Fields stay in the ledger permanently, so they hold only labels and numbers. Free text, and
    /// the `features` that a decision was based on, move to one erasable content with the role
    /// `texts`. [`candor_records::privacy`] has the exact rules.
    ///
    /// # Errors
    /// [`FieldError`] if the text is not a JSON object or the ledger cannot store it.
    pub fn new(
        subject: Subject,
        kind: &str,
        schema: &str,
        record: &str,
    ) -> Result<Self, FieldError> {
        let invalid = |problem: String| FieldError {
            field: "record",
            problem,
        };
        let parsed: Json = serde_json::from_str(record)
            .map_err(|error| invalid(format!("is not valid JSON: {error}")))?;
        let Some(Value::Object(record)) = to_value(parsed) else {
            return Err(invalid("is not a JSON object".to_owned()));
        };
        let split = privacy::split(&record).map_err(invalid)?;
        let (record, erasable) = (split.ledger, split.erasable);
        // The record may still be nested too deeply.
        let text = Value::Object(record.clone()).to_bytes();
        canonical::parse(&text).map_err(|error| invalid(error.to_string()))?;
        let record = Self {
            subject,
            kind: kind.to_owned(),
            schema: schema.to_owned(),
            record,
            contents: Vec::new(),
        };
        if erasable.is_empty() {
            return Ok(record);
        }
        let erasable = Value::Object(erasable).to_text();
        Ok(record.with(ERASABLE_FIELDS_ROLE, "application/json", erasable))
    }

    /// Adds a content.
    #[must_use]
    pub fn with(mut self, role: &str, media_type: &str, value: impl Into<Bytes>) -> Self {
        self.contents.push(NewContent {
            role: role.to_owned(),
            media_type: media_type.to_owned(),
            value: value.into(),
        });
        self
    }
}

impl Search {
    /// Whether an entry matches all criteria. Used to verify a node's search results.
    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        let model = self.model.as_deref().map(|name| match &self.model_version {
            None => model_name(name),
            Some(version) => format!("{}/{}", model_name(name), model_name(version)),
        });
        let wanted = [
            (Index::Decision, self.decision.clone()),
            (Index::Trace, self.trace_id.clone()),
            (Index::Person, self.person.clone()),
            (Index::Model, model),
            (Index::Actor, self.actor.clone()),
            (Index::Kind, self.kind.clone()),
        ];
        let indexed = names(entry);
        let mut wanted = wanted.into_iter();
        wanted.all(|(by, name)| name.is_none_or(|name| indexed.contains(&(by, name))))
    }
}

/// Converts to the ledger's JSON type. Returns `None` for null.
fn to_value(json: Json) -> Option<Value> {
    Some(match json {
        Json::Null => return None,
        Json::Bool(flag) => flag.into(),
        Json::Number(text) => {
            let integer = text.parse::<i64>().ok();
            let integer = integer.map(Value::Int);
            let is_canonical = |value: &Value| canonical::parse(&value.to_bytes()).is_ok();
            integer.filter(is_canonical).unwrap_or(Value::Str(text))
        }
        Json::Text(text) => text.into(),
        Json::List(items) => items
            .into_iter()
            .map(|item| to_value(item).unwrap_or(Value::Null))
            .collect::<Vec<_>>()
            .into(),
        Json::Object(members) => {
            let members = members.into_iter();
            let members = members.filter_map(|(name, value)| Some((name, to_value(value)?)));
            Value::Object(members.collect())
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_record_is_normalized_and_free_text_becomes_content() {
        let subject = Subject::Decision("1".to_owned());
        let record = |text| NewRecord::new(subject.clone(), "decision", "s/1", text);
        let parsed = record(
            r#"{"confidence": 0.910, "score": 1e-2, "n": 3.0, "left_out": null,
                "big": 18446744073709551615, "list": [null, {"a": true}]}"#,
        );
        let text = Value::Object(parsed.unwrap().record).to_text();
        let expected = r#"{"big":"18446744073709551615","confidence":"0.91","list":[null,{"a":true}],"n":3,"score":"0.01"}"#;
        assert_eq!(text, expected);
        let parsed = record(
            r#"{"model": "my model", "reason": "they asked", "person": "Anna B", "steps": ["a", "b c"]}"#,
        );
        let parsed = parsed.unwrap();
        let permanent = Value::Object(parsed.record).to_text();
        assert_eq!(permanent, r#"{"model":"my%20model","person":"Anna B"}"#);
        let texts = parsed.contents.first().unwrap();
        assert_eq!(
            texts.value,
            r#"{"reason":"they asked","steps":["a","b c"]}"#
        );
        for wrong in ["", "[]", "7", r#"{"a":1,"a":2}"#, "{\"a\":", "null"] {
            assert!(record(wrong).is_err(), "{wrong}");
        }
    }
}
