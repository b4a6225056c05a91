//! The story of a decision, from its records, for a reader who is no engineer.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, Entry, Erase, RecordAdd, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::shown::shown;
use candor_ledger::time::Micros;

use crate::request::record::{KEY_ROLE, TEXTS_ROLE};
use crate::response::recorded::{RecordContent, Recorded};
use crate::response::report::{ComplianceReport, seconds};
use crate::response::trail::AuditTrail;

/// Everything that was recorded about a decision: what was decided, by which model, on what, in which steps, who
/// looked at it, and what followed. Its `Display` form is the story itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Story {
    /// The verified records, oldest first.
    pub trail: AuditTrail,
    /// What the ledger says about the models that took part, oldest first.
    pub models: Vec<Recorded>,
    /// Results that were set or served for the decision, the newest first.
    pub results: Vec<Recorded>,
    /// Contents that were read for the story, by entry and role.
    pub contents: BTreeMap<(Seq, String), RecordContent>,
}

/// The kinds of records in the order in which they are told, each under its heading.
const CHAPTERS: [(&str, &[&str]); 6] = [
    ("What was decided", &["decision"]),
    ("Step by step", &["agent", "inference", "tool"]),
    ("Who looked at it", &["review"]),
    ("What followed", &["outcome"]),
    ("Who was given what belongs to it", &["access"]),
    ("Whether it must be kept", &["hold"]),
];

/// How members are called where their own name says too little.
const WORDS: [(&str, &str); 15] = [
    ("alternatives", "also possible"),
    ("args_hash", "what it was given"),
    ("authority", "on the authority of"),
    ("confidence", "how sure it was"),
    ("consequence", "how much it matters"),
    ("context", "what it went by"),
    ("environment", "where"),
    ("human_decision", "what a person decided"),
    ("input_hash", "digest of the input"),
    ("latency_ms", "milliseconds that it took"),
    ("output_hash", "digest of the answer"),
    ("person", "about a person, known here as"),
    ("review_required", "must a person review it"),
    ("reviewed", "did a person review it"),
    ("training_data", "trained on"),
];

/// Members that order the steps or serve programs, and say nothing to a reader.
const UNSAID: [&str; 16] = [
    "amended",
    "call_id",
    "capture",
    "first_chunk_ms",
    "http_status",
    "model_checksum",
    "occurred",
    "parent_span_id",
    "read_seq",
    "response_id",
    "source",
    "source_id",
    "source_seq",
    "span_id",
    "step",
    "trace_id",
];

/// A part of a story. Its texts are as they were recorded and may hold any character: whoever shows them escapes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chapter {
    /// What it tells.
    pub heading: &'static str,
    /// In their order; what a step caused comes after it.
    pub steps: Vec<Step>,
}

/// One record, in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// When it happened.
    pub time: String,
    /// How many steps lie between it and the one that began it all.
    pub depth: usize,
    /// What happened, in one sentence.
    pub headline: String,
    /// Its entry in the ledger.
    pub seq: Seq,
    /// What else was recorded: names and values.
    pub details: Vec<(String, String)>,
}

/// One record of the decision.
struct Told<'s> {
    entry: &'s Entry,
    record: &'s RecordAdd,
}

