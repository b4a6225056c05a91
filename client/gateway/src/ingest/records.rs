//! Converts the JSON objects that log shippers such as Fluent Bit send.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher as _;

use candor_client::NewRecord;
use candor_client::internal::ParsedRecord;
use candor_ledger::rules::privileged;
use candor_records::record::privacy::PrivacyPolicy;
use candor_records::record::warnings::NO_ZONE;
use candor_records::record::{persons, typed};
use candor_records::value::json::{self, Exact, ExactMembers};
use candor_records::{
    Columns, Mapper, Mapping, apply_aliases, is_subject_column, is_time_column, schema_of,
};
use serde_json::{Map, Value, json};

use super::{NOT_OBJECTS, call_line, content, dead_letters, derived_subject, digest};
use crate::journal::PendingRecord;

/// The field in which Fluent Bit puts the time at which it read a line.
const READ_TIME_FIELD: &str = "date";

/// The field in which Fluent Bit puts a line that it did not parse.
const RAW_LINE_FIELD: &str = "log";

const IDENTICAL_LINES: &str = "identical lines are recorded once: if they are separate events, give \
    each an ID or a more precise time";

/// The most warnings of one request. Each line may name another field.
const WARNINGS_MAX: usize = 1_000;

/// Converts the lines of one request.
pub(crate) struct Converter<'a> {
    policy: &'a PrivacyPolicy,
    /// The hashes of the records so far.
    seen: HashSet<u64>,
    /// What the sender should know.
    pub(super) warnings: BTreeSet<String>,
}

