//! Tests of the parsers through the interface that the proxy uses.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
#![allow(
    clippy::needless_pass_by_value,
    reason = "callers pass `json!` literals"
)]

mod clouds;
mod operations;
mod requests;
mod responses;
mod tool_calls;

use axum::http::{HeaderMap, Method};
use serde_json::{Value, json};

use super::response::Expected;
use super::{Api, ParsedRequest, ParsedResponse};
use crate::config::CacheMode;

const CHAT: &str = "/v1/chat/completions";
const RESPONSES: &str = "/v1/responses";
const MESSAGES: &str = "/v1/messages";
const AZURE: &str = "/openai/deployments/clerk/chat/completions";
const GEMINI: &str = "/v1beta/models/gemini-2.5-flash:generateContent";
const GEMINI_STREAM: &str = "/v1beta/models/gemini-2.5-flash:streamGenerateContent";
const VERTEX_CLAUDE: &str =
    "/v1/projects/p/locations/eu/publishers/anthropic/models/c@1:rawPredict";
const OLLAMA: &str = "/api/chat";
const SSE: &str = "text/event-stream";
const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";

fn api(path: &str) -> Api {
    Api::detect(&Method::POST, path, &HeaderMap::new())
}

/// Parses a request to a route that caches deterministic calls. `target` may have a query.
fn request(target: &str, body: &Value) -> ParsedRequest {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let body = body.to_string();
    let headers = HeaderMap::new();
    let mode = CacheMode::Deterministic;
    ParsedRequest::parse(
        api(path),
        path,
        Some(query),
        body.as_bytes(),
        &headers,
        mode,
    )
}

fn buffered(path: &str, body: Value) -> ParsedResponse {
    ParsedResponse::parse(api(path), JSON, body.to_string().as_bytes())
}

/// Formats server-sent events. A string is sent as it is.
fn sse(events: &[Value]) -> String {
    let frame = |event: &Value| match event.as_str() {
        Some(text) => format!("data: {text}\n\n"),
        None => format!("data: {event}\n\n"),
    };
    events.iter().map(frame).collect()
}

fn streamed(path: &str, events: &[Value]) -> ParsedResponse {
    ParsedResponse::parse(api(path), SSE, sse(events).as_bytes())
}

fn done() -> Value {
    json!("[DONE]")
}

fn chunk(delta: Value, finish_reason: Option<&str>) -> Value {
    json!({"id": "c-1", "model": "m-1", "choices": [{"index": 0, "delta": delta, "finish_reason": finish_reason}]})
}

fn completion(message: Value, finish_reason: &str) -> Value {
    json!({"id": "c-1", "model": "m-1", "choices": [{"message": message, "finish_reason": finish_reason}]})
}

fn candidate(parts: Value, finish_reason: Option<&str>) -> Value {
    json!({"candidates": [{"content": {"role": "model", "parts": parts}, "finishReason": finish_reason}]})
}

/// Returns `object` with the members of `more`.
fn with(object: &Value, more: Value) -> Value {
    let mut members = object.as_object().unwrap().clone();
    members.extend(more.as_object().unwrap().clone());
    members.into()
}
