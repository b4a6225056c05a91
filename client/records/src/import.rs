//! Records as people and other programs spell them, read into the one spelling of ours.

use candor_ledger::entry::{Model, Subject};
use candor_ledger::shown::shown;
use serde_json::{Map, Value};

use crate::timestamp::{self, Dates};

/// How a member is written in records, its other names, and what it is.
const MEMBERS: [(&str, &[&str], Form); 29] = [
    ("alternatives", &["alternativepredictions"], Form::Text),
    ("category", &["decisioncategory"], Form::Word),
    ("confidence", &["score", "probability"], Form::Decimal),
    ("consequence", &["consequencelevel"], Form::Word),
    ("decision", &["decisionid", "id", "requestid"], Form::Text),
    ("environment", &[], Form::Word),
    ("evaluations", &["evaluationresults"], Form::Text),
    ("event", &["eventtype"], Form::Word),
    ("explanation", &["explanationref"], Form::Text),
    ("features", &["inputfeatures"], Form::Text),
    ("input_hash", &[], Form::Text),
    ("kind", &[], Form::Text),
    ("latency_ms", &["latency"], Form::Decimal),
    ("model", &["modelid", "modelname"], Form::Text),
    ("model_checksum", &[], Form::Text),
    ("model_version", &["version"], Form::Text),
    (
        "occurred",
        &["timestamp", "time", "date", "datetime", "createdat"],
        Form::Time,
    ),
    ("output_hash", &[], Form::Text),
    ("override", &["humanoverride"], Form::Truth),
    (
        "person",
        &["affecteduserid", "userid", "customerid", "personid"],
        Form::Text,
    ),
    ("policy", &["policyid"], Form::Text),
    ("prediction", &["result", "answer"], Form::Text),
    ("review_required", &["humanreviewrequired"], Form::Truth),
    ("reviewed", &["humanreviewed"], Form::Truth),
    ("reviewer", &["humanreviewerid"], Form::Text),
    ("risk", &["risktier"], Form::Word),
    ("tokens", &["tokenusage"], Form::Text),
    ("trace_id", &["trace"], Form::Text),
    ("training_data", &["trainingdataref"], Form::Text),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Decimal,
    Text,
    Time,
    Truth,
    /// One word in lower case.
    Word,
}

/// How the values of one file or program are written.
#[derive(Clone, Debug, Default)]
pub struct Spelling {
    /// A comma stands before the fraction of a number.
    pub decimal_comma: bool,
    /// Which of two numbers is the day; `None` refuses dates that can be two days.
    pub dates: Option<Dates>,
}

/// What a row says, as the SDK takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spelled {
    /// A decision or a model.
    pub subject: Subject,
    /// The kind of the record.
    pub kind: String,
    /// The record.
    pub record: Map<String, Value>,
}

/// Reads the members of a row, whatever they are called: `decisionId` is `decision`, `31.12.2026` a date. `kind` is
/// that of rows that do not say it.
///
/// # Errors
/// The member at fault, and what is wrong with it.
pub fn read(
    members: Map<String, Value>,
    kind: &str,
    spelling: &Spelling,
) -> Result<Spelled, String> {
    let mut record = Map::new();
    let mut members: Vec<_> = members.into_iter().collect();
    // Of several names of one thing the closest one counts, and the others stay as they are.
    members.sort_by_cached_key(|(name, _)| rank(name));
    for (name, value) in members {
        let (mut member, mut form) = match known(&name) {
            Some((member, form)) => (member.to_owned(), form),
            None => (own_name(&name), Form::Text),
        };
        if record.contains_key(&member) {
            (member, form) = (own_name(&name), Form::Text);
        }
        if record.contains_key(&member) {
            return Err(format!("column `{name}` says `{member}` a second time"));
        }
        let value = read_value(&name, value, form, spelling)?;
        record.insert(member, value);
    }
    let text_of = |value: Option<Value>| match value {
        Some(Value::String(text)) => Some(text),
        Some(Value::Number(number)) => Some(number.to_string()),
        _ => None,
    };
    // What happened to a model is about the model; everything else is about a decision.
    let is_event = record.contains_key("event") && !record.contains_key("decision");
    let default = if is_event { "model" } else { kind };
    let kind = text_of(record.remove("kind")).unwrap_or_else(|| default.to_owned());
    let subject = if is_event {
        let mut part = |name| text_of(record.remove(name));
        let (name, version) = (part("model"), part("model_version"));
        let (name, version) = name
            .zip(version)
            .ok_or("does not say which model and version it is about")?;
        Subject::Model(Model { name, version })
    } else {
        let id = text_of(record.remove("decision"));
        subject(&id.ok_or("does not say which decision it is about")?)?
    };
    Ok(Spelled {
        subject,
        kind,
        record,
    })
}

