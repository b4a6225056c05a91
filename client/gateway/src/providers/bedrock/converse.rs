//! The format of Converse, which Amazon's own models also use with `InvokeModel`.

use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::deltas::{Format, ItemEvent};
use candor_records::transcript::wire::message::ToolPart;
use serde_json::Value;

use crate::providers::fields::{Fields as _, sum};
use crate::providers::response::ParsedResponse;
use crate::providers::tools::ToolCall;

pub(super) fn read_body(body: &Value, response: &mut ParsedResponse) {
    for (index, block) in (0..).zip(body.at("output").at("message").list("content")) {
        read_block(index, block, response);
    }
    read_metadata(body, response);
    response.update_choice(0, body.text("stopReason"));
    response.is_complete = response.has_finish_reasons();
}

pub(super) fn read_event(event: &Value, response: &mut ParsedResponse) {
    if let Some(event) = ItemEvent::read(Format::Converse, event) {
        response.add_item_event(event, read_block);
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
    for (name, value) in block.as_object().into_iter().flatten() {
        match ToolPart::from_member(name, value) {
            Some(ToolPart::Call(call)) => {
                response.add_tool_call(ToolCall::from(call).at_position((0, index)));
            }
            Some(ToolPart::Reply(reply)) => response.add_tool_result(reply.id, reply.into()),
            None => {}
        }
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
