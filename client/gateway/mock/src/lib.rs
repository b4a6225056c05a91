//! A mock of the `OpenAI` chat completions API that replays recorded responses, so that the gateway
//! can be tried without a network, an API key or a GPU.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use serde_json::{Value, json};
use sha3::{Digest as _, Sha3_256};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;

/// The delay between the words of a stream, typical of a small model.
const WORD_DELAY: Duration = Duration::from_millis(30);

/// One recorded response.
#[derive(Clone, Debug)]
pub struct MockResponse {
    /// The prompt that produced it.
    pub prompt: String,
    /// The text of the response.
    pub output: String,
    /// The name of the model.
    pub model: String,
    /// The delay before a non-streamed response.
    pub latency: Duration,
    /// The input and output token counts.
    pub tokens: (u64, u64),
}

/// Serves `POST /v1/chat/completions` and `GET /v1/models` until the future is dropped.
///
/// A known prompt gets its recorded response. Any other prompt gets one chosen by its digest.
///
/// # Errors
/// Returns an error if `address` cannot be bound.
pub async fn serve(address: SocketAddr, responses: Vec<MockResponse>) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    let app = Router::new()
        .route("/v1/chat/completions", post(chat_completions))
        .route("/v1/models", get(models))
        .with_state(Arc::new(responses));
    candor_runtime::server::serve(listener, None, app, std::future::pending()).await;
    Ok(())
}

type Responses = State<Arc<Vec<MockResponse>>>;

async fn models(State(responses): Responses) -> Response {
    let mut names: Vec<&str> = responses
        .iter()
        .map(|response| response.model.as_str())
        .collect();
    names.sort_unstable();
    names.dedup();

    let models = names
        .iter()
        .map(|name| json!({ "id": name, "object": "model" }));
    json_response(&json!({ "object": "list", "data": models.collect::<Vec<_>>() }))
}

async fn chat_completions(State(responses): Responses, body: Bytes) -> Response {
    let request: Value = serde_json::from_slice(&body).unwrap_or_default();
    let messages = request.get("messages").and_then(Value::as_array);
    let prompt = messages.and_then(|messages| messages.last()?.get("content")?.as_str());
    let Some(prompt) = prompt else {
        let error = json!({ "error": { "message": "`messages` must end with a message whose `content` is a string" } });
        return (StatusCode::BAD_REQUEST, json_response(&error)).into_response();
    };

    // The digest, read as one big-endian number, modulo the number of responses.
    let digest = Sha3_256::digest(prompt.as_bytes());
    let fallback_index = digest.iter().fold(0, |sum, byte| {
        (sum * 256 + usize::from(*byte)) % responses.len().max(1)
    });
    let exact = responses
        .iter()
        .find(|candidate| candidate.prompt == prompt);
    let Some(response) = exact.or_else(|| responses.get(fallback_index)) else {
        return StatusCode::NOT_FOUND.into_response();
    };

    let (input, output) = response.tokens;
    let usage = json!({ "prompt_tokens": input, "completion_tokens": output, "total_tokens": input + output });
    let id = format!("chatcmpl-{:016x}", rand::random::<u64>());
    let completion = |object: &str, choice: Value| json!({ "id": id, "object": object, "created": 0, "model": response.model, "choices": [choice] });

    if request.get("stream") != Some(&Value::Bool(true)) {
        if !response.latency.is_zero() {
            tokio::time::sleep(response.latency).await;
        }

        let message = json!({ "role": "assistant", "content": response.output });
        let choice = json!({ "index": 0, "message": message, "finish_reason": "stop" });
        return json_response(&with_field(
            completion("chat.completion", choice),
            "usage",
            usage,
        ));
    }

    let event = |delta: Value, reason: Option<&str>| {
        let choice = json!({ "index": 0, "delta": delta, "finish_reason": reason });
        format!("data: {}\n\n", completion("chat.completion.chunk", choice))
    };

    let words = response.output.split_inclusive(' ');
    let mut events: Vec<String> = words
        .map(|word| event(json!({ "content": word }), None))
        .collect();
    events.push(event(json!({}), Some("stop")));

    if request.pointer("/stream_options/include_usage") == Some(&Value::Bool(true)) {
        let usage_chunk = completion("chat.completion.chunk", Value::Null);
        let usage_chunk = with_field(
            with_field(usage_chunk, "choices", json!([])),
            "usage",
            usage,
        );
        events.push(format!("data: {usage_chunk}\n\n"));
    }

    events.push("data: [DONE]\n\n".to_owned());
    let events = tokio_stream::iter(events.into_iter().map(Ok::<_, io::Error>));
    let events = events.throttle(WORD_DELAY);
    let content_type = [(header::CONTENT_TYPE, "text/event-stream")];
    (content_type, Body::from_stream(events)).into_response()
}

fn with_field(mut object: Value, name: &str, value: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(name.to_owned(), value);
    }
    object
}

fn json_response(value: &Value) -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        value.to_string(),
    )
        .into_response()
}
