//! Links calls into agent runs.
//!
//! Provider clients send no trace context by default, so a call that carries a tool result joins
//! the run of the call that requested that tool.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use axum::http::HeaderMap;
use candor_ledger::digest::{TaggedDigest, sha3_256, sha3_256_parts};
use parking_lot::Mutex;
use serde_json::Value;

use crate::headers::parse_decision;
use crate::providers::{ParsedResponse, Reference, ToolCall};

mod reports;

pub(crate) use reports::ReportIndex;

/// The number of tool call IDs and response IDs to remember.
const CAPACITY: usize = 100_000;

/// The start of the IDs that the parsers derive for tool calls that have none.
const DERIVED_ID_PREFIX: &str = "candor-";

/// The lengths of IDs as text.
const TRACE_ID_LEN: usize = 32;
const SPAN_ID_LEN: usize = 16;
const UUID_LEN: usize = 36;

/// The position of a call in an agent run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TraceContext {
    /// The decision ID, which is the subject of the call's records.
    pub(crate) decision: String,
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
    pub(crate) parent_span_id: Option<String>,
}

/// The span that a new call continues.
#[derive(Clone)]
pub(crate) struct ParentSpan {
    /// The decision of its run. A `traceparent` header has none.
    decision: Option<String>,
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
}

/// An index of recent responses, by caller and by response ID or tool call ID. One caller's ID never
/// links to another caller's run.
#[derive(Default)]
pub(crate) struct TraceIndex {
    responses: Mutex<ResponseIndex>,
    reports: ReportIndex,
}

#[derive(Default)]
struct ResponseIndex {
    /// The value is `None` for an ID that occurs in several runs. Some models number their tool
    /// calls from 0 in every run.
    origins: HashMap<ScopedId, Option<IssuingCall>>,
    order: VecDeque<ScopedId>,
}

/// A digest, so that the size of an entry does not depend on the provider's IDs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ScopedId([u8; 32]);

impl ScopedId {
    fn new(caller: &CallerKey, id: &str) -> Self {
        Self(sha3_256_parts(&[caller, id.as_bytes()]))
    }
}

/// The digest that tells callers apart.
pub(crate) type CallerKey = [u8; 32];

/// The call whose response had an ID.
struct IssuingCall {
    trace: TraceContext,
    /// The requested tool, until its use is recorded.
    tool: Option<RequestedTool>,
}

/// A tool that the model requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestedTool {
    pub(crate) name: String,
    pub(crate) arguments: TaggedDigest,
}

impl TraceIndex {
    /// Returns the index by which a call that telemetry reports too counts once.
    pub(crate) fn reports(&self) -> &ReportIndex {
        &self.reports
    }

    /// Returns the context of a new call: from its `traceparent` header, else from the earlier
    /// calls it refers to, else a new run.
    pub(crate) fn context_for(
        &self,
        caller: &CallerKey,
        headers: &HeaderMap,
        references: &[Reference],
    ) -> TraceContext {
        let decision = parse_decision(headers).or_else(|| codex_run(headers).map(str::to_owned));
        let parent = traceparent(headers).or_else(|| self.find_parent(caller, references));

        let (inherited_decision, trace_id, parent_span_id) = match parent {
            Some(parent) => (parent.decision, parent.trace_id, Some(parent.span_id)),
            None => (None, new_trace_id(), None),
        };
        TraceContext {
            decision: decision
                .or(inherited_decision)
                .unwrap_or_else(|| trace_id.clone()),
            trace_id,
            span_id: new_span_id(),
            parent_span_id,
        }
    }

    /// Indexes the IDs in `response` under the context of its call.
    pub(crate) fn remember(
        &self,
        caller: &CallerKey,
        response: &ParsedResponse,
        trace: &TraceContext,
    ) {
        let mut index = self.responses.lock();
        for id in response.ids() {
            let tool = response.tool_calls.iter().find(|tool| tool.id == *id);
            let origin = IssuingCall {
                trace: trace.clone(),
                tool: tool.map(RequestedTool::new),
            };

            let key = ScopedId::new(caller, id);
            match index.origins.entry(key) {
                Entry::Vacant(vacant) => {
                    vacant.insert(Some(origin));
                    index.order.push_back(key);
                }
                Entry::Occupied(mut occupied) => {
                    let earlier = occupied.get().as_ref();
                    let is_same_run =
                        earlier.is_some_and(|call| call.trace.decision == trace.decision);
                    // A conversation that is run again derives the same IDs.
                    let is_rerun = id.starts_with(DERIVED_ID_PREFIX)
                        && earlier.is_some_and(|call| call.tool.is_none());
                    if is_same_run || is_rerun {
                        occupied.insert(Some(origin));
                    } else {
                        occupied.insert(None);
                    }
                }
            }
        }

        while index.order.len() > CAPACITY
            && let Some(oldest) = index.order.pop_front()
        {
            index.origins.remove(&oldest);
        }
    }

    /// Checks whether the tool that was requested under `id` has yet to be taken.
    pub(crate) fn awaits_tool(&self, caller: &CallerKey, id: &str) -> bool {
        match self
            .responses
            .lock()
            .origins
            .get(&ScopedId::new(caller, id))
        {
            Some(Some(origin)) => origin.tool.is_some(),
            _ => false,
        }
    }

