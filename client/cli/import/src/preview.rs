//! A dry run: finds out how each column would be read and stored.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use candor_client::{Client, NewRecord};
use candor_records::record::credentials;
use candor_records::record::persons;
use candor_records::record::privacy::{self, PrivacyPolicy, Storage};
use candor_records::{MappedRecord, Mapping, Source};
use serde_json::{Value, json};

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
    policy: PrivacyPolicy,
    samples: BTreeMap<Destination, Vec<String>>,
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
    let mut preview = Preview {
        client,
        policy: policy.with_permanent(&mapping.permanent),
        samples: BTreeMap::new(),
    };

    let mut summary = Summary::new(inputs, reporter);
    for (file, input) in inputs.iter().enumerate() {
        summary.add_questions(file, input.mapper.ambiguities());
        input.for_each_row(|row, mapped| {
            let position = Position {
                file,
                line: row.line,
            };
            let mapped = mapped.and_then(|mapped| {
                if mapped.records.is_empty() {
                    summary.skipped += 1;
                }
                summary.add_notes(mapped.notes);
                for record in mapped.records {
                    preview.sample_and_validate(record)?;
                    summary.added += 1;
                }
                Ok(())
            });
            if let Err(error) = mapped {
                summary.reject(position, error);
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

impl Preview {
    /// Takes samples of a record's columns, and fails if the record is invalid.
    fn sample_and_validate(&mut self, mut record: MappedRecord) -> Result<(), String> {
        let new_record = NewRecord::imported(&record).map_err(|error| error.to_string())?;
        record.normalise();
        self.policy.apply(&record.kind, &mut record.fields);

        for source in &record.sources {
            let (storage, value) = self.stored_form(&record, &source.field);
            let destination = Destination {
                storage,
                kind: record.kind.clone(),
                source: source.clone(),
            };
            if self.samples.len() < FIELDS_MAX || self.samples.contains_key(&destination) {
                let samples = self.samples.entry(destination).or_default();
                if samples.len() < SAMPLES_MAX {
                    let sample = format_sample(&without_credential(&source.field, storage, value));
                    if !samples.contains(&sample) {
                        samples.push(sample);
                    }
                }
            }
        }

        new_record
            .validate(&self.policy)
            .map_err(|error| error.to_string())
    }

    /// Returns how a field is stored, and with which value.
    fn stored_form(&self, record: &MappedRecord, field: &str) -> (Storage, Value) {
        let pointer = format!("/{}", field.replace('.', "/"));
        let (outer, _) = field.split_once('.').unwrap_or((field, ""));
        let permanent = record
            .fields
            .permanent
            .get(outer)
            .map(|value| json!({ outer: value }));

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
                let value = value.pointer(&pointer).cloned().unwrap_or_default();
                match (privacy::storage_in_entry(field), persons::of(&value)) {
                    (Storage::Pseudonym, Some(names)) => {
                        let pseudonyms = names.iter().map(|name| self.pseudonym(name)).collect();
                        let value = persons::to_value(pseudonyms).unwrap_or_default();
                        (Storage::Pseudonym, value)
                    }
                    (storage, _) => (storage, value),
                }
            }
            (None, None) if field == "explanation_ref" => self.stored_form(record, "explanation"),
            // The kind and the decision ID are stored in the entry, outside the record's fields.
            (None, None) if field == "kind" => (Storage::Permanent, record.kind.as_str().into()),
            (None, None) => (Storage::Permanent, record.subject.to_string().into()),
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
