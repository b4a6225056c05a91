//! Links calls into agent runs.
//!
//! Provider clients send no trace context by default, so a call that carries a tool result joins
//! the run of the call that requested that tool.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::http::HeaderMap;
use candor_ledger::digest::{TaggedDigest, sha3_256, sha3_256_parts};
use serde_json::Value;

use crate::headers::decision_of;
use crate::providers::{ParsedResponse, Reference, ToolCall};

mod reports;

pub(crate) use reports::Reports;

/// The number of tool call IDs and response IDs to remember.
const CAPACITY: usize = 100_000;

/// The start of the IDs that the parsers derive for tool calls that have none.
const DERIVED_ID_PREFIX: &str = "candor-";

/// The position of a call in an agent run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TraceContext {
    /// The decision ID, which is the subject of the call's records.
    pub(crate) decision: String,
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
    pub(crate) parent_span_id: Option<String>,
}

/// An index of recent responses, by caller and by response ID or tool call ID. One caller's ID never
/// links to another caller's run.
#[derive(Default)]
pub(crate) struct TraceIndex(Mutex<Index>, Reports);

#[derive(Default)]
struct Index {
    /// The value is `None` for an ID that occurs in several runs. Some models number their tool
    /// calls from 0 in every run.
    origins: HashMap<Key, Option<Origin>>,
    order: VecDeque<Key>,
}

/// A digest, so that the size of an entry does not depend on the provider's IDs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Key([u8; 32]);

impl Key {
    fn new(caller: &CallerKey, id: &str) -> Self {
        Self(sha3_256_parts(&[caller, id.as_bytes()]))
    }
}

/// The digest that tells callers apart.
pub(crate) type CallerKey = [u8; 32];

struct Origin {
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
    pub(crate) fn reports(&self) -> &Reports {
        &self.1
    }

    /// Returns the context of a new call: from its `traceparent` header, else from the earlier
    /// calls it refers to, else a new run.
    pub(crate) fn context_for(
        &self,
        caller: &CallerKey,
        headers: &HeaderMap,
        references: &[Reference],
    ) -> TraceContext {
        let decision = decision_of(headers).or_else(|| codex_run(headers).map(str::to_owned));
        let parent = traceparent(headers).or_else(|| self.find_parent(caller, references));
        let (inherited, trace_id, parent_span_id) = match parent {
            Some((decision, trace_id, parent)) => (decision, trace_id, Some(parent)),
            None => (None, format!("{:032x}", rand::random::<u128>()), None),
        };
        TraceContext {
            decision: decision.or(inherited).unwrap_or_else(|| trace_id.clone()),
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
        let mut index = self.index();
        for id in response.ids() {
            let tool = response.tool_calls.iter().find(|tool| tool.id == *id);
            let origin = Origin {
                trace: trace.clone(),
                tool: tool.map(RequestedTool::new),
            };
            let key = Key::new(caller, id);
            match index.origins.entry(key) {
                Entry::Vacant(vacant) => {
                    vacant.insert(Some(origin));
                    index.order.push_back(key);
                }
                Entry::Occupied(mut occupied) => {
                    let earlier = occupied.get().as_ref();
                    let is_same = earlier.is_some_and(|item| item.trace.decision == trace.decision);
                    // A conversation that is run again derives the same IDs.
                    let is_rerun = id.starts_with(DERIVED_ID_PREFIX)
                        && earlier.is_some_and(|item| item.tool.is_none());
                    occupied.insert((is_same || is_rerun).then_some(origin));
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
        let index = self.index();
        let origin = index.origins.get(&Key::new(caller, id));
        origin.is_some_and(|origin| origin.as_ref().is_some_and(|it| it.tool.is_some()))
    }

    /// Takes the tool that was requested under `id`. Returns it only once, because later requests
    /// repeat the same tool results.
    pub(crate) fn take_tool(
        &self,
        caller: &CallerKey,
        id: &str,
    ) -> Option<(TraceContext, RequestedTool)> {
        let mut index = self.index();
        let origin = index.origins.get_mut(&Key::new(caller, id))?.as_mut()?;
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
    fn find_parent(
        &self,
        caller: &CallerKey,
        references: &[Reference],
    ) -> Option<(Option<String>, String, String)> {
        let index = self.index();
        let mut newest = references.iter().rev();
        let earlier =
            newest.find_map(|item| index.origins.get(&Key::new(caller, &item.id))?.as_ref())?;
        let TraceContext {
            decision,
            trace_id,
            span_id,
            parent_span_id,
        } = earlier.trace.clone();
        Some((Some(decision), trace_id, parent_span_id.unwrap_or(span_id)))
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RequestedTool {
    fn new(call: &ToolCall) -> Self {
        let arguments = serde_json::from_str::<Value>(&call.arguments);
        // Normalize the JSON so that whitespace does not change the hash.
        let arguments =
            arguments.map_or_else(|_| call.arguments.clone(), |value| value.to_string());
        Self {
            name: call.name.clone(),
            arguments: TaggedDigest::sha3(sha3_256(arguments.as_bytes())),
        }
    }
}

pub(crate) fn new_span_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Returns the run that a request of Codex belongs to. Its logs have the same ID.
fn codex_run(headers: &HeaderMap) -> Option<&str> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let is_uuid = |id: &&str| {
        id.len() == 36
            && id
                .bytes()
                .all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
    };
    let is_codex = header("originator")?.starts_with("codex");
    header("session-id").filter(|id| is_codex && is_uuid(id))
}

/// Parses the trace ID and parent span of a W3C `traceparent` header, which has no decision.
pub(crate) fn traceparent(headers: &HeaderMap) -> Option<(Option<String>, String, String)> {
    let text = headers.get("traceparent")?.to_str().ok()?;
    let parts: Vec<&str> = text.trim().split('-').collect();
    let is_hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match parts.as_slice() {
        [_, trace, span, _]
            if trace.len() == 32 && span.len() == 16 && is_hex(trace) && is_hex(span) =>
        {
            Some((None, trace.to_ascii_lowercase(), span.to_ascii_lowercase()))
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
