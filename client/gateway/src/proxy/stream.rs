//! Relays streamed responses chunk by chunk.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api_error::{ApiError, ErrorCode};
use crate::gateway::Gateway;
use crate::providers::{Frame, ParsedResponse, StreamParser};
use crate::proxy::call::{CALLER_DISCONNECTED, Call, Outcome, Status};
use crate::proxy::upstream::{next_chunk, read_timeout, response_headers};

/// The time allowed for the error event to reach the caller before the connection is aborted.
const ERROR_FLUSH_DELAY: Duration = Duration::from_millis(50);

/// The number of chunks buffered for a slow caller.
const BUFFERED_CHUNKS: usize = 64;

/// The most bytes that are held back after a terminal event. A stream that goes on has not ended.
const WITHHELD_BYTES_MAX: usize = 16 << 20;

/// A chunk that follows another within this time has probably arrived with further ones.
const BURST_GAP: Duration = Duration::from_millis(1);

/// The bytes from which the events of a burst are sent, although more are at hand.
const UNSENT_BYTES_MAX: usize = 16 << 10;

/// An empty comment of server-sent events.
const KEEP_ALIVE_COMMENT: &[u8] = b":\n\n";

/// The state of a response that is being relayed.
struct Relay {
    call: Box<Call>,
    outcome: Outcome,
    /// The parser, or `None` if the response is not a stream of events.
    parser: Option<StreamParser>,
    caller: mpsc::Sender<Result<Bytes, io::Error>>,
    /// The terminal event and anything after it, held back until the call is in the journal.
    withheld: Vec<u8>,
    /// Complete events, which wait only for those that have already arrived.
    unsent: Vec<u8>,
}

/// The reason why a response was not read to its end.
enum Interruption {
    Caller,
    Upstream(ApiError),
}

