//! Answers that come piece by piece, and go on so.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api_error::Refusal;
use crate::events::{Events, has_id};
use crate::gateway::Gateway;
use crate::providers::request::Api;
use crate::providers::response::{Answered, is_usage_alone, says_end};
use crate::proxy::body::Kept;
use crate::proxy::call::{Call, Outcome};
use crate::proxy::upstream::returned;

/// Comments keep a silent stream alive: load balancers cut silent connections.
const SILENCE: Duration = Duration::from_secs(15);

/// Time for the last event of a stream that breaks off.
const LAST_WORD: Duration = Duration::from_millis(50);

/// Pieces of a stream that wait for a slow caller.
const PIECES: usize = 64;

/// To the caller. It may have gone: the model is paid all the same, and its answer recorded.
type ToCaller = mpsc::Sender<Result<Bytes, io::Error>>;

/// What has been read of a stream.
struct Passed {
    api: Api,
    /// `None` where the answer is no stream of events.
    events: Option<Events>,
    /// The caller's copy.
    answer: Kept,
    answered: Answered,
    /// The end, which waits until the call is recorded.
    held: Vec<Bytes>,
    is_counted: bool,
    has_id: bool,
}

/// Passes an answer on, of which some may have been read already.
pub(crate) fn stream(
    gateway: Arc<Gateway>,
    call: Call,
    response: reqwest::Response,
    (media_type, read): (String, Vec<u8>),
) -> Response {
    let (sender, receiver) = mpsc::channel(PIECES);
    let mut answer = (response.status(), returned(response.headers())).into_response();
    call.mark(answer.headers_mut(), None);
    *answer.body_mut() = Body::from_stream(ReceiverStream::new(receiver));
    let passing =
        async move { pass_on(&gateway, call, response, (media_type, read), sender).await };
    tokio::spawn(passing);
    answer
}

/// The last pieces wait until the call is recorded; an answer that breaks off ends with an error and no last mark, so
/// that nobody takes it for whole.
async fn pass_on(
    gateway: &Gateway,
    call: Call,
    mut response: reqwest::Response,
    (media_type, read): (String, Vec<u8>),
    to: ToCaller,
) {
    let (api, http_status) = (call.asked.api, response.status().as_u16());
    let is_events = media_type.starts_with("text/event-stream");
    let mut passed = Passed {
        api,
        events: is_events.then(Events::default),
        answer: Kept::default(),
        answered: Answered::default(),
        held: Vec::new(),
        is_counted: call.is_counted,
        has_id: false,
    };
    if !read.is_empty() {
        passed.take(read.into(), &to).await;
    }
    let (mut first_byte, mut broke_off) = (None, None);
    let mut heard = Instant::now();
    loop {
        match tokio::time::timeout(SILENCE, response.chunk()).await {
            Ok(Ok(Some(piece))) => {
                first_byte.get_or_insert_with(|| call.began.elapsed());
                heard = Instant::now();
                passed.take(piece, &to).await;
            }
            Ok(Ok(None)) => break,
            Ok(Err(problem)) => {
                broke_off = Some(problem.without_url().to_string());
                break;
            }
            Err(_) if heard.elapsed() >= call.patience => {
                broke_off = Some("it stopped in the middle".to_owned());
                break;
            }
            Err(_) => passed.keep_alive(&to).await,
        }
    }
    let has_ended = passed.end(&to).await;
    let is_whole = broke_off.is_none() && (has_ended || http_status != 200);
    let held = std::mem::take(&mut passed.held);
    let outcome = Outcome {
        status: match http_status {
            _ if !is_whole => "incomplete",
            200..300 => "ok",
            _ => "error",
        },
        error_type: None,
        http_status: Some(http_status),
        first_byte,
        media_type,
        answer: passed.answer,
        answered: passed.answered,
        stored: None,
    };
    let recorded = gateway.end(&call, &outcome).await;
    let failed = match recorded {
        Err(refusal) => Some(refusal),
        Ok(()) if is_whole => None,
        Ok(()) => {
            let problem = broke_off.unwrap_or_else(|| "it ended without its last mark".to_owned());
            let message = format!("the model's answer broke off: {problem}");
            let status = StatusCode::BAD_GATEWAY;
            Some(Refusal::new(api, status, "upstream_broke_off", message))
        }
    };
    if let Some(refusal) = failed {
        if is_events {
            let _ = to.send(Ok(refusal.to_event().into())).await;
            // Else the connection ends before the event is on its way.
            tokio::time::sleep(LAST_WORD).await;
        }
        let _ = to.send(Err(io::Error::other(refusal.code))).await;
        return;
    }
    for piece in held {
        let _ = to.send(Ok(piece)).await;
    }
    drop(to);
    gateway.store(call, outcome).await;
}

impl Passed {
    /// Takes the next piece in, and sends on what is complete.
    async fn take(&mut self, piece: Bytes, to: &ToCaller) {
        let Some(events) = &mut self.events else {
            self.answer.push(&piece);
            let _ = to.send(Ok(piece)).await;
            return;
        };
        for event in events.take(&piece) {
            self.answered.take_event(self.api, &event);
            if self.is_counted && is_usage_alone(&event) {
                continue;
            }
            self.has_id |= has_id(&event);
            self.answer.push(&event);
            if !self.held.is_empty() || says_end(self.api, &event) {
                self.held.push(event);
            } else {
                let _ = to.send(Ok(event)).await;
            }
        }
    }

    /// Sends a comment, where clients understand it.
    async fn keep_alive(&self, to: &ToCaller) {
        if self.events.is_some() && !self.has_id && self.held.is_empty() {
            let _ = to.send(Ok(Bytes::from_static(b":\n\n"))).await;
        }
    }

    /// Takes the end in, and says whether the answer came to one.
    async fn end(&mut self, to: &ToCaller) -> bool {
        let Some(events) = self.events.take() else {
            return true;
        };
        // Some servers end their last event with the connection.
        let rest = events.rest();
        if !rest.is_empty() {
            self.answered.take_event(self.api, &rest);
            self.answer.push(&rest);
            if self.held.is_empty() && !says_end(self.api, &rest) {
                let _ = to.send(Ok(rest)).await;
            } else {
                self.held.push(rest);
            }
        }
        self.answered.has_ended || self.answered.has_reasons() || self.api == Api::Other
    }
}