impl Story {
    fn records(&self) -> Vec<Told<'_>> {
        let entries = self.trail.entries.iter().map(|event| &event.entry);
        let records = entries.filter_map(|entry| match &entry.body {
            Body::RecordAdd(record) => Some(Told { entry, record }),
            _ => None,
        });
        let mut records: Vec<_> = records.collect();
        records.sort_by_key(Told::order);
        records
    }

    /// The names and versions of the models that the records name.
    pub(crate) fn models_of(trail: &AuditTrail) -> BTreeSet<(String, Option<String>)> {
        let entries = trail.entries.iter();
        let models = entries.filter_map(|event| match &event.entry.body {
            Body::RecordAdd(record) => {
                let said = &record.record;
                Some((text(said, "model")?, text(said, "model_version")))
            }
            _ => None,
        });
        models.collect()
    }

    /// The story in its parts, for whoever shows it in another form than this text.
    pub fn chapters(&self) -> Vec<Chapter> {
        let records = self.records();
        let is_known = |kind: &str| CHAPTERS.iter().any(|(_, kinds)| kinds.contains(&kind));
        let chapter = |heading, is_in: &dyn Fn(&str) -> bool| {
            let records: Vec<_> = records.iter().filter(|told| is_in(told.kind())).collect();
            let steps = as_tree(&records);
            let steps = steps
                .into_iter()
                .map(|(told, depth)| self.step(told, depth));
            Chapter {
                heading,
                steps: steps.collect(),
            }
        };
        let known = CHAPTERS.iter();
        let known = known.map(|(heading, kinds)| chapter(heading, &|kind| kinds.contains(&kind)));
        let mut chapters: Vec<Chapter> = known.collect();
        chapters.push(chapter("Also recorded", &|kind| !is_known(kind)));
        chapters.push(Chapter {
            heading: "The life of the models that took part",
            steps: self.life_of_models(),
        });
        let results = self.results.iter().map(|result| Step {
            time: seconds(result.entry.time),
            depth: 0,
            headline: result.entry.subject.to_string(),
            seq: result.seq(),
            details: Vec::new(),
        });
        chapters.push(Chapter {
            heading: "Answers of models that were kept or served for it",
            steps: results.collect(),
        });
        chapters.retain(|chapter| !chapter.steps.is_empty());
        chapters
    }

    /// What is proved of it, and what is not.
    pub fn verdict(&self) -> String {
        struct Verdict<'s>(&'s Story);
        impl fmt::Display for Verdict<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                ComplianceReport::of(self.0.trail.clone()).write_verdict(f)
            }
        }
        Verdict(self).to_string()
    }

    fn step(&self, told: &Told<'_>, depth: usize) -> Step {
        let Told { entry, record } = told;
        let (headline, in_headline) = told.headline();
        let members = record.record.iter();
        let members =
            members.filter(|(name, _)| !in_headline.contains(name) && !UNSAID.contains(name));
        let named = |(name, value): (&str, &Value)| {
            let own = WORDS.iter().find(|(member, _)| *member == name);
            let name = own.map_or_else(|| name.replace('_', " "), |(_, own)| (*own).to_owned());
            (name, words(value))
        };
        let mut details: Vec<_> = members.map(named).collect();
        for (role, content) in record.content.iter().filter(|(role, _)| *role != KEY_ROLE) {
            if *role == TEXTS_ROLE
                && let Some(texts) = self.texts_of(entry.seq)
            {
                let texts = texts.iter();
                details.extend(texts.map(|(name, value)| (name.replace('_', " "), words(value))));
                continue;
            }
            let what = match self.contents.get(&(entry.seq, role.clone())) {
                _ if let Some(erase) = self.erased(&content.digest) => {
                    format!(
                        "erased, as {} approved, because: {}",
                        erase.approver, erase.reason
                    )
                }
                None => format!("{} bytes, kept encrypted beside the ledger", content.len),
                Some(read) => match std::str::from_utf8(&read.value) {
                    Ok(text) => readable(&read.media_type, text),
                    Err(_) => format!("{} bytes, {}", read.value.len(), read.media_type),
                },
            };
            details.push((role.clone(), what));
        }
        Step {
            time: told.time(),
            depth,
            headline,
            seq: entry.seq,
            details,
        }
    }

    /// What was too long for the ledger, member by member.
    fn texts_of(&self, seq: Seq) -> Option<Object> {
        let texts = self.contents.get(&(seq, TEXTS_ROLE.to_owned()))?;
        let texts = candor_ledger::canonical::parse(&texts.value).ok()?;
        texts.as_object().cloned()
    }

    fn erased(&self, digest: &[u8; 32]) -> Option<&Erase> {
        let mut entries = self.trail.entries.iter();
        entries.find_map(|event| match &event.entry.body {
            Body::Erase(erase) if erase.digest == *digest => Some(&**erase),
            _ => None,
        })
    }

    fn life_of_models(&self) -> Vec<Step> {
        let events = self.models.iter();
        let events = events.filter_map(|found| {
            let (Body::RecordAdd(record), Subject::Model(model)) =
                (&found.entry.body, &found.entry.subject)
            else {
                return None;
            };
            let entry = &found.entry;
            let step = self.step(&Told { entry, record }, 0);
            let headline = format!("{} {}: {}", model.name, model.version, step.headline);
            Some(Step { headline, ..step })
        });
        events.collect()
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match &self.trail.subject {
            Subject::Decision(id) => format!("decision {id}"),
            other => other.to_string(),
        };
        writeln!(f, "The story of {}", shown(&subject))?;
        for Chapter { heading, steps } in self.chapters() {
            writeln!(f, "\n{heading}")?;
            for step in steps {
                let (indent, headline) = ("  ".repeat(step.depth), shown(&step.headline));
                writeln!(
                    f,
                    "  {}  {indent}{headline}   (entry {})",
                    step.time, step.seq
                )?;
                for (name, value) in &step.details {
                    writeln!(f, "{:24}{indent}{}: {}", "", shown(name), shown(value))?;
                }
            }
        }
        f.write_str(&self.verdict())
    }
}

