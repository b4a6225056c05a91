//! Google's Gemini API, also as Vertex AI serves it, and Mistral's models there.

use axum::http::{HeaderMap, HeaderName, StatusCode};
use candor_records::record::schema::Status;
use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::message::{Call, Reply};
use serde_json::{Value, json};

use super::endpoint::{Endpoint, Operation};
use super::fields::{Fields as _, has_only, is_blank, items, sum};
use super::history::History;
use super::interactions;
use super::openai::{self, OpenAi};
use super::provider::{Provider, RequestFacts, ResponseFormat, bearer};
use super::repeatable::{
    EXTERNAL_CONTENT, HOSTED_TOOLS, STORED_STATE, UNKNOWN_CONTENT, is_greedy, is_seeded, require,
};
use super::response::{CONTENT_FILTER, Output, ParsedResponse};
use super::tools::{ToolCall, ToolResult};

/// The members that the parts of a cacheable request may have.
const INPUT_MEMBERS: [&str; 8] = [
    "functionCall",
    "functionResponse",
    "inlineData",
    "mediaResolution",
    "text",
    "thought",
    "thoughtSignature",
    "videoMetadata",
];

/// The members that the parts of a cacheable response may have.
const HARMLESS_MEMBERS: [&str; 4] = ["functionCall", "text", "thought", "thoughtSignature"];

pub(super) struct Gemini;

impl Provider for Gemini {
    fn detect(&self, endpoint: &Endpoint<'_>, headers: &HeaderMap) -> Option<Operation> {
        if let Some((_, operation)) = model_and_operation(endpoint) {
            return Some(operation);
        }

        let has_version = endpoint
            .segments
            .iter()
            .any(|segment| matches!(*segment, "v1alpha" | "v1beta"));
        let is_google = has_version || headers.contains_key("x-goog-api-key");
        match endpoint.resource() {
            _ if endpoint.segments.contains(&"openai") => None,
            ["interactions"] => Some(Operation::Interactions),
            ["interactions", ..] => Some(endpoint.unparsed_operation()),
            ["decisions"] if is_google => Some(Operation::Decisions),
            _ if is_google && openai::operation(endpoint).is_none() => {
                Some(endpoint.unparsed_operation())
            }
            _ => None,
        }
    }

    fn key_header(&self, key: &str) -> (HeaderName, String) {
        // OAuth access tokens have this prefix.
        if key.starts_with("ya29.") {
            return bearer(key);
        }
        (HeaderName::from_static("x-goog-api-key"), key.to_owned())
    }

    fn error_body(&self, status: StatusCode, code: &str, message: &str) -> Value {
        let name = match status.as_u16() {
            401 => "UNAUTHENTICATED",
            403 => "PERMISSION_DENIED",
            404 => "NOT_FOUND",
            429 => "RESOURCE_EXHAUSTED",
            400..=499 => "INVALID_ARGUMENT",
            501 => "UNIMPLEMENTED",
            502 | 503 => "UNAVAILABLE",
            504 => "DEADLINE_EXCEEDED",
            _ => "INTERNAL",
        };
        let message = format!("{message} ({code})");
        json!({ "error": { "code": status.as_u16(), "message": message, "status": name } })
    }

    /// Gemini sends an error as bare JSON, even among server-sent events.
    fn error_event(&self, body: &Value) -> Vec<u8> {
        format!("{body}\n").into_bytes()
    }

    /// The Python SDK takes any line without `data:` for the start of an error.
    fn skips_comments(&self) -> bool {
        false
    }

    fn model_in_path<'a>(&self, endpoint: &Endpoint<'a>) -> Option<&'a str> {
        model_and_operation(endpoint).map(|(model, _)| model)
    }

    fn read_request(
        &self,
        operation: Operation,
        endpoint: &Endpoint<'_>,
        body: &Value,
    ) -> RequestFacts {
        match operation {
            // Mistral rejects options that it does not know, and always reports its tokens.
            Operation::Chat => {
                return RequestFacts {
                    accepts_usage_option: false,
                    ..OpenAi.read_request(operation, endpoint, body)
                };
            }
            Operation::Decisions => return RequestFacts::not_understood(),
            Operation::Interactions => return interactions::read_request(body),
            _ => {}
        }

        let settings = member(body, "generationConfig");
        RequestFacts {
            format: match endpoint.parameter("alt") {
                Some("sse") => ResponseFormat::Sse,
                _ if operation == Operation::StreamGenerateContent => ResponseFormat::JsonArray,
                _ => ResponseFormat::Json,
            },
            is_deterministic: is_greedy(settings) || is_seeded(settings),
            bypass_reason: check_cacheable(body).err(),
            history: History::from_messages(repeated(body, "contents")),
            ..RequestFacts::default()
        }
    }

    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse) {
        match operation {
            Operation::GenerateContent | Operation::StreamGenerateContent => {
                read_content(body, response);
            }
            Operation::Decisions => interactions::read_decision(body, response),
            Operation::Interactions => interactions::read_body(body, response),
            Operation::Embeddings if body.has("predictions") => read_predictions(body, response),
            Operation::Embeddings => {
                read_common(body, response);
                let mut vectors = repeated(body, "embedding")
                    .iter()
                    .chain(repeated(body, "embeddings"))
                    .peekable();
                response.is_complete =
                    vectors.peek().is_some() && vectors.all(|vector| vector.has("values"));
                response.add_output(Output::Harmless);
            }
            _ => OpenAi.read_body(operation, body, response),
        }
    }

    fn read_event(&self, operation: Operation, event: &Value, response: &mut ParsedResponse) {
        match operation {
            Operation::Interactions => interactions::read_event(event, response),
            _ => self.read_body(operation, event, response),
        }
    }
}

