//! New records about a decision or a model, and record searches.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::search_names;
use candor_ledger::rules::{Index, model_name, names};
use candor_records::import::intake::{self, Intake};
pub(crate) use candor_records::packing::KEY_ROLE;
use candor_records::record::credentials;
use candor_records::record::privacy::{ERASABLE_FIELDS_ROLE, PrivacyPolicy};
use candor_records::record::schema::{CaptureMethod, RecordFields, RecordKind, field};
use candor_records::value::json::{Exact, ExactMembers, parse_fields};
use candor_records::{MappedRecord, schema_of};
use serde::de::IgnoredAny;

const JSON: &str = "application/json";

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
    /// [`Intake::originals`], for the client: the constructors cannot know its policy. Never sent.
    pub(crate) originals: Option<String>,
    /// Whether it comes from [`NewRecord::imported`].
    pub(crate) is_imported: bool,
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
    /// Creates a record from a JSON object. In the entry, fractions become decimal strings,
    /// because the ledger has only integers; erasable fields stay as given. Null fields are omitted.
    /// Times, numbers, flags and lists are read in their usual spellings; see [`NewRecord::warnings`].
    ///
    /// The schema decides which numbers are text, and names get one spelling. `person` may be a
    /// list. Aliases such as `modelId` become the schema's names. Free text, `features` and
    /// recognisably personal fields move to one erasable content with the role `texts`. The client
    /// applies its own [`PrivacyPolicy`] again when it adds the record, and replaces a credential among
    /// those fields with a placeholder.
    ///
    /// # Errors
    /// [`FieldError`] if the text is not a JSON object or the ledger cannot store it.
    pub fn new(
        subject: Subject,
        kind: &str,
        schema: &str,
        record: &str,
    ) -> Result<Self, FieldError> {
        Self::from_fields(
            subject,
            kind,
            schema,
            parse_fields(record).map_err(invalid)?,
        )
    }

    fn from_fields(
        subject: Subject,
        kind: &str,
        schema: &str,
        fields: ExactMembers,
    ) -> Result<Self, FieldError> {
        let (kind, schema) = intake::kind_and_schema(&subject, (kind, schema), &fields);
        let intake = Intake::from_fields(kind, schema, fields).map_err(invalid)?;
        Ok(Self::from_intake(subject, kind, schema, &intake)?.with_originals(&intake))
    }

    /// Creates a record from an imported row. Its `source_id` lets [`Deduplicator::find_imported`]
    /// recognise the row later.
    ///
    /// [`Deduplicator::find_imported`]: crate::Deduplicator::find_imported
    ///
    /// # Errors
    /// [`FieldError`] if the ledger cannot store it.
    pub fn imported(row: &MappedRecord) -> Result<Self, FieldError> {
        let schema = schema_of(&row.kind);
        let intake = Intake::from_row(row, &schema).map_err(invalid)?;
        let mut record = Self::from_intake(row.subject.clone(), &row.kind, &schema, &intake)?;
        record
            .record
            .insert("source_id".to_owned(), row.source_id().into());

        for (role, content) in row.exact_contents() {
            record = match content {
                Exact::Text(text) => record.with(role, "text/plain; charset=utf-8", text),
                structure => record.with(role, JSON, structure.to_string()),
            };
        }
        record.is_imported = true;
        record.mask_credentials();
        Ok(record.with_originals(&intake))
    }

    /// Keeps readers from taking a record with a `source_id` for an import's.
    pub(crate) fn mark_as_live(&mut self) {
        // A retraction with a `capture` counts for nothing, and a stand-in reports no event.
        let is_exempt = self.kind == RecordKind::ImportRetraction || self.kind == RecordKind::Unfit;
        let fields = &mut self.record;
        let looks_imported =
            field::SOURCE_ID.read(fields).is_some() && field::CAPTURE.raw().read(fields).is_none();
        if looks_imported && !self.is_imported && !is_exempt {
            let capture = CaptureMethod::Sdk.name();
            fields.insert(field::CAPTURE.name().to_owned(), capture.into());
        }
    }

    /// Replaces the credentials among the erasable fields and in a decision's input. Returns whether
    /// there were any.
    pub(super) fn mask_credentials(&mut self) -> bool {
        let mut has_any = false;
        for content in &mut self.contents {
            if content.is_data()
                && let Cow::Owned(masked) = credentials::mask_in_data(&content.value)
            {
                content.value = masked.into();
                has_any = true;
            }
        }
        has_any
    }

    pub(super) fn from_intake(
        subject: Subject,
        kind: &str,
        schema: &str,
        intake: &Intake<'_>,
    ) -> Result<Self, FieldError> {
        let record = Self::exact(subject, kind, schema, intake.permanent());

        // The ledger's parser words the error, with its position.
        if depth(&record.record) > canonical::DEPTH_MAX {
            let text = record.record.to_text();
            canonical::parse(text.as_bytes()).map_err(|error| invalid(error.to_string()))?;
        }
        Ok(record.with_erasable_fields(intake.erasable()))
    }

    fn with_originals(mut self, intake: &Intake<'_>) -> Self {
        self.originals = intake.originals();
        self
    }

    /// Creates a record whose permanent fields are exactly these. Unlike [`NewRecord::new`], it
    /// converts none of them.
    pub fn exact(subject: Subject, kind: &str, schema: &str, record: Object) -> Self {
        Self {
            subject,
            kind: kind.to_owned(),
            schema: schema.to_owned(),
            record,
            contents: Vec::new(),
            originals: None,
            is_imported: false,
        }
    }

    /// Creates a record of a known kind, under its default schema, from typed fields. They are
    /// treated like those of [`NewRecord::new`].
    ///
    /// # Errors
    /// [`FieldError`] if the ledger cannot store it.
    pub fn typed(subject: Subject, fields: RecordFields) -> Result<Self, FieldError> {
        let kind = fields.kind().name();
        let fields = fields.into_json().into_iter();
        let fields = fields.map(|(name, value)| (name, Exact::from(value)));
        Self::from_fields(subject, kind, &schema_of(kind), fields.collect())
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

    /// Moves fields between the entry and the erasable content, as a client's policy demands.
    #[must_use]
    pub(crate) fn with_policy(&self, policy: &PrivacyPolicy) -> Self {
        let mut intake = self.resume_intake();
        let mut record = self.without_originals();
        if !self.is_changed_by(&intake, policy) {
            return record;
        }

        intake.resume_erasable(record.take_erasable_fields());
        record.divided(&mut intake, policy)
    }

    pub(super) fn is_changed_by(&self, intake: &Intake<'_>, policy: &PrivacyPolicy) -> bool {
        intake.is_affected_by(policy) || intake.permanent() != self.record
    }

    /// Applies a policy to an intake that has all the fields, and takes the result.
    pub(super) fn divided(mut self, intake: &mut Intake<'_>, policy: &PrivacyPolicy) -> Self {
        intake.apply(policy);
        self.record = intake.permanent();
        self.with_erasable_fields(intake.erasable())
    }

    pub(crate) fn resume_intake(&self) -> Intake<'_> {
        let originals = self.originals.as_deref().and_then(Exact::parse_members);
        Intake::resume(
            &self.kind,
            &self.schema,
            &self.record,
            originals.unwrap_or_default(),
        )
    }

    pub(crate) fn without_originals(&self) -> Self {
        Self {
            originals: None,
            ..self.clone()
        }
    }

    fn json_content(&self, role: &str) -> Option<&str> {
        let content = self.contents.iter().find(|content| content.role == role)?;
        if content.media_type != JSON {
            return None;
        }
        str::from_utf8(&content.value).ok()
    }

    /// Parses the content with the erasable fields, unless the caller has used its role for
    /// something else.
    pub(crate) fn erasable_fields(&self) -> Option<ExactMembers> {
        Exact::parse_members(self.json_content(ERASABLE_FIELDS_ROLE)?)
    }

    /// Returns the names of the erasable fields, without parsing their values.
    pub(crate) fn erasable_names(&self) -> Vec<String> {
        let text = self.json_content(ERASABLE_FIELDS_ROLE).unwrap_or("{}");
        #[expect(clippy::zero_sized_map_values, reason = "a set would parse a list")]
        let names: BTreeMap<String, IgnoredAny> = serde_json::from_str(text).unwrap_or_default();
        names.into_keys().collect()
    }

    pub(super) fn has_typed_erasable_field(&self, intake: &Intake<'_>) -> bool {
        let names = self.erasable_names();
        names.iter().any(|name| intake.is_typed(name))
    }

    pub(super) fn remove_erasable_fields(&mut self) {
        if let Some(position) = self.erasable_fields_position() {
            self.contents.remove(position);
        }
    }

    pub(crate) fn take_erasable_fields(&mut self) -> ExactMembers {
        let fields = self.erasable_fields();
        if fields.is_some() {
            self.remove_erasable_fields();
        }
        fields.unwrap_or_default()
    }

    pub(crate) fn with_erasable_fields(self, text: Option<String>) -> Self {
        let Some(text) = text else { return self };
        let role = match self.erasable_fields_position() {
            Some(_) => "fields",
            None => ERASABLE_FIELDS_ROLE,
        };
        self.with(role, JSON, text)
    }

    fn erasable_fields_position(&self) -> Option<usize> {
        self.contents
            .iter()
            .position(|content| content.role == ERASABLE_FIELDS_ROLE)
    }
}

