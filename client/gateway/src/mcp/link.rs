//! Reads the run that a client states for a tool call. The module `copies` finds any other.

use axum::http::{HeaderMap, HeaderValue};

use super::context::Context;
use super::message::Message;
use crate::trace::{ParentSpan, TraceContext, new_span_id, traceparent};

/// Returns a call's stated decision and trace, with `default_trace` for those that it lacks.
pub(super) fn stated_trace(
    request: Message<'_>,
    context: &Context,
    default_trace: String,
) -> TraceContext {
    let parent = stated_parent(request).or_else(|| context.parent.clone());
    let trace_id = parent
        .as_ref()
        .map_or(default_trace, |parent| parent.trace_id.clone());
    TraceContext {
        decision: context.decision.clone().unwrap_or_else(|| trace_id.clone()),
        trace_id,
        span_id: new_span_id(),
        parent_span_id: parent.map(|parent| parent.span_id),
    }
}

/// MCP carries a `traceparent` header in `_meta`.
fn stated_parent(request: Message<'_>) -> Option<ParentSpan> {
    let text = request.at("/params/_meta/traceparent").as_str()?;
    let mut headers = HeaderMap::new();
    headers.insert("traceparent", HeaderValue::try_from(text).ok()?);
    traceparent(&headers)
}
