//! An agent's run as a tree of spans, for a trace or a case.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use axum::extract::State;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_records::record::schema::{
    CaptureMethod, Field, RecordKind, Text, ToolPermission, field,
};
use candor_records::record::view::{Record, value_text};

use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::badge;
use crate::web::page::unit::{Unit, display_name};

const SPANS_MAX: usize = 1_000;

/// The kinds that make a case the run of an agent.
const RUN_KINDS: [&str; 8] = [
    "agent",
    "agent_step",
    "guardrail",
    "prompt_template",
    "retrieval",
    "tool",
    "tool_permission",
    "user_prompt",
];

/// Deeper spans are shown at this depth.
const DEPTH_MAX: usize = 12;

#[derive(Template)]
#[template(path = "trace.html")]
struct TracePage {
    id: String,
    /// The IDs of the trace's cases, with their links.
    cases: BTreeMap<String, String>,
    tree: Option<Tree>,
    as_of: String,
}

#[derive(Template)]
#[template(path = "tree.html")]
pub(in crate::web) struct Tree {
    steps: Vec<TraceStep>,
    is_cut: bool,
}

struct TraceStep {
    kind: String,
    colour: &'static str,
    name: String,
    url: String,
    /// The tokens and cost of a call, or a caveat.
    note: String,
    /// The status and the class of its badge.
    status: Option<(String, &'static str)>,
    duration: String,
    /// The start and the duration, as percentages of the whole run.
    bar: (f64, f64),
    /// Whether the next step is a child of this one.
    has_children: bool,
    /// The number of levels that end after this step.
    closes: usize,
}

pub(in crate::web) async fn page(State(console): Shared, _: User) -> PageResult {
    let view = console.view().await?;
    let frame = Frame::current();
    let id = frame.param("id");
    let sql = format!(
        "SELECT line FROM entries WHERE trace_id = $id ORDER BY seq LIMIT {}",
        SPANS_MAX + 1
    );
    let params = vec![("id".to_owned(), id.to_owned())];
    let mut entries = Vec::new();
    view.tables
        .each_entry(&sql, params, |entry| entries.push(entry))
        .await?;

    let cases = entries.iter().filter_map(|entry| match &entry.subject {
        Subject::Decision(id) => Some((id.clone(), frame.link(&url("/case", &[("id", id)])))),
        _ => None,
    });
    render(&TracePage {
        id: escaped(id).to_string(),
        cases: cases.collect(),
        tree: Tree::from_records(entries.iter().filter_map(Record::of).collect()),
        as_of: view.snapshot.as_of(),
    })
}

impl Tree {
    /// Returns the tree of a case, if an agent or a tool took part in it.
    pub(in crate::web) fn for_case<'e>(entries: impl Iterator<Item = &'e Entry>) -> Option<Self> {
        let is_run = |record: &Record<'_>| RUN_KINDS.iter().any(|kind| record.is(kind));
        let is_step = |record: &Record<'_>| {
            is_run(record)
                || record.is_a(RecordKind::Inference)
                || record.get(field::SPAN_ID).is_some()
        };
        let steps: Vec<_> = entries.filter_map(Record::of).filter(is_step).collect();
        if !steps.iter().any(is_run) {
            return None;
        }
        Self::from_records(steps)
    }

    fn from_records(mut records: Vec<Record<'_>>) -> Option<Self> {
        let is_cut = records.len() > SPANS_MAX;
        records.truncate(SPANS_MAX);
        records.sort_by_key(|record| (record.occurred(), record.entry.seq));

        let first_millis = records.first()?.occurred().as_millis();
        let start = |record: Record<'_>| {
            let millis = u32::try_from(record.occurred().as_millis() - first_millis);
            // In a coding agent's log, a tool has the time of its result.
            let is_logged = record.get(field::CAPTURE) == Some(CaptureMethod::Telemetry)
                && record.get(field::SPAN_ID).is_none();
            let elapsed = if is_logged && record.is_a(RecordKind::Tool) {
                latency(record).unwrap_or(0.0)
            } else {
                0.0
            };
            (f64::from(millis.unwrap_or(u32::MAX)) - elapsed).max(0.0)
        };
        let ends = records
            .iter()
            .map(|record| start(*record) + latency(*record).unwrap_or(0.0));
        let percent_per_milli = 100.0 / ends.fold(1.0, f64::max);

        let ordered = depth_first(&records);
        let next_depths = ordered.iter().skip(1).map(|(_, depth)| *depth).chain([0]);
        let steps = ordered
            .iter()
            .zip(next_depths)
            .map(|(&(record, depth), next)| {
                let (kind, colour, name) = describe(record);
                let entry = record.entry.seq.to_string();
                let width = (latency(record).unwrap_or(0.0) * percent_per_milli).max(1.0);
                TraceStep {
                    kind,
                    colour,
                    name,
                    url: Frame::current().link(&url("/entry", &[("seq", &entry)])),
                    note: annotation(record),
                    status: status(record),
                    duration: Unit::Millis.format_known(latency(record)),
                    bar: (
                        (start(record) * percent_per_milli).min(100.0 - width),
                        width,
                    ),
                    has_children: next > depth,
                    closes: depth.saturating_sub(next),
                }
            });

        Some(Self {
            steps: steps.collect(),
            is_cut,
        })
    }
}

