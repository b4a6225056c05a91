//! New records about a decision or a model, and record searches.

use bytes::Bytes;
use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::rules::{Index, model_name, names};
use candor_records::privacy::{ERASABLE_FIELDS_ROLE, Fields, PrivacyPolicy, Storage};
use candor_records::schema::RecordFields;
use candor_records::{MappedRecord, apply_aliases, json, schema_of, typed};
use serde_json::Map;

const JSON: &str = "application/json";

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
    /// The schema decides which numbers are text, and names get one spelling. `person` may be a
    /// list. Aliases such as `modelId` become the schema's names. Free text, `features` and
    /// recognisably personal fields move to one erasable content with the role `texts`. The client
    /// applies its own [`PrivacyPolicy`] again when it adds the record.
    ///
    /// # Errors
    /// [`FieldError`] if the text is not a JSON object or the ledger cannot store it.
    pub fn new(
        subject: Subject,
        kind: &str,
        schema: &str,
        record: &str,
    ) -> Result<Self, FieldError> {
        let mut fields = typed::parse(kind, schema, record).map_err(invalid)?;
        fields.retain(|_, value| !value.is_null());
        apply_aliases(kind, &mut fields);
        typed::normalise(kind, schema, &mut fields);
        Self::from_fields(subject, kind, schema, Fields::new(fields, Map::new()))
    }

    /// Creates a record from an imported row. Its `source_id` lets [`Deduplicator::find_imported`]
    /// recognise the row later.
    ///
    /// [`Deduplicator::find_imported`]: crate::Deduplicator::find_imported
    ///
    /// # Errors
    /// [`FieldError`] if the ledger cannot store it.
    pub fn imported(row: &MappedRecord) -> Result<Self, FieldError> {
        let mut normalised = row.clone();
        normalised.normalise();
        let mut fields = normalised.fields;
        fields
            .permanent
            .insert("source_id".to_owned(), row.source_id().into());

        let mut record = Self::from_fields(
            row.subject.clone(),
            &row.kind,
            &schema_of(&row.kind),
            fields,
        )?;
        for (role, content) in &row.contents {
            record = match content.as_str() {
                Some(text) => record.with(role, "text/plain; charset=utf-8", text.to_owned()),
                None => record.with(role, JSON, content.to_string()),
            };
        }
        Ok(record)
    }

    fn from_fields(
        subject: Subject,
        kind: &str,
        schema: &str,
        mut fields: Fields,
    ) -> Result<Self, FieldError> {
        typed::check(&fields.permanent).map_err(invalid)?;
        PrivacyPolicy::default().apply(kind, &mut fields);

        let record = Self {
            subject,
            kind: kind.to_owned(),
            schema: schema.to_owned(),
            record: Object::new(),
            contents: Vec::new(),
        }
        .with_fields(&fields);

        // The record may still be nested too deeply.
        let text = Value::Object(record.record.clone()).to_bytes();
        canonical::parse(&text).map_err(|error| invalid(error.to_string()))?;
        Ok(record)
    }

    /// Moves fields between the entry and the erasable content, as a client's policy demands.
    pub(crate) fn with_policy(&self, policy: &PrivacyPolicy) -> Self {
        let mut fields = Fields::new(json::from_canonical(&self.record), Map::new());
        // A program may have set fields after `new`.
        let original = fields.permanent.clone();
        typed::normalise(&self.kind, &self.schema, &mut fields.permanent);
        let is_permanent = |(name, value): (&String, _)| {
            policy.storage(&self.kind, name, value) != Storage::Erasable
        };
        if !policy.lists_fields()
            && fields.permanent == original
            && original.iter().all(is_permanent)
        {
            return self.clone();
        }

        let mut record = self.clone();
        if let Some(position) = record
            .contents
            .iter()
            .position(|content| content.role == ERASABLE_FIELDS_ROLE)
        {
            let content = record.contents.remove(position);
            match serde_json::from_slice(&content.value) {
                Ok(erasable) if content.media_type == JSON => fields.erasable = erasable,
                // The caller has used the role for something else.
                _ => record.contents.push(content),
            }
        }

        policy.apply(&self.kind, &mut fields);
        record.with_fields(&fields)
    }

    fn with_fields(mut self, fields: &Fields) -> Self {
        self.record = json::to_canonical(&fields.permanent);
        if fields.erasable.is_empty() {
            return self;
        }

        let is_taken = self
            .contents
            .iter()
            .any(|content| content.role == ERASABLE_FIELDS_ROLE);
        let role = if is_taken {
            "fields"
        } else {
            ERASABLE_FIELDS_ROLE
        };
        self.with(
            role,
            JSON,
            Value::Object(json::to_canonical(&fields.erasable)).to_text(),
        )
    }

    /// Creates a record of a known kind, under its default schema, from typed fields. They are
    /// treated like those of [`NewRecord::new`].
    ///
    /// # Errors
    /// [`FieldError`] if the ledger cannot store it.
    pub fn typed(subject: Subject, fields: RecordFields) -> Result<Self, FieldError> {
        let kind = fields.kind().name();
        // Intake reads numbers from text, so that every way in stores the same digits.
        let text = serde_json::Value::Object(fields.into_json()).to_string();
        Self::new(subject, kind, &schema_of(kind), &text)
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
        wanted
            .into_iter()
            .all(|(index, name)| name.is_none_or(|name| indexed.contains(&(index, name))))
    }
}

fn invalid(problem: String) -> FieldError {
    FieldError {
        field: "record",
        problem,
    }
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
        ).unwrap();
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
