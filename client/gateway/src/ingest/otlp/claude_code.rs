//! Converts the log events and the spans of Claude Code.
//!
//! Either signal may be switched on alone, so both give records. They state the same request IDs
//! and tool call IDs, by which a case counts each call once.

use std::collections::{HashMap, HashSet};

use candor_ledger::time::Micros;
use candor_records::record::schema::{RecordKind, Status, field};
use candor_records::record::usage::TokenUsage;
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Map, Value};

use super::agent_log::Event;
use super::attributes::{Attributes, is_word};
use super::draft::{ANSWER, ARGUMENTS, Draft, INPUT, PROMPT, REQUEST, RESULT};
use super::inference::ending;
use crate::ingest::answering_version;
use crate::json::record_fields;
use crate::providers::CONTENT_FILTER;

pub(super) const AGENT: &str = "claude-code";

/// The start of the name of each event and span.
pub(super) const PREFIX: &str = "claude_code.";

/// The attributes that say what one of the lesser events was about. Users choose some of these
/// names, so they are a content.
const STEP_DETAILS: [&str; 13] = [
    "action",
    "decision",
    "from_mode",
    "hook_event",
    "hook_name",
    "num_blocking",
    "plugin.name",
    "server_name",
    "skill.name",
    "source",
    "status",
    "to_mode",
    "trigger",
];

pub(super) fn convert_event(event: &Event<'_>) -> Draft {
    match event.name {
        "user_prompt" => event.prompt(),
        "api_request" => model_call(event).with_defaults(status(Status::Ok)),
        "api_error" => model_call(event).with_defaults(status(Status::Error)),
        // After a hop, another model has answered.
        "api_refusal" if event.content("server_fallback_hop").as_deref() != Some("true") => {
            step(event).with_defaults(status(Status::Refused))
        }
        "api_request_body" => step(event).with_content(REQUEST, event.content("body")),
        "api_response_body" => step(event).with_content(ANSWER, event.content("body")),
        "assistant_response" => step(event).with_content(ANSWER, event.content("response")),
        "tool_decision" => event
            .permission(&["accept"], &["reject"])
            .with_defaults(tool_names(event)),
        "tool_result" => tool(event),
        _ => step(event),
    }
}

pub(super) fn convert_span(span: &Span, attributes: &Attributes) -> Draft {
    let event = &Event {
        name: span.name.trim_start_matches(PREFIX),
        time: Micros(span.end_time_unix_nano / 1_000),
        attributes,
    };

    let draft = match event.name {
        "interaction" => step(event).with_content(PROMPT, event.content("user_prompt")),
        "llm_request" => model_call(event),
        "tool" => tool(event).with_content(RESULT, tool_output(span)),
        "tool.blocked_on_user" if event.content("decision").as_deref() == Some("reject") => {
            step(event).with_defaults(status(Status::Refused))
        }
        _ => step(event),
    };
    draft.with_defaults(record_fields! { AGENT: AGENT })
}

/// Marks the model calls that a later event of the same export reports as refused.
pub(super) fn mark_refused(drafts: &mut [Draft]) {
    let refused: HashSet<String> = drafts
        .iter()
        .filter(|draft| draft.text(field::STATUS) == Some(Status::Refused.name()))
        .filter_map(|draft| draft.text(field::CALL_ID).map(str::to_owned))
        .collect();

    for draft in drafts {
        if draft
            .text(field::PROVIDER_REQUEST_ID)
            .is_some_and(|id| refused.contains(id))
        {
            field::STATUS.write(&mut draft.fields, Status::Refused);
            draft
                .fields
                .insert(field::ERROR_TYPE.name().to_owned(), CONTENT_FILTER.into());
        }
    }
}

/// Gives each tool's span the outcome that only its children state, if they are in the same export.
pub(super) fn add_tool_outcomes(drafts: &mut [Draft]) {
    let mut outcomes = HashMap::new();
    for draft in &*drafts {
        let (Some(parent), Some(status)) =
            (draft.text(field::PARENT_SPAN_ID), draft.text(field::STATUS))
        else {
            continue;
        };
        let is_outcome = match draft.text(field::STEP_NAME) {
            Some("tool.execution") => true,
            Some("tool.blocked_on_user") => status == Status::Refused.name(),
            _ => false,
        };
        if is_outcome && draft.text(field::AGENT) == Some(AGENT) {
            outcomes.insert(parent.to_owned(), Value::from(status));
        }
    }

    for draft in drafts {
        if draft.kind == RecordKind::Tool
            && let Some(status) = draft
                .text(field::SPAN_ID)
                .and_then(|id| outcomes.remove(id))
        {
            draft.fields.insert(field::STATUS.name().to_owned(), status);
        }
    }
}

