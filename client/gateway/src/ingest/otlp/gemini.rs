//! Converts the log events of Gemini CLI.

use candor_records::record::schema::{RecordKind, Status, ToolPermission, field};
use candor_records::record::usage::TokenUsage;
use serde_json::Value;

use super::agent_log::Event;
use super::attributes::is_word;
use super::draft::{ANSWER, ARGUMENTS, Draft};
use super::inference::{ending, requested_tools};
use crate::ingest::answering_version;
use crate::json::record_fields;

const ALLOWED: [&str; 3] = ["accept", "auto_accept", "modify"];
const DENIED: [&str; 1] = ["reject"];

pub(super) fn convert(event: &Event<'_>) -> Vec<Draft> {
    match event.name {
        "config" => vec![agent_run_draft(event)],
        "user_prompt" => vec![event.prompt()],
        "api_response" => vec![response_draft(event)],
        "api_error" => vec![failed_call_draft(event)],
        "tool_call" => tool_drafts(event),
        _ => Vec::new(),
    }
}

fn agent_run_draft(event: &Event<'_>) -> Draft {
    let fields = record_fields! {
        APPROVAL_POLICY: event.attributes.word(&["approval_mode"]),
        MODEL: event.model(),
    };
    Draft::new(RecordKind::Agent, fields)
}

fn model_call(event: &Event<'_>) -> Draft {
    let fields = record_fields! {
        HTTP_STATUS: event.attributes.count(&["status_code"]),
        LATENCY_MS: event.duration_ms(),
        MODEL: event.model(),
        OCCURRED: event.start(),
        OPERATION: "generate_content",
    };
    Draft::new(RecordKind::Inference, fields)
}

fn response_draft(event: &Event<'_>) -> Draft {
    let attributes = event.attributes;
    let count = |name: &str| attributes.count(&[name]);
    let sum = |names: [&str; 2]| {
        names
            .into_iter()
            .filter_map(count)
            .reduce(|total, addend| total + addend)
    };
    let tokens = TokenUsage {
        input: sum(["input_token_count", "tool_token_count"]),
        output: sum(["output_token_count", "thoughts_token_count"]),
        provider_cached: count("cached_content_token_count"),
        reasoning: count("thoughts_token_count"),
        ..TokenUsage::default()
    };

    let chunks = match attributes.json(&["response_text"]) {
        Value::Array(chunks) => chunks,
        response => vec![response],
    };
    let word = |value: &Value| {
        value
            .as_str()
            .filter(|text| is_word(text))
            .map(str::to_owned)
    };
    let first = |name: &str| chunks.iter().find_map(|chunk| word(chunk.get(name)?));
    let tools: Vec<_> = chunks
        .iter()
        .filter_map(|chunk| chunk.pointer("/candidates/0/content/parts")?.as_array())
        .flatten()
        .filter_map(|part| word(part.pointer("/functionCall/name")?))
        .collect();

    model_call(event)
        .with_defaults(ending(attributes, &["finish_reasons"]))
        .with_defaults(requested_tools(&tools))
        .with_defaults(record_fields! {
            MODEL_VERSION: answering_version(Some(&event.model()), first("modelVersion").as_deref()),
            OBSERVED_MODEL: first("modelVersion"),
            RESPONSE_ID: first("responseId"),
            STATUS: Status::Ok.name(),
        })
        .with_tokens(tokens)
        .with_content(ANSWER, attributes.text(&["response_text"]))
}

fn failed_call_draft(event: &Event<'_>) -> Draft {
    let error_type = event.attributes.word(&["error.type", "error_type"]);
    model_call(event)
        .with_defaults(record_fields! { ERROR_TYPE: error_type, STATUS: Status::Error.name() })
        .with_error(event.attributes.text(&["error.message", "error"]))
}

/// One event reports both the permission, if one was needed, and the result.
fn tool_drafts(event: &Event<'_>) -> Vec<Draft> {
    let attributes = event.attributes;
    let names = record_fields! {
        MCP_SERVER: attributes.word(&["mcp_server_name"]),
        TOOL: event.name_or_unknown("function_name"),
    };

    let mut drafts = Vec::new();
    let mut is_denied = false;
    if attributes.get("decision").is_some() {
        let permission = event
            .permission(&ALLOWED, &DENIED)
            .with_defaults(names.clone())
            .with_defaults(record_fields! { OCCURRED: event.start() });
        is_denied = permission.text(field::TOOL_PERMISSION) == Some(ToolPermission::Denied.name());
        drafts.push(permission);
    }

    let error_type = attributes.word(&["error_type"]);
    let is_refused = is_denied || error_type.as_deref() == Some("policy_violation");
    let status = match event.is_success() {
        Some(true) => "ok",
        _ if is_refused => "refused",
        Some(false) => "error",
        None => "unknown",
    };

    let fields = record_fields! {
        ERROR_TYPE: error_type,
        LATENCY_MS: event.duration_ms(),
        STATUS: status,
    };
    let tool = Draft::new(RecordKind::Tool, fields)
        .with_defaults(names)
        .with_content(ARGUMENTS, attributes.text(&["function_args"]))
        .with_error(attributes.text(&["error.message"]));
    drafts.push(tool);
    drafts
}
