//! Which run a call belongs to. Clients send no trace of their own, so a call that brings the result of a tool belongs
//! to the one that asked for that tool.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::http::HeaderMap;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::Value;

use crate::providers::request::Followed;
use crate::providers::response::{Answered, ToolCall};

/// Tool calls and responses that are remembered.
const REMEMBERED: usize = 100_000;

/// A call's place in a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// What its records are about.
    pub(crate) decision: String,
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
    pub(crate) parent_span_id: Option<String>,
}

/// The newest answers by the ids in them.
#[derive(Default)]
pub(crate) struct Links(Mutex<Held>);

#[derive(Default)]
struct Held {
    /// `None` for ids that several runs have: some models count their tool calls from 0 in each.
    answers: HashMap<String, Option<Remembered>>,
    order: VecDeque<String>,
}

struct Remembered {
    place: Place,
    /// A tool that was asked for, until its use is recorded.
    tool: Option<Tool>,
}

/// A tool that a model wanted to be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tool {
    pub(crate) name: String,
    pub(crate) arguments: TaggedDigest,
}

impl Links {
    /// The place of a new call: by its `traceparent`, else by what it follows, else a run of its own.
    pub(crate) fn place(&self, headers: &HeaderMap, follows: &[Followed]) -> Place {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let decision = header("x-candor-decision").map(str::to_owned);
        let parent = traceparent(headers).or_else(|| self.followed(follows));
        let (found, trace_id, parent_span_id) = match parent {
            Some((decision, trace_id, parent)) => (decision, trace_id, Some(parent)),
            None => (None, format!("{:032x}", rand::random::<u128>()), None),
        };
        Place {
            decision: decision.or(found).unwrap_or_else(|| trace_id.clone()),
            trace_id,
            span_id: new_span(),
            parent_span_id,
        }
    }

    /// Remembers who asked for what.
    pub(crate) fn remember(&self, answered: &Answered, place: &Place) {
        let mut held = self.held();
        for id in answered.ids() {
            let tool = answered.tool_calls.iter().find(|tool| tool.id == *id);
            let answer = Remembered {
                place: place.clone(),
                tool: tool.map(Tool::of),
            };
            match held.answers.entry(id.clone()) {
                Entry::Vacant(free) => {
                    free.insert(Some(answer));
                    held.order.push_back(id.clone());
                }
                Entry::Occupied(mut taken) => {
                    let before = taken.get().as_ref();
                    let is_same = before.is_some_and(|one| one.place.decision == place.decision);
                    taken.insert(is_same.then_some(answer));
                }
            }
        }
        while held.order.len() > REMEMBERED
            && let Some(oldest) = held.order.pop_front()
        {
            held.answers.remove(&oldest);
        }
    }

    /// A tool that was asked for, once: later requests bring the same results again.
    pub(crate) fn take_tool(&self, id: &str) -> Option<(Place, Tool)> {
        let mut held = self.held();
        let answer = held.answers.get_mut(id)?.as_mut()?;
        let tool = answer.tool.take()?;
        let place = Place {
            span_id: new_span(),
            parent_span_id: Some(answer.place.span_id.clone()),
            ..answer.place.clone()
        };
        Some((place, tool))
    }

    /// Decision, trace and parent of a call that follows others. All of a run hang from its first call.
    fn followed(&self, follows: &[Followed]) -> Option<(Option<String>, String, String)> {
        let held = self.held();
        let mut newest = follows.iter().rev();
        let before = newest.find_map(|one| held.answers.get(&one.id)?.as_ref())?;
        let Place {
            decision,
            trace_id,
            span_id,
            parent_span_id,
        } = before.place.clone();
        Some((Some(decision), trace_id, parent_span_id.unwrap_or(span_id)))
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tool {
    fn of(call: &ToolCall) -> Self {
        let arguments = serde_json::from_str::<Value>(&call.arguments);
        // Whatever blanks the model put between them.
        let arguments =
            arguments.map_or_else(|_| call.arguments.clone(), |value| value.to_string());
        Self {
            name: call.name.clone(),
            arguments: TaggedDigest::sha3(sha3_256(arguments.as_bytes())),
        }
    }
}

fn new_span() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// The trace and the span of W3C trace context; it names no decision.
fn traceparent(headers: &HeaderMap) -> Option<(Option<String>, String, String)> {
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
    use crate::providers::request::Api;

    #[test]
    fn a_call_that_brings_a_tools_result_belongs_to_the_run_that_asked_for_it() {
        let links = Links::default();
        let none = HeaderMap::new();
        let asks = |id: &str| {
            let tool = format!(r#"{{"id": "{id}", "function": {{"name": "f"}}}}"#);
            let answer = format!(r#"{{"choices": [{{"message": {{"tool_calls": [{tool}]}}}}]}}"#);
            Answered::of(Api::Chat, "application/json", answer.as_bytes())
        };
        let brings = |id: &str| {
            [Followed {
                id: id.to_owned(),
                result: None,
            }]
        };
        let first = links.place(&none, &[]);
        links.remember(&asks("call_1"), &first);
        let second = links.place(&none, &brings("call_1"));
        assert_eq!(
            (&second.decision, &second.trace_id),
            (&first.decision, &first.trace_id)
        );
        assert_eq!(second.parent_span_id.as_ref(), Some(&first.span_id));
        links.remember(&asks("call_2"), &second);
        let third = links.place(&none, &brings("call_2"));
        assert_eq!(third.parent_span_id.as_ref(), Some(&first.span_id));
        let (place, tool) = links.take_tool("call_2").unwrap();
        assert_eq!(
            (place.parent_span_id, tool.name.as_str()),
            (Some(second.span_id), "f")
        );
        assert_eq!(links.take_tool("call_2"), None);
        let other = links.place(&none, &brings("call_3"));
        assert_ne!(other.decision, first.decision);
        // An id that two runs have ties nothing.
        links.remember(&asks("call_1"), &other);
        let third = links.place(&none, &brings("call_1"));
        assert!(third.decision != first.decision && third.decision != other.decision);
    }
}
