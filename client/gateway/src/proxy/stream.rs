//! Relays streamed responses chunk by chunk.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api_error::{ApiError, ErrorCode};
use crate::events::{Events, has_id};
use crate::gateway::Gateway;
use crate::providers::request::Api;
use crate::providers::response::{ParsedResponse, is_terminal_event, is_usage_only};
use crate::proxy::body::CapturedBody;
use crate::proxy::call::{Call, Outcome};
use crate::proxy::upstream::response_headers;

/// The interval between keep-alive comments on an idle stream. Load balancers close idle
/// connections.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The time allowed for the error event to reach the caller before the connection is aborted.
const ERROR_FLUSH_DELAY: Duration = Duration::from_millis(50);

/// The number of chunks buffered for a slow caller.
const BUFFERED_CHUNKS: usize = 64;

/// The channel to the caller. Send errors are ignored: the provider bills the call even if the
/// caller disconnects, so the response is still read and recorded.
type ChunkSender = mpsc::Sender<Result<Bytes, io::Error>>;

/// The state of a response that is being relayed.
struct Relay {
    api: Api,
    /// The event parser, or `None` if the response is not an event stream.
    events: Option<Events>,
    /// A copy of the bytes that the caller receives.
    body: CapturedBody,
    parsed: ParsedResponse,
    /// The terminal event and anything after it, held back until the call is in the journal.
    withheld: Vec<Bytes>,
    added_usage_option: bool,
    has_id: bool,
}

/// Starts relaying a response. `prefix` holds the bytes that were already read from it.
pub(crate) fn stream(
    gateway: Arc<Gateway>,
    call: Call,
    response: reqwest::Response,
    (media_type, prefix): (String, Vec<u8>),
) -> Response {
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let mut reply = (response.status(), response_headers(response.headers())).into_response();
    call.add_headers(reply.headers_mut(), None);
    *reply.body_mut() = Body::from_stream(ReceiverStream::new(receiver));
    let task =
        async move { relay_body(&gateway, call, response, (media_type, prefix), sender).await };
    tokio::spawn(task);
    reply
}

/// Relays the body and records the outcome.
///
/// The terminal event is held back until the call is in the journal. An interrupted response ends
/// with an error instead, so that the caller cannot mistake it for a complete one.
async fn relay_body(
    gateway: &Gateway,
    call: Call,
    mut response: reqwest::Response,
    (media_type, prefix): (String, Vec<u8>),
    sender: ChunkSender,
) {
    let (api, http_status) = (call.parsed.api, response.status().as_u16());
    let is_event_stream = media_type.starts_with("text/event-stream");
    let mut relay = Relay {
        api,
        events: is_event_stream.then(Events::default),
        body: CapturedBody::default(),
        parsed: ParsedResponse::default(),
        withheld: Vec::new(),
        added_usage_option: call.added_usage_option,
        has_id: false,
    };
    if !prefix.is_empty() {
        relay.push(prefix.into(), &sender).await;
    }
    let (mut first_byte, mut interruption) = (None, None);
    let mut last_read = Instant::now();
    loop {
        match tokio::time::timeout(KEEP_ALIVE_INTERVAL, response.chunk()).await {
            Ok(Ok(Some(chunk))) => {
                first_byte.get_or_insert_with(|| call.started.elapsed());
                last_read = Instant::now();
                relay.push(chunk, &sender).await;
            }
            Ok(Ok(None)) => break,
            Ok(Err(cause)) => {
                interruption = Some(cause.without_url().to_string());
                break;
            }
            Err(_) if last_read.elapsed() >= call.read_timeout => {
                interruption = Some("read timed out".to_owned());
                break;
            }
            Err(_) => relay.keep_alive(&sender).await,
        }
    }
    let has_ended = relay.finish(&sender).await;
    let is_complete = interruption.is_none() && (has_ended || http_status != 200);
    let withheld = std::mem::take(&mut relay.withheld);
    let outcome = Outcome {
        status: match http_status {
            _ if !is_complete => "incomplete",
            200..300 => "ok",
            _ => "error",
        },
        error_type: None,
        http_status: Some(http_status),
        first_byte,
        media_type,
        body: relay.body,
        parsed: relay.parsed,
        cached: None,
    };
    let recorded = gateway.end(&call, &outcome).await;
    let failure = match recorded {
        Err(api_error) => Some(api_error),
        Ok(()) if is_complete => None,
        Ok(()) => {
            let cause = interruption
                .unwrap_or_else(|| "the stream ended without a terminal event".to_owned());
            let message = format!("the upstream response was interrupted: {cause}");
            Some(ApiError::new(api, ErrorCode::UpstreamInterrupted, message))
        }
    };
    if let Some(api_error) = failure {
        if is_event_stream {
            let _ = sender.send(Ok(api_error.to_event().into())).await;
            // Otherwise the connection is aborted before the event is sent.
            tokio::time::sleep(ERROR_FLUSH_DELAY).await;
        }
        let _ = sender
            .send(Err(io::Error::other(api_error.code.as_str())))
            .await;
        return;
    }
    for chunk in withheld {
        let _ = sender.send(Ok(chunk)).await;
    }
    drop(sender);
    gateway.store(call, outcome).await;
}

impl Relay {
    /// Processes the next chunk and forwards the events that it completes.
    async fn push(&mut self, chunk: Bytes, sender: &ChunkSender) {
        let Some(events) = &mut self.events else {
            self.body.push(&chunk);
            let _ = sender.send(Ok(chunk)).await;
            return;
        };
        for event in events.take(&chunk) {
            self.parsed.merge_event(self.api, &event);
            if self.added_usage_option && is_usage_only(&event) {
                continue;
            }
            self.has_id |= has_id(&event);
            self.body.push(&event);
            if !self.withheld.is_empty() || is_terminal_event(self.api, &event) {
                self.withheld.push(event);
            } else {
                let _ = sender.send(Ok(event)).await;
            }
        }
    }

    /// Sends a keep-alive comment, unless the client could misread it.
    async fn keep_alive(&self, sender: &ChunkSender) {
        if self.events.is_some() && !self.has_id && self.withheld.is_empty() {
            let _ = sender.send(Ok(Bytes::from_static(b":\n\n"))).await;
        }
    }

    /// Processes the remaining bytes and returns whether the response ended properly.
    async fn finish(&mut self, sender: &ChunkSender) -> bool {
        let Some(events) = self.events.take() else {
            return true;
        };
        // Some servers close the connection without a blank line after the last event.
        let rest = events.rest();
        if !rest.is_empty() {
            self.parsed.merge_event(self.api, &rest);
            self.body.push(&rest);
            if self.withheld.is_empty() && !is_terminal_event(self.api, &rest) {
                let _ = sender.send(Ok(rest)).await;
            } else {
                self.withheld.push(rest);
            }
        }
        self.parsed.has_ended || self.parsed.has_finish_reasons() || self.api == Api::Other
    }
}
