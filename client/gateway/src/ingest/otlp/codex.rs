//! Converts the log events of Codex.

use std::collections::HashSet;

use candor_records::record::schema::{RecordKind, Status, ToolPermission, field};
use candor_records::record::usage::TokenUsage;
use serde_json::Value;

use super::agent_log::Event;
use super::draft::{ARGUMENTS, Draft, RESULT};
use crate::ingest::answering_version;
use crate::json::record_fields;

const ALLOWED: [&str; 4] = [
    "approved",
    "approved_for_session",
    "approved_mcp_policy_amendment",
    "approved_with_amendment",
];
const DENIED: [&str; 3] = ["abort", "denied", "timed_out"];

/// The most lines before a command's output in which its exit code is looked for.
const HEADER_LINES_MAX: usize = 8;

pub(super) fn convert(event: &Event<'_>) -> Option<Draft> {
    let attributes = event.attributes;
    match event.name {
        "conversation_starts" => Some(agent_run_draft(event)),
        "user_prompt" => Some(event.prompt()),
        "api_request" => failed_request(event),
        // It arrives twice for each call, and only once with the outcome.
        "sse_event" if attributes.text(&["event.kind"])? == "response.completed" => {
            response_draft(event)
        }
        "tool_decision" => Some(
            event
                .permission(&ALLOWED, &DENIED)
                .with_defaults(tool_names(event)),
        ),
        "tool_result" => Some(tool_draft(event).with_defaults(tool_names(event))),
        _ => None,
    }
}

/// Marks the tool calls that a permission has denied. Their own events show only a failure.
pub(super) fn mark_refused(drafts: &mut [Draft]) {
    let mut denied = HashSet::new();
    for draft in drafts {
        let Some(call_id) = draft.text(field::CALL_ID) else {
            continue;
        };
        let call = (draft.subject.clone(), call_id.to_owned());
        if draft.text(field::TOOL_PERMISSION) == Some(ToolPermission::Denied.name()) {
            denied.insert(call);
        } else if draft.kind == RecordKind::Tool && denied.contains(&call) {
            field::STATUS.write(&mut draft.fields, Status::Refused);
        }
    }
}

fn agent_run_draft(event: &Event<'_>) -> Draft {
    let fields = record_fields! {
        AGENT_VERSION: event.attributes.word(&["app.version"]),
        APPROVAL_POLICY: event.attributes.word(&["approval_policy"]),
        MODEL: event.model(),
        SANDBOX_POLICY: event.attributes.word(&["sandbox_policy"]),
    };
    Draft::new(RecordKind::Agent, fields)
}

/// A request that succeeds is recorded from the end of its stream.
fn failed_request(event: &Event<'_>) -> Option<Draft> {
    let attributes = event.attributes;
    let status = attributes.count(&["http.response.status_code"]);
    let error = attributes.text(&["error.message"]);
    let is_failed = error.is_some() || status.is_some_and(|status| status >= 400);
    let endpoint = attributes.text(&["endpoint"]);
    let runs_a_model = endpoint.is_none_or(|path| path.starts_with("/responses"));
    if !is_failed || !runs_a_model {
        return None;
    }

    let fields = record_fields! {
        HTTP_STATUS: status,
        LATENCY_MS: event.duration_ms(),
        OCCURRED: event.start(),
    };
    Some(
        model_call(event, "error")
            .with_error(error)
            .with_defaults(fields),
    )
}

fn response_draft(event: &Event<'_>) -> Option<Draft> {
    let attributes = event.attributes;
    if let Some(error) = attributes.text(&["error.message"]) {
        return Some(model_call(event, "error").with_error(Some(error)));
    }

    let tokens = TokenUsage {
        input: Some(attributes.count(&["input_token_count"])?),
        output: attributes.count(&["output_token_count"]),
        provider_cached: attributes.count(&["cached_token_count"]),
        cache_written: attributes.count(&["cache_write_token_count"]),
        cache_written_1h: None,
        reasoning: attributes.count(&["reasoning_token_count"]),
    };

    // Despite its name, this is the total.
    let total = attributes.count(&["tool_token_count"]);
    Some(model_call(event, "ok").with_tokens(tokens.reconciled(total)))
}

fn model_call(event: &Event<'_>, status: &str) -> Draft {
    let fields = record_fields! {
        MODEL: event.model(),
        MODEL_VERSION: answering_version(Some(&event.model()), None),
        OPERATION: "responses",
        SERVICE_TIER: event.attributes.word(&["service_tier"]),
        STATUS: status,
    };
    Draft::new(RecordKind::Inference, fields)
}

fn tool_names(event: &Event<'_>) -> Value {
    record_fields! {
        CALL_ID: event.attributes.word(&["call_id"]),
        MCP_SERVER: event.attributes.word(&["mcp_server"]),
        TOOL: event.name_or_unknown("tool_name"),
    }
}

fn tool_draft(event: &Event<'_>) -> Draft {
    let output = event.attributes.text(&["output"]);

    // `success` only means that a command was started. Its end is in the lines before its output.
    let process = output
        .as_deref()
        .unwrap_or_default()
        .lines()
        .take_while(|line| *line != "Output:")
        .take(HEADER_LINES_MAX)
        .find_map(|line| line.strip_prefix("Process "));
    let code = process.and_then(|text| text.strip_prefix("exited with code ")?.parse::<i32>().ok());
    let status = match event.is_success() {
        Some(true) if process.is_none() || code == Some(0) => "ok",
        Some(true) | None if code.is_none() => "unknown",
        _ => "error",
    };

    let fields = record_fields! {
        ERROR_TYPE: code.filter(|code| *code != 0).map(|code| format!("exit_code_{code}")),
        LATENCY_MS: event.duration_ms(),
        STATUS: status,
    };
    Draft::new(RecordKind::Tool, fields)
        .with_content(ARGUMENTS, event.attributes.text(&["arguments"]))
        .with_content(RESULT, output)
}
