//! The Responses API.

use candor_records::record::schema::Status;
use candor_records::transcript::wire::deltas::{Format, ItemEvent};
use candor_records::transcript::wire::message::{Call, Reply};
use serde_json::Value;

use super::read_common;
use crate::providers::fields::{Fields as _, record_name};
use crate::providers::history::History;
use crate::providers::provider::{RequestFacts, ResponseFormat};
use crate::providers::repeatable::{
    STORED, STORED_STATE, check_parts, check_settings, is_greedy, require,
};
use crate::providers::response::{CONTENT_FILTER, Output, ParsedResponse, Progress};
use crate::providers::tools::{ToolCall, ToolResult};

/// The types of input items and parts that a cacheable request may have.
const INPUT_PARTS: [&str; 13] = [
    "custom_tool_call",
    "custom_tool_call_output",
    "function_call",
    "function_call_output",
    "input_audio",
    "input_file",
    "input_image",
    "input_text",
    "message",
    "output_text",
    "reasoning",
    "reasoning_text",
    "refusal",
];

/// The members in which the different types of calls have their arguments.
const ARGUMENTS: [&str; 7] = [
    "arguments",
    "input",
    "action",
    "actions",
    "operation",
    "code",
    "queries",
];

/// The members in which the different types of calls and outputs have their result.
const RESULTS: [&str; 7] = [
    "output", "outputs", "result", "results", "tools", "approve", "error",
];

pub(super) fn read_request(body: &Value) -> RequestFacts {
    let items = body.list("input");
    let is_stored = body.enables("prompt") || items.iter().any(is_reference);
    let cacheable = check_settings(body)
        .and_then(|()| require(!is_stored, STORED_STATE))
        .and_then(|()| check_parts(items, &INPUT_PARTS))
        // This API stores by default. A hit would hand out the ID of another caller's response.
        .and_then(|()| require(body.at("store") == false, STORED));

    RequestFacts {
        format: if body.enables("stream") {
            ResponseFormat::Sse
        } else {
            ResponseFormat::Json
        },
        // This API has no seed.
        is_deterministic: is_greedy(body),
        bypass_reason: cacheable.err(),
        history: history(body),
        ..RequestFacts::default()
    }
}

fn history(body: &Value) -> History {
    let mut history = History::default();
    history.continues(body.text("previous_response_id"));
    if body.at("input").is_string() {
        history.add_input(body.at("input"));
    }

    for item in body.list("input") {
        match item.text("role") {
            Some("assistant") => history.add_answer(item.at("content")),
            Some("user") => history.add_input(item.at("content")),
            None if is_reference(item) => history.add_item_reference(item.text("id")),
            None if is_result(item) => {
                history.add_result(call_id(item), None, tool_result(item));
                history.add_input(item.first_non_null(&RESULTS).unwrap_or(&Value::Null));
            }
            None if is_call(item) && !is_hosted(item) => {
                history.add_call(call_id(item), tool_call(item));
            }
            _ => {}
        }
    }
    history
}

/// An item with nothing but an ID is a reference too.
fn is_reference(item: &Value) -> bool {
    matches!(item.kind(), "" | "item_reference") && !item.has("role")
}

/// A call for the client to run has a `call_id`, by which its result refers to it.
fn is_hosted(item: &Value) -> bool {
    item.kind().ends_with("_call") && item.kind() != "function_call" && !item.has("call_id")
}

pub(super) fn read_body(body: &Value, response: &mut ParsedResponse) {
    read_common(body, response);
    for (index, item) in (0..).zip(body.list("output")) {
        read_item(index, item, response);
    }

    if body.has("error") {
        response.fail_with(body.at("error"));
    }
    response.billing.read_tool_usage(body.at("tool_usage"));

    // The reason tells a token limit, which the caller set, from a filter or an interruption.
    let status = body.text("status");
    let reason = body.at("incomplete_details").text("reason");
    response.update_choice(0, reason.or(status));
    response.is_complete = status == Some("completed") || reason.is_some();
}

pub(super) fn read_event(event: &Value, response: &mut ParsedResponse) {
    // A client may act on an item at once, so it counts even if the stream breaks off later.
    if let Some(event) = ItemEvent::read(Format::Responses, event) {
        return response.add_item_event(event, read_item);
    }

    match event.kind() {
        kind @ ("response.completed" | "response.failed" | "response.incomplete") => {
            read_body(event.at("response"), response);
            if kind == "response.failed" {
                response.fail("failed");
            }
            if kind != "response.completed" && !event.at("response").has("incomplete_details") {
                response.is_complete = false;
            }
            response.end();
        }
        _ => read_common(event.at("response"), response),
    }
}

fn read_item(index: u64, item: &Value, response: &mut ParsedResponse) {
    match item.kind() {
        "reasoning" => {}
        "message" => {
            response.message_id = item.text("id").and_then(record_name);
            for part in item.list("content") {
                response.expect_known(part.kind() == "output_text" && !part.has("annotations"));
                if part.kind() == "refusal" {
                    response.fail(CONTENT_FILTER);
                }
                match response.progress {
                    Progress::NotStreamed => response.add_text(0, part.text("text")),
                    // The text itself came in deltas.
                    _ if part.has("text") => response.add_output(Output::Harmless),
                    _ => {}
                }
            }
        }
        _ if is_result(item) => response.add_tool_result(call_id(item), tool_result(item)),
        _ if is_call(item) => response.put_tool_call(tool_call(item).at_position((0, index))),
        _ => response.add_output(Output::Unknown),
    }
}

/// Recognises a call by its shape, so that a new type is recorded too.
fn is_call(item: &Value) -> bool {
    item.kind().ends_with("_call")
        || item.has("call_id")
        || item.first_non_null(&ARGUMENTS).is_some()
}

fn is_result(item: &Value) -> bool {
    let has_output =
        item.has("call_id") && item.enables("output") && !item.kind().ends_with("_call");
    has_output || item.kind().ends_with("_output") || item.kind() == "mcp_approval_response"
}

/// Returns the ID that a call and its result have in common.
fn call_id(item: &Value) -> Option<&str> {
    match item.text("approval_request_id") {
        Some(id) if is_result(item) && !item.has("call_id") => Some(id),
        _ => Call::read(item).id,
    }
}

fn tool_call(item: &Value) -> ToolCall {
    let kind = item.kind();
    let name = match item.text("name") {
        // The tool has not run yet. If it is approved, an `mcp_call` follows.
        _ if kind == "mcp_approval_request" => kind,
        Some(name) => name,
        None => kind.strip_suffix("_call").unwrap_or(kind),
    };

    let arguments = item.first_non_null(&ARGUMENTS).unwrap_or(&Value::Null);
    let mut call = ToolCall::new(call_id(item), Some(name), arguments);
    call.namespace = item.text("namespace").and_then(record_name);
    call.result = match item.text("status") {
        _ if item.first_non_null(&RESULTS).is_some() => Some(tool_result(item).or_ok()),
        _ if !is_hosted(item) => None,
        Some("completed") => Some(ToolResult::withheld(Status::Ok)),
        Some("failed") => Some(ToolResult::withheld(Status::Error)),
        _ => Some(ToolResult::withheld(Status::Unknown)),
    };
    call
}

fn tool_result(item: &Value) -> ToolResult {
    let mut result = ToolResult::from(Reply {
        content: item.first_non_null(&RESULTS).unwrap_or(&Value::Null),
        ..Reply::read(item)
    });
    if item.at("approve") == false {
        result.status = Status::Refused;
    }
    result
}
