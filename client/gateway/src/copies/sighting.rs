//! One observer's record, reduced to the values by which it is compared with others.

use std::collections::BTreeSet;

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Entry, Subject, tenant};
use candor_records::record::action::{Link, Marks, Observer, is_unique_id, record_id};
use candor_records::record::schema::{Field, RecordKind, Status, Text, field, value_at};
use candor_records::record::turn::MARK_DIGITS;
use candor_records::record::view::Record;
use candor_records::record::{names, persons};
use candor_records::value::json;

use super::marks::DISTINCTIVE;
use crate::journal::JournaledRecord;

/// A second, in the microseconds of all times here.
pub(super) const SECOND: u64 = 1_000_000;

/// The most by which two observers' times of one event may differ.
pub(super) const CLOCK_TOLERANCE: u64 = SECOND;

/// A journal sends its records twice a second.
const USUAL_DELAY_MAX: u64 = SECOND + SECOND / 4;

/// The operations of the spans of tool calls.
const TOOL_OPERATIONS: [&str; 3] = ["execute_tool", "tool", MCP_OPERATION];
const MCP_OPERATION: &str = "tools/call";

/// Gives journaled values the form that the ledger has.
pub(super) trait Keys {
    fn person(&self, name: &str) -> String;
    fn mark(&self, digest: &str) -> String;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    ModelCall,
    ToolCall,
    /// A span that is no step of an AI program, and only names a person.
    PersonSpan,
    Link(Link),
    Other,
}

#[derive(Clone, Debug)]
pub(super) struct Sighting {
    /// The span ID, or else the keyed `source_id`.
    pub(super) id: String,
    pub(super) observer: Observer,
    pub(super) activity: Activity,
    pub(super) case: String,
    pub(super) trace: Option<String>,
    pub(super) parent: Option<String>,
    source: Option<String>,
    operation: Option<String>,
    pub(super) caller: Option<String>,
    pub(super) persons: BTreeSet<String>,
    /// The end user in a proxied request's body.
    pub(super) user: Option<String>,
    pub(super) start: u64,
    pub(super) end: u64,
    /// The time at which it reached the ledger, or this step on its way there.
    pub(super) arrived: u64,
    /// The tool, or the model that was requested and the one that answered.
    pub(super) names: Vec<String>,
    pub(super) server: Option<String>,
    pub(super) call_id: Option<String>,
    /// The provider's IDs that are long enough to be unique.
    pub(super) response_ids: Vec<String>,
    pub(super) tokens: Option<(i64, i64)>,
    pub(super) requested_tools: Vec<String>,
    pub(super) marks: Marks,
    pub(super) has_distinctive_output: bool,
    pub(super) is_refused: bool,
    /// The record that counts, if this one is only a step.
    pub(super) same_call_as: Option<String>,
}

impl Keys for Client {
    fn person(&self, name: &str) -> String {
        self.pseudonym(name)
    }

    fn mark(&self, digest: &str) -> String {
        format!(
            "{:.MARK_DIGITS$}",
            self.link_digest(&[b"action", digest.as_bytes()])
        )
    }
}

impl Sighting {
    pub(super) fn from_entry(entry: &Entry) -> Option<Self> {
        let Subject::Decision(case) = &entry.subject else {
            return None;
        };
        let record = Record::of(entry)?.body;

        let mut sighting = Self::new(case, &record.kind, &record.record)?;
        sighting.arrived = entry.time.0;
        sighting.persons = tenant::persons(entry).into_iter().collect();
        Some(sighting)
    }

    pub(super) fn from_pending(record: &JournaledRecord, keys: &impl Keys) -> Option<Self> {
        let Ok(Subject::Decision(case)) = candor_records::parse_subject(&record.subject) else {
            return None;
        };
        let fields = record.fields();
        let canonical = json::to_canonical(fields);
        let mut sighting = Self::new(&names::name(&case), &record.kind, &canonical)?;

        let stated = fields
            .get(persons::FIELD)
            .and_then(persons::of)
            .unwrap_or_default();
        sighting.persons = stated.iter().map(|name| keys.person(name)).collect();
        sighting.user = field::USER_PSEUDONYM
            .text()
            .read(&canonical)
            .map(|name| keys.person(name));

        let output = sighting.marks.output.as_ref();
        sighting.has_distinctive_output = output.is_some_and(|mark| mark.starts_with(DISTINCTIVE));
        for mark in sighting.marks.iter_mut() {
            *mark = keys.mark(mark);
        }

        // The SDK keys `source_id` like a person, and the journal a case that is derived from it.
        if field::SPAN_ID.read(&canonical).is_none() {
            let is_derived = sighting.derived_case() == Some(&sighting.case);
            sighting.id = keys.person(&sighting.id);
            if is_derived && let Some((_, digits)) = sighting.id.split_once(':') {
                digits.clone_into(&mut sighting.case);
            }
        }
        Some(sighting)
    }