/// Whether a name, however it is written, is that of a member that says what a record is about.
pub fn names_subject(name: &str) -> bool {
    known(name).is_some_and(|(member, _)| ["decision", "event"].contains(&member))
}

/// Whether a name, however it is written, is that of the time.
pub fn names_time(name: &str) -> bool {
    known(name).is_some_and(|(_, form)| form == Form::Time)
}

/// The subject of a text: a decision by its id alone, or `decision:<id>` or `model:<name>/<version>`.
///
/// # Errors
/// What is wrong with it.
pub fn subject(text: &str) -> Result<Subject, String> {
    let text = text.trim();
    let begins = |kinds: [&str; 2]| kinds.iter().any(|kind| text.starts_with(kind));
    if begins(["decision:", "model:"]) {
        return Subject::parse(text).map_err(|problem| problem.to_string());
    }
    if text.is_empty() || text == "ledger" || begins(["fingerprint:", "sha3-256:"]) {
        let want = "want a decision's id, `decision:<id>` or `model:<name>/<version>`";
        return Err(format!("`{}`: {want}", shown(text)));
    }
    let subject = Subject::Decision(text.to_owned());
    // Reading it again finds what no id can hold.
    Subject::parse(&subject.to_string()).map_err(|problem| problem.to_string())
}

fn read_value(name: &str, value: Value, form: Form, spelling: &Spelling) -> Result<Value, String> {
    let text = match &value {
        Value::String(text) => text.clone(),
        // Seconds since 1970, and 0 or 1.
        Value::Number(number) if matches!(form, Form::Time | Form::Truth) => number.to_string(),
        _ => return Ok(value),
    };
    let value = read_cell(&text, form, spelling);
    value.map_err(|problem| format!("column `{name}`: {problem}"))
}

/// How far a name is from the member's own; unknown ones come last.
fn rank(name: &str) -> usize {
    let plain = plain(name);
    let ranks = MEMBERS.iter().filter_map(|(member, others, _)| {
        if is_plainly(member, &plain) {
            return Some(0);
        }
        others
            .iter()
            .position(|other| *other == plain)
            .map(|at| at + 1)
    });
    ranks.min().unwrap_or(usize::MAX)
}

/// Whether a member's own name is this one, which has no underscores.
fn is_plainly(member: &str, plain: &str) -> bool {
    member
        .bytes()
        .filter(|byte| *byte != b'_')
        .eq(plain.bytes())
}

/// A member by any of its names.
fn known(name: &str) -> Option<(&'static str, Form)> {
    let plain = plain(name);
    let found = MEMBERS
        .iter()
        .find(|(member, others, _)| is_plainly(member, &plain) || others.contains(&plain.as_str()));
    found.map(|(member, _, form)| (*member, *form))
}

/// What a cell says, in the one spelling of records.
fn read_cell(text: &str, form: Form, spelling: &Spelling) -> Result<Value, String> {
    let text = text.trim();
    Ok(match form {
        Form::Text => text.into(),
        Form::Word => text.to_lowercase().into(),
        Form::Time => timestamp::parse(text, spelling.dates)?.to_string().into(),
        Form::Truth => match text.to_lowercase().as_str() {
            "true" | "yes" | "y" | "1" | "x" | "wahr" | "ja" => true.into(),
            "false" | "no" | "n" | "0" | "falsch" | "nein" => false.into(),
            _ => return Err(format!("`{text}` is neither yes nor no")),
        },
        Form::Decimal => decimal(text, spelling.decimal_comma)?,
    })
}

