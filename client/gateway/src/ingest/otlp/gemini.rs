//! Converts the log events of Gemini CLI.

use serde_json::{Value, json};

use super::agent_log::Event;
use super::attributes::is_word;
use super::draft::{ANSWER, ARGUMENTS, Draft};
use super::inference::{ending, requested_tools};
use crate::price::TokenUsage;

const ALLOWED: [&str; 3] = ["accept", "auto_accept", "modify"];
const DENIED: [&str; 1] = ["reject"];

pub(super) fn convert(event: &Event<'_>) -> Vec<Draft> {
    match event.name {
        "config" => vec![run(event)],
        "user_prompt" => vec![event.prompt()],
        "api_response" => vec![response(event)],
        "api_error" => vec![failure(event)],
        "tool_call" => tool(event),
        _ => Vec::new(),
    }
}

fn run(event: &Event<'_>) -> Draft {
    let fields = json!({
        "approval_policy": event.attributes.word(&["approval_mode"]),
        "model": event.model(),
    });
    Draft::new("agent", fields)
}

fn model_call(event: &Event<'_>) -> Draft {
    let fields = json!({
        "http_status": event.attributes.count(&["status_code"]),
        "latency_ms": event.duration_ms(),
        "model": event.model(),
        "occurred": event.start(),
        "operation": "generate_content",
    });
    Draft::new("inference", fields)
}

fn response(event: &Event<'_>) -> Draft {
    let attributes = event.attributes;
    let count = |name: &str| attributes.count(&[name]);
    let sum = |names: [&str; 2]| names.into_iter().filter_map(count).reduce(|a, b| a + b);
    let tokens = TokenUsage {
        input: sum(["input_token_count", "tool_token_count"]),
        output: sum(["output_token_count", "thoughts_token_count"]),
        provider_cached: count("cached_content_token_count"),
        reasoning: count("thoughts_token_count"),
        ..TokenUsage::default()
    };
    let chunks = match attributes.json(&["response_text"]) {
        Value::Array(chunks) => chunks,
        whole => vec![whole],
    };
    let word = |value: &Value| value.as_str().filter(|it| is_word(it)).map(str::to_owned);
    let first = |name: &str| chunks.iter().find_map(|chunk| word(chunk.get(name)?));
    let parts = chunks.iter();
    let parts = parts.filter_map(|it| it.pointer("/candidates/0/content/parts")?.as_array());
    let tools = parts.flatten();
    let tools: Vec<_> = tools
        .filter_map(|part| word(part.pointer("/functionCall/name")?))
        .collect();
    model_call(event)
        .or(ending(attributes, &["finish_reasons"]))
        .or(requested_tools(&tools))
        .or(json!({
            "observed_model": first("modelVersion"),
            "response_id": first("responseId"),
            "status": "ok",
        }))
        .with_tokens(tokens)
        .with(ANSWER, attributes.text(&["response_text"]))
}

fn failure(event: &Event<'_>) -> Draft {
    let error_type = event.attributes.word(&["error.type", "error_type"]);
    model_call(event)
        .or(json!({ "error_type": error_type, "status": "error" }))
        .with_error(event.attributes.text(&["error.message", "error"]))
}

/// One event reports both the permission, if one was needed, and the result.
fn tool(event: &Event<'_>) -> Vec<Draft> {
    let attributes = event.attributes;
    let names = json!({
        "mcp_server": attributes.word(&["mcp_server_name"]),
        "tool": event.name_in("function_name"),
    });
    let permission = attributes.get("decision").map(|_| {
        let permission = event.permission(&ALLOWED, &DENIED).or(names.clone());
        permission.or(json!({ "occurred": event.start() }))
    });
    let decided = permission
        .as_ref()
        .and_then(|it| it.text("tool_permission"));
    let error_type = attributes.word(&["error_type"]);
    let is_refused = decided == Some("denied") || error_type.as_deref() == Some("policy_violation");
    let status = match event.is_success() {
        Some(true) => "ok",
        _ if is_refused => "refused",
        Some(false) => "error",
        None => "unknown",
    };
    let fields = json!({
        "error_type": error_type,
        "latency_ms": event.duration_ms(),
        "status": status,
    });
    let tool = Draft::new("tool", fields)
        .or(names)
        .with(ARGUMENTS, attributes.text(&["function_args"]))
        .with_error(attributes.text(&["error.message"]));
    permission.into_iter().chain([tool]).collect()
}
