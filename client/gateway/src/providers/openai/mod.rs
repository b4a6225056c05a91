//! `OpenAI`'s API, which llama.cpp, vLLM, `LiteLLM`, `OpenRouter` and many others also serve.

mod chat;
mod responses;

use axum::http::{HeaderMap, StatusCode};
use candor_records::record::usage::TokenUsage;
use serde_json::{Value, json};

use super::endpoint::{Endpoint, Operation};
use super::fields::{Fields as _, record_name};
use super::provider::{Provider, RequestFacts, error_type};
use super::repeatable::NOT_UNDERSTOOD;
use super::response::{CONTENT_FILTER, Output, ParsedResponse};

pub(super) struct OpenAi;

impl Provider for OpenAi {
    fn detect(&self, endpoint: &Endpoint<'_>, _: &HeaderMap) -> Option<Operation> {
        operation(endpoint)
    }

    fn error_body(&self, status: StatusCode, code: &str, message: &str) -> Value {
        let kind = error_type(status);
        json!({ "error": { "message": message, "type": kind, "param": null, "code": code } })
    }

    fn error_event(&self, body: &Value) -> Vec<u8> {
        format!("data: {body}\n\n").into_bytes()
    }

    fn read_request(&self, operation: Operation, _: &Endpoint<'_>, body: &Value) -> RequestFacts {
        match operation {
            Operation::Responses => responses::read_request(body),
            Operation::Compact => RequestFacts {
                bypass_reason: Some(NOT_UNDERSTOOD),
                ..responses::read_request(body)
            },
            // Its input is material to judge, and no conversation that it continues.
            Operation::Decisions => RequestFacts::not_understood(),
            _ => chat::read_request(operation, body),
        }
    }

    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse) {
        match operation {
            Operation::Chat | Operation::Completions => chat::read(body, response),
            Operation::Responses => responses::read_body(body, response),
            // Its output repeats earlier items, so no tool call in it is new.
            Operation::Compact => {
                read_common(body, response);
                response.is_complete = body.has("output");
            }
            Operation::Decisions => {
                read_common(body, response);
                response.is_complete = body.has("answers");
                if body
                    .list("answers")
                    .iter()
                    .any(|answer| answer.kind() == "refusal")
                {
                    response.fail(CONTENT_FILTER);
                }
            }
            Operation::Embeddings => {
                read_common(body, response);
                let vectors = body.list("data");
                response.is_complete =
                    !vectors.is_empty() && vectors.iter().all(|item| item.has("embedding"));
                response.add_output(Output::Harmless);
            }
            Operation::Images => {
                read_common(body, response);
                response.is_complete = body.has("data");
            }
            Operation::Transcriptions => {
                read_common(body, response);
                response.is_complete = body.at("text").is_string();
            }
            // The `id` and `usage` of a stored object belong to the call that created it.
            Operation::Auxiliary => response.is_complete = true,
            _ => {
                read_common(body, response);
                response.is_complete = true;
            }
        }
    }

    fn read_event(&self, operation: Operation, event: &Value, response: &mut ParsedResponse) {
        match operation {
            Operation::Chat | Operation::Completions => chat::read(event, response),
            Operation::Responses => responses::read_event(event, response),
            // vLLM streams a transcription like a chat completion.
            Operation::Transcriptions if event.has("choices") => chat::read(event, response),
            Operation::Images | Operation::Speech | Operation::Transcriptions => {
                read_media_event(event, response);
            }
            Operation::Auxiliary => {}
            _ => read_common(event, response),
        }
    }
}

/// Recognises the endpoints that run a model.
pub(super) fn operation(endpoint: &Endpoint<'_>) -> Option<Operation> {
    Some(match endpoint.resource() {
        // vLLM answers a batch of conversations with one choice for each.
        [.., "chat", "completions"] | [.., "chat", "completions", "batch"] => Operation::Chat,
        ["decisions"] => Operation::Decisions,
        ["completions"] => Operation::Completions,
        ["embeddings"] | ["models", "embeddings"] => Operation::Embeddings,
        ["responses"] => Operation::Responses,
        ["responses", "compact"] => Operation::Compact,
        ["images", "generations" | "edits" | "variations"] => Operation::Images,
        ["audio", "speech"] => Operation::Speech,
        ["audio", "transcriptions" | "translations"] => Operation::Transcriptions,
        _ => return None,
    })
}

fn read_media_event(event: &Value, response: &mut ParsedResponse) {
    read_common(event, response);
    match event.kind() {
        "transcript.text.delta" => response.add_text(0, event.text("delta")),
        "image_edit.completed"
        | "image_generation.completed"
        | "speech.audio.done"
        | "transcript.text.done" => {
            response.is_complete = true;
            response.end();
        }
        _ => {}
    }
}

/// Reads the members that the responses of all operations share.
fn read_common(body: &Value, response: &mut ParsedResponse) {
    response.identify(body.text("id"), body.text("model"));
    if response.system_fingerprint.is_none() {
        response.system_fingerprint = body.text("system_fingerprint").and_then(record_name);
    }

    if body.at("usage").is_object() {
        response.count_tokens(tokens(body.at("usage")));
        response.billing.read_figures(body.at("usage"));
    }
    response.billing.set_tier(body.text("service_tier"));

    // A retry may get the verdict that this response lacks.
    let has_failed = |side| body.at("moderation").at(side).text("type") == Some("error");
    response.expect_known(!has_failed("input") && !has_failed("output"));
}

/// Reads a `usage` object. The input includes the cached tokens, even where `LiteLLM` repeats them
/// under Anthropic's names.
fn tokens(usage: &Value) -> TokenUsage {
    let either = |names: [&str; 2]| usage.first_non_null(&names).unwrap_or(&Value::Null);
    let input = either(["prompt_tokens_details", "input_tokens_details"]);
    let output = either(["completion_tokens_details", "output_tokens_details"]);

    TokenUsage {
        input: usage
            .count("prompt_tokens")
            .or_else(|| usage.count("input_tokens")),
        output: usage
            .count("completion_tokens")
            .or_else(|| usage.count("output_tokens")),
        provider_cached: input
            .count("cached_tokens")
            .or_else(|| usage.count("cache_read_input_tokens"))
            .or_else(|| usage.count("prompt_cache_hit_tokens")),
        cache_written: input
            .count("cache_write_tokens")
            .or_else(|| input.count("cache_creation_tokens"))
            .or_else(|| usage.count("cache_creation_input_tokens")),
        cache_written_1h: input
            .at("cache_creation_token_details")
            .count("ephemeral_1h_input_tokens"),
        reasoning: output
            .count("reasoning_tokens")
            .or_else(|| usage.count("reasoning_tokens")),
    }
    .reconciled(usage.count("total_tokens"))
}