/// Starts relaying a response. `prefix` holds the bytes that were already read from it.
pub(super) fn relay(
    gateway: Arc<Gateway>,
    call: Box<Call>,
    response: reqwest::Response,
    outcome: Outcome,
    parser: Option<StreamParser>,
    prefix: Vec<u8>,
) -> Response {
    let (caller, receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let mut reply = Response::new(Body::from_stream(ReceiverStream::new(receiver)));
    *reply.status_mut() = response.status();
    *reply.headers_mut() = response_headers(response.headers());
    call.add_headers(reply.headers_mut(), None);

    let mut relay = Relay {
        call,
        outcome,
        parser,
        caller,
        withheld: Vec::new(),
        unsent: Vec::new(),
    };
    tokio::spawn(async move {
        let result = relay.copy(prefix.into(), response).await;
        let result = result.and(relay.flush().await);
        relay.finish(gateway, result).await;
    });
    reply
}

impl Relay {
    /// Forwards the response until it ends. Returning drops it, which cancels the upstream request.
    async fn copy(
        &mut self,
        prefix: Bytes,
        mut response: reqwest::Response,
    ) -> Result<(), Interruption> {
        if !prefix.is_empty() {
            self.push(prefix).await?;
        }
        let mut previous: Option<Instant> = None;
        while let Some(chunk) = self.read(&mut response).await? {
            self.outcome
                .first_byte
                .get_or_insert_with(|| self.call.started.elapsed());
            self.push(chunk).await?;

            let now = Instant::now();
            let is_burst = previous
                .replace(now)
                .is_some_and(|previous| now - previous < BURST_GAP);
            if !is_burst || self.unsent.len() >= UNSENT_BYTES_MAX {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Waits for the next chunk, and meanwhile watches the caller and keeps its connection alive.
    async fn read(
        &mut self,
        response: &mut reqwest::Response,
    ) -> Result<Option<Bytes>, Interruption> {
        let settings = &self.call.route.settings;
        let interval = Duration::from_secs(settings.keep_alive_s.into());
        let keeps_alive = !interval.is_zero()
            && self.withheld.is_empty()
            && self
                .parser
                .as_ref()
                .is_some_and(StreamParser::may_keep_alive);

        let mut chunk = pin!(next_chunk(&self.call, response));
        loop {
            tokio::select! {
                biased;
                () = self.caller.closed(), if settings.cancel_on_disconnect => {
                    return Err(Interruption::Caller);
                }
                chunk = &mut chunk => return chunk.map_err(Interruption::Upstream),
                () = tokio::task::yield_now(), if !self.unsent.is_empty() => {
                    let unsent = std::mem::take(&mut self.unsent);
                    self.send(unsent.into()).await?;
                }
                () = tokio::time::sleep(interval), if keeps_alive => {
                    self.send(Bytes::from_static(KEEP_ALIVE_COMMENT)).await?;
                }
            }
        }
    }

    /// Processes the next chunk and queues the events that it completes.
    async fn push(&mut self, chunk: Bytes) -> Result<(), Interruption> {
        if let Some(results) = &mut self.outcome.job_results {
            results.push(&chunk);
        }
        let Some(parser) = &mut self.parser else {
            self.outcome.body.push(&chunk);
            return self.send(chunk).await;
        };

        for frame in parser.push(&chunk) {
            self.queue_or_withhold(&frame);
        }
        Ok(())
    }

    /// Captures a frame, and queues it unless it is terminal or follows a terminal one.
    fn queue_or_withhold(&mut self, frame: &Frame) {
        self.outcome.body.push(&frame.bytes);
        if self.withheld.len() > WITHHELD_BYTES_MAX {
            self.unsent.append(&mut self.withheld);
        }

        if frame.is_terminal || !self.withheld.is_empty() {
            self.withheld.extend_from_slice(&frame.bytes);
        } else {
            self.unsent.extend_from_slice(&frame.bytes);
        }
    }

    async fn flush(&mut self) -> Result<(), Interruption> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        let unsent = std::mem::take(&mut self.unsent);
        self.send(unsent.into()).await
    }

    /// Sends bytes to the caller. One that stops reading counts as disconnected.
    async fn send(&self, bytes: Bytes) -> Result<(), Interruption> {
        let result = self
            .caller
            .send_timeout(Ok(bytes), read_timeout(&self.call))
            .await;
        match result {
            Err(mpsc::error::SendTimeoutError::Closed(_))
                if !self.call.route.settings.cancel_on_disconnect =>
            {
                Ok(())
            }
            result => result.map_err(|_| Interruption::Caller),
        }
    }

    /// Records the outcome, and then releases the terminal event. An interrupted response ends with
    /// an error instead, so that the caller cannot mistake it for a complete one.
    async fn finish(mut self, gateway: Arc<Gateway>, result: Result<(), Interruption>) {
        let is_event_stream = self.parser.is_some();
        let failure = match self.parse_rest_and_classify(result).await {
            Ok(()) => None,
            Err(Interruption::Caller) => {
                self.outcome.interrupt(CALLER_DISCONNECTED);
                let api = self.call.parsed.api;
                let code = ErrorCode::RequestInterrupted;
                Some(ApiError::new(
                    api,
                    code,
                    "the caller stopped reading the response",
                ))
            }
            Err(Interruption::Upstream(api_error)) => {
                // The provider's own error says more than the broken connection after it.
                if !self.outcome.status.is_failure() {
                    self.outcome.interrupt(api_error.code.as_str());
                }
                Some(api_error)
            }
        };

        let recorded = self.call.end(&gateway, &mut self.outcome).await;
        let has_provider_error = recorded.is_ok() && self.outcome.status.is_failure();
        let failure = recorded.err().or(failure);
        if (failure.is_none() || has_provider_error) && !self.withheld.is_empty() {
            let withheld = std::mem::take(&mut self.withheld);
            let _ = self.send(withheld.into()).await;
        }

        let Some(api_error) = failure else {
            return self.call.update_cache(gateway, self.outcome);
        };
        if is_event_stream && !has_provider_error {
            let _ = self.send(api_error.to_event().into()).await;
        }

        let caller = self.caller;
        drop(self.call);
        // Otherwise the connection is aborted before the event is sent.
        tokio::time::sleep(ERROR_FLUSH_DELAY).await;
        let _ = caller
            .send(Err(io::Error::other(api_error.code.as_str())))
            .await;
    }

    /// Parses what remains of the response, and classifies it.
    async fn parse_rest_and_classify(
        &mut self,
        result: Result<(), Interruption>,
    ) -> Result<(), Interruption> {
        let api = self.call.parsed.api;
        let Some(parser) = self.parser.take() else {
            let media_type = &self.outcome.media_type;
            let body = self.outcome.body.bytes();
            let parsed = ParsedResponse::parse(api, media_type, body);
            self.outcome.classify(api, parsed);
            return result;
        };

        let (rest, parsed) = parser.finish();
        self.outcome.classify(api, parsed);

        // Some servers close the connection without a blank line after the last event or an error.
        let rest = match rest {
            Some(last) if last.is_terminal => {
                self.queue_or_withhold(&last);
                None
            }
            rest => rest,
        };
        result?;

        if self.outcome.status == Status::Incomplete && self.withheld.is_empty() {
            let message =
                "the upstream response was interrupted: the stream ended without a terminal event";
            let api_error = ApiError::new(api, ErrorCode::UpstreamInterrupted, message);
            return Err(Interruption::Upstream(api_error));
        }

        if let Some(rest) = rest {
            self.queue_or_withhold(&rest);
        }
        self.flush().await
    }
}
