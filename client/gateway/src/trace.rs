//! The trace context of calls, and a gateway's memory of its own recent responses.
//!
//! Provider clients send no trace context by default, so a call that carries a tool result continues
//! the trace of the call that requested the tool. Its case does not depend on this memory: see
//! `conversation`.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use axum::http::HeaderMap;
use candor_ledger::digest::{TaggedDigest, sha3_256_parts};
use candor_records::record::action::is_unique_id;
use parking_lot::Mutex;

use crate::providers::{History, ParsedResponse, Step, ToolUse, arguments_digest};

/// The number of tool call IDs and response IDs to remember.
const CAPACITY: usize = 100_000;

/// The start of the IDs that the parsers derive for tool calls that have none.
const DERIVED_ID_PREFIX: &str = "candor-";

/// The lengths of IDs as text.
const TRACE_ID_LEN: usize = 32;
const SPAN_ID_LEN: usize = 16;

/// The position of a call in an agent run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TraceContext {
    /// The decision ID under which the call's records are journaled.
    pub(crate) decision: String,
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
    pub(crate) parent_span_id: Option<String>,
}

/// The span that a new call continues.
#[derive(Clone)]
pub(crate) struct ParentSpan {
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
}

/// An index of recent responses, by caller and by response ID or tool call ID. One caller's ID never
/// links to another caller's run.
#[derive(Default)]
pub(crate) struct TraceIndex {
    responses: Mutex<ResponseIndex>,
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
    /// The deferred pseudonyms of the persons concerned.
    persons: Vec<String>,
    /// The digest of its request's history.
    context: [u8; 32],
    tool: Option<(ToolState, RequestedTool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ToolState {
    Requested,
    /// Its result has passed in a model call.
    Returned,
}

impl IssuingCall {
    fn awaits_tool(&self) -> bool {
        matches!(self.tool, Some((ToolState::Requested, _)))
    }

    /// Checks that this is the call which a request means by `id`, and not one that has the same.
    fn gave(&self, step: &Step, id: &str, persons: &[String]) -> bool {
        let is_same_history =
            self.context == step.position.context || step.answer.digest().is_none();
        let is_same_person = persons.is_empty()
            || self.persons.is_empty()
            || persons.iter().any(|person| self.persons.contains(person));
        is_same_person && (is_same_history || is_unique_id(id))
    }
}

impl TraceContext {
    /// Returns the context of the first call of a trace, which is also its decision.
    pub(crate) fn root(trace_id: String) -> Self {
        Self {
            decision: trace_id.clone(),
            trace_id,
            span_id: new_span_id(),
            parent_span_id: None,
        }
    }
}

/// A tool that the model requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestedTool {
    pub(crate) name: String,
    pub(crate) arguments: TaggedDigest,
}

impl TraceIndex {
    /// Returns the context of the call whose response or tools the end of a history refers to.
    pub(crate) fn find_requester(
        &self,
        caller: &CallerKey,
        persons: &[String],
        history: &History,
    ) -> Option<TraceContext> {
        let index = self.responses.lock();
        let step = history.steps.back()?;
        // Results that a message follows may be a prompt's examples.
        let tools = if history.ends_in_result {
            step.tools.as_slice()
        } else {
            &[]
        };
        let mut ids = tools.iter().flat_map(ToolUse::ids).chain(&step.response_id);
        ids.find_map(|id| {
            let call = index.origins.get(&ScopedId::new(caller, id))?.as_ref()?;
            call.gave(step, id, persons).then(|| call.trace.clone())
        })
    }

    /// Indexes the IDs in `response` under the context of its call.
    pub(crate) fn remember(
        &self,
        caller: &CallerKey,
        persons: &[String],
        history: &History,
        response: &ParsedResponse,
        trace: &TraceContext,
    ) {
        let mut index = self.responses.lock();
        for id in response.ids() {
            let tool = response.tool_calls.iter().find(|tool| tool.id == *id);
            let origin = IssuingCall {
                trace: trace.clone(),
                persons: persons.to_vec(),
                context: history.end.context,
                tool: tool.map(|tool| {
                    let state = if tool.result.is_some() {
                        ToolState::Returned
                    } else {
                        ToolState::Requested
                    };
                    (state, RequestedTool::new(&tool.name, &tool.arguments))
                }),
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
                        && earlier.is_some_and(|call| !call.awaits_tool());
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

    /// Notes that a request carries a tool's result. Returns the tool as it was remembered before.
    pub(crate) fn return_tool(
        &self,
        caller: &CallerKey,
        persons: &[String],
        step: &Step,
        tool: &ToolUse,
    ) -> Option<(ToolState, RequestedTool)> {
        let mut index = self.responses.lock();
        tool.ids().find_map(|id| {
            let call = index
                .origins
                .get_mut(&ScopedId::new(caller, id))?
                .as_mut()?;
            if !call.gave(step, id, persons) {
                return None;
            }

            let remembered = call.tool.clone();
            if let Some((state @ ToolState::Requested, _)) = &mut call.tool {
                *state = ToolState::Returned;
            }
            remembered
        })
    }
}

impl RequestedTool {
    pub(crate) fn new(name: &str, arguments: &str) -> Self {
        Self {
            name: name.to_owned(),
            arguments: arguments_digest(arguments),
        }
    }
}

pub(crate) fn new_trace_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

pub(crate) fn new_span_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Parses the trace ID and parent span of a W3C `traceparent` header.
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
                trace_id: trace.to_ascii_lowercase(),
                span_id: span.to_ascii_lowercase(),
            })
        }
        _ => None,
    }
}