/// `0,91`, `91 %` and `1,240` are numbers of people; which comma is meant follows from the file.
fn decimal(text: &str, comma: bool) -> Result<Value, String> {
    let (number, is_percent) = match text.strip_suffix('%') {
        Some(number) => (number, true),
        None => (text, false),
    };
    let number: String = number
        .chars()
        .filter(|char| !char.is_whitespace())
        .collect();
    let groups: Vec<&str> = number.split(',').collect();
    // `1,240` groups thousands; `12,5` has a fraction, whatever else the file has.
    let is_grouped = |groups: &[&str]| {
        let mut rest = groups.iter().skip(1);
        rest.all(|group| {
            group
                .split('.')
                .next()
                .is_some_and(|whole| whole.len() == 3)
        })
    };
    let number = if comma || (groups.len() == 2 && !is_grouped(&groups)) {
        number.replace('.', "").replace(',', ".")
    } else if is_grouped(&groups) {
        number.replace(',', "")
    } else {
        return Err(format!("`{text}` is no number"));
    };
    // A file with semicolons may have numbers of a program all the same.
    let number = match text.parse::<f64>() {
        Ok(_) if !is_percent => text.to_owned(),
        _ => number,
    };
    let read: f64 = number
        .parse()
        .map_err(|_| format!("`{text}` is no number"))?;
    let read = if is_percent { read / 100.0 } else { read };
    let value =
        serde_json::Number::from_f64(read).ok_or_else(|| format!("`{text}` is no number"))?;
    Ok(Value::Number(value))
}

/// A column that is not known keeps its name, as records write names: `Sales Region` and `salesRegion` are
/// `sales_region`.
fn own_name(name: &str) -> String {
    let (mut own, mut after_small) = (String::new(), false);
    for char in name.trim().chars() {
        let begins = !char.is_alphanumeric() || (char.is_uppercase() && after_small);
        if begins && !own.is_empty() && !own.ends_with('_') {
            own.push('_');
        }
        if char.is_alphanumeric() {
            own.extend(char.to_lowercase());
        }
        after_small = char.is_lowercase() || char.is_numeric();
    }
    own.trim_end_matches('_').to_owned()
}

/// Without case and marks.
fn plain(name: &str) -> String {
    let letters = name.chars().filter(|char| char.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use serde_json::json;

    use super::*;

    fn said(row: Value) -> Result<Spelled, String> {
        let Value::Object(members) = row else {
            return Err("no row".to_owned());
        };
        read(members, "decision", &Spelling::default())
    }

    #[test]
    fn a_row_with_two_names_of_one_thing_keeps_both() {
        let row = json!({ "requestId": "r-1", "decisionId": "loan-17", "modelName": "m", "modelId": "7", "Risk Tier": "HIGH" });
        let read = said(row).unwrap();
        assert_eq!(read.subject, Subject::Decision("loan-17".to_owned()));
        let expected =
            json!({ "request_id": "r-1", "model": "7", "model_name": "m", "risk": "high" });
        assert_eq!(Value::Object(read.record), expected);
        for (text, number) in [
            ("12,5", 12.5),
            ("1,240", 1240.0),
            ("1,240.5", 1240.5),
            ("0,91", 0.91),
            ("91 %", 0.91),
        ] {
            let read = said(json!({ "decision": "1", "latency": text })).unwrap();
            assert_eq!(
                read.record.get("latency_ms"),
                Some(&json!(number)),
                "{text}"
            );
        }
        assert!(said(json!({ "decision": "1", "latency": "1,2,3" })).is_err());
        let twice = said(json!({ "decision": "1", "salesRegion": "a", "Sales Region": "b" }));
        assert!(twice.unwrap_err().contains("a second time"));
    }
}
