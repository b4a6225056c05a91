//! The timeline of a decision: its records in plain language, for non-technical readers.
//!
//! Reports are verified by rendering them again, so a change of wording needs a new [`Revision`].
//! It also runs in the browser verifier, where reading a clock panics.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Entry, Erase, RecordAdd, Subject, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use crate::json;
use crate::mandate::{Mandate, Term};
use crate::privacy::ERASABLE_FIELDS_ROLE;
use crate::review::ReviewAction;
use crate::view::{Record, Revision, SHIPPING_ALLOWANCE};
use crate::{findings, retraction};

mod capture;
mod model_events;

pub use crate::view::seconds;
pub use capture::{Capture, capture};
pub use model_events::irregular_model_events;

/// The role of the content that is the key of a record's other contents.
const KEY_ROLE: &str = "key";

/// The heading of the records of a tenant's register, which is no case.
const REGISTER: &str = "The tenant's keys and settings";

/// The entries that a timeline describes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Timeline<'t> {
    /// The entries about the decision, oldest first.
    pub entries: Vec<&'t Entry>,
    /// The lifecycle records of the models involved, oldest first.
    pub models: Vec<&'t Entry>,
    /// The results that were cached or served for the decision.
    pub results: Vec<&'t Entry>,
    /// The media type and bytes of the contents that were read, by entry and role.
    pub contents: BTreeMap<(Seq, &'t str), (&'t str, &'t [u8])>,
    /// The wording. Only the verification of a report needs one that is not the current.
    pub revision: Revision,
}

/// The chapters in display order, each with the record kinds that it lists.
const CHAPTERS: [(&str, &[&str]); 6] = [
    ("Decision", &["decision"]),
    (
        "Processing steps",
        &["agent", "api_call", "inference", "tool"],
    ),
    ("Human review", &["review"]),
    ("Outcome", &["outcome"]),
    ("Disclosures", &["access"]),
    ("Legal holds", &["hold"]),
];

/// The kinds that were other records in [`Revision::V1`], and are processing steps since.
const STEP_KINDS_SINCE_V2: [&str; 6] = [
    "agent_step",
    "guardrail",
    "prompt_template",
    "retrieval",
    "tool_permission",
    "user_prompt",
];

/// Labels for fields whose names are not self-explanatory.
const LABELS: [(&str, &str); 11] = [
    ("alternatives", "alternative predictions"),
    ("args_hash", "digest of the arguments"),
    ("authority", "on the authority of"),
    ("consequence", "impact"),
    ("context", "context sources"),
    ("input_hash", "digest of the input"),
    ("latency_ms", "latency in milliseconds"),
    ("output_hash", "digest of the output"),
    ("person", "person concerned (pseudonym)"),
    ("review_required", "human review required"),
    ("reviewed", "reviewed by a human"),
];

/// Fields that are hidden because they only order the steps or serve programs.
const HIDDEN_FIELDS: [&str; 16] = [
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

/// A section of a timeline. Its strings are as recorded and may contain any character, so escape
/// them for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chapter {
    /// The section heading.
    pub heading: &'static str,
    /// The steps in order. Each step is followed by the steps that it caused.
    pub steps: Vec<Step>,
}

/// One record, in plain language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The time of the event.
    pub time: String,
    /// The nesting depth below the step that started the chain.
    pub depth: usize,
    /// A one-sentence summary.
    pub headline: String,
    /// The record's entry in the ledger.
    pub seq: Seq,
    /// The remaining fields and contents, as labels and values.
    pub details: Vec<(String, String)>,
}

/// A record with its entry.
struct RecordEntry<'s> {
    entry: &'s Entry,
    record: &'s RecordAdd,
    revision: Revision,
}

