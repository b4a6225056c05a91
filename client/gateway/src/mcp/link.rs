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
use crate::trace::{ParentSpan, TraceContext, new_span_id, traceparent};

/// The place of a tool call in a run.
pub(super) struct RunLink {
    pub(super) trace: TraceContext,
    /// The ID that the model gave the call.
    pub(super) call_id: Option<String>,
    pub(super) persons: Vec<String>,
}

impl RunLink {
    /// Links a call by what its client states, else by a model's request, else to `default_trace`.
    pub(super) fn new(
        request: Message<'_>,
        tool: &str,
        arguments: TaggedDigest,
        context: &Context<'_>,
        default_trace: String,
    ) -> Self {
        let parent = stated_parent(request).or_else(|| context.parent.clone());
        let trace_id = parent.as_ref().map(|parent| parent.trace_id.clone());
        let stated_decision = context.decision.as_ref().or(trace_id.as_ref());

        let is_same_call = |candidate: &ToolRequest| {
            candidate.arguments == arguments
                && candidate.requester.actor == context.actor
                && stated_decision.is_none_or(|decision| *decision == candidate.requester.decision)
                && is_alias_of(&candidate.name, tool)
        };
        let mut link = if let Some(gateway) = context.gateway
            && let Some((trace, request)) =
                gateway.tool_requests.claim(&gateway.traces, is_same_call)
        {
            Self {
                trace,
                call_id: Some(request.id),
                persons: request.requester.persons,
            }
        } else {
            Self {
                trace: TraceContext {
                    decision: stated_decision.unwrap_or(&default_trace).clone(),
                    trace_id: trace_id.unwrap_or(default_trace),
                    span_id: new_span_id(),
                    parent_span_id: parent.map(|parent| parent.span_id),
                },
                call_id: None,
                persons: Vec::new(),
            }
        };

        if !context.persons.is_empty() {
            link.persons.clone_from(&context.persons);
        }
        link
    }
}

/// MCP carries a `traceparent` header in `_meta`.
fn stated_parent(request: Message<'_>) -> Option<ParentSpan> {
    let text = request.at("/params/_meta/traceparent").as_str()?;
    let mut headers = HeaderMap::new();
    headers.insert("traceparent", HeaderValue::try_from(text).ok()?);
    traceparent(&headers)
}