impl<'a> Converter<'a> {
    pub(crate) fn new(policy: &'a PrivacyPolicy) -> Self {
        Self {
            policy,
            seen: HashSet::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Converts the next lines. It fails only for a line that [`check`] refuses.
    pub(crate) fn convert(&mut self, lines: &[&str]) -> Result<Vec<PendingRecord>, String> {
        let mut records = Vec::with_capacity(lines.len());
        for text in lines {
            let (line, given) = parse_line(text)?;
            let record = convert_line(line, given, self.policy, &mut self.warnings);

            // The fields include the digest of the whole line.
            let hash = self.seen.hasher().hash_one(&record.record);
            if !self.seen.insert(hash) {
                self.warnings.insert(IDENTICAL_LINES.to_owned());
            }
            records.push(record);
        }

        while self.warnings.len() > WARNINGS_MAX {
            self.warnings.pop_last();
        }
        Ok(records)
    }
}

/// Checks that lines can be converted, and names the first that cannot by its position from 1.
pub(super) fn check<'a>(lines: impl Iterator<Item = &'a str>) -> Result<(), String> {
    for (line, number) in lines.zip(1_usize..) {
        parse_line(line).map_err(|problem| format!("{problem} (in record {number})"))?;
    }
    Ok(())
}

/// Parses a line with its fractions rounded, and again with its numbers as they were written.
fn parse_line(text: &str) -> Result<(Map<String, Value>, ExactMembers), String> {
    if !text.starts_with('{') {
        return Err(NOT_OBJECTS.to_owned());
    }

    // A float would round long ids.
    let line = serde_json::from_str(&json::quote_long_numbers(text))
        .map_err(|error| format!("invalid JSON: {error}"))?;
    let given = Exact::parse_members(text).ok_or("invalid JSON")?;
    Ok((line, given))
}

/// Converts a line. Every release has computed its `source_id` from `line`, whose fractions are
/// rounded. The record is made from `given`.
fn convert_line(
    mut line: Map<String, Value>,
    mut given: ExactMembers,
    policy: &PrivacyPolicy,
    warnings: &mut BTreeSet<String>,
) -> PendingRecord {
    // Fluent Bit leaves the JSON in this field if no parser is configured.
    if let Some(Value::String(raw)) = line.get(RAW_LINE_FIELD)
        && let Ok(inner) = serde_json::from_str::<Map<String, Value>>(raw)
        && let Some(inner_given) = Exact::parse_members(raw)
    {
        line.remove(RAW_LINE_FIELD);
        line.extend(inner);
        given.remove(RAW_LINE_FIELD);
        given.extend(inner_given);
    }

    // Drop the read time if the line has its own, so that a line that is read twice is still a
    // duplicate.
    let has_own_time = line
        .keys()
        .any(|name| name != READ_TIME_FIELD && is_time_column(name));
    if has_own_time {
        line.remove(READ_TIME_FIELD);
        given.remove(READ_TIME_FIELD);
    }

    let text = Value::Object(line.clone()).to_string();
    let id = digest(&text);
    let is_record = line.keys().any(|name| is_subject_column(name));
    if !is_record {
        let subject = match line.get("trace_id").and_then(Value::as_str) {
            Some(trace_id) => trace_id.to_owned(),
            None => derived_subject(&id),
        };
        given.insert("decision".to_owned(), Exact::Text(subject));
    }

    let kind = if call_line::is_call(&line) {
        "inference"
    } else if is_record {
        "decision"
    } else {
        "log"
    };
    match map_line(given, kind, &id) {
        Ok((record, notes)) => {
            let parsed = ParsedRecord::from_public(&record, policy);
            warnings.extend(parsed.warnings.into_iter().map(|warning| warning.text));
            if notes.iter().any(|note| note.contains(NO_ZONE)) {
                warnings.insert(format!("`occurred` {NO_ZONE}"));
            }
            PendingRecord::from(parsed.record)
        }
        Err(error) => dead_letter(&text, &id, &error),
    }
}

/// Stores a line unchanged, because its sender cannot correct it. The record has the line's
/// decision and person if they are readable, so that erasing either finds it.
fn dead_letter(text: &str, id: &str, error: &str) -> PendingRecord {
    let line = Exact::parse_members(text).unwrap_or_default();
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
    let subject = map_line(ids.collect(), "log", id).map(|(record, _)| record.subject.to_string());
    PendingRecord {
        record: fields.to_string(),
        subject: subject.unwrap_or_else(|_| derived_subject(id)),
        kind: dead_letters::KIND.to_owned(),
        contents: vec![content("original", text)],
    }
}

/// Maps a line as an import would, so that fields outside the schema are erasable. Returns the
/// record and the mapper's notes.
fn map_line(line: ExactMembers, kind: &str, id: &str) -> Result<(NewRecord, Vec<String>), String> {
    let line = Exact::Object(line);
    let text = line.to_string();
    let columns = parse_columns(&text)?;
    // The number `3.10` is `3.1`, but the version is not.
    let as_typed = parse_columns(&json::quote_respelled_numbers(&text))?;

    let mut mapping = Mapping::default();
    mapping.kind = Some(kind.to_owned());
    let mut mapper = Mapper::new(&mapping)?;
    mapper.observe(&columns);
    let mut row = mapper.map_as_typed(columns, Some(&as_typed))?;
    let own_record = row.records.first_mut().ok_or("the line has no record")?;
    own_record.keep_as_given(&line);
    let mut record = NewRecord::imported(own_record).map_err(|error| error.to_string())?;

    // The gateway writes the record with its own token, which may have more rights than the sender.
    let text = |name: &str| record.record.get(name)?.as_str();
    if let Some(action) = privileged::action(&record.subject, &record.kind, text) {
        return Err(format!("{action} is not possible by ingestion"));
    }

    record.record.insert("capture".to_owned(), "shipped".into());
    record.record.insert("source_id".to_owned(), id.into());
    Ok((record, row.notes))
}

fn parse_columns(text: &str) -> Result<Columns, String> {
    match json::parse(text)? {
        Value::Object(members) => Ok(members.into_iter().collect()),
        _ => Err("not a JSON object".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;
    use crate::ingest::lines::Lines;

    fn convert(body: &str) -> (Vec<PendingRecord>, BTreeSet<String>) {
        let policy = PrivacyPolicy::default();
        let mut converter = Converter::new(&policy);
        let lines = Lines::read(body.as_bytes()).unwrap();

        // Each line is a portion of its own.
        let portions = lines.iter().map(|line| converter.convert(&[line]).unwrap());
        (portions.flatten().collect(), converter.warnings)
    }

    fn records(body: &str) -> Vec<PendingRecord> {
        convert(body).0
    }

    #[test]
    fn a_line_that_cannot_be_converted_is_found_before_any_is() {
        for line in ["7", "[{}]", r#"{"a": "\ud800"}"#, r#"{"a": 1e999}"#] {
            let lines = Lines::read(format!("[{{}}, {line}]").as_bytes()).unwrap();
            let error = check(lines.iter()).unwrap_err();
            assert!(error.ends_with("(in record 2)"), "{error}");
        }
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
    fn a_line_with_usage_and_no_result_is_a_call_with_its_status() {
        for (status, expected) in [
            (json!(200), json!(["ok", 200])),
            (json!("500"), json!(["error", 500])),
            (json!(504), json!(["timeout", 504])),
            (json!("timeout"), json!(["timeout", null])),
        ] {
            let mut line = json!({"request_id": "r-1", "model_id": "m", "status": status});
            line["token_count"] = json!({"input": 342, "output": 156});
            let call = &records(&line.to_string())[0];
            let fields: Value = serde_json::from_str(&call.record).unwrap();
            assert_eq!((&*call.subject, &*call.kind), ("decision:r-1", "inference"));
            assert_eq!(json!([fields["status"], fields["http_status"]]), expected);
            assert_eq!(fields["tokens"], line["token_count"]);

            line["prediction"] = json!("declined");
            assert_eq!(records(&line.to_string())[0].kind, "decision");
        }
    }

    #[test]
    fn the_sender_of_identical_lines_is_warned() {
        for (second, is_warned) in [("GET /", true), ("GET /other", false)] {
            let body = json!([{ "log": "GET /" }, { "log": second }]).to_string();
            let (_, warnings) = convert(&body);
            assert_eq!(warnings.contains(IDENTICAL_LINES), is_warned);
        }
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
