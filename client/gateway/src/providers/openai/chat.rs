//! Chat completions and text completions, and the requests for embeddings.

use candor_records::transcript::wire::events::continues_call;
use candor_records::transcript::wire::message::{Call, listed_calls};
use serde_json::Value;

use super::read_common;
use crate::providers::endpoint::Operation;
use crate::providers::fields::{Fields as _, has_only};
use crate::providers::history::History;
use crate::providers::provider::{RequestFacts, ResponseFormat};
use crate::providers::repeatable::{
    STORED, check_parts, check_settings, is_greedy, is_seeded, require,
};
use crate::providers::response::ParsedResponse;
use crate::providers::tools::ToolCall;

/// The types of message parts that a cacheable request may have.
const INPUT_PARTS: [&str; 6] = [
    "file",
    "image_url",
    "input_audio",
    "refusal",
    "text",
    "thinking",
];

/// The members that the message of a cacheable response may have: text, and reasoning under the
/// names that different servers use.
const HARMLESS_MEMBERS: [&str; 12] = [
    "channel",
    "content",
    "extra_content",
    "function_call",
    "index",
    "name",
    "reasoning",
    "reasoning_content",
    "reasoning_details",
    "role",
    "thinking_blocks",
    "tool_calls",
];

pub(super) fn read_request(operation: Operation, body: &Value) -> RequestFacts {
    let is_stream = body.enables("stream") && operation != Operation::Embeddings;
    let format = if !is_stream {
        ResponseFormat::Json
    } else if body.at("stream_options").enables("include_usage") {
        ResponseFormat::SseWithUsage
    } else {
        ResponseFormat::Sse
    };

    let cacheable = check_settings(body)
        .and_then(|()| require(!body.enables("store"), STORED))
        .and_then(|()| check_parts(body.list("messages"), &INPUT_PARTS))
        // Text and token IDs are the only known inputs of an embedding.
        .and_then(|()| match body.list("input") {
            parts if parts.iter().any(Value::is_object) => check_parts(parts, &[]),
            _ => Ok(()),
        });

    RequestFacts {
        format,
        accepts_usage_option: is_stream
            && body.at("stream") == true
            && body.at("stream_options").get("include_usage").is_none(),
        is_deterministic: is_greedy(body) || is_seeded(body),
        bypass_reason: cacheable.err(),
        history: History::from_messages(body.list("messages")),
    }
}

/// Reads a completion, or one chunk of it.
pub(super) fn read(body: &Value, response: &mut ParsedResponse) {
    read_common(body, response);
    // Models that always search the web list their sources here.
    response.expect_known(!body.has("citations") && !body.has("search_results"));

    for (position, choice) in (0..).zip(body.list("choices")) {
        let index = choice.count("index").unwrap_or(position);
        // `OpenRouter` reports a provider's error in the choice.
        if choice.has("error") {
            response.fail_with(choice.at("error"));
        }

        response.add_text(index, choice.text("text"));
        if choice.has("delta") {
            read_message(index, choice.at("delta"), response);
            for tool in listed_calls(choice.at("delta")) {
                read_tool_delta(index, tool, response);
            }
        } else {
            read_message(index, choice.at("message"), response);
            for tool in listed_calls(choice.at("message")) {
                response.add_tool_call(tool.into());
            }
        }

        // A spoken answer can end with its expiry in place of a finish reason.
        let has_spoken = choice.at("delta").at("audio").has("expires_at");
        let reason = choice.text("finish_reason");
        response.update_choice(index, reason.or(has_spoken.then_some("stop")));
    }

    // Some servers omit `[DONE]`, and clients treat such a stream as complete.
    response.is_complete = response.has_finish_reasons();
}

fn read_message(index: u64, message: &Value, response: &mut ParsedResponse) {
    response.expect_known(has_only(message, &HARMLESS_MEMBERS));
    response.add_text(index, message.text("content"));
    response.add_refusal(index, message.text("refusal"));
    for part in message.list("content") {
        response.expect_known(matches!(part.kind(), "text" | "thinking"));
        response.add_text(index, part.text("text"));
        response.add_refusal(index, part.text("refusal"));
    }
}

/// Merges a piece of a streamed call.
fn read_tool_delta(choice: u64, tool: Call<'_>, response: &mut ParsedResponse) {
    let position = (choice, tool.source.count("index").unwrap_or(0));
    let piece = ToolCall::from(tool).at_position(position);

    let is_continued = |call: &&mut ToolCall| {
        let call_id = call.has_own_id.then_some(call.id.as_str());
        let piece_id = piece.has_own_id.then_some(piece.id.as_str());
        continues_call(call_id, piece_id, !piece.name.is_empty())
    };
    let Some(call) = response.tool_call_at(position).filter(is_continued) else {
        return response.add_tool_call(piece);
    };

    if call.name.is_empty() {
        call.name = piece.name;
    }
    response.add_arguments(position, &piece.arguments);
}