    fn new(case: &str, kind: &str, fields: &Object) -> Option<Self> {
        let observer = Observer::from_fields(fields)?;
        let name = |field: Field<Text>| field.read(fields).map(names::name);
        let marks = Marks::from_fields(fields).unwrap_or_default();

        let start = field::OCCURRED.read(fields).map_or(0, |time| time.0);
        let latency_ms = match field::LATENCY_MS.raw().read(fields) {
            // The intake has yet to make an integer of a journaled `500.0`.
            Some(Value::Str(text)) => text.strip_suffix(".0").and_then(|text| text.parse().ok()),
            other => other.and_then(Value::as_int),
        };
        let latency_ms = latency_ms
            .and_then(|millis| u64::try_from(millis).ok())
            .unwrap_or(0);

        let names = [
            field::TOOL,
            field::MODEL,
            field::OBSERVED_MODEL,
            field::STEP_NAME.text(),
        ];
        let response_ids = [field::RESPONSE_ID, field::PROVIDER_REQUEST_ID];
        let requested_tools = field::REQUESTED_TOOLS.read(fields).unwrap_or_default();
        Some(Self {
            id: record_id(fields)?.to_owned(),
            observer,
            activity: Activity::new(kind, fields, &marks),
            case: case.to_owned(),
            trace: name(field::TRACE_ID),
            parent: name(field::PARENT_SPAN_ID),
            source: name(field::SOURCE),
            operation: name(field::OPERATION),
            caller: name(field::GATEWAY_CALLER.text()),
            persons: BTreeSet::new(),
            user: None,
            start,
            arrived: 0,
            end: start.saturating_add(latency_ms.saturating_mul(1_000)),
            names: names
                .into_iter()
                .filter_map(name)
                .filter(|name| name != "none")
                .collect(),
            server: name(field::MCP_SERVER),
            call_id: name(field::CALL_ID),
            response_ids: response_ids
                .into_iter()
                .filter_map(name)
                .filter(|id| is_unique_id(id))
                .collect(),
            tokens: tokens(fields),
            requested_tools: requested_tools
                .iter()
                .filter_map(Value::as_str)
                .map(names::name)
                .collect(),
            marks,
            has_distinctive_output: false,
            is_refused: field::STATUS.read(fields) == Some(Status::Refused),
            same_call_as: name(field::SAME_CALL_AS),
        })
    }

    pub(super) fn is_proxied(&self) -> bool {
        self.observer == Observer::Proxy
    }

    /// Whether it took so long to arrive that a report may have overtaken it.
    pub(super) fn is_late(&self) -> bool {
        self.arrived.saturating_sub(self.end) > USUAL_DELAY_MAX
    }

    pub(super) fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    /// Returns the ID of the record that counts for this one.
    pub(super) fn counted_id(&self) -> &str {
        self.same_call_as.as_deref().unwrap_or(&self.id)
    }

    /// Whether its case is more than the default for want of one.
    pub(super) fn has_case(&self) -> bool {
        self.trace.as_ref() != Some(&self.case) && self.derived_case() != Some(&self.case)
    }

    /// Whether it is a model call that shows to which case its trace belongs.
    pub(super) fn is_anchor(&self) -> bool {
        let is_placed_copy = self.same_call_as.is_some() && self.has_case();
        self.activity == Activity::ModelCall && (self.is_proxied() || is_placed_copy)
    }

    /// Whether it is an MCP call, or a span of one. A `tool` record does not store its operation.
    pub(super) fn is_mcp(&self) -> bool {
        match (self.observer, &self.operation) {
            (Observer::Telemetry, Some(operation)) => operation == MCP_OPERATION,
            (Observer::Telemetry, _) => self.marks.arguments.is_none() && self.call_id.is_none(),
            (observer, _) => observer == Observer::Mcp,
        }
    }

    /// Whether both saw their calls from one place, so that these are different calls.
    pub(super) fn is_rival_of(&self, other: &Self) -> bool {
        let is_same_layer = match self.observer {
            Observer::Telemetry => self.source == other.source && self.is_mcp() == other.is_mcp(),
            _ => true,
        };
        self.observer == other.observer
            && is_same_layer
            && (&self.id, &self.trace) != (&other.id, &other.trace)
    }

    /// Whether both name persons, and each one whom the other does not.
    pub(super) fn is_about_others_than(&self, other: &Self) -> bool {
        !self.persons.is_subset(&other.persons) && !other.persons.is_subset(&self.persons)
    }

    /// Returns whether the outputs are equal, if both are known.
    pub(super) fn has_output_of(&self, other: &Self) -> Option<bool> {
        Some(self.marks.output.as_ref()? == other.marks.output.as_ref()?)
    }

    fn derived_case(&self) -> Option<&str> {
        self.id.split_once(':').map(|(_, digits)| digits)
    }
}

impl Activity {
    fn new(kind: &str, fields: &Object, marks: &Marks) -> Self {
        if let Some(link) = Link::from_fields(fields) {
            return Self::Link(link);
        }

        let is_copy = field::SAME_CALL_AS.read(fields).is_some();
        let is_tool = marks.arguments.is_some()
            || field::OPERATION
                .read(fields)
                .is_some_and(|operation| TOOL_OPERATIONS.contains(&operation));
        match RecordKind::parse(kind) {
            Some(RecordKind::Inference) => Self::ModelCall,
            Some(RecordKind::Tool) => Self::ToolCall,
            Some(RecordKind::AgentStep) if is_copy && is_tool => Self::ToolCall,
            Some(RecordKind::AgentStep) if is_copy => Self::ModelCall,
            Some(RecordKind::PersonLink) => Self::PersonSpan,
            _ => Self::Other,
        }
    }
}

/// Returns the input and output tokens that a call used or saved.
fn tokens(fields: &Object) -> Option<(i64, i64)> {
    let tokens = field::TOKENS
        .raw()
        .read(fields)
        .or(field::TOKENS_SAVED.raw().read(fields))?
        .as_object()?;
    let count = |name| value_at(tokens, name).and_then(Value::as_int);
    Some((count("input")?, count("output").unwrap_or(0)))
}