impl Timeline<'_> {
    fn record_entry<'s>(&self, entry: &'s Entry) -> Option<RecordEntry<'s>> {
        Some(RecordEntry {
            entry,
            record: Record::of(entry)?.body,
            revision: self.revision,
        })
    }

    fn records(&self) -> Vec<RecordEntry<'_>> {
        let mut records: Vec<_> = self
            .entries
            .iter()
            .filter_map(|entry| self.record_entry(entry))
            .collect();
        records.sort_by_key(RecordEntry::sort_key);
        records
    }

    /// Returns the timeline as structured data, for custom rendering.
    pub fn chapters(&self) -> Vec<Chapter> {
        let records = self.records();
        let is_known = |kind: &str| CHAPTERS.iter().any(|(_, kinds)| kinds.contains(&kind));
        let chapter = |heading, is_in: &dyn Fn(&RecordEntry<'_>) -> bool| {
            let records: Vec<_> = records.iter().filter(|item| is_in(item)).collect();
            let steps = as_tree(&records)
                .into_iter()
                .map(|(item, depth)| self.step(item, depth));
            Chapter {
                heading,
                steps: steps.collect(),
            }
        };

        let mut chapters: Vec<Chapter> = CHAPTERS
            .iter()
            .map(|(heading, kinds)| chapter(heading, &|item| kinds.contains(&item.listed_as())))
            .collect();
        chapters.push(chapter("Retractions", &|item| item.is_retraction()));

        let is_other = |item: &RecordEntry<'_>| {
            !is_known(item.listed_as()) && !item.is_register() && !item.is_retraction()
        };
        chapters.push(chapter("Other records", &is_other));
        chapters.push(chapter(REGISTER, &|item| item.is_register()));
        chapters.push(Chapter {
            heading: "Model lifecycle",
            steps: self.model_lifecycle(),
        });

        let results = self.results.iter().map(|result| Step {
            time: seconds(result.time),
            depth: 0,
            headline: result.subject.to_string(),
            seq: result.seq,
            details: Vec::new(),
        });
        chapters.push(Chapter {
            heading: "Cached model responses",
            steps: results.collect(),
        });

        chapters.retain(|chapter| !chapter.steps.is_empty());
        self.flag_model_events(&mut chapters);
        if self.revision != Revision::V1 {
            self.mark_retracted(&mut chapters);
        }
        chapters
    }

    fn mark_retracted(&self, chapters: &mut [Chapter]) {
        let retracted = retraction::retracted(&self.entries);
        for step in chapters.iter_mut().flat_map(|chapter| &mut chapter.steps) {
            if let Some(seq) = retracted.get(&step.seq) {
                step.headline.insert_str(0, "retracted: ");
                let by = ("retracted by".to_owned(), format!("entry {seq}"));
                step.details.insert(0, by);
            }
        }
    }

    /// Adds a warning to each model event that is out of order.
    fn flag_model_events(&self, chapters: &mut [Chapter]) {
        let mut irregular = irregular_model_events(self.models.iter().copied());
        irregular.extend(irregular_model_events(self.entries.iter().copied()));
        irregular.sort();
        irregular.dedup();

        for step in chapters.iter_mut().flat_map(|chapter| &mut chapter.steps) {
            let warnings = irregular.iter().filter(|(seq, _)| *seq == step.seq);
            step.details
                .extend(warnings.map(|(_, warning)| ("warning".to_owned(), warning.clone())));
        }
    }

    /// Like [`Timeline::chapters`], and puts the authenticated actor first where a record names
    /// a reviewer or an approver.
    pub fn chapters_with_provenance(&self) -> Vec<Chapter> {
        let records: BTreeMap<_, _> = self
            .entries
            .iter()
            .chain(&self.models)
            .filter_map(|entry| Some((entry.seq, Record::of(entry)?)))
            .collect();

        let mut chapters = self.chapters();
        for step in chapters.iter_mut().flat_map(|chapter| &mut chapter.steps) {
            let Some(record) = records.get(&step.seq) else {
                continue;
            };
            if ["hold", "model", "review"]
                .iter()
                .any(|kind| record.is(kind))
            {
                let actor = record.entry.actor.clone();
                step.details.insert(0, ("recorded by".to_owned(), actor));
            }

            if self.revision == Revision::V1 && record.is_late() {
                let time = seconds(record.entry.time);
                step.details.insert(0, ("recorded late".to_owned(), time));
            }
        }
        chapters
    }

    fn step(&self, item: &RecordEntry<'_>, depth: usize) -> Step {
        let RecordEntry { entry, record, .. } = item;
        let (headline, in_headline) = item.headline();
        let members = record
            .record
            .iter()
            .filter(|(name, _)| !in_headline.contains(name) && item.shows(name));

        let labelled = |(name, value): (&str, &Value)| {
            // Its nested lists cannot be told apart in plain language.
            if name == "mandate" && value.as_object().is_some() {
                return (name.to_owned(), value.to_text());
            }
            let label = match LABELS.iter().find(|(field, _)| *field == name) {
                Some((_, label)) => (*label).to_owned(),
                None => name.replace('_', " "),
            };
            (label, format_value(value))
        };

        let mut details = Vec::new();
        let mut persons = item.persons();
        for (name, value) in members {
            match name {
                // They are listed together, at the place of the first.
                "person" if self.revision != Revision::V1 => details.append(&mut persons),
                "mandate" if self.revision != Revision::V1 => {
                    details.extend(
                        describe_mandate(value, self.revision)
                            .unwrap_or_else(|| vec![labelled((name, value))]),
                    );
                }
                _ => details.push(labelled((name, value))),
            }
        }

        details.append(&mut persons);
        for (role, content) in record.content.iter().filter(|(role, _)| *role != KEY_ROLE) {
            let decrypted = self.contents.get(&(entry.seq, role.as_str()));
            match (self.find_erasure(&content.digest), decrypted) {
                (
                    Some(Erase {
                        approver, reason, ..
                    }),
                    _,
                ) => {
                    let description =
                        format!("erased with the approval of {approver}; reason: {reason}");
                    details.push((role.clone(), description));
                }
                (None, Some((media_type, bytes))) => {
                    details.extend(describe_content(role, media_type, bytes));
                }
                (None, None) => {
                    let description =
                        format!("{} bytes, stored encrypted outside the ledger", content.len);
                    details.push((role.clone(), description));
                }
            }
        }

        details.extend(item.provenance());
        Step {
            time: item.time(),
            depth,
            headline,
            seq: entry.seq,
            details,
        }
    }

    fn find_erasure(&self, digest: &[u8; 32]) -> Option<&Erase> {
        self.entries.iter().find_map(|entry| match &entry.body {
            Body::Erase(erase) if erase.digest == *digest => Some(&**erase),
            _ => None,
        })
    }

    fn model_lifecycle(&self) -> Vec<Step> {
        let events = self.models.iter().filter_map(|entry| {
            let Subject::Model(model) = &entry.subject else {
                return None;
            };
            let step = self.step(&self.record_entry(entry)?, 0);
            let headline = format!("{} {}: {}", model.name, model.version, step.headline);
            Some(Step { headline, ..step })
        });
        events.collect()
    }
}