/// Parses a last segment such as `gemini-2.5-flash:generateContent`. Other providers have colons
/// in model names, so only known methods count.
fn model_and_operation<'a>(endpoint: &Endpoint<'a>) -> Option<(&'a str, Operation)> {
    let (model, method) = endpoint.segments.last()?.rsplit_once(':')?;
    let is_mistral_chat = endpoint.segments.contains(&"mistralai") && !model.contains("ocr");
    let operation = match method {
        "generateContent" => Operation::GenerateContent,
        "streamGenerateContent" => Operation::StreamGenerateContent,
        "embedContent" | "batchEmbedContents" => Operation::Embeddings,
        // Vertex AI serves all kinds of models under this method.
        "predict" if model.contains("embedding") => Operation::Embeddings,
        "rawPredict" | "streamRawPredict" if is_mistral_chat => Operation::Chat,
        "cancel" | "computeTokens" | "countTokens" => Operation::Auxiliary,
        "asyncBatchEmbedContent"
        | "batchGenerateContent"
        | "predict"
        | "predictLongRunning"
        | "rawPredict"
        | "streamRawPredict" => Operation::Unknown,
        _ => return None,
    };
    Some((model, operation))
}

/// Checks whether `key` is the camel-case `name`, or its snake-case form, which the API also takes.
fn is_named(key: &str, name: &str) -> bool {
    key.bytes()
        .filter(|byte| *byte != b'_')
        .map(|byte| byte.to_ascii_lowercase())
        .eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// Returns a member under either form of its name, or null.
fn member<'v>(object: &'v Value, name: &str) -> &'v Value {
    object
        .as_object()
        .into_iter()
        .flatten()
        .find(|(key, value)| is_named(key, name) && !value.is_null())
        .map_or(&Value::Null, |(_, value)| value)
}

/// Returns the items of a repeated member. The API takes a single item without the array too.
fn repeated<'v>(object: &'v Value, name: &str) -> &'v [Value] {
    items(member(object, name))
}

/// Checks that `object` sets only `known` members. An empty object counts, as in `googleSearch: {}`.
fn sets_only(object: &Value, known: &[&str]) -> bool {
    let mut members = object.as_object().into_iter().flatten();
    members.all(|(key, value)| value.is_null() || known.iter().any(|name| is_named(key, name)))
}

/// Checks that the response depends only on the request, or returns the reason to bypass the cache.
fn check_cacheable(body: &Value) -> Result<(), &'static str> {
    require(is_blank(member(body, "cachedContent")), STORED_STATE)?;

    let is_run_by_caller = |tool: &Value| sets_only(tool, &["functionDeclarations"]);
    require(
        repeated(body, "tools").iter().all(is_run_by_caller),
        HOSTED_TOOLS,
    )?;

    let is_text = |instance: &Value| sets_only(instance, &["content", "taskType", "title"]);
    require(body.list("instances").iter().all(is_text), UNKNOWN_CONTENT)?;

    let batch = repeated(body, "requests")
        .iter()
        .map(|request| request.at("content"));
    let single = [body.at("content"), member(body, "systemInstruction")];
    let mut contents = repeated(body, "contents").iter().chain(batch).chain(single);
    contents.try_for_each(check_content)
}

fn check_content(content: &Value) -> Result<(), &'static str> {
    repeated(content, "parts").iter().try_for_each(|part| {
        require(member(part, "fileData").is_null(), EXTERNAL_CONTENT)?;
        require(sets_only(part, &INPUT_MEMBERS), UNKNOWN_CONTENT)?;
        // A function's result can have parts of its own.
        check_content(member(part, "functionResponse"))
    })
}

