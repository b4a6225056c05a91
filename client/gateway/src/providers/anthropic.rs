//! Anthropic's Messages API, also as Vertex AI serves it.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, HeaderName, StatusCode};
use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::deltas::{Format, ItemEvent};
use candor_records::transcript::wire::message::{Call, Reply};
use serde_json::{Value, json};

use super::endpoint::{Endpoint, Operation};
use super::fields::{Fields as _, record_name, sum};
use super::history::History;
use super::openai::{self, OpenAi};
use super::provider::{Provider, RequestFacts, ResponseFormat, bearer, error_type};
use super::repeatable::{check_parts, check_settings, is_greedy};
use super::response::{Output, ParsedResponse, Progress, Share};
use super::tools::ToolCall;

/// The types of content blocks that a cacheable request may have.
const INPUT_BLOCKS: [&str; 8] = [
    "document",
    "image",
    "redacted_thinking",
    "search_result",
    "text",
    "thinking",
    "tool_result",
    "tool_use",
];

/// The most models in one record, so that it stays within the ledger's limit.
const MODELS_MAX: usize = 16;

pub(super) struct Anthropic;

impl Provider for Anthropic {
    fn detect(&self, endpoint: &Endpoint<'_>, headers: &HeaderMap) -> Option<Operation> {
        if let Some(model) = self.model_in_path(endpoint) {
            return Some(match model {
                "count-tokens" => Operation::Auxiliary,
                _ => Operation::Messages,
            });
        }

        let has_header = headers.contains_key("anthropic-version");
        match endpoint.resource() {
            ["messages"] => Some(Operation::Messages),
            ["messages", ..] => Some(endpoint.unparsed_operation()),
            _ if has_header && openai::operation(endpoint).is_none() => {
                Some(endpoint.unparsed_operation())
            }
            _ => None,
        }
    }

    fn key_header(&self, key: &str) -> (HeaderName, String) {
        // The OAuth access tokens of Anthropic and Google have these prefixes.
        if key.starts_with("sk-ant-oat") || key.starts_with("ya29.") {
            return bearer(key);
        }
        (HeaderName::from_static("x-api-key"), key.to_owned())
    }

    fn error_body(&self, status: StatusCode, code: &str, message: &str) -> Value {
        let message = format!("{message} ({code})");
        json!({ "type": "error", "error": { "type": error_type(status), "message": message } })
    }

    fn error_event(&self, body: &Value) -> Vec<u8> {
        format!("event: error\ndata: {body}\n\n").into_bytes()
    }

    fn model_in_path<'a>(&self, endpoint: &Endpoint<'a>) -> Option<&'a str> {
        let [.., "publishers", "anthropic", "models", last] = endpoint.segments.as_slice() else {
            return None;
        };
        let (model, method) = last.rsplit_once(':')?;
        matches!(method, "rawPredict" | "streamRawPredict").then_some(model)
    }

    fn read_request(&self, _: Operation, _: &Endpoint<'_>, body: &Value) -> RequestFacts {
        let messages = body.list("messages");
        let cacheable = check_settings(body).and_then(|()| check_parts(messages, &INPUT_BLOCKS));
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

    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse) {
        if operation != Operation::Messages {
            return OpenAi.read_body(operation, body, response);
        }
        read_message(body, response);
        response.is_complete = response.has_finish_reasons();
    }

    fn read_event(&self, operation: Operation, event: &Value, response: &mut ParsedResponse) {
        if operation != Operation::Messages {
            return;
        }

        if let Some(event) = ItemEvent::read(Format::Messages, event) {
            return response.add_item_event(event, read_block);
        }

        match event.kind() {
            "message_start" => {
                read_message(event.at("message"), response);
                if !response.has_finish_reasons() {
                    response.forget_output_tokens();
                }
            }
            "message_delta" => {
                read_usage(event.at("usage"), response);
                response.update_choice(0, event.at("delta").text("stop_reason"));
            }
            "message_stop" => {
                response.is_complete = response.has_finish_reasons();
                response.end();
            }
            _ => {}
        }
    }
}

fn history(body: &Value) -> History {
    let mut history = History::default();
    history.continues(body.at("thread").text("previous_message_id"));
    history.add_messages(body.list("messages"), |call| call.into());
    history
}

