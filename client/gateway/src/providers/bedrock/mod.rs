//! Amazon Bedrock: Converse, and `InvokeModel` with the formats of the model families.
//!
//! Responses are not cached: a guardrail or a managed prompt can change without the request.

mod converse;

use axum::http::{HeaderMap, StatusCode};
use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::frames::{self, EventMessage};
use serde_json::{Value, json};

use super::anthropic::Anthropic;
use super::endpoint::{Endpoint, Operation};
use super::fields::{Fields as _, sum};
use super::history::History;
use super::openai::OpenAi;
use super::provider::{Provider, RequestFacts};
use super::repeatable::NOT_UNDERSTOOD;
use super::response::{CONTENT_FILTER, ParsedResponse};

/// The members in which the model families that have no parser here return their output.
const OUTPUTS: [&str; 5] = [
    "artifacts",
    "embedding",
    "embeddings",
    "embeddingsByType",
    "images",
];

pub(super) struct Bedrock;

impl Provider for Bedrock {
    fn detect(&self, endpoint: &Endpoint<'_>, _: &HeaderMap) -> Option<Operation> {
        Some(match endpoint.segments.as_slice() {
            ["model", _, "converse" | "converse-stream"] => Operation::Converse,
            ["model", _, "invoke" | "invoke-with-response-stream"] => Operation::Invoke,
            ["model", _, "count-tokens"]
            | ["guardrail", _, "version", _, "apply"]
            | ["inference-profiles", _] => Operation::Auxiliary,
            ["async-invoke" | "guardrail", ..] => Operation::Unknown,
            _ => return None,
        })
    }

    fn error_body(&self, status: StatusCode, code: &str, message: &str) -> Value {
        let kind = match status.as_u16() {
            401 | 403 => "AccessDeniedException",
            404 => "ResourceNotFoundException",
            400..=499 => "ValidationException",
            503 => "ServiceUnavailableException",
            _ => "InternalServerException",
        };
        json!({ "__type": kind, "message": format!("{message} ({code})") })
    }

    fn error_event(&self, body: &Value) -> Vec<u8> {
        let headers = [
            (":message-type", "exception"),
            (":exception-type", "modelStreamErrorException"),
            (":content-type", "application/json"),
        ];
        frames::encode(&headers, body.to_string().as_bytes())
    }

    fn model_in_path<'a>(&self, endpoint: &Endpoint<'a>) -> Option<&'a str> {
        match endpoint.segments.as_slice() {
            ["model", model, _] => Some(model),
            _ => None,
        }
    }

    fn read_request(&self, _: Operation, endpoint: &Endpoint<'_>, body: &Value) -> RequestFacts {
        let history = if body.has("anthropic_version") {
            let facts = Anthropic.read_request(Operation::Messages, endpoint, body);
            facts.history
        } else {
            History::from_messages(body.list("messages"))
        };
        RequestFacts {
            bypass_reason: Some(NOT_UNDERSTOOD),
            history,
            ..RequestFacts::default()
        }
    }

    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse) {
        match operation {
            Operation::Auxiliary | Operation::Unknown => response.is_complete = true,
            _ if body.has("stopReason") => converse::read_body(body, response),
            _ if body.kind() == "message" => {
                Anthropic.read_body(Operation::Messages, body, response);
            }
            _ if body.has("choices") => OpenAi.read_body(Operation::Chat, body, response),
            _ => {
                read_other_family(body, response);
                response.is_complete =
                    response.has_finish_reasons() || OUTPUTS.iter().any(|name| body.has(name));
            }
        }
        read_guardrail(body, response);
    }

    fn read_headers(&self, headers: &HeaderMap, response: &mut ParsedResponse) {
        let header = |name: &str| headers.get(name)?.to_str().ok();
        if let Some(error) = header("x-amzn-errortype") {
            response.name_error(error.split(':').next().unwrap_or(error));
        }

        let tier = header("x-amzn-bedrock-service-tier");
        response.billing.set_tier(tier);

        let count = |kind: &str| {
            let count = header(&format!("x-amzn-bedrock-{kind}-token-count"))?;
            count.parse::<u32>().ok().map(u64::from)
        };
        let billed = BilledTokens {
            input: count("input"),
            cache_read: count("cache-read-input"),
            cache_write: count("cache-write-input"),
            output: count("output"),
        };
        count_billed(&billed, response);
    }

    /// Reads an event of Converse, as `{NAME: PAYLOAD}`, or a model's own chunk.
    fn read_event(&self, _: Operation, event: &Value, response: &mut ParsedResponse) {
        if !event.kind().is_empty() {
            Anthropic.read_event(Operation::Messages, event, response);
        } else if event.has("choices") {
            OpenAi.read_event(Operation::Chat, event, response);
        } else {
            converse::read_event(event, response);
            read_other_family(event, response);
        }

        read_guardrail(event, response);

        // Bedrock adds these to the last chunk of every model.
        let metrics = event.at("amazon-bedrock-invocationMetrics");
        if metrics.is_object() {
            let billed = BilledTokens {
                input: metrics.count("inputTokenCount"),
                cache_read: metrics.count("cacheReadInputTokenCount"),
                cache_write: metrics.count("cacheWriteInputTokenCount"),
                output: metrics.count("outputTokenCount"),
            };
            count_billed(&billed, response);
            response.is_complete = true;
            response.end();
        }
    }
}

