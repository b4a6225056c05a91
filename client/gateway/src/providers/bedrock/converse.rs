//! The format of Converse, which Amazon's own models also use with `InvokeModel`.

use serde_json::Value;

use crate::price::TokenUsage;
use crate::providers::fields::{Fields as _, sum};
use crate::providers::history::History;
use crate::providers::response::ParsedResponse;
use crate::providers::tools::{ToolCall, ToolResult};

pub(super) fn history(messages: &[Value]) -> History {
    let mut history = History::default();
    for message in messages {
        let blocks = message.list("content");
        if message.text("role") == Some("assistant") {
            history.add_answer(message.at("content"));
            let calls = blocks.iter().filter_map(|block| block.get("toolUse"));
            for call in calls.filter(|call| call.kind() != "server_tool_use") {
                let id = call.text("toolUseId");
                history.add_call(id, ToolCall::new(id, call.text("name"), call.at("input")));
            }
        } else {
            for reply in blocks.iter().filter_map(|block| block.get("toolResult")) {
                history.add_result(reply.text("toolUseId"), None, tool_result(reply));
            }
            history.add_input(message.at("content"));
        }
    }
    history
}

pub(super) fn read_body(body: &Value, response: &mut ParsedResponse) {
    for (index, block) in (0..).zip(body.at("output").at("message").list("content")) {
        read_block(index, block, response);
    }
    read_metadata(body, response);
    response.update_choice(0, body.text("stopReason"));
    response.is_complete = response.has_finish_reasons();
}

pub(super) fn read_event(event: &Value, response: &mut ParsedResponse) {
    let index = |payload: &Value| payload.count("contentBlockIndex").unwrap_or(0);
    if let Some(payload) = event.get("contentBlockStart") {
        read_block(index(payload), payload.at("start"), response);
    }
    if let Some(payload) = event.get("contentBlockDelta") {
        let delta = payload.at("delta");
        match delta.at("toolUse").text("input") {
            Some(piece) => response.add_arguments((0, index(payload)), piece),
            None => response.add_text(0, delta.text("text")),
        }
    }

    if let Some(payload) = event.get("messageStop") {
        response.update_choice(0, payload.text("stopReason"));
        response.is_complete = response.has_finish_reasons();
        response.end();
    }

    // The metadata event follows the end of the message.
    if let Some(payload) = event.get("metadata") {
        read_metadata(payload, response);
    }
}

fn read_block(index: u64, block: &Value, response: &mut ParsedResponse) {
    response.add_text(0, block.text("text"));
    if let Some(call) = block.get("toolUse") {
        let call = ToolCall::new(call.text("toolUseId"), call.text("name"), call.at("input"));
        response.add_tool_call(call.at_position((0, index)));
    }
    if let Some(reply) = block.get("toolResult") {
        response.add_tool_result(reply.text("toolUseId"), tool_result(reply));
    }
}

fn tool_result(reply: &Value) -> ToolResult {
    // The status is optional, and some clients omit it for a failure too.
    let status = reply.text("status");
    let result = ToolResult::new(reply.at("content"), status == Some("error"));
    if status == Some("success") {
        result.or_ok()
    } else {
        result
    }
}

/// Reads the usage, whose `inputTokens` exclude the tokens read from or written to the cache.
fn read_metadata(body: &Value, response: &mut ParsedResponse) {
    let usage = body.at("usage");
    let cached = |kind: &str| {
        let tokens = usage.count(&format!("cache{kind}InputTokens"));
        tokens.or_else(|| usage.count(&format!("cache{kind}InputTokenCount")))
    };
    let hourly = usage
        .list("cacheDetails")
        .iter()
        .filter(|detail| detail.text("ttl") == Some("1h"));
    response.count_tokens(TokenUsage {
        input: sum([usage.count("inputTokens"), cached("Read"), cached("Write")]),
        output: usage.count("outputTokens"),
        provider_cached: cached("Read"),
        cache_written: cached("Write"),
        cache_written_1h: sum(hourly.map(|detail| detail.count("inputTokens"))),
        reasoning: None,
    });
    response.billing.read_figures(usage);

    let latency = body.at("performanceConfig").text("latency");
    let tier = latency.filter(|latency| *latency != "standard");
    response
        .billing
        .set_tier(tier.or(body.at("serviceTier").text("type")));

    // A prompt router names the model that it chose.
    let router = body.at("trace").at("promptRouter");
    response.identify(None, router.text("invokedModelId"));
}
