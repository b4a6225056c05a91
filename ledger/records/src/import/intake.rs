//! The one intake of records: it parses fields, reads and validates them, and only then lets the
//! privacy policy divide them.
//!
//! A way in only translates its syntax: into a JSON object for [`Intake::from_fields`], or into a
//! mapped row for [`Intake::from_row`].

use std::collections::BTreeMap;

use candor_ledger::canonical::Object;
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use serde_json::{Map, Value};

use crate::import::mapping::convert;
use crate::import::mapping::convert::{Converted, is_missing};
use crate::record::fields::{self, FieldType, field_of};
use crate::record::privacy::{
    AGENT_FIELD, Fields, PrivacyPolicy, Storage, intake_policy, is_identifier,
};
use crate::record::schema::{ModelEvent, RecordKind, field};
use crate::record::warnings::{NO_ZONE, Warning, about_erasable};
use crate::record::{names, persons, typed};
use crate::value::json::{self, Exact, ExactMembers};
use crate::{MappedRecord, apply_aliases};

mod legacy;
mod notes;
mod read;

pub use notes::NOTES;
use read::{Reader, has_form};

/// A record's fields on their way into the ledger.
#[derive(Clone, Debug)]
pub struct Intake<'r> {
    reader: Reader<'r>,
    fields: Fields,
    /// The erasable values and the [originals](Self::originals), as the caller wrote them.
    given: ExactMembers,
}

impl<'r> Intake<'r> {
    /// Takes the fields that a caller names explicitly. A null field counts as absent.
    ///
    /// # Errors
    /// The message continues a sentence that begins with the record.
    pub fn from_fields(
        kind: &'r str,
        schema: &'r str,
        members: ExactMembers,
    ) -> Result<Self, String> {
        let mut fields = typed::from_given(kind, schema, &members);
        fields.retain(|_, value| !value.is_null());
        apply_aliases(kind, &mut fields);

        let (mut given, renamed): (ExactMembers, ExactMembers) = members
            .into_iter()
            .filter(|(_, value)| *value != Exact::Null)
            .partition(|(name, _)| fields.contains_key(name));
        for (alias, value) in renamed {
            // An alias's single value is converted already, so only a structure needs its original.
            if !value.fits_entry() && !matches!(value, Exact::Number(_)) {
                given.entry(field_of(&alias).to_owned()).or_insert(value);
            }
        }

        Self::admit(
            Reader { kind, schema },
            Fields::new(fields, Map::new()),
            given,
        )
    }

    /// Takes a row of an import or a log line. `schema` is the default one of its kind.
    ///
    /// # Errors
    /// The message continues a sentence that begins with the record.
    pub fn from_row(row: &'r MappedRecord, schema: &'r str) -> Result<Self, String> {
        let kind = &row.kind;
        let mut row = row.clone();
        row.normalise();

        // The mapper has read the texts by their columns' formats, and has its own notes on that.
        row.given.retain(|name, value| {
            !matches!(value, Exact::Text(_))
                || row.fields.permanent.get(name).is_some_and(is_structure)
        });
        Self::admit(Reader { kind, schema }, row.fields, row.given)
    }

    /// Continues with the results of [`permanent`](Self::permanent) and
    /// [`originals`](Self::originals). A program may have set fields in between.
    pub fn resume(
        kind: &'r str,
        schema: &'r str,
        permanent: &Object,
        originals: ExactMembers,
    ) -> Self {
        let reader = Reader { kind, schema };
        let mut permanent = json::from_canonical(permanent);
        reader.read_all(&mut permanent);
        Self {
            reader,
            fields: Fields::new(permanent, Map::new()),
            given: originals,
        }
    }

    /// Adds the fields that an earlier [`erasable`](Self::erasable) returned.
    pub fn resume_erasable(&mut self, erasable: ExactMembers) {
        for (name, value) in erasable {
            self.fields.erasable.insert(name.clone(), value.to_value());
            self.given.insert(name, value);
        }
    }

