//! Converts the JSON objects that log shippers such as Fluent Bit send.

use std::borrow::Cow;

use candor_ledger::rules::privileged;
use candor_records::json::quote_respelled_numbers;
use candor_records::privacy::{ERASABLE_FIELDS_ROLE, PrivacyPolicy};
use candor_records::{
    Columns, Mapper, Mapping, apply_aliases, is_subject_column, is_time_column, persons, schema_of,
    typed,
};
use serde_json::{Map, Value, json};

use super::{ParsedBatch, content, dead_letters, derived_subject, digest, parse_objects};
use crate::journal::PendingRecord;

/// The field in which Fluent Bit puts the time at which it read a line.
const READ_TIME_FIELD: &str = "date";

/// The field in which Fluent Bit puts a line that it did not parse.
const RAW_LINE_FIELD: &str = "log";

pub(crate) fn parse(body: &[u8]) -> Result<ParsedBatch, String> {
    let text = candor_ledger::text::read(body).map_err(|error| error.to_string())?;
    let lines = parse_objects(&text)?.into_iter();
    // A float would turn the version `3.10` into `3.1`.
    let mut as_typed = match quote_respelled_numbers(&text) {
        Cow::Borrowed(_) => Vec::new().into_iter(),
        Cow::Owned(quoted) => parse_objects(&quoted)?.into_iter(),
    };
    Ok(ParsedBatch {
        records: lines
            .map(|line| convert_line(line, as_typed.next()))
            .collect(),
        rejected: Vec::new(),
    })
}

/// Converts a line. `as_typed` is the same line, with quotes around the numbers that a float
/// would change.
fn convert_line(line: Map<String, Value>, as_typed: Option<Map<String, Value>>) -> PendingRecord {
    let mut as_typed = as_typed.unwrap_or_default();
    if let Some(raw) = line.get(RAW_LINE_FIELD).and_then(Value::as_str) {
        as_typed.insert(
            RAW_LINE_FIELD.to_owned(),
            quote_respelled_numbers(raw).into(),
        );
    }

    let as_typed: Columns = unwrap_raw_line(as_typed).into_iter().collect();
    let mut line = unwrap_raw_line(line);

    // Drop the read time if the line has its own, so that a line that is read twice is still a
    // duplicate.
    let has_own_time = line
        .keys()
        .any(|name| name != READ_TIME_FIELD && is_time_column(name));
    if has_own_time {
        line.remove(READ_TIME_FIELD);
    }

    let text = Value::Object(line.clone()).to_string();
    let id = digest(&text);
    let is_record = line.keys().any(|name| is_subject_column(name));
    if !is_record {
        let subject = match line.get("trace_id").and_then(Value::as_str) {
            Some(trace_id) => trace_id.to_owned(),
            None => derived_subject(&id),
        };
        line.insert("decision".to_owned(), subject.into());
    }

    let kind = if is_record { "decision" } else { "log" };
    map_line(line, Some(&as_typed), kind, &id)
        .unwrap_or_else(|error| dead_letter(&text, &id, &error))
}

/// Stores a line unchanged, because its sender cannot correct it. The record has the line's
/// decision and person if they are readable, so that erasing either finds it.
fn dead_letter(text: &str, id: &str, error: &str) -> PendingRecord {
    let line: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
    let schema = schema_of("decision");
    let mut aliased = typed::parse("decision", &schema, text).unwrap_or_default();
    apply_aliases("decision", &mut aliased);
    typed::normalise("decision", &schema, &mut aliased);
    let person = aliased
        .remove(persons::FIELD)
        .filter(|person| persons::of(person).is_some());

    let mut fields = json!({ "capture": "shipped", "problem": error, "source_id": id });
    if let Some(person) = person
        && let Some(fields) = fields.as_object_mut()
    {
        fields.insert("person".to_owned(), person);
    }

    let ids = line.into_iter().filter(|(name, _)| is_subject_column(name));
    let subject = map_line(ids.collect(), None, "log", id).map(|record| record.subject);
    PendingRecord {
        record: fields.to_string(),
        subject: subject.unwrap_or_else(|_| derived_subject(id)),
        kind: dead_letters::KIND.to_owned(),
        contents: vec![content("original", text)],
    }
}