/// Returns a mandate in words, unless it is invalid.
fn describe_mandate(mandate: &Value, revision: Revision) -> Option<Vec<(String, String)>> {
    let mandate =
        Mandate::parse_under(revision, &json::from_canonical(mandate.as_object()?).into()).ok()?;
    let terms = mandate.in_words().into_iter();
    let describe = |term: Term| (term.heading.to_lowercase(), term.sentences.join("\n"));
    Some(terms.map(describe).collect())
}

/// Earlier ledgers took any value for a person, so only a digest is called a pseudonym.
fn describe_person(person: &Value) -> (String, String) {
    let label = match person.as_str().and_then(TaggedDigest::parse_tagged) {
        Some(_) => "person concerned (pseudonym)",
        None => "person concerned (recorded in clear text)",
    };
    (label.to_owned(), format_value(person))
}

/// Describes a content that was read, as labels and values. Erasable fields are listed one by one.
pub fn describe_content(role: &str, media_type: &str, bytes: &[u8]) -> Vec<(String, String)> {
    if role == ERASABLE_FIELDS_ROLE
        && let Ok(Value::Object(fields)) = candor_ledger::canonical::parse(bytes)
    {
        let describe = |(name, value): (&str, _)| (name.replace('_', " "), format_value(value));
        return fields.iter().map(describe).collect();
    }

    let text = match std::str::from_utf8(bytes) {
        Ok(text) => format_content(media_type, text),
        Err(_) => format!("{} bytes, {media_type}", bytes.len()),
    };
    vec![(role.to_owned(), text)]
}

/// Returns a notice for each chapter that a reader expects and that is missing.
pub fn missing_chapters(chapters: &[Chapter]) -> Vec<&'static str> {
    const EXPECTED: [(&str, &str); 3] = [
        ("Decision", "No decision is recorded."),
        ("Human review", "No human review is recorded."),
        ("Outcome", "No outcome is recorded."),
    ];
    if matches!(chapters, [only] if only.heading == REGISTER) {
        return Vec::new();
    }

    let is_missing = |heading| chapters.iter().all(|chapter| chapter.heading != heading);
    EXPECTED
        .into_iter()
        .filter(|(heading, _)| is_missing(*heading))
        .map(|(_, notice)| notice)
        .collect()
}