fn latency(record: Record<'_>) -> Option<f64> {
    record
        .get(field::LATENCY_MS)
        .filter(|millis| *millis >= 0.0)
}

/// Returns a step's status, and the class of its badge.
fn status(record: Record<'_>) -> Option<(String, &'static str)> {
    // A permission is the agent's own statement, so it is never green.
    if record.is_a(RecordKind::ToolPermission) {
        let permission = record.get(field::TOOL_PERMISSION.text())?;
        let class = if permission == ToolPermission::Allowed {
            "neutral"
        } else {
            "warn"
        };
        return Some((escaped(permission).to_string(), class));
    }

    let status = escaped(record.get(field::STATUS.text())?).to_string();
    badge("status", &status).map(|class| (status, class))
}

/// Returns the note beside a step: a caveat, or else its tokens, cost and MCP server.
fn annotation(record: Record<'_>) -> String {
    if record.is_a(RecordKind::ToolPermission) {
        return "not a human review".to_owned();
    }
    if record.has(field::SAME_CALL_AS) {
        return "second report, not counted".to_owned();
    }

    let facts = [
        ("", field::TOKENS_INPUT.raw(), " tokens in"),
        ("", field::TOKENS_OUTPUT.raw(), " out"),
        ("cost ", field::COST.raw(), ""),
        ("on ", field::MCP_SERVER.raw(), ""),
    ];
    let facts = facts.into_iter().filter_map(|(before, field, after)| {
        let value = value_text(record.get(field)?);
        Some(format!("{before}{}{after}", escaped(&value)))
    });
    facts.collect::<Vec<_>>().join(", ")
}

/// Returns a step's kind, colour and name.
fn describe(record: Record<'_>) -> (String, &'static str, String) {
    let kind = match &record.entry.body {
        Body::RecordAdd(added) => added.kind.as_str(),
        _ => "",
    };
    let (kind, colour, fields): (_, _, &[&str]) = match kind {
        "agent" => (kind, "s3", &["agent", "agent_id"]),
        "tool" => (kind, "s2", &["tool"]),
        "inference" => ("model", "s0", &["model"]),
        "tool_permission" => ("permission", "s2", &["tool"]),
        "user_prompt" => ("prompt", "s3", &[]),
        "agent_step" => ("step", "s3", &["step_name", "operation"]),
        "prompt_template" => ("template", "s1", &["step_name", "operation"]),
        "guardrail" | "retrieval" => (kind, "s1", &["step_name", "operation"]),
        _ => (kind, "s1", &["prediction", "action", "operation"]),
    };

    let name = fields
        .iter()
        .find_map(|field| record.field(field))
        .map_or_else(
            || format!("entry {}", record.entry.seq),
            |name| display_name(&value_text(name)),
        );
    (kind.to_owned(), colour, name)
}

/// Orders the records so that each is followed by its children, and returns each with its depth.
fn depth_first<'e>(records: &[Record<'e>]) -> Vec<(Record<'e>, usize)> {
    // Span IDs are unique only within a trace.
    let key = |record: Record<'e>, span: Field<Text>| {
        Some((record.get(field::TRACE_ID), record.get(span)?))
    };
    let spans: BTreeSet<_> = records
        .iter()
        .filter_map(|record| key(*record, field::SPAN_ID))
        .collect();

    let mut children = BTreeMap::<_, Vec<_>>::new();
    let mut pending = Vec::new();
    for record in records.iter().rev().copied() {
        match key(record, field::PARENT_SPAN_ID).filter(|parent| spans.contains(parent)) {
            Some(parent) => children.entry(parent).or_default().push(record),
            None => pending.push((record, 0)),
        }
    }

    let mut ordered = Vec::new();
    loop {
        while let Some((record, depth)) = pending.pop() {
            ordered.push((record, depth));
            let child_records = key(record, field::SPAN_ID).and_then(|span| children.remove(&span));
            pending.extend(
                child_records
                    .into_iter()
                    .flatten()
                    .map(|child| (child, DEPTH_MAX.min(depth + 1))),
            );
        }

        // Spans whose parents form a cycle have no root.
        let Some((_, orphans)) = children.pop_first() else {
            return ordered;
        };
        pending.extend(orphans.into_iter().map(|record| (record, 0)));
    }
}
