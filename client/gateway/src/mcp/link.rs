//! Finds the run that a tool call belongs to.
//!
//! Most clients send no trace context, and MCP does not carry the ID that the model gave the call.
//! So a call joins the run in which a model has just requested that tool with those arguments.

use axum::http::{HeaderMap, HeaderValue};
use candor_ledger::digest::TaggedDigest;
use candor_records::mandate::is_alias_of;

use super::context::Context;
use super::message::Message;
use crate::tool_requests::ToolRequest;
use crate::trace::{TraceContext, new_span_id, traceparent};

/// The place of a tool call in a run.
pub(super) struct Link {
    pub(super) trace: TraceContext,
    /// The ID that the model gave the call.
    pub(super) call_id: Option<String>,
    pub(super) persons: Vec<String>,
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
        let claimed = gateway.and_then(|it| it.tool_requests.claim(&it.traces, is_same));
        let claimed = claimed.map(|(trace, request)| Self {
            trace,
            call_id: Some(request.id),
            persons: request.requester.persons,
        });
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
