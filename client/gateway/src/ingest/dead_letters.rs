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

/// Describes each invalid record by its position from 1, its subject and its problems.
pub(super) fn describe(client: &Client, records: &[PendingRecord]) -> Vec<String> {
    let describe = |(record, number): (&PendingRecord, usize)| {
        let problem = problem_of(client, record)?;
        let span = field(record, "span_id").map(|id| format!(", span {id}"));
        let subject = &record.subject;
        let span = span.unwrap_or_default();
        let text = format!("record {number} ({subject}{span}) becomes a dead letter: {problem}");
        let text: String = text.chars().take(MAX_CHARS).collect();
        Some(escaped(&text).to_string())
    };
    records.iter().zip(1..).filter_map(describe).collect()
}

fn problem_of(client: &Client, record: &PendingRecord) -> Option<String> {
    if record.kind == KIND {
        return field(record, "problem");
    }

    let sizes = record.contents.iter();
    let content_bytes = sizes.map(|(_, _, base64)| base64.len() / 4 * 3).sum();
    let names = (record.subject.as_str(), record.kind.as_str());
    let violations = validated(client, names, &record.record, content_bytes).err()?;
    let violations = violations.iter().map(|violation| {
        let field = violation.field.trim_start_matches("fields.");
        format!("`{field}`: {}", violation.problem)
    });
    Some(violations.collect::<Vec<_>>().join("; "))
}

fn field(record: &PendingRecord, name: &str) -> Option<String> {
    let fields: Value = serde_json::from_str(&record.record).ok()?;
    Some(fields.get(name)?.as_str()?.to_owned())
}
