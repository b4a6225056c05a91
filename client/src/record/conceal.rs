//! Spells a record's names as the ledger stores them, and replaces identifying fields with
//! pseudonyms and keyed hashes.

use std::collections::BTreeSet;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::tenant::PERSONS_FIELD;
use candor_ledger::entry::{Model, Subject};
use candor_ledger::rules::ID_FIELDS;
use candor_records::record::digests::{self, Keyed};
use candor_records::record::names::{self, Folding};
use candor_records::record::privacy::{self, Storage, USER_FIELD};
use candor_records::record::schema::RecordKind;

use super::person::{DeferredPseudonym, person_digest, stated_persons};
use crate::request::privacy::TenantKey;
use crate::request::record::NewRecord;
use crate::transport::register::WriteRequirements;

/// The fields that searches go by, apart from `person` and [`ID_FIELDS`].
const NAME_FIELDS: [&str; 4] = ["model", "model_version", "observed_model", "trace_id"];

pub(crate) fn normalize_subject(subject: &Subject) -> Subject {
    match subject {
        Subject::Decision(id) => Subject::Decision(names::name(id)),
        Subject::Model(model) => Subject::Model(Model {
            name: names::name(&model.name),
            version: names::name(&model.version),
        }),
        other => other.clone(),
    }
}

/// Spells a record's names. Its persons become unkeyed digests, of which the first stays in `person`.
pub(crate) fn normalize_fields(kind: &str, mut fields: Object, folding: Folding) -> Object {
    if kind == RecordKind::Inference
        && let Some(user) = fields.get(USER_FIELD).and_then(Value::as_str)
    {
        let digest = person_digest(user, folding).to_string();
        fields.insert(USER_FIELD.to_owned(), digest.into());
    }

    for name in NAME_FIELDS.into_iter().chain(ID_FIELDS) {
        if let Some(text) = fields.get(name).and_then(Value::as_str) {
            fields.insert(name.to_owned(), names::name(text).into());
        }
    }

    // Anything else is left for schema validation to reject.
    let is_text = |value: &Value| value.as_str().is_some();
    let is_list = |value: &Value| {
        value
            .as_array()
            .is_some_and(|items| items.iter().all(is_text))
    };
    if !fields
        .get("person")
        .is_some_and(|person| is_text(person) || is_list(person))
    {
        return fields;
    }

    let mut seen = BTreeSet::new();
    let persons: Vec<_> = stated_persons(&fields)
        .into_iter()
        .map(|person| person_digest(person, folding).to_string())
        .filter(|person| seen.insert(person.clone()))
        .collect();

    let mut persons = persons.into_iter().map(Value::from);
    match persons.next() {
        Some(first) => fields.insert("person".to_owned(), first),
        None => fields.remove("person"),
    };
    if persons.len() > 0 {
        fields.insert(PERSONS_FIELD.to_owned(), Value::Array(persons.collect()));
    }
    fields
}

/// Describes a record that is not concealed yet.
pub(crate) fn write_requirements(record: &NewRecord) -> WriteRequirements {
    let persons = stated_persons(&record.record);
    let key_id = |person: &&str| Some(DeferredPseudonym::parse(person)?.key?.to_owned());
    let is_concealed = |(name, _): (&str, _)| {
        name != "person"
            && (privacy::storage_in_entry(name) == Storage::Pseudonym
                || name.ends_with("_pseudonym"))
    };

    WriteRequirements {
        is_protected: !persons.is_empty()
            || !record.contents.is_empty()
            || record.record.iter().any(is_concealed)
            || digests::has_any((&record.kind, &record.schema), &record.record),
        persons: persons.iter().collect::<BTreeSet<_>>().len(),
        person_keys: persons.iter().filter_map(key_id).collect(),
    }
}

/// Conceals the spelled fields of `record`. `keyed` is less than all only to reproduce what earlier
/// releases wrote.
pub(crate) fn conceal(
    record: &NewRecord,
    mut fields: Object,
    key: Option<&TenantKey>,
    keyed: Keyed,
) -> Object {
    let pseudonym = |text: &str| {
        privacy::pseudonym(text, |digest| {
            key.map_or(digest, |key| key.pseudonym("person", digest))
        })
    };

    if let Some(others) = fields.get(PERSONS_FIELD).and_then(Value::as_array) {
        let others = others
            .iter()
            .filter_map(Value::as_str)
            .map(|person| pseudonym(person).into())
            .collect();
        fields.insert(PERSONS_FIELD.to_owned(), Value::Array(others));
    }

    let mut replacements = Vec::new();
    for (name, value) in fields.iter() {
        if let Some(text) = value.as_str()
            && privacy::storage_in_entry(name) == Storage::Pseudonym
        {
            replacements.push((name.to_owned(), pseudonym(text)));
        }
    }
    for (name, text) in replacements {
        fields.insert(name, text.into());
    }

    let Some(key) = key else { return fields };
    let apply_key = |path: &str, digest| key.pseudonym(path, digest);
    digests::conceal((&record.kind, &record.schema), &fields, keyed, &apply_key)
}