/// Returns the event in a stream's message, or notes why it has none.
pub(super) fn open_message(bytes: &[u8], response: &mut ParsedResponse) -> Option<Value> {
    let Some(message) = EventMessage::parse(bytes) else {
        response.add_gap();
        return None;
    };
    if message.header(":message-type") != Some("event") {
        let kind = message.header(":exception-type");
        response.fail_with(&json!({ "code": kind.or(message.header(":error-code")) }));
        response.end();
        return None;
    }

    let event = message.event();
    if event.is_none() {
        response.fail("invalid_json");
    }
    event
}

/// Reads the text and finish reasons of Llama, Mistral, Titan and Cohere, in a body or a chunk.
fn read_other_family(body: &Value, response: &mut ParsedResponse) {
    let items = match body.first_non_null(&["generations", "outputs", "results"]) {
        Some(Value::Array(items)) => items.as_slice(),
        _ => std::slice::from_ref(body),
    };

    for (index, item) in (0..).zip(items) {
        let text = |names: &[&str]| item.first_non_null(names).and_then(Value::as_str);
        if let Some(text) = text(&["generation", "outputText", "text"]) {
            response.add_text(index, Some(text));
        }
        if let Some(reason) = text(&["completionReason", "finish_reason", "stop_reason"]) {
            response.update_choice(index, Some(reason));
        }
    }
}

fn read_guardrail(body: &Value, response: &mut ParsedResponse) {
    // `ApplyGuardrail` has the second form.
    if body.text("amazon-bedrock-guardrailAction") == Some("INTERVENED")
        || body.text("action") == Some("GUARDRAIL_INTERVENED")
    {
        response.fail(CONTENT_FILTER);
    }
}

/// Bedrock's own token counts, which it adds to the response of any model.
struct BilledTokens {
    /// Excludes the cached tokens.
    input: Option<u64>,
    cache_read: Option<u64>,
    cache_write: Option<u64>,
    output: Option<u64>,
}

/// Uses Bedrock's counts where the model reported none, and the larger count of output tokens.
fn count_billed(billed: &BilledTokens, response: &mut ParsedResponse) {
    let from_model = response.tokens;
    response.count_tokens(TokenUsage {
        input: from_model
            .input
            .or(sum([billed.input, billed.cache_read, billed.cache_write])),
        output: from_model.output.max(billed.output),
        provider_cached: from_model.provider_cached.or(billed.cache_read),
        cache_written: from_model.cache_written.or(billed.cache_write),
        ..TokenUsage::default()
    });
}