    fn admit(
        reader: Reader<'r>,
        mut fields: Fields,
        mut given: ExactMembers,
    ) -> Result<Self, String> {
        reader.read_all(&mut fields.permanent);

        typed::check(&fields.permanent)?;
        reader.check_lists(&fields.permanent)?;
        notes::keep_unmeasured_failure(reader.kind, &mut fields);

        intake_policy().apply(reader.kind, &mut fields);
        let mut intake = Self {
            reader,
            fields,
            given: ExactMembers::new(),
        };
        intake.note_erasable_fields();
        given.retain(|name, value| {
            intake.fields.erasable.contains_key(name) || intake.is_original(name, value)
        });
        intake.given = given;
        Ok(intake)
    }

    /// Lets an alias or a default take the place of a schema's field whose value became erasable.
    /// [`resume`](Self::resume) does this too.
    pub fn fill_vacated_fields(&mut self) {
        if self.fields.erasable.keys().any(|name| self.is_typed(name)) {
            self.reader.read_all(&mut self.fields.permanent);
        }
    }

    /// Whether any erasable field is here.
    pub fn has_erasable(&self) -> bool {
        !self.fields.erasable.is_empty()
    }

    /// Whether a policy could move a field into the entry or out of it.
    pub fn is_affected_by(&self, policy: &PrivacyPolicy) -> bool {
        let is_erasable = |(name, value): (&String, _)| {
            policy.storage(self.reader.kind, name, value) == Storage::Erasable
        };
        policy.lists_fields()
            || self.fields.permanent.iter().any(is_erasable)
            || !policy
                .kept_digests(self.reader.kind, &self.fields)
                .is_empty()
    }

    /// Divides the fields by a client's own policy.
    pub fn apply(&mut self, policy: &PrivacyPolicy) {
        policy.apply(self.reader.kind, &mut self.fields);
    }

    /// Returns the fields for the entry, before pseudonyms are computed.
    pub fn permanent(&self) -> Object {
        json::to_canonical(&self.fields.permanent)
    }

    /// Returns the erasable fields as they were given, in one JSON object, if there are any.
    pub fn erasable(&self) -> Option<String> {
        let restored = self.fields.erasable.iter().map(|(name, value)| {
            let given = self.given.get(name).unwrap_or(&Exact::Null);
            (name.clone(), given.restore(value))
        });
        object_text(restored.collect())
    }

    /// Returns the given values that the permanent fields no longer show, and that a client needs:
    /// to keep them if its policy makes them erasable, to warn, and to recognise duplicates.
    pub fn originals(&self) -> Option<String> {
        let originals = self
            .given
            .iter()
            .filter(|(name, given)| self.is_original(name, given))
            .map(|(name, given)| (name.clone(), given.clone()));
        object_text(originals.collect())
    }

    fn is_original(&self, name: &str, given: &Exact) -> bool {
        let kind = self.reader.kind;
        let may_move = || {
            self.fields.permanent.contains_key(name)
                && (fields::type_of(kind, name).is_none() || fields::is_added(kind, name))
        };
        (!given.fits_entry() && may_move()) || self.reading(name, given).is_some()
    }

    fn persons(&self) -> Vec<String> {
        let value = self.fields.permanent.get(persons::FIELD);
        value.and_then(persons::of).unwrap_or_default()
    }

    /// Returns the persons after the first that aliases such as `patient_id` have named, by alias.
    fn further_persons(&self) -> BTreeMap<&str, Vec<String>> {
        let all = self.persons();
        let Some((_, further @ [_, ..])) = all.split_first() else {
            return BTreeMap::new();
        };

        let mut by_alias = BTreeMap::new();
        for (name, value) in &self.fields.erasable {
            let named = convert::further_persons(name, value).into_iter();
            let mut named: Vec<_> = named.map(|person| names::normalise(&person)).collect();
            named.retain(|person| further.contains(person));
            if !named.is_empty() {
                by_alias.insert(name.as_str(), named);
            }
        }
        by_alias
    }

    fn has_agent_with_spaces(&self) -> bool {
        let agent = self.fields.permanent.get(AGENT_FIELD);
        agent
            .and_then(Value::as_str)
            .is_some_and(|name| !is_identifier(name))
    }

    /// Whether a name stands for a field of the schema.
    pub fn is_typed(&self, name: &str) -> bool {
        self.reader.type_of(field_of(name)).is_some()
    }

