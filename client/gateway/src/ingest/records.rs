//! Records that log shippers such as Fluent Bit bring, as JSON objects.

use candor_records::{Spelled, Spelling, names_subject, names_time};
use serde_json::{Map, Value, json};

use super::{Told, content, digest, objects, subject_of};
use crate::journal::Said;

/// Where Fluent Bit says when it read a line.
const READ_AT: &str = "date";

/// Where it puts a line that it does not understand.
const LINE: &str = "log";

pub(super) fn read(body: &[u8]) -> Result<Told, String> {
    let lines = objects(body)?;
    Ok(Told {
        records: lines.into_iter().map(record).collect(),
        refused: Vec::new(),
    })
}

fn record(line: Map<String, Value>) -> Said {
    let mut line = unwrapped(line);
    // A line that is read again has another time of reading, and is the same line.
    let has_time = |line: &Map<String, Value>| {
        let mut names = line.keys();
        names.any(|name| name != READ_AT && names_time(name))
    };
    if line.contains_key(READ_AT) && has_time(&line) {
        line.remove(READ_AT);
    }
    let text = Value::Object(line.clone()).to_string();
    let id = digest(&text);
    let is_record = line.keys().any(|name| names_subject(name));
    if !is_record {
        let trace = line.get("trace_id").and_then(Value::as_str);
        let subject = trace.map_or_else(|| subject_of(&id), str::to_owned);
        line.insert("decision".to_owned(), subject.into());
    }
    let kind = if is_record { "decision" } else { "log" };
    match candor_records::read(line, kind, &Spelling::default()) {
        Ok(Spelled {
            subject,
            kind,
            mut record,
        }) => {
            record.insert("capture".to_owned(), "shipped".into());
            record.insert("source_id".to_owned(), id.into());
            Said {
                subject: subject.to_string(),
                kind,
                record: Value::Object(record).to_string(),
                contents: Vec::new(),
            }
        }
        // Nobody can be asked to send it in another form: it is kept as it came.
        Err(problem) => Said {
            record: json!({ "capture": "shipped", "problem": problem, "source_id": id })
                .to_string(),
            subject: subject_of(&id),
            kind: "unfit".to_owned(),
            contents: vec![content("original", &text)],
        },
    }
}

/// Where nobody told Fluent Bit that a program writes JSON, its line comes as a text.
fn unwrapped(mut line: Map<String, Value>) -> Map<String, Value> {
    let written = line.get(LINE).and_then(Value::as_str);
    let written = written.and_then(|text| serde_json::from_str::<Map<String, Value>>(text).ok());
    if let Some(written) = written {
        line.remove(LINE);
        line.extend(written);
    }
    line
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    fn records(body: &str) -> Vec<Said> {
        read(body.as_bytes()).unwrap().records
    }

    #[test]
    fn a_line_is_the_same_however_often_it_is_read() {
        let line = |read_at: &str| {
            format!(
                r#"{{"date": {read_at}, "decisionId": "loan-17", "timestamp": "2026-03-31 14:05", "modelId": "m", "prediction": "approved"}}"#
            )
        };
        let (first, again) = (
            records(&line("1767225599.25")),
            records(&line("1767229999.5")),
        );
        assert_eq!(first, again);
        assert_eq!(
            (first[0].subject.as_str(), first[0].kind.as_str()),
            ("decision:loan-17", "decision")
        );
        assert!(first[0].record.contains("2026-03-31T14:05:00.000000Z"));
    }

    #[test]
    fn what_is_no_record_is_kept_all_the_same() {
        let lines = "{\"date\": 1767225599.25, \"log\": \"GET /\"}\n{\"decision\": \"1\", \"time\": \"once\"}";
        let records = records(lines);
        assert_eq!(
            (records[0].kind.as_str(), records[1].kind.as_str()),
            ("log", "unfit")
        );
        assert_eq!(records[1].contents[0].0, "original");
    }
}
