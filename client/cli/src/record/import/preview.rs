//! `--dry-run`: shows how each column would be read and stored.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::process::ExitCode;

use candor_client::{Client, NewRecord};
use candor_ledger::escape::escaped;
use candor_records::privacy::{self, PrivacyPolicy, Storage};
use candor_records::{MappedRecord, Mapping, Source, persons};
use serde_json::{Value, json};

use super::input::Input;
use super::summary::{Position, Summary};
use crate::common::output::{Count, Lines, Output};
use crate::common::session::Connection;

const SAMPLES_MAX: usize = 3;
const SAMPLE_CHARS_MAX: usize = 30;

/// JSON objects can have new keys in every row.
const FIELDS_MAX: usize = 2_000;

/// One column's way into one field. A column has two of these if only some of its values are
/// permanent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    storage: Storage,
    kind: String,
    source: Source,
}

struct Preview {
    /// `None` without a client configuration. Pseudonyms are then shown unkeyed.
    client: Option<Client>,
    policy: PrivacyPolicy,
    samples: BTreeMap<Destination, Vec<String>>,
}

pub(super) fn run(
    inputs: &[Input],
    mapping: &Mapping,
    connection: &Connection,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let client = connection
        .is_configured()
        .then(|| connection.client())
        .transpose()?;
    let policy = client
        .as_ref()
        .map(|client| client.privacy_policy().clone())
        .unwrap_or_default();
    let mut preview = Preview {
        client,
        policy: policy.with_permanent(&mapping.permanent),
        samples: BTreeMap::new(),
    };
    let mut summary = Summary::new(inputs);
    for (file, input) in inputs.iter().enumerate() {
        summary.ask(file, input.mapper.ambiguities());
        input.each_row(|row, mapped| {
            let position = Position {
                file,
                line: row.line,
            };
            let mapped = mapped.and_then(|mapped| {
                summary.skipped += u64::from(mapped.records.is_empty());
                summary.note(mapped.notes);
                mapped
                    .records
                    .into_iter()
                    .try_for_each(|record| preview.add(record).map(|()| summary.added += 1))
            });
            if let Err(error) = mapped {
                summary.reject(position, error);
            }
            ControlFlow::Continue(())
        })?;
    }

    let fields = json!({ "dry_run": true, "valid": summary.added, "columns": preview.to_json() });
    let head = format!(
        "dry run: {} rows, {} valid records",
        Count(summary.rows),
        Count(summary.added)
    );
    summary.print_with(
        output,
        fields,
        preview.to_text(),
        (&head, "; nothing was imported"),
    )
}

impl Preview {
    fn add(&mut self, mut record: MappedRecord) -> Result<(), String> {
        let new = NewRecord::imported(&record).map_err(|error| error.to_string())?;
        record.normalise();
        self.policy.apply(&record.kind, &mut record.fields);
        for source in &record.sources {
            let (storage, value) = self.stored(&record, &source.field);
            let destination = Destination {
                storage,
                kind: record.kind.clone(),
                source: source.clone(),
            };
            if self.samples.len() < FIELDS_MAX || self.samples.contains_key(&destination) {
                let samples = self.samples.entry(destination).or_default();
                let sample = (samples.len() < SAMPLES_MAX).then(|| sample(&value));
                let sample = sample.filter(|sample| !samples.contains(sample));
                samples.extend(sample);
            }
        }
        new.validate(&self.policy)
            .map_err(|error| error.to_string())
    }

    fn stored(&self, record: &MappedRecord, field: &str) -> (Storage, Value) {
        let pointer = format!("/{}", field.replace('.', "/"));
        let (outer, _) = field.split_once('.').unwrap_or((field, ""));
        let permanent = record
            .fields
            .permanent
            .get(outer)
            .map(|value| json!({ outer: value }));
        let content = record
            .contents
            .iter()
            .find(|(role, _)| field.strip_prefix("content.") == Some(role));
        let erasable = content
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

    fn to_json(&self) -> Vec<Value> {
        let column = |(destination, samples): (&Destination, _)| {
            let Destination {
                storage,
                kind,
                source,
            } = destination;
            json!({ "column": source.column, "kind": kind, "field": source.field, "stored": storage.name(), "samples": samples })
        };
        self.samples.iter().map(column).collect()
    }

    fn to_text(&self) -> Lines {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::NOTHING);
        table.set_header(["column", "kind", "field", "stored as", "samples"]);
        for (
            Destination {
                storage,
                kind,
                source,
            },
            samples,
        ) in &self.samples
        {
            let column = source.column.as_deref().unwrap_or("(constant)");
            let cells = [
                column,
                kind,
                &source.field,
                storage.name(),
                &samples.join(" | "),
            ];
            table.add_row(cells.map(|cell| escaped(cell).to_string()));
        }

        let mut text = Lines::default();
        if !self.samples.is_empty() {
            text.push(table.trim_fmt());
        }
        text
    }
}

fn sample(value: &Value) -> String {
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    match text.char_indices().nth(SAMPLE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text,
    }
}
