//! A dry run: finds out how each column would be read and stored.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use candor_client::{Client, NewRecord};
use candor_records::record::credentials;
use candor_records::record::persons;
use candor_records::record::privacy::{self, PrivacyPolicy, Storage};
use candor_records::{MappedRecord, MappedRow, Mapping, Source};
use serde_json::Value;

use crate::Reporter;
use crate::input::Input;
use crate::summary::Summary;
use candor_client::internal::Position;

const SAMPLES_MAX: usize = 3;
const SAMPLE_CHARS_MAX: usize = 30;

/// JSON objects can have new keys in every row.
const FIELDS_MAX: usize = 2_000;

/// One column's way into one field. A column has two of these if only some of its values are
/// permanent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    pub storage: Storage,
    pub kind: String,
    pub source: Source,
}

/// The result of a dry run.
pub struct DryRun {
    /// It counts the valid records as added.
    pub summary: Summary,
    /// A few values of each column, as they would be stored.
    pub samples: BTreeMap<Destination, Vec<String>>,
}

struct Preview {
    /// `None` without a client configuration. Pseudonyms are then shown unkeyed.
    client: Option<Client>,
    samples: BTreeMap<Destination, Vec<String>>,
}

/// What would become of one row.
#[derive(Default)]
struct CheckedRow {
    notes: Vec<String>,
    /// The values of its records, before persons get their pseudonyms.
    values: Vec<(Destination, Value)>,
    valid_records: u64,
    error: Option<String>,
}

/// Maps and validates all rows, and sends nothing. The client supplies the privacy policy and the
/// key of pseudonyms.
pub fn dry_run(
    inputs: &[Input],
    mapping: &Mapping,
    client: Option<Client>,
    reporter: &Arc<dyn Reporter>,
) -> anyhow::Result<DryRun> {
    let policy = client
        .as_ref()
        .map(|client| client.privacy_policy().clone())
        .unwrap_or_default();
    let policy = policy.with_permanent(&mapping.permanent);
    let mut preview = Preview {
        client,
        samples: BTreeMap::new(),
    };

    let mut summary = Summary::new(inputs, reporter);
    for (file, input) in inputs.iter().enumerate() {
        summary.add_questions(file, input.mapper.ambiguities());
        let check = |mapped| CheckedRow::new(mapped, &policy);
        input.for_each_row(check, |row, checked| {
            summary.add_notes(checked.notes);
            summary.added += checked.valid_records;
            for (destination, value) in checked.values {
                preview.sample(destination, value);
            }

            let line = row.line;
            match checked.error {
                Some(error) => summary.reject(Position { file, line }, error),
                None => summary.skipped += u64::from(checked.valid_records == 0),
            }
            ControlFlow::Continue(())
        })?;
    }

    Ok(DryRun {
        summary,
        samples: preview.samples,
    })
}

fn without_credential(field: &str, storage: Storage, value: Value) -> Value {
    let is_credential = value
        .as_str()
        .is_some_and(|text| credentials::is_likely(field, text));
    if is_credential && storage == Storage::Erasable {
        return credentials::PLACEHOLDER.into();
    }
    value
}

impl CheckedRow {
    fn new(mapped: Result<MappedRow, String>, policy: &PrivacyPolicy) -> Self {
        let mut checked = Self::default();
        let result = mapped.and_then(|mapped| {
            checked.notes = mapped.notes;
            let mut records = mapped.records.into_iter();
            records.try_for_each(|record| checked.add(record, policy))
        });
        checked.error = result.err();
        checked
    }

    /// Takes the values of a record's columns, and fails if the record is invalid.
    fn add(&mut self, mut record: MappedRecord, policy: &PrivacyPolicy) -> Result<(), String> {
        let new_record = NewRecord::imported(&record).map_err(|error| error.to_string())?;
        record.normalise();
        policy.apply(&record.kind, &mut record.fields);

        for source in &record.sources {
            let (storage, value) = stored_value(&record, &source.field);
            let destination = Destination {
                storage,
                kind: record.kind.clone(),
                source: source.clone(),
            };
            self.values.push((destination, value));
        }

        new_record
            .validate(policy)
            .map_err(|error| error.to_string())?;
        self.valid_records += 1;
        Ok(())
    }
}

/// Returns how a field is stored, and with which value.
fn stored_value(record: &MappedRecord, field: &str) -> (Storage, Value) {
    let (outer, _) = field.split_once('.').unwrap_or((field, ""));
    let permanent = record.fields.permanent.get(outer);
    let erasable = record
        .contents
        .iter()
        .find(|(role, _)| field.strip_prefix("content.") == Some(role))
        .map(|(_, value)| value)
        .or_else(|| record.fields.erasable.get(field));

    match (erasable, permanent) {
        // A column that lost against another of the same name is erasable under that name.
        (Some(value), None) => (Storage::Erasable, value.clone()),
        (_, Some(value)) => {
            let pointer = field
                .strip_prefix(outer)
                .unwrap_or_default()
                .replace('.', "/");
            let value = value.pointer(&pointer).cloned().unwrap_or_default();
            (privacy::storage_in_entry(field), value)
        }
        (None, None) if field == "explanation_ref" => stored_value(record, "explanation"),
        // The kind and the decision ID are stored in the entry, outside the record's fields.
        (None, None) if field == "kind" => (Storage::Permanent, record.kind.as_str().into()),
        (None, None) => (Storage::Permanent, record.subject.to_string().into()),
    }
}

impl Preview {
    /// Keeps a value as it would be stored, if its column has few samples yet.
    fn sample(&mut self, destination: Destination, mut value: Value) {
        let has_room = match self.samples.get(&destination) {
            Some(samples) => samples.len() < SAMPLES_MAX,
            None => self.samples.len() < FIELDS_MAX,
        };
        if !has_room {
            return;
        }

        let storage = destination.storage;
        if storage == Storage::Pseudonym
            && let Some(names) = persons::of(&value)
        {
            let pseudonyms = names.iter().map(|name| self.pseudonym(name)).collect();
            value = persons::to_value(pseudonyms).unwrap_or_default();
        }
        let sample = format_sample(&without_credential(
            &destination.source.field,
            storage,
            value,
        ));

        let samples = self.samples.entry(destination).or_default();
        if !samples.contains(&sample) {
            samples.push(sample);
        }
    }

    fn pseudonym(&self, name: &str) -> String {
        match &self.client {
            Some(client) => client.pseudonym(name),
            None => privacy::pseudonym(name, |digest| digest),
        }
    }
}

fn format_sample(value: &Value) -> String {
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    match text.char_indices().nth(SAMPLE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text,
    }
}