/// Reads a response, or one chunk of it. A stream has no terminal event: it ends with the chunk in
/// which the last candidate finishes.
fn read_content(body: &Value, response: &mut ParsedResponse) {
    read_common(body, response);
    if let Some(reason) = body.at("promptFeedback").text("blockReason") {
        response.fail(CONTENT_FILTER);
        response.update_choice(0, Some(reason));
    }

    for (position, candidate) in (0..).zip(body.list("candidates")) {
        let index = candidate.count("index").unwrap_or(position);
        for part in candidate.at("content").list("parts") {
            read_part(index, part, response);
        }
        read_grounding(index, candidate, response);

        let reason = candidate.text("finishReason");
        response.update_choice(
            index,
            reason.filter(|reason| *reason != "FINISH_REASON_UNSPECIFIED"),
        );
    }

    response.is_complete = response.has_finish_reasons();
    if response.is_complete {
        response.end();
    }
}

fn read_part(index: u64, part: &Value, response: &mut ParsedResponse) {
    response.expect_known(has_only(part, &HARMLESS_MEMBERS));
    if !part.enables("thought") {
        response.add_text(index, part.text("text"));
    }

    for (key, value) in part.as_object().into_iter().flatten() {
        if !value.is_object() {
            continue;
        }

        let id = value.text("id");
        match key.as_str() {
            "functionCall" if value.has("name") => {
                let call = ToolCall::from(Call::read(value));
                response.add_tool_call(call.at_position((index, 0)));
                add_partial_arguments(index, value, response);
            }
            "functionCall" => add_partial_arguments(index, value, response),
            "executableCode" => {
                response.add_tool_call(ToolCall::new(id, Some("code_execution"), value.at("code")));
            }
            "codeExecutionResult" => {
                let is_error = value.text("outcome") != Some("OUTCOME_OK");
                response.add_tool_result(id, ToolResult::new(value.at("output"), is_error));
            }
            "toolResponse" => response.add_tool_result(id, Reply::read(value).into()),
            // `toolCall`, and new types that are named like it.
            _ if key.ends_with("Call") => {
                let name = value
                    .first_non_null(&["name", "toolName", "toolType"])
                    .and_then(Value::as_str);
                response.add_tool_call(ToolCall::new(id, name.or(Some(key)), value.at("args")));
            }
            _ => {}
        }
    }
}

/// Appends the argument fragments that Vertex AI streams on request, as they were sent.
fn add_partial_arguments(index: u64, call: &Value, response: &mut ParsedResponse) {
    for fragment in call.list("partialArgs") {
        response.add_arguments((index, 0), &fragment.to_string());
    }
}

/// Reads the searches and page fetches that Gemini reports as metadata instead of as parts.
fn read_grounding(index: u64, candidate: &Value, response: &mut ParsedResponse) {
    response.expect_known(!candidate.has("groundingMetadata"));

    let uses = [
        (
            "google_search",
            candidate.at("groundingMetadata").at("webSearchQueries"),
        ),
        (
            "url_context",
            candidate.at("urlContextMetadata").at("urlMetadata"),
        ),
    ];
    // Slot 0 is that of function calls. With a fixed slot, a later chunk replaces the same call.
    for (slot, (name, arguments)) in (1..).zip(uses) {
        if !is_blank(arguments) {
            let mut call = ToolCall::new(None, Some(name), arguments);
            call.result = Some(ToolResult::withheld(Status::Unknown));
            response.put_tool_call(call.at_position((index, slot)));
        }
    }
}

/// Reads embeddings in the format of Vertex AI.
fn read_predictions(body: &Value, response: &mut ParsedResponse) {
    let predictions = body.list("predictions");
    let tokens = |item: &Value| item.at("embeddings").at("statistics").count("token_count");
    response.count_tokens(TokenUsage {
        input: sum(predictions.iter().map(tokens)),
        ..TokenUsage::default()
    });
    response.billing.read_figures(body.at("metadata"));

    let has_vector = |item: &Value| {
        let others = ["imageEmbedding", "textEmbedding", "videoEmbeddings"];
        item.at("embeddings").has("values") || item.first_non_null(&others).is_some()
    };
    response.is_complete = !predictions.is_empty() && predictions.iter().all(has_vector);
    response.add_output(Output::Harmless);
}

/// Reads the ID, model and token counts. Gemini counts thinking apart from the output, and tool
/// results apart from the input, but bills them as such.
fn read_common(body: &Value, response: &mut ParsedResponse) {
    response.identify(body.text("responseId"), body.text("modelVersion"));

    let usage = body.at("usageMetadata");
    response.billing.read_figures(usage);
    let tier = usage.text("trafficType").or(usage.text("serviceTier"));
    response.billing.set_tier(tier);

    let count = |name: &str| usage.count(name);
    response.count_tokens(TokenUsage {
        input: sum([count("promptTokenCount"), count("toolUsePromptTokenCount")]),
        output: sum([count("candidatesTokenCount"), count("thoughtsTokenCount")]),
        provider_cached: count("cachedContentTokenCount"),
        reasoning: count("thoughtsTokenCount"),
        ..TokenUsage::default()
    });
}
