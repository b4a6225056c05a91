//! Ollama's native API. Its `/v1` routes are `OpenAI`'s.

use axum::http::{HeaderMap, StatusCode};
use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::message::{Call, listed_calls};
use serde_json::{Value, json};

use super::endpoint::{Endpoint, Operation};
use super::fields::{Fields as _, has_only};
use super::history::History;
use super::openai::OpenAi;
use super::provider::{Provider, RequestFacts, ResponseFormat};
use super::repeatable::{
    NOT_UNDERSTOOD, check_parts, check_settings, is_greedy, is_seeded, require,
};
use super::response::{Output, ParsedResponse};
use super::tools::ToolCall;

/// The members that the message of a cacheable response may have.
const HARMLESS_MEMBERS: [&str; 4] = ["content", "role", "thinking", "tool_calls"];

pub(super) struct Ollama;

impl Provider for Ollama {
    fn detect(&self, endpoint: &Endpoint<'_>, _: &HeaderMap) -> Option<Operation> {
        Some(match endpoint.segments.as_slice() {
            ["api", "chat"] => Operation::Chat,
            ["api", "generate"] => Operation::Completions,
            ["api", "embed" | "embeddings"] => Operation::Embeddings,
            [
                "api",
                "blobs" | "copy" | "create" | "delete" | "ps" | "pull" | "push" | "show" | "tags"
                | "version",
                ..,
            ] => Operation::Auxiliary,
            _ => return None,
        })
    }

    fn error_body(&self, _: StatusCode, code: &str, message: &str) -> Value {
        json!({ "error": format!("{message} ({code})") })
    }

    fn error_event(&self, body: &Value) -> Vec<u8> {
        format!("{body}\n").into_bytes()
    }

    fn read_request(&self, operation: Operation, _: &Endpoint<'_>, body: &Value) -> RequestFacts {
        let is_stream = operation != Operation::Embeddings && body.at("stream") != false;
        // A request without a prompt loads or unloads the model.
        let has_prompt = ["messages", "prompt", "input"]
            .iter()
            .any(|name| body.has(name));
        let cacheable = require(has_prompt, NOT_UNDERSTOOD)
            .and_then(|()| check_settings(body))
            .and_then(|()| check_parts(body.list("messages"), &[]));

        RequestFacts {
            format: if is_stream {
                ResponseFormat::JsonLines
            } else {
                ResponseFormat::Json
            },
            // Ollama ignores sampling settings outside `options`.
            is_deterministic: is_greedy(body.at("options")) || is_seeded(body.at("options")),
            bypass_reason: cacheable.err(),
            history: history(body.list("messages")),
            ..RequestFacts::default()
        }
    }

    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse) {
        match operation {
            Operation::Chat | Operation::Completions => read_generation(body, response),
            // Open WebUI serves `OpenAI`'s format under the same path.
            Operation::Embeddings if !body.has("data") => {
                read_common(body, response);
                response.is_complete = body.has("embeddings") || body.has("embedding");
                response.add_output(Output::Harmless);
            }
            _ => OpenAi.read_body(operation, body, response),
        }
    }

    fn read_event(&self, operation: Operation, event: &Value, response: &mut ParsedResponse) {
        self.read_body(operation, event, response);
    }
}

fn history(messages: &[Value]) -> History {
    let mut history = History::default();
    history.add_messages(messages, tool_call);
    history
}

/// Reads a call without its ID. Newer servers send one, but the Python SDK drops it.
fn tool_call(call: Call<'_>) -> ToolCall {
    ToolCall::new(None, call.name, call.arguments)
}

/// Reads the response of `/api/chat` or `/api/generate`, or one line of it.
fn read_generation(body: &Value, response: &mut ParsedResponse) {
    read_common(body, response);

    let message = body.at("message");
    response.expect_known(has_only(message, &HARMLESS_MEMBERS) && !body.has("image"));
    response.add_text(0, message.text("content").or_else(|| body.text("response")));
    for tool in listed_calls(message).chain(listed_calls(body)) {
        response.add_tool_call(tool_call(tool));
    }

    if body.at("done") == true {
        response.update_choice(0, body.text("done_reason"));
        response.is_complete = true;
        response.end();
    }
}

fn read_common(body: &Value, response: &mut ParsedResponse) {
    response.identify(None, body.text("model"));
    response.count_tokens(TokenUsage {
        input: body.count("prompt_eval_count"),
        output: body.count("eval_count"),
        provider_cached: body.count("prompt_eval_cached_count"),
        ..TokenUsage::default()
    });
}