/// Each step after the one that caused it, and how deep it lies.
fn as_tree<'t, 's>(records: &[&'t Told<'s>]) -> Vec<(&'t Told<'s>, usize)> {
    let id = |told: &Told<'_>, name| text(&told.record.record, name);
    let spans: BTreeSet<_> = records
        .iter()
        .filter_map(|told| id(told, "span_id"))
        .collect();
    let mut after: BTreeMap<String, Vec<&Told<'_>>> = BTreeMap::new();
    let mut next: Vec<(&Told<'_>, usize)> = Vec::new();
    for told in records {
        match id(told, "parent_span_id").filter(|parent| spans.contains(parent)) {
            Some(parent) => after.entry(parent).or_default().push(told),
            None => next.push((told, 0)),
        }
    }
    next.reverse();
    let mut tree = Vec::new();
    loop {
        while let Some((told, depth)) = next.pop() {
            tree.push((told, depth));
            let steps = id(told, "span_id").and_then(|span| after.remove(&span));
            let steps = steps.unwrap_or_default().into_iter().rev();
            next.extend(steps.map(|step| (step, depth + 1)));
        }
        // Steps that name each other as their cause hang from nothing.
        match after.pop_first() {
            Some((_, steps)) => next.extend(steps.into_iter().rev().map(|step| (step, 0))),
            None => return tree,
        }
    }
}

impl Told<'_> {
    fn kind(&self) -> &str {
        &self.record.kind
    }

    /// When it happened, as it says itself, or was recorded.
    fn time(&self) -> String {
        let occurred = text(&self.record.record, "occurred").and_then(|time| {
            let (whole, _) = time
                .split_once('.')
                .unwrap_or((time.trim_end_matches('Z'), ""));
            Some(format!("{whole}Z")).filter(|time| time.len() == 20)
        });
        occurred.unwrap_or_else(|| seconds(self.entry.time))
    }

    /// Many programs know seconds and steps alone; the others tell them apart by more digits.
    fn order(&self) -> (String, i64, Micros, Seq) {
        let step = self.record.record.get("step").and_then(Value::as_int);
        let occurred = text(&self.record.record, "occurred");
        let occurred = occurred.and_then(|time| Micros::parse(&time).ok());
        let occurred = occurred.unwrap_or(self.entry.time);
        (self.time(), step.unwrap_or(0), occurred, self.entry.seq)
    }

    /// The record in one sentence, and the members that it says.
    fn headline(&self) -> (String, &'static [&'static str]) {
        let said = &self.record.record;
        let of = |name| said.get(name).map(words).unwrap_or_default();
        let with = |before: &str, name| match of(name) {
            text if text.is_empty() => text,
            text => format!("{before}{text}"),
        };
        match self.kind() {
            "decision" => {
                let decided = match of("prediction") {
                    text if text.is_empty() => "decided".to_owned(),
                    text => text,
                };
                let (model, version) = (with(", by model ", "model"), with(" ", "model_version"));
                let names = &["prediction", "model", "model_version"];
                (format!("{decided}{model}{version}"), names)
            }
            "agent" => (format!("{} began", of("agent")), &["agent"]),
            "inference" => {
                let (model, version) = (of("model"), with(" ", "model_version"));
                (
                    format!("asked model {model}{version}"),
                    &["model", "model_version"],
                )
            }
            "tool" => {
                let (tool, status) = (of("tool"), with(": ", "status"));
                (format!("used {tool}{status}"), &["tool", "status"])
            }
            "review" => {
                let did = match of("action").as_str() {
                    "confirm" => "confirmed it",
                    "use" => "used it",
                    "not_use" => "did not use it",
                    "override" => "decided otherwise",
                    "reverse" => "took it back",
                    "stop" => "stopped it",
                    _ => "looked at it",
                };
                let (reviewer, instead) = (of("reviewer"), with(": ", "prediction"));
                let names = &["action", "prediction", "reviewer"];
                (format!("{reviewer} {did}{instead}"), names)
            }
            "outcome" => {
                let (action, system) = (of("action"), with(", in ", "system"));
                (format!("{action}{system}"), &["action", "system"])
            }
            "access" => {
                let (reader, what) = (of("reader"), with(": ", "what"));
                (
                    format!("{reader} was given something{what}"),
                    &["reader", "what"],
                )
            }
            "hold" => {
                let did = match of("action").as_str() {
                    "lift" => "lifted the hold",
                    _ => "put it on hold: its texts must not be erased",
                };
                (format!("{} {did}", of("approver")), &["action", "approver"])
            }
            "model" => (of("event").replace('_', " "), &["event"]),
            other => (other.to_owned(), &[]),
        }
    }
}

/// A value as people write it.
fn words(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Int(number) => number.to_string(),
        Value::Str(text) => text.clone(),
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join("; "),
        Value::Object(members) => {
            let members = members.iter();
            let members =
                members.map(|(name, value)| format!("{} {}", name.replace('_', " "), words(value)));
            members.collect::<Vec<_>>().join(", ")
        }
    }
}

/// A content as text; the members of an object one by one.
fn readable(media_type: &str, text: &str) -> String {
    let object = candor_ledger::canonical::parse(text.as_bytes()).ok();
    match object {
        Some(object) if media_type.contains("json") => words(&object),
        _ => text.trim().to_owned(),
    }
}

fn text(said: &Object, name: &str) -> Option<String> {
    said.get(name).and_then(Value::as_str).map(str::to_owned)
}
