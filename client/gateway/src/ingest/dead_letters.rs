//! Tells a sender which of its records will become dead letters.

use candor_client::Client;
use candor_ledger::escape::escaped;
use serde_json::Value;

use crate::journal::PendingRecord;
use crate::validation::validated;

/// The kind of a record that stands for a line which could not be converted.
pub(super) const KIND: &str = "unfit";

/// The longest description. A problem may quote the value that it is about.
const MAX_CHARS: usize = 500;

/// Describes each invalid record by its position from 1, its subject and its problems. The request
/// has `earlier` records before these.
pub(super) fn describe(client: &Client, records: &[PendingRecord], earlier: usize) -> Vec<String> {
    let describe = |(record, number): (&PendingRecord, usize)| {
        let problem = find_problem(client, record)?;
        let subject = &record.subject;
        let span = match field(record, "span_id") {
            Some(id) => format!(", span {id}"),
            None => String::new(),
        };

        let text = format!("record {number} ({subject}{span}) becomes a dead letter: {problem}");
        let text: String = text.chars().take(MAX_CHARS).collect();
        Some(escaped(&text).to_string())
    };
    records
        .iter()
        .zip(earlier + 1..)
        .filter_map(describe)
        .collect()
}

fn find_problem(client: &Client, record: &PendingRecord) -> Option<String> {
    if record.kind == KIND {
        return field(record, "problem");
    }

    let content_bytes = record
        .contents
        .iter()
        .map(|(_, _, value)| candor_journal::content::len(value))
        .sum();
    let violations = validated(
        client,
        &record.subject,
        &record.kind,
        &record.record,
        content_bytes,
    )
    .err()?;

    let descriptions = violations.iter().map(|violation| {
        let field = violation.field.trim_start_matches("fields.");
        format!("`{field}`: {}", violation.problem)
    });
    Some(descriptions.collect::<Vec<_>>().join("; "))
}

fn field(record: &PendingRecord, name: &str) -> Option<String> {
    let fields: Value = serde_json::from_str(&record.record).ok()?;
    Some(fields.get(name)?.as_str()?.to_owned())
}