fn model_call(event: &Event<'_>) -> Draft {
    let attributes = event.attributes;
    let model = event.model();
    let observed = attributes.word(&["gen_ai.response.model"]);
    let provider = attributes.word(&["gen_ai.provider.name"]);
    let fields = record_fields! {
        FIRST_CHUNK_MS: attributes.count(&["ttft_ms"]),
        HTTP_STATUS: attributes.count(&["status_code"]),
        LATENCY_MS: event.duration_ms(),
        MODEL: model,
        MODEL_VERSION: answering_version(Some(&model), observed.as_deref()),
        OBSERVED_MODEL: observed,
        OCCURRED: (event.time.0 > 0).then(|| event.start()),
        OPERATION: "messages",
        PROVIDER: provider.as_deref().unwrap_or("anthropic"),
        PROVIDER_REQUEST_ID: attributes.word(&["request_id"]),
        REQUEST_ID: attributes.word(&["client_request_id"]),
        RESPONSE_ID: attributes.word(&["gen_ai.response.id"]),
        // The fast mode has a price of its own.
        SERVICE_TIER: attributes.word(&["speed"]).filter(|speed| speed != "normal"),
    };

    // As in Anthropic's API, `input_tokens` leaves out the cached ones.
    let read = attributes.count(&["cache_read_tokens"]);
    let written = attributes.count(&["cache_creation_tokens"]);
    let cached = read.unwrap_or(0) + written.unwrap_or(0);
    let tokens = TokenUsage {
        input: attributes
            .count(&["input_tokens"])
            .map(|count| count + cached),
        output: attributes.count(&["output_tokens"]),
        provider_cached: read,
        cache_written: written,
        cache_written_1h: attributes
            .count(&["cache_creation_1h_tokens"])
            .filter(|count| *count > 0),
        ..TokenUsage::default()
    };

    Draft::new(RecordKind::Inference, fields)
        .with_defaults(ending(attributes, &["stop_reason"]))
        .with_defaults(stated_status(event))
        .with_tokens(tokens)
        .with_error(event.content("error"))
}

fn tool(event: &Event<'_>) -> Draft {
    let attributes = event.attributes;
    let fields = record_fields! {
        ERROR_TYPE: attributes.word(&["error_type"]),
        LATENCY_MS: event.duration_ms(),
    };
    let arguments =
        attributes.text(&["tool_input", "tool_parameters", "full_command", "file_path"]);

    Draft::new(RecordKind::Tool, fields)
        .with_defaults(tool_names(event))
        .with_defaults(stated_status(event))
        .with_defaults(status(Status::Unknown))
        .with_content(ARGUMENTS, arguments)
        .with_error(event.content("error"))
}

/// Every MCP tool is named `mcp_tool`, and has its own name among the parameters.
fn tool_names(event: &Event<'_>) -> Value {
    let parameters = event.attributes.json(&["tool_parameters"]);
    let parameter = |name: &str| parameters.get(name)?.as_str().filter(|text| is_word(text));
    let name = event.name_or_unknown("tool_name");

    record_fields! {
        CALL_ID: event.attributes.word(&["tool_use_id"]),
        MCP_SERVER: parameter("mcp_server_name"),
        TOOL: parameter("mcp_tool_name").unwrap_or(&name),
    }
}

fn tool_output(span: &Span) -> Option<String> {
    let output = span
        .events
        .iter()
        .find(|event| event.name == "tool.output")?;
    Attributes::new(output.attributes.clone()).gather_as_json("")
}

/// Builds the record of any other event or span, also of one that a later version adds.
fn step(event: &Event<'_>) -> Draft {
    let fields = record_fields! {
        CALL_ID: event.attributes.word(&["request_id"]),
        LATENCY_MS: event.duration_ms(),
        STEP_NAME: Some(event.name).filter(|name| is_word(name)),
    };
    let details: Map<_, _> = STEP_DETAILS
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), event.attributes.get(name)?.clone())))
        .collect();

    Draft::new(RecordKind::AgentStep, fields)
        .with_defaults(stated_status(event))
        .with_content(
            INPUT,
            (!details.is_empty()).then(|| Value::Object(details).to_string()),
        )
        .with_error(event.content("error"))
}

fn stated_status(event: &Event<'_>) -> Value {
    match event.is_success() {
        Some(true) => status(Status::Ok),
        Some(false) => status(Status::Error),
        None => Value::Null,
    }
}

fn status(status: Status) -> Value {
    record_fields! { STATUS: status.name() }
}
