//! Gemini's Interactions API, and its Decisions API, which counts tokens in the same way.
//!
//! Responses are not cached, because Google stores interactions for later requests to continue.

use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::deltas::{Change, Format, ItemEvent};
use candor_records::transcript::wire::message::{Call, Reply};
use serde_json::{Value, json};

use super::fields::{Fields as _, sum};
use super::history::History;
use super::provider::RequestFacts;
use super::response::{CONTENT_FILTER, Output, ParsedResponse};
use super::tools::{ToolCall, ToolResult};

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
                let reply = Reply::read(step);
                history.add_result(reply.id, reply.name, reply.into());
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
    if let Some(event) = ItemEvent::read(Format::Interactions, event) {
        response.add_item_event(event, read_step);
        if let Change::Append(delta) = event.change
            && delta.value.kind().ends_with("_result")
            && let Some(call) = response.tool_call_at((0, event.index))
        {
            call.result = Some(ToolResult::from(Reply::read(delta.value)).or_ok());
        }
        return;
    }

    let interaction = event.at("interaction");
    match event.text("event_type").unwrap_or_default() {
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
            response.add_tool_result(id, Reply::read(step).into());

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
    let call = Call::read(step).without_placeholder();
    let name = call.name.or_else(|| step.kind().strip_suffix("_call"));
    ToolCall::new(call.id, name, call.arguments)
}