/// Orders the steps depth-first by parent span, and returns each with its depth.
fn as_tree<'t, 's>(records: &[&'t RecordEntry<'s>]) -> Vec<(&'t RecordEntry<'s>, usize)> {
    let id = |item: &RecordEntry<'_>, name| text(&item.record.record, name);
    let spans: BTreeSet<_> = records
        .iter()
        .filter_map(|item| id(item, "span_id"))
        .collect();

    let mut children: BTreeMap<String, Vec<&RecordEntry<'_>>> = BTreeMap::new();
    let mut stack: Vec<(&RecordEntry<'_>, usize)> = Vec::new();
    for item in records {
        match id(item, "parent_span_id").filter(|parent| spans.contains(parent)) {
            Some(parent) => children.entry(parent).or_default().push(item),
            None => stack.push((item, 0)),
        }
    }

    stack.reverse();
    let mut tree = Vec::new();
    loop {
        while let Some((item, depth)) = stack.pop() {
            tree.push((item, depth));
            let steps = id(item, "span_id")
                .and_then(|span| children.remove(&span))
                .unwrap_or_default()
                .into_iter()
                .rev();
            stack.extend(steps.map(|step| (step, depth + 1)));
        }

        // Steps whose parents form a cycle have no root, so list them at the top level.
        match children.pop_first() {
            Some((_, steps)) => stack.extend(steps.into_iter().rev().map(|step| (step, 0))),
            None => return tree,
        }
    }
}

impl RecordEntry<'_> {
    fn kind(&self) -> &str {
        &self.record.kind
    }

    fn is_step_since_v2(&self) -> bool {
        self.revision != Revision::V1 && STEP_KINDS_SINCE_V2.contains(&self.kind())
    }

    /// Returns the kind in whose chapter the record is listed.
    fn listed_as(&self) -> &str {
        if self.is_step_since_v2() {
            "agent"
        } else {
            self.kind()
        }
    }

    fn is_register(&self) -> bool {
        self.revision != Revision::V1 && tenant::is_register(self.entry)
    }

    fn is_retraction(&self) -> bool {
        self.revision != Revision::V1 && retraction::is_retraction(self.entry)
    }

    /// Returns the record, unless the revision takes its stated time as it is.
    fn record_unless_v1(&self) -> Option<Record<'_>> {
        if self.revision == Revision::V1 {
            return None;
        }
        Record::of(self.entry)
    }

    fn shows(&self, field: &str) -> bool {
        let is_internal = [tenant::KEY_FIELD, tenant::PERSONS_FIELD].contains(&field);
        !HIDDEN_FIELDS.contains(&field) && (self.revision == Revision::V1 || !is_internal)
    }

    /// Returns a label and a value for each person concerned. Under revision 1 it returns nothing.
    fn persons(&self) -> Vec<(String, String)> {
        let fields =
            ["person", tenant::PERSONS_FIELD].map(|name| self.record_unless_v1()?.field(name));
        let persons = fields.into_iter().flatten().flat_map(|value| {
            let several = value.as_array();
            several.unwrap_or_else(|| std::slice::from_ref(value))
        });
        persons.map(describe_person).collect()
    }

    /// Returns how the record was captured, and any time that differs from the step's.
    fn provenance(&self) -> Vec<(String, String)> {
        let entry = self.entry;
        let Some(record) = self.record_unless_v1() else {
            return Vec::new();
        };

        let mut facts = vec![("captured".to_owned(), capture(entry).by(&entry.actor))];
        if record.delay() > SHIPPING_ALLOWANCE {
            let late = if record.is_late() { " late" } else { "" };
            facts.push((format!("recorded{late}"), seconds(entry.time)));
        }

        let stated = record.text("occurred").map(Micros::parse_typed);
        let latest_plausible = entry.time.plus_millis(SHIPPING_ALLOWANCE.as_secs() * 1_000);
        if let Some(future) = stated
            .and_then(Result::ok)
            .filter(|time| *time > latest_plausible)
        {
            let warning = format!("it states a time after its recording, {}", seconds(future));
            facts.push(("warning".to_owned(), warning));
        }
        facts
    }

    /// The time of the event according to the record, or else the time of the entry.
    fn time(&self) -> String {
        if let Some(record) = self.record_unless_v1() {
            return seconds(record.occurred());
        }

        let occurred = text(&self.record.record, "occurred").and_then(|time| {
            let (truncated, _) = time
                .split_once('.')
                .unwrap_or((time.trim_end_matches('Z'), ""));
            Some(format!("{truncated}Z")).filter(|time| time.len() == "2026-01-01T00:00:00Z".len())
        });
        occurred.unwrap_or_else(|| seconds(self.entry.time))
    }

    /// The sort key. Many programs report only whole seconds and a step number; others report
    /// sub-second times.
    fn sort_key(&self) -> (String, i64, Micros, Seq) {
        let step = self.record.record.get("step").and_then(Value::as_int);
        let occurred =
            text(&self.record.record, "occurred").and_then(|time| Micros::parse(&time).ok());
        let occurred = self
            .record_unless_v1()
            .map(Record::occurred)
            .or(occurred)
            .unwrap_or(self.entry.time);
        (self.time(), step.unwrap_or(0), occurred, self.entry.seq)
    }

    /// Returns a one-sentence summary, and the fields that it covers.
    fn headline(&self) -> (String, &'static [&'static str]) {
        if self.revision != Revision::V1
            && let Some(step) = findings::Step::of(self.entry)
        {
            return (step.to_string(), &[]);
        }

        let fields = &self.record.record;
        let field = |name| fields.get(name).map(format_value).unwrap_or_default();
        let prefixed = |before: &str, name| match field(name) {
            text if text.is_empty() => text,
            text => format!("{before}{text}"),
        };

        match self.kind() {
            "decision" => {
                let decided = match field("prediction") {
                    text if text.is_empty() => "decided".to_owned(),
                    text => text,
                };
                let model = prefixed(", by model ", "model");
                let version = prefixed(" ", "model_version");
                let names = &["prediction", "model", "model_version"];
                (format!("{decided}{model}{version}"), names)
            }
            "agent" => (format!("{} started", field("agent")), &["agent"]),
            "api_call" => {
                let summary = format!("called {} {}", field("method"), field("operation"));
                (summary, &["method", "operation"])
            }
            "inference" => {
                let model = field("model");
                let version = prefixed(" ", "model_version");
                (
                    format!("called model {model}{version}"),
                    &["model", "model_version"],
                )
            }
            "tool" => {
                let tool = field("tool");
                let status = prefixed(": ", "status");
                (format!("called tool {tool}{status}"), &["tool", "status"])
            }
            "review" => {
                let summary = ReviewAction::parse(&field("action"))
                    .map_or("reviewed the decision", ReviewAction::past_tense);
                let reviewer = field("reviewer");
                let instead = prefixed(": ", "prediction");
                let names = &["action", "prediction", "reviewer"];
                (format!("{reviewer} {summary}{instead}"), names)
            }
            "outcome" => {
                let action = field("action");
                let system = prefixed(", in ", "system");
                (format!("{action}{system}"), &["action", "system"])
            }
            "access" => {
                let reader = field("reader");
                let what = prefixed(": ", "what");
                (format!("disclosed to {reader}{what}"), &["reader", "what"])
            }
            "hold" => {
                let summary = match field("action").as_str() {
                    "lift" => "lifted the legal hold",
                    _ => "placed a legal hold: the contents must not be erased",
                };
                (
                    format!("{} {summary}", field("approver")),
                    &["action", "approver"],
                )
            }
            "model" => (field("event").replace('_', " "), &["event"]),
            _ if self.is_step_since_v2() => self.step_headline(),
            _ if self.is_retraction() => ("retracted an import".to_owned(), &[]),
            _ if self.is_register() => ("changed the register".to_owned(), &[]),
            other => (other.to_owned(), &[]),
        }
    }

    /// Like [`RecordEntry::headline`], for the kinds in [`STEP_KINDS_SINCE_V2`].
    fn step_headline(&self) -> (String, &'static [&'static str]) {
        let field = |name| text(&self.record.record, name);
        let summary = match self.kind() {
            "tool_permission" => {
                let tool = field("tool").unwrap_or_default();
                let permission = field("tool_permission").unwrap_or_else(|| "unknown".to_owned());
                let summary =
                    format!("permission for tool {tool}: {permission} (not a human review)");
                return (summary, &["tool", "tool_permission"]);
            }
            "user_prompt" => "received a prompt",
            "guardrail" => "ran a guardrail",
            "prompt_template" => "filled in a template",
            "retrieval" => "retrieved documents",
            _ if field("same_call_as").is_some() => "reported a call that has its own record",
            _ => "took a step",
        };
        let summary = match field("step_name") {
            Some(name) => format!("{summary}: {name}"),
            None => summary.to_owned(),
        };
        (summary, &["step_name"])
    }
}

/// Formats a value in plain language.
fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Int(number) => number.to_string(),
        Value::Str(text) => text.clone(),
        Value::Array(items) => items
            .iter()
            .map(format_value)
            .collect::<Vec<_>>()
            .join("; "),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| format!("{} {}", name.replace('_', " "), format_value(value)));
            members.collect::<Vec<_>>().join(", ")
        }
    }
}

/// Formats a content as text. A JSON object is listed field by field.
fn format_content(media_type: &str, text: &str) -> String {
    let object = candor_ledger::canonical::parse(text.as_bytes()).ok();
    match object {
        Some(object) if media_type.contains("json") => format_value(&object),
        _ => text.trim().to_owned(),
    }
}

fn text(fields: &Object, name: &str) -> Option<String> {
    fields.get(name).and_then(Value::as_str).map(str::to_owned)
}