impl NewContent {
    /// Whether it has a record's erasable fields, or a decision's input.
    pub(crate) fn is_data(&self) -> bool {
        [ERASABLE_FIELDS_ROLE, "fields", "input"].contains(&self.role.as_str())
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

        let mut indexed = names(entry);
        if self.trace_id.as_deref().is_some_and(search_names::is_name) {
            indexed.extend(
                search_names::of(entry)
                    .into_iter()
                    .map(|name| (Index::Trace, name)),
            );
        }
        wanted
            .into_iter()
            .all(|(index, name)| name.is_none_or(|name| indexed.contains(&(index, name))))
    }
}

/// Returns the number of levels of arrays and objects, this one included.
fn depth(object: &Object) -> usize {
    let members = object.iter().map(|(_, member)| value_depth(member));
    1 + members.max().unwrap_or(0)
}

fn value_depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(value_depth).max().unwrap_or(0),
        Value::Object(object) => depth(object),
        _ => 0,
    }
}

pub(super) fn invalid(problem: String) -> FieldError {
    FieldError {
        field: "record",
        problem,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn decision(fields: &str) -> NewRecord {
        let subject = Subject::Decision("1".to_owned());
        NewRecord::new(subject, "decision", "candor.decision/1", fields).unwrap()
    }

    #[test]
    fn erasable_fields_stay_as_given_whichever_policy_moves_them() {
        let value = r#"{"a":[3.5,4.0,"4.5",1e-7,20260301000000000000001,null],"b":null}"#;
        let record = decision(&format!(
            r#"{{"inputFeatures":{value},"own":{value},"rate":0.10}}"#
        ));

        for (policy, expected) in [
            (
                PrivacyPolicy::default(),
                format!(r#"{{"features":{value},"own":{value},"rate":0.10}}"#),
            ),
            (
                PrivacyPolicy::strict(&["own".to_owned()]),
                format!(r#"{{"features":{value},"rate":0.10}}"#),
            ),
        ] {
            let sent = record.with_policy(&policy);
            assert_eq!(sent.contents.len(), 1);
            assert_eq!(sent.json_content("texts"), Some(&*expected));
            assert_eq!(sent.with_policy(&policy), sent);
        }
    }

    #[test]
    fn a_typed_field_is_read_or_named_in_a_warning() {
        let time = r#"{"occurred":"2024-05-14T10:00:00.000000Z"}"#;
        for (given, permanent, warned) in [
            (r#"{"occurred":"2024-05-14 12:00:00+02:00"}"#, time, None),
            (r#"{"occurred":1715680800}"#, time, None),
            (
                r#"{"timestamp":"2024-05-14 10:00"}"#,
                time,
                Some("timestamp"),
            ),
            (r#"{"occurred":"01/02/2024 10:00"}"#, "{}", Some("occurred")),
            (r#"{"confidence":"91 %"}"#, r#"{"confidence":"0.91"}"#, None),
            (r#"{"confidence":"0.50"}"#, r#"{"confidence":"0.50"}"#, None),
            (r#"{"latency_ms":"1,234 s"}"#, "{}", Some("latency_ms")),
            (r#"{"riskTier":"very high"}"#, "{}", Some("riskTier")),
            (
                r#"{"prediction":"ann@example.com"}"#,
                "{}",
                Some("prediction"),
            ),
            (
                r#"{"agent":"Help Desk"}"#,
                r#"{"agent":"Help Desk"}"#,
                Some("agent"),
            ),
            (r#"{"explanation":"a b","context":"c d"}"#, "{}", None),
        ] {
            let record = decision(given);
            let mut fields = record.record.clone();
            let is_noted = fields.remove("candor_erasable").is_some();
            assert_eq!(fields.to_text(), permanent);
            assert_eq!(is_noted, permanent == "{}" && warned.is_some(), "{given}");

            let warnings = record.warnings(&PrivacyPolicy::strict(&[]));
            let named: Vec<_> = warnings
                .iter()
                .filter_map(|text| text.split('`').nth(1))
                .collect();
            assert_eq!(named, warned.as_slice(), "{given}");
        }
    }

    #[test]
    fn the_form_that_the_last_release_stored_is_still_known() {
        let record = decision(
            r#"{"agent":"A B","features":{"a":0.50,"b":null},"rate":1.5,"status":"timed out"}"#,
        );
        let released = record.with("prompt", "text/plain", "?").as_released();

        assert_eq!(released.record.to_text(), r#"{"rate":"1.5"}"#);
        let values: Vec<_> = released
            .contents
            .into_iter()
            .map(|content| content.value)
            .collect();
        assert_eq!(
            values,
            [
                r#"{"agent":"A B","features":{"a":"0.5"},"status":"timed out"}"#,
                "?"
            ]
        );
    }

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
        assert!(record(r#"{"a":1e999}"#).is_err());
        assert!(record(r#"{"a":[[[[[[[1]]]]]]]}"#).is_ok());
        assert!(record(r#"{"a":[[[[[[[[1]]]]]]]]}"#).is_err());
    }
}