fn read_message(message: &Value, response: &mut ParsedResponse) {
    response.identify(message.text("id"), message.text("model"));
    read_usage(message.at("usage"), response);
    for (index, block) in (0..).zip(message.list("content")) {
        read_block(index, block, response);
    }
    response.update_choice(0, message.text("stop_reason"));
}

fn read_block(index: u64, block: &Value, response: &mut ParsedResponse) {
    match block.kind() {
        "text" => response.add_text(0, block.text("text")),
        "thinking" | "redacted_thinking" => {}
        // A stream starts under the requested model, and names here the one that takes over.
        "fallback" if response.progress != Progress::NotStreamed => {
            if response.shares.len() < MODELS_MAX {
                let model = response.model.clone();
                let tokens = TokenUsage::default();
                response.shares.push(Share { model, tokens });
            }
            response.identify(None, block.at("to").text("model"));
            response.add_output(Output::Unknown);
        }
        _ if block.has("tool_use_id") => {
            let reply = Reply::read(block);
            response.add_tool_result(reply.id, reply.into());
        }
        // Also `server_tool_use`, `mcp_tool_use`, and new types of the same shape.
        kind if kind.ends_with("tool_use") || block.enables("input") => {
            let call = ToolCall::from(Call::read(block).without_placeholder());
            response.add_tool_call(call.at_position((0, index)));
        }
        _ => response.add_output(Output::Unknown),
    }
}

/// Reads a `usage` object, whose `input_tokens` exclude the tokens read from or written to the
/// cache. A later event may repeat only some of the counts.
fn read_usage(usage: &Value, response: &mut ParsedResponse) {
    // If the provider sampled several times, as for a compaction, the totals omit some of that.
    let steps = match usage.list("iterations") {
        [] => std::slice::from_ref(usage),
        steps => steps,
    };
    response.billing.read_figures(usage);

    // The fast mode has a price of its own, whatever the tier.
    let speed = usage.text("speed").filter(|speed| *speed != "standard");
    response
        .billing
        .set_tier(speed.or(usage.text("service_tier")));
    let region = usage.text("inference_geo");
    response
        .billing
        .set_region(region.filter(|region| *region != "not_available"));

    let mut tokens = count_steps(&Vec::from_iter(steps), response.tokens);
    tokens.reasoning = usage.at("output_tokens_details").count("thinking_tokens");
    response.count_tokens(tokens);
    read_shares(usage.list("iterations"), response);
}

/// Divides the steps among the model that ended the response, those that it replaced, and advisors.
fn read_shares(steps: &[Value], response: &mut ParsedResponse) {
    if steps.is_empty() {
        return;
    }
    let fallback = steps.iter().rfind(|step| step.kind() == "fallback_message");
    response.identify(None, fallback.and_then(|step| step.text("model")));

    let mut by_model = BTreeMap::<_, Vec<_>>::new();
    for step in steps {
        let can_differ = fallback.is_some() || step.kind() != "message";
        let named = step.text("model").and_then(record_name);
        let model = named.filter(|name| can_differ && Some(name) != response.model.as_ref());
        if by_model.len() < MODELS_MAX || by_model.contains_key(&model) {
            by_model.entry(model).or_default().push(step);
        } else {
            response.add_gap();
        }
    }

    let share = |(model, steps): (_, Vec<_>)| Share {
        model,
        tokens: count_steps(&steps, TokenUsage::default()),
    };
    response.shares = by_model.into_iter().map(share).collect();
}

/// Adds up the tokens of some steps. A count that none of them has stays as it is in `old`.
fn count_steps(steps: &[&Value], old: TokenUsage) -> TokenUsage {
    let total = |name: &str| sum(steps.iter().map(|step| step.count(name)));
    let hourly = |step: &&Value| step.at("cache_creation").count("ephemeral_1h_input_tokens");

    let old_cached = sum([old.provider_cached, old.cache_written]).unwrap_or(0);
    let uncached =
        total("input_tokens").or(old.input.map(|input| input.saturating_sub(old_cached)));
    let read = total("cache_read_input_tokens").or(old.provider_cached);
    let written = total("cache_creation_input_tokens").or(old.cache_written);
    TokenUsage {
        input: sum([uncached, read, written]),
        output: total("output_tokens"),
        provider_cached: read,
        cache_written: written,
        cache_written_1h: sum(steps.iter().map(hourly)).filter(|count| *count > 0),
        reasoning: None,
    }
}
