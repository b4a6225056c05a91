//! Finds the run that a tool call belongs to.
//!
//! Most clients send no trace context, and MCP does not carry the ID that the model gave the call.
//! So a call joins the run in which a model has just requested that tool with those arguments.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, HeaderValue};
use candor_ledger::digest::TaggedDigest;
use candor_records::mandate::is_alias_of;
use serde_json::Value;

use super::call::Context;
use super::locked;
use super::message::{Message, digest};
use crate::providers::ToolCall;
use crate::trace::{CallerKey, TraceContext, TraceIndex, new_span_id, traceparent};

/// The longest time between a model's request for a tool and its call.
const REQUEST_TTL: Duration = Duration::from_mins(10);

/// The number of requests to remember.
const CAPACITY: usize = 10_000;

/// The tools that models have recently requested through this gateway, oldest first.
#[derive(Default)]
pub(super) struct ToolRequests(Mutex<VecDeque<ToolRequest>>);

/// The model call in which tools were requested.
#[derive(Clone)]
pub(super) struct Requester {
    pub(super) actor: Option<String>,
    pub(super) caller: CallerKey,
    pub(super) decision: String,
    /// The deferred pseudonyms of the persons concerned.
    pub(super) persons: Vec<String>,
}

struct ToolRequest {
    time: Instant,
    requester: Requester,
    id: String,
    name: String,
    arguments: TaggedDigest,
}

/// The place of a tool call in a run.
pub(super) struct Link {
    pub(super) trace: TraceContext,
    /// The ID that the model gave the call.
    pub(super) call_id: Option<String>,
    pub(super) persons: Vec<String>,
}

impl ToolRequests {
    pub(super) fn add(&self, requester: &Requester, tools: &[ToolCall]) {
        let time = Instant::now();
        let new = tools.iter().map(|tool| {
            let arguments = serde_json::from_str(&tool.arguments);
            ToolRequest {
                time,
                requester: requester.clone(),
                id: tool.id.clone(),
                name: tool.name.clone(),
                arguments: digest(&arguments.unwrap_or(Value::Null)),
            }
        });
        let new: Vec<_> = new.collect();
        let mut requests = locked(&self.0);
        requests.extend(new);
        let expired = requests.partition_point(|one| one.time.elapsed() > REQUEST_TTL);
        let excess = requests.len().saturating_sub(CAPACITY);
        requests.drain(..expired.max(excess));
    }

    /// Takes the open request that `accept` selects, unless several runs have one. The proxy then
    /// writes no second record when the result returns to the model.
    fn claim(&self, traces: &TraceIndex, accept: impl Fn(&ToolRequest) -> bool) -> Option<Link> {
        let requests = locked(&self.0);
        let mut open = requests.iter().filter(|one| {
            accept(one)
                && one.time.elapsed() <= REQUEST_TTL
                && traces.awaits_tool(&one.requester.caller, &one.id)
        });
        let first = open.next()?;
        if open.any(|other| other.requester.decision != first.requester.decision) {
            return None;
        }
        let (trace, _) = traces.take_tool(&first.requester.caller, &first.id)?;
        Some(Link {
            trace,
            call_id: Some(first.id.clone()),
            persons: first.requester.persons.clone(),
        })
    }
}

impl Link {
    /// Links a call by what its client states, else by a model's request, else to `default_trace`.
    pub(super) fn of(
        request: Message<'_>,
        (tool, arguments): (&str, TaggedDigest),
        context: &Context<'_>,
        default_trace: String,
    ) -> Self {
        let parent = stated_parent(request).or_else(|| context.parent.clone());
        let (trace_id, parent_span_id) = parent.unzip();
        let stated = context.decision.as_ref().or(trace_id.as_ref());
        let is_same = |one: &ToolRequest| {
            one.arguments == arguments
                && one.requester.actor == context.actor
                && stated.is_none_or(|decision| *decision == one.requester.decision)
                && is_alias_of(&one.name, tool)
        };
        let gateway = context.gateway;
        let claimed = gateway.and_then(|it| it.mcp.requests.claim(&it.traces, is_same));
        let decision = stated.unwrap_or(&default_trace).clone();
        let mut link = claimed.unwrap_or_else(|| Self {
            trace: TraceContext {
                decision,
                trace_id: trace_id.unwrap_or(default_trace),
                span_id: new_span_id(),
                parent_span_id,
            },
            call_id: None,
            persons: Vec::new(),
        });
        if !context.persons.is_empty() {
            link.persons.clone_from(&context.persons);
        }
        link
    }
}

/// Returns the trace ID and the parent span in a `traceparent` header.
pub(super) fn parent_in(headers: &HeaderMap) -> Option<(String, String)> {
    traceparent(headers).map(|(_, trace, span)| (trace, span))
}

/// MCP carries the same header in `_meta`.
fn stated_parent(request: Message<'_>) -> Option<(String, String)> {
    let text = request.at("/params/_meta/traceparent").as_str()?;
    let mut headers = HeaderMap::new();
    headers.insert("traceparent", HeaderValue::try_from(text).ok()?);
    parent_in(&headers)
}
