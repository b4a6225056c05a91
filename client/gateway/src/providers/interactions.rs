//! Gemini's Interactions API, and its Decisions API, which counts tokens in the same way.
//!
//! Responses are not cached, because Google stores interactions for later requests to continue.

use serde_json::{Value, json};

use super::fields::{Fields as _, sum, to_text};
use super::history::History;
use super::provider::RequestFacts;
use super::response::{CONTENT_FILTER, Output, ParsedResponse};
use super::tools::{ToolCall, ToolResult};
use crate::price::TokenUsage;

pub(super) fn read_request(body: &Value) -> RequestFacts {
    let mut history = History::default();
    history.continues(body.text("previous_interaction_id"));

    // The input is either the steps of a conversation, or the parts of one message.
    let input = body.at("input");
    let items = input
        .as_array()
        .map_or(std::slice::from_ref(input), Vec::as_slice);
    if !items
        .iter()
        .any(|item| item.has("content") || item.has("call_id"))
    {
        history.add_input(input);
    }

    for step in items {
        match step.kind() {
            "user_input" => history.add_input(step.at("content")),
            "model_output" => history.add_answer(step.at("content")),
            "function_call" => history.add_call(step.text("id"), tool_call(step)),
            "function_result" => {
                history.add_result(step.text("call_id"), step.text("name"), tool_result(step));
                history.add_input(step.at("result"));
            }
            _ => {}
        }
    }
    RequestFacts {
        history,
        ..RequestFacts::not_understood()
    }
}

pub(super) fn read_body(body: &Value, response: &mut ParsedResponse) {
    read_steps(body, response);
    read_state(body, response);
}

pub(super) fn read_event(event: &Value, response: &mut ParsedResponse) {
    let index = event.count("index").unwrap_or(0);
    let interaction = event.at("interaction");
    match event.text("event_type").unwrap_or_default() {
        "step.start" => read_step(index, event.at("step"), response),
        "step.delta" => read_delta(index, event.at("delta"), response),
        "interaction.status_update" => read_state(event, response),
        "interaction.completed" => {
            // It may repeat the steps that were streamed.
            if response.output == Output::Empty && response.tool_calls.is_empty() {
                read_steps(interaction, response);
            }
            read_state(interaction, response);
            response.end();
        }
        _ => read_state(interaction, response),
    }
}

pub(super) fn read_decision(body: &Value, response: &mut ParsedResponse) {
    read_state(body, response);
    response.is_complete = body.has("answers");
    if body.at("prompt_feedback").has("block_reason") {
        response.fail(CONTENT_FILTER);
    }
}

/// Frames one of Gemini's errors as this API's event, whose code is a word.
pub(super) fn error_event(body: &Value) -> Vec<u8> {
    let error = body.at("error");
    let error = json!({ "code": error.at("status"), "message": error.at("message") });
    let event = json!({ "event_type": "error", "error": error });
    format!("event: error\ndata: {event}\n\n").into_bytes()
}

/// Reads the steps after the caller's last input, which a response may repeat.
fn read_steps(interaction: &Value, response: &mut ParsedResponse) {
    let is_input = |step: &Value| matches!(step.kind(), "function_result" | "user_input");
    let new_steps = interaction
        .list("steps")
        .rsplit(is_input)
        .next()
        .unwrap_or_default();
    for (index, step) in (0..).zip(new_steps) {
        read_step(index, step, response);
    }
}

fn read_step(index: u64, step: &Value, response: &mut ParsedResponse) {
    match step.kind() {
        "model_output" => {
            for part in step.list("content") {
                response.add_text(0, part.text("text"));
            }
            if step.has("error") {
                response.fail_with(step.at("error"));
            }
        }
        kind if kind.ends_with("_call") => {
            response.add_tool_call(tool_call(step).at_position((0, index)));
        }
        kind if kind.ends_with("_result") => {
            let id = step.text("call_id");
            response.add_tool_result(id, tool_result(step));

            // A stream sends the result itself later, under this step's index.
            if let Some(call) = response
                .tool_calls
                .iter_mut()
                .rfind(|call| Some(call.id.as_str()) == id)
            {
                call.position = (0, index);
            }
        }
        _ => {}
    }
}

fn read_delta(index: u64, delta: &Value, response: &mut ParsedResponse) {
    if delta.kind() == "text" {
        response.add_text(0, delta.text("text"));
    } else if delta.enables("arguments") {
        response.add_arguments((0, index), &to_text(delta.at("arguments")));
    } else if delta.kind().ends_with("_result")
        && let Some(call) = response.tool_call_at((0, index))
    {
        call.result = Some(tool_result(delta).or_ok());
    }
}

/// Reads everything but the steps. Thoughts are billed as output, and tools' results as input.
fn read_state(interaction: &Value, response: &mut ParsedResponse) {
    let model = interaction
        .text("model")
        .or_else(|| interaction.text("agent"));
    response.identify(interaction.text("id"), model);

    let usage = interaction.at("usage");
    let count = |kind: &str| usage.count(&format!("total_{kind}_tokens"));
    response.count_tokens(TokenUsage {
        input: sum([count("input"), count("tool_use")]),
        output: sum([count("output"), count("thought")]),
        provider_cached: count("cached"),
        reasoning: count("thought"),
        ..TokenUsage::default()
    });
    response.billing.read_figures(usage);
    response.billing.set_tier(interaction.text("service_tier"));

    if let Some(status) = interaction.text("status")
        && !matches!(status, "in_progress" | "queued")
    {
        response.update_choice(0, Some(status));
        response.is_complete = true;
    }
}

fn tool_call(step: &Value) -> ToolCall {
    let name = step
        .text("name")
        .or_else(|| step.kind().strip_suffix("_call"));
    // A stream starts with an empty object, and sends the arguments later.
    let arguments = match step.at("arguments") {
        Value::Object(members) if members.is_empty() => &Value::Null,
        arguments => arguments,
    };
    ToolCall::new(step.text("id"), name, arguments)
}

fn tool_result(step: &Value) -> ToolResult {
    let result = ToolResult::new(step.at("result"), step.enables("is_error"));
    if step.at("is_error") == false {
        result.or_ok()
    } else {
        result
    }
}