/// Maps a line as an import would, so that fields outside the schema are erasable.
fn map_line(
    line: Map<String, Value>,
    as_typed: Option<&Columns>,
    kind: &str,
    id: &str,
) -> Result<PendingRecord, String> {
    let mut mapping = Mapping::default();
    mapping.kind = Some(kind.to_owned());

    // The mapper expects numbers in the form that the ledger stores.
    let Value::Object(line) = candor_records::json::parse(&Value::Object(line).to_string())? else {
        return Err("not a JSON object".to_owned());
    };

    let mut mapper = Mapper::new(&mapping)?;
    let columns = line.into_iter().collect();
    mapper.observe(&columns);
    let row = mapper.map_as_typed(columns, as_typed)?;
    let mut record = row
        .records
        .into_iter()
        .next()
        .ok_or("the line has no record")?;
    record.normalise();

    // The gateway writes the record with its own token, which may have more rights than the sender.
    let text = |name: &str| record.fields.permanent.get(name).and_then(Value::as_str);
    if let Some(action) = privileged::action(&record.subject, &record.kind, text) {
        return Err(format!("{action} is not possible by ingestion"));
    }

    PrivacyPolicy::default().apply(&record.kind, &mut record.fields);
    let mut fields = record.fields.permanent;
    let erasable = record.fields.erasable;
    fields.insert("capture".to_owned(), "shipped".into());
    fields.insert("source_id".to_owned(), id.into());
    let mut contents = Vec::new();
    if !erasable.is_empty() {
        contents.push(content(
            ERASABLE_FIELDS_ROLE,
            &Value::Object(erasable).to_string(),
        ));
    }

    Ok(PendingRecord {
        subject: record.subject.to_string(),
        kind: record.kind,
        record: Value::Object(fields).to_string(),
        contents,
    })
}

/// Parses the JSON in the `log` field, where Fluent Bit leaves it if no parser is configured.
fn unwrap_raw_line(mut line: Map<String, Value>) -> Map<String, Value> {
    if let Some(Value::String(raw)) = line.get(RAW_LINE_FIELD)
        && let Ok(inner) = serde_json::from_str::<Map<String, Value>>(raw)
    {
        line.remove(RAW_LINE_FIELD);
        line.extend(inner);
    }
    line
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    fn records(body: &str) -> Vec<PendingRecord> {
        parse(body.as_bytes()).unwrap().records
    }

    #[test]
    fn a_line_that_is_read_twice_gives_the_same_record() {
        let line = |read_at: &str| {
            format!(
                r#"{{"date": {read_at}, "decisionId": "loan-17", "timestamp": "2026-03-31 14:05", "modelId": "m", "prediction": "approved"}}"#
            )
        };
        let first = records(&line("1767225599.25"));
        let again = records(&line("1767229999.5"));
        assert_eq!(first, again);
        assert_eq!(
            (first[0].subject.as_str(), first[0].kind.as_str()),
            ("decision:loan-17", "decision")
        );
        assert!(first[0].record.contains("2026-03-31T14:05:00.000000Z"));
    }

    #[test]
    fn a_line_keeps_its_version_as_typed_and_all_its_persons() {
        let line = r#"{"id": 1, "model": "m ", "version": 3.10, "user_id": 7, "persons": ["Ann"]}"#;
        for line in [line.to_owned(), json!({ "log": line }).to_string()] {
            let fields: Value = serde_json::from_str(&records(&line)[0].record).unwrap();
            let found = ["model", "model_version", "person"].map(|name| fields[name].clone());
            assert_eq!(found, [json!("m"), json!("3.10"), json!(["7", "Ann"])]);
        }
    }

    #[test]
    fn a_sender_cannot_borrow_the_gateways_right_to_write() {
        for line in [
            json!({"decision": "1", "kind": "hold", "action": "lift", "reason": "none"}),
            json!({"decision": "1", "kind": "finding_step", "step": "accept"}),
            json!({"decision": "1", "kind": "import_retraction"}),
            json!({"decision": "erasure-requests", "kind": "erasure"}),
        ] {
            let record = &records(&line.to_string())[0];
            assert_eq!(record.kind, "unfit", "{line}");
            assert!(
                record.record.contains("not possible by ingestion"),
                "{line}"
            );
        }
    }

    #[test]
    fn lines_that_are_not_valid_records_are_still_stored() {
        let lines = "{\"date\": 1767225599.25, \"log\": \"GET /\"}\n{\"decision\": \"1\", \"time\": \"once\", \"userId\": \"anna\"}";
        let records = records(lines);
        assert_eq!(
            (records[0].kind.as_str(), records[1].kind.as_str()),
            ("log", "unfit")
        );
        assert_eq!(records[1].contents[0].0, "original");
        assert_eq!(records[1].subject, "decision:1");
        assert!(records[1].record.contains(r#""person":"anna""#));
    }
}
