//! What is said about a decision or a model, and what is looked for.

use bytes::Bytes;
use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::rules::{Index, model_name, names};

use crate::request::fields::name;
use crate::request::json::Json;

/// The role of the key with which the other contents of a record are encrypted.
pub(crate) const KEY_ROLE: &str = "key";

/// The role of the texts of a record that are no names.
pub(crate) const TEXTS_ROLE: &str = "texts";

/// Longest text that stands in the ledger itself.
const NAME_LEN_MAX: usize = 200;

/// Members that name somebody or something: written as a URL writes them where they have blanks.
const NAMING: [&str; 8] = [
    "approved_by",
    "approver",
    "model",
    "model_version",
    "reader",
    "reviewer",
    "second_reviewer",
    "tool",
];

/// Members that say much about somebody: they are content, however short.
const PRIVATE: [&str; 1] = ["features"];

/// A record that is to be added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRecord {
    /// A decision or a model.
    pub subject: Subject,
    /// What kind of record it is, such as `decision`, `review` or `outcome`.
    pub kind: String,
    /// By which schema it was written, such as `candor.decision/1`.
    pub schema: String,
    /// What is said; see [`NewRecord::new`]. A `person` is sent as a pseudonym: the digest of the name,
    /// keyed where there is a tenant key.
    pub record: Object,
    /// Texts and other bytes that belong to it. They are encrypted before they leave this process,
    /// with a key of the record's own, and can be erased.
    pub contents: Vec<NewContent>,
}

/// Bytes that belong to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewContent {
    /// What they are to the record, such as `prompt`, `answer` or `explanation`; each once.
    pub role: String,
    /// What kind of bytes they are.
    pub media_type: String,
    /// The bytes.
    pub value: Bytes,
}

/// What to look for: entries that have all of these names. At least one is given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// The decision that a record is about or a result was set for, without `decision:`.
    pub decision: Option<String>,
    /// The trace that it belongs to.
    pub trace_id: Option<String>,
    /// The person concerned, by the name that was recorded.
    pub person: Option<String>,
    /// The model's name.
    pub model: Option<String>,
    /// The model's version, beside its name.
    pub model_version: Option<String>,
    /// Who recorded it.
    pub actor: Option<String>,
    /// The kind of the record.
    pub kind: Option<String>,
}

impl NewRecord {
    /// A record by its JSON: an object of texts, whole numbers, truth values, lists and objects.
    /// Fractions become decimal texts, for the ledger has none; members that are null are left out.
    ///
    /// What is said stands in the ledger for ever, so it holds names and no prose: a member with a text of
    /// several words becomes content instead, and so do the `features` that a decision went by: together, under
    /// the role `texts`.
    ///
    /// # Errors
    /// [`FieldError`] for text that is no JSON object, or that the ledger cannot hold.
    pub fn new(
        subject: Subject,
        kind: &str,
        schema: &str,
        record: &str,
    ) -> Result<Self, FieldError> {
        let refused = |problem: String| FieldError {
            field: "record",
            problem,
        };
        let read: Json = serde_json::from_str(record)
            .map_err(|problem| refused(format!("is no JSON: {problem}")))?;
        let Some(Value::Object(mut record)) = to_value(read) else {
            return Err(refused("is no JSON object".to_owned()));
        };
        match record.get("person") {
            None | Some(Value::Str(_)) => {}
            Some(Value::Int(number)) => {
                let name = number.to_string();
                record.insert("person".to_owned(), name.into());
            }
            Some(_) => return Err(refused("`person` is no name".to_owned())),
        }
        let texts = take_texts(&mut record);
        // What it holds may still be too deep.
        let text = Value::Object(record.clone()).to_bytes();
        canonical::parse(&text).map_err(|problem| refused(problem.to_string()))?;
        let record = Self {
            subject,
            kind: kind.to_owned(),
            schema: schema.to_owned(),
            record,
            contents: Vec::new(),
        };
        Ok(match texts {
            texts if texts.is_empty() => record,
            texts => record.with(
                TEXTS_ROLE,
                "application/json",
                Value::Object(texts).to_text(),
            ),
        })
    }

    /// The same with one more content.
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
    /// Whether an entry has all the names: what a node answers is held against this.
    pub(crate) fn fits(&self, entry: &Entry) -> bool {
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
        let found = names(entry);
        let mut wanted = wanted.into_iter();
        wanted.all(|(by, name)| name.is_none_or(|name| found.contains(&(by, name))))
    }
}

/// Takes out the members with prose, and writes names in their one spelling. A person becomes a pseudonym
/// later, whatever the name looks like.
fn take_texts(record: &mut Object) -> Object {
    let (mut kept, mut texts) = (Object::new(), Object::new());
    for (member, value) in record.iter() {
        let value = match value {
            Value::Str(text) if NAMING.contains(&member) => name(text).into(),
            value => value.clone(),
        };
        let is_kept = member == "person" || (is_plain(&value) && !PRIVATE.contains(&member));
        let into = if is_kept { &mut kept } else { &mut texts };
        into.insert(member.to_owned(), value);
    }
    *record = kept;
    texts
}

fn is_plain(value: &Value) -> bool {
    match value {
        Value::Str(text) => {
            text.len() <= NAME_LEN_MAX && text.bytes().all(|byte| byte.is_ascii_graphic())
        }
        Value::Array(items) => items.iter().all(is_plain),
        Value::Object(members) => members.iter().all(|(_, value)| is_plain(value)),
        _ => true,
    }
}

/// As the ledger writes it; `None` for null.
fn to_value(json: Json) -> Option<Value> {
    Some(match json {
        Json::Null => return None,
        Json::Bool(truth) => truth.into(),
        Json::Number(text) => {
            let whole = text.parse::<i64>().ok();
            let whole = whole.map(Value::Int);
            let fits = |value: &Value| canonical::parse(&value.to_bytes()).is_ok();
            whole.filter(fits).unwrap_or(Value::Str(text))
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
    fn a_record_is_read_as_programs_write_json() {
        let subject = Subject::Decision("1".to_owned());
        let record = |text| NewRecord::new(subject.clone(), "decision", "s/1", text);
        let read = record(
            r#"{"confidence": 0.910, "score": 1e-2, "n": 3.0, "left_out": null,
                "big": 18446744073709551615, "list": [null, {"a": true}]}"#,
        );
        let text = Value::Object(read.unwrap().record).to_text();
        let expected = r#"{"big":"18446744073709551615","confidence":"0.91","list":[null,{"a":true}],"n":3,"score":"0.01"}"#;
        assert_eq!(text, expected);
        let read = record(
            r#"{"model": "my model", "reason": "they asked", "person": "Anna B", "steps": ["a", "b c"]}"#,
        );
        let read = read.unwrap();
        let said = Value::Object(read.record).to_text();
        assert_eq!(said, r#"{"model":"my%20model","person":"Anna B"}"#);
        let texts = read.contents.first().unwrap();
        assert_eq!(
            texts.value,
            r#"{"reason":"they asked","steps":["a","b c"]}"#
        );
        for wrong in ["", "[]", "7", r#"{"a":1,"a":2}"#, "{\"a\":", "null"] {
            assert!(record(wrong).is_err(), "{wrong}");
        }
    }
}