    /// Warns of the permanent fields. Call it before [`apply`](Self::apply).
    pub fn permanent_warnings(&self, policy: &PrivacyPolicy) -> Vec<Warning> {
        let record = self.permanent();
        let mut warnings = policy.warnings(self.reader.kind, &record);

        for (name, given) in &self.given {
            if self
                .reading(name, given)
                .is_some_and(|reading| reading.is_assumed)
            {
                warnings.push(Warning::new(format!(
                    "`{}` {NO_ZONE}: add an offset, such as +02:00",
                    escaped(name)
                )));
            }
        }

        // The schema accepts 30 February, and a schema of the caller's accepts anything.
        if field::OCCURRED.raw().read(&record).is_some() && field::OCCURRED.read(&record).is_none()
        {
            warnings.push(Warning::new(
                "`occurred` is not a valid time, such as 2026-05-14T10:00:00+02:00",
            ));
        }
        warnings
    }

    /// Warns of a decision that is probably meant as an event of a model.
    pub fn kind_warning(&self, subject: &Subject) -> Option<Warning> {
        let is_event = |(name, value): (&String, &Value)| {
            value.as_str().and_then(ModelEvent::parse).is_some()
                && field_of(name) == field::MODEL_EVENT.name()
        };
        let is_suspect = self.reader.kind == RecordKind::Decision.name()
            && (matches!(subject, Subject::Model(_)) || self.fields.permanent.iter().any(is_event));
        is_suspect.then(|| {
            Warning::new(
                "this is stored as a decision, so no verdict takes it for an event of a model: \
                 give a lifecycle event the subject `model:<name>/<version>` and the field `event`",
            )
        })
    }

    /// Warns of the schema's fields that have become erasable, and of aliases that name further
    /// persons. Call it after [`apply`](Self::apply).
    pub fn erasable_warnings(&self, policy: &PrivacyPolicy) -> Vec<Warning> {
        let aliases = self.further_persons().into_keys();
        let mut warnings: Vec<_> = aliases
            .map(persons::further_warning)
            .map(Warning::new)
            .collect();
        for (name, value) in &self.fields.erasable {
            if let Some(field_type) = self.missed_type(name, value, policy) {
                warnings.push(Warning::new(about_erasable(name, field_type)));
            }
        }
        warnings
    }

    /// Returns how a given text was read, if a permanent field still has the result.
    fn reading(&self, name: &str, given: &Exact) -> Option<Converted> {
        let Exact::Text(text) = given else {
            return None;
        };
        let stored = self.fields.permanent.get(self.reader.target(name))?;
        let reading = self.reader.read(name, &text.as_str().into())?;
        (reading.value == *stored).then_some(reading)
    }

    /// Returns the type of the schema's field that an erasable value was meant for, and failed.
    fn missed_type(
        &self,
        name: &str,
        value: &Value,
        policy: &PrivacyPolicy,
    ) -> Option<&'static FieldType> {
        let kind = self.reader.kind;
        let field = field_of(name);
        let field_type = self.reader.type_of(field)?;

        let is_meant_as_content = match field {
            "explanation" => true,
            "context" => value.pointer("/0/source").is_none(),
            _ => policy.keeps_erasable(kind, field) || is_missing(Some(field_type), value),
        };
        if is_meant_as_content || self.fields.permanent.contains_key(field) {
            return None;
        }

        let is_valid = field == name
            && has_form(field_type, value)
            && intake_policy().storage(kind, field, value) != Storage::Erasable;
        (!is_valid).then_some(field_type)
    }
}

/// Returns the kind and the schema of a record. `decision` is the default kind of every way in, so
/// it gives way if both the subject and a field say that this is an event of a model.
pub fn kind_and_schema<'r>(
    subject: &Subject,
    (kind, schema): (&'r str, &'r str),
    fields: &ExactMembers,
) -> (&'r str, &'r str) {
    let is_default = kind == RecordKind::Decision.name() && schema == "candor.decision/1";
    let is_event = |name: &String| field_of(name) == field::MODEL_EVENT.name();
    if is_default && matches!(subject, Subject::Model(_)) && fields.keys().any(is_event) {
        return (RecordKind::Model.name(), "candor.model/1");
    }
    (kind, schema)
}

fn is_structure(value: &Value) -> bool {
    value.is_array() || value.is_object()
}

fn object_text(members: ExactMembers) -> Option<String> {
    (!members.is_empty()).then(|| Exact::Object(members).to_string())
}