    /// Takes the tool that was requested under `id`. Returns it only once, because later requests
    /// repeat the same tool results.
    pub(crate) fn take_tool(
        &self,
        caller: &CallerKey,
        id: &str,
    ) -> Option<(TraceContext, RequestedTool)> {
        let mut index = self.responses.lock();
        let origin = index
            .origins
            .get_mut(&ScopedId::new(caller, id))?
            .as_mut()?;
        let tool = origin.tool.take()?;
        let trace = TraceContext {
            span_id: new_span_id(),
            parent_span_id: Some(origin.trace.span_id.clone()),
            ..origin.trace.clone()
        };
        Some((trace, tool))
    }

    /// Returns the decision, trace ID and parent span of the newest known reference. The first call
    /// of a run is the parent of all later calls.
    fn find_parent(&self, caller: &CallerKey, references: &[Reference]) -> Option<ParentSpan> {
        let index = self.responses.lock();
        let earlier = references.iter().rev().find_map(|reference| {
            index
                .origins
                .get(&ScopedId::new(caller, &reference.id))?
                .as_ref()
        })?;

        let trace = earlier.trace.clone();
        Some(ParentSpan {
            decision: Some(trace.decision),
            trace_id: trace.trace_id,
            span_id: trace.parent_span_id.unwrap_or(trace.span_id),
        })
    }
}

impl RequestedTool {
    fn new(call: &ToolCall) -> Self {
        // Normalize the JSON so that whitespace does not change the hash.
        let arguments = match serde_json::from_str::<Value>(&call.arguments) {
            Ok(value) => value.to_string(),
            Err(_) => call.arguments.clone(),
        };
        Self {
            name: call.name.clone(),
            arguments: TaggedDigest::sha3(sha3_256(arguments.as_bytes())),
        }
    }
}

pub(crate) fn new_trace_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

pub(crate) fn new_span_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Returns the run that a request of Codex belongs to. Its logs have the same ID.
fn codex_run(headers: &HeaderMap) -> Option<&str> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let is_uuid = |id: &&str| {
        id.len() == UUID_LEN
            && id
                .bytes()
                .all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
    };

    if !header("originator")?.starts_with("codex") {
        return None;
    }
    header("session-id").filter(is_uuid)
}

/// Parses the trace ID and parent span of a W3C `traceparent` header, which has no decision.
pub(crate) fn traceparent(headers: &HeaderMap) -> Option<ParentSpan> {
    let text = headers.get("traceparent")?.to_str().ok()?;
    let parts: Vec<&str> = text.trim().split('-').collect();
    let is_hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());

    match parts.as_slice() {
        [_version, trace, span, _flags]
            if trace.len() == TRACE_ID_LEN
                && span.len() == SPAN_ID_LEN
                && is_hex(trace)
                && is_hex(span) =>
        {
            Some(ParentSpan {
                decision: None,
                trace_id: trace.to_ascii_lowercase(),
                span_id: span.to_ascii_lowercase(),
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::providers::Api;

    const CALLER: CallerKey = [1; 32];

    #[test]
    fn a_call_with_a_tool_result_joins_the_run_that_requested_the_tool() {
        let traces = TraceIndex::default();
        let no_headers = HeaderMap::new();
        let tool_call = |id: &str| {
            let tool = format!(r#"{{"id": "{id}", "function": {{"name": "f"}}}}"#);
            let body = format!(r#"{{"choices": [{{"message": {{"tool_calls": [{tool}]}}}}]}}"#);
            let api = Api::detect(
                &axum::http::Method::POST,
                "/v1/chat/completions",
                &no_headers,
            );
            ParsedResponse::parse(api, "application/json", body.as_bytes())
        };
        let tool_result = |id: &str| {
            [Reference {
                id: id.to_owned(),
                result: None,
            }]
        };
        let first = traces.context_for(&CALLER, &no_headers, &[]);
        traces.remember(&CALLER, &tool_call("call_1"), &first);

        let second = traces.context_for(&CALLER, &no_headers, &tool_result("call_1"));
        assert_eq!(
            (&second.decision, &second.trace_id),
            (&first.decision, &first.trace_id)
        );
        assert_eq!(second.parent_span_id.as_ref(), Some(&first.span_id));
        traces.remember(&CALLER, &tool_call("call_2"), &second);
        let third = traces.context_for(&CALLER, &no_headers, &tool_result("call_2"));
        assert_eq!(third.parent_span_id.as_ref(), Some(&first.span_id));

        let (trace, tool) = traces.take_tool(&CALLER, "call_2").unwrap();
        assert_eq!(
            (trace.parent_span_id, tool.name.as_str()),
            (Some(second.span_id), "f")
        );
        assert_eq!(traces.take_tool(&CALLER, "call_2"), None);

        let stranger = traces.context_for(&[2; 32], &no_headers, &tool_result("call_1"));
        assert_ne!(stranger.decision, first.decision);
        let other = traces.context_for(&CALLER, &no_headers, &tool_result("call_3"));
        assert_ne!(other.decision, first.decision);

        // An ID that occurs in two runs links to neither.
        traces.remember(&CALLER, &tool_call("call_1"), &other);
        let third = traces.context_for(&CALLER, &no_headers, &tool_result("call_1"));
        assert!(third.decision != first.decision && third.decision != other.decision);
    }
}
