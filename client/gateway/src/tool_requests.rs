//! The tools that models have requested, by which an MCP call finds its run.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use candor_ledger::digest::{TaggedDigest, sha3_256};
use parking_lot::Mutex;
use serde_json::Value;

use crate::providers::ToolCall;
use crate::trace::{CallerKey, TraceContext, TraceIndex};

/// The longest time between a model's request for a tool and its call.
const REQUEST_TTL: Duration = Duration::from_mins(10);

/// The number of requests to remember.
const CAPACITY: usize = 10_000;

/// The tools that models have recently requested through this gateway, oldest first.
#[derive(Default)]
pub(crate) struct ToolRequests(Mutex<VecDeque<ToolRequest>>);

/// The model call in which tools were requested.
#[derive(Clone)]
pub(crate) struct Requester {
    pub(crate) actor: Option<String>,
    pub(crate) caller: CallerKey,
    pub(crate) decision: String,
    /// The deferred pseudonyms of the persons concerned.
    pub(crate) persons: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct ToolRequest {
    time: Instant,
    pub(crate) requester: Requester,
    pub(crate) id: String,
    pub(crate) name: String,
    /// The digest of their compact JSON.
    pub(crate) arguments: TaggedDigest,
}

impl ToolRequests {
    pub(crate) fn add(&self, requester: &Requester, tools: &[ToolCall]) {
        let time = Instant::now();
        let new_requests: Vec<_> = tools
            .iter()
            .map(|tool| {
                let arguments: Value = serde_json::from_str(&tool.arguments).unwrap_or_default();
                ToolRequest {
                    time,
                    requester: requester.clone(),
                    id: tool.id.clone(),
                    name: tool.name.clone(),
                    arguments: TaggedDigest::sha3(sha3_256(arguments.to_string().as_bytes())),
                }
            })
            .collect();

        let mut requests = self.0.lock();
        requests.extend(new_requests);

        let expired = requests.partition_point(|request| request.time.elapsed() > REQUEST_TTL);
        let excess = requests.len().saturating_sub(CAPACITY);
        requests.drain(..expired.max(excess));
    }

    /// Takes the open request that `accept` selects, unless several runs have one. The proxy then
    /// writes no second record when the result returns to the model.
    pub(crate) fn claim(
        &self,
        traces: &TraceIndex,
        accept: impl Fn(&ToolRequest) -> bool,
    ) -> Option<(TraceContext, ToolRequest)> {
        let requests = self.0.lock();
        let mut open = requests.iter().filter(|request| {
            accept(request)
                && request.time.elapsed() <= REQUEST_TTL
                && traces.awaits_tool(&request.requester.caller, &request.id)
        });
        let first = open.next()?;
        if open.any(|other| other.requester.decision != first.requester.decision) {
            return None;
        }

        let (trace, _) = traces.take_tool(&first.requester.caller, &first.id)?;
        Some((trace, first.clone()))
    }
}
