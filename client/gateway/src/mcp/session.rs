//! Follows the messages between a client and a server, and gives each tool call one record.
//!
//! A transport shows the session each message before it forwards it. So a call is in the journal
//! before the server gets it, and its outcome before the client does.

use std::sync::Arc;

use candor_ledger::digest::TaggedDigest;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::call::{JournaledCall, Server, SessionFacts, ToolOutcome, call_identity};
use super::catalog::{Catalog, cursor_digest};
use super::context::Context;
use super::message::{Message, Messages, Refusal, at, digest};
use crate::api_error::ErrorCode;
use crate::providers::record_name;
use crate::trace::new_trace_id;

/// The most tool calls and lists that a session has open.
const OPEN_MAX: usize = 1_024;

pub(super) struct Session {
    /// The latest settings, because a session can outlast a reload.
    server: Mutex<Arc<Server>>,
    /// A random ID, because the protocol's own is a credential. It is `None` for HTTP without
    /// sessions, where clients share this state and a request ID is unique only in its exchange.
    id: Option<String>,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    /// The name in the client's `initialize`.
    client: Option<String>,
    catalog: Catalog,
    open: Vec<PendingRequest>,
}

/// A request that has no final response yet.
struct PendingRequest {
    exchange: u64,
    awaits: AwaitedMessage,
    request: Request,
    /// The time of the last report that the call's task is still running.
    last_progress: Option<Instant>,
}

enum Request {
    Call(Box<JournaledCall>),
    /// `tools/list`, with its cursor.
    List(Option<[u8; 32]>),
    /// `tasks/get` or `tasks/cancel`, whose result may be the state of a task.
    TaskState,
}

/// The message that continues a request. It holds digests, because IDs can have any size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AwaitedMessage {
    /// The server's response with this ID.
    Response(TaggedDigest),
    /// The same call again, with the input that the server asked for and this `requestState`.
    Input(TaggedDigest, TaggedDigest),
    /// This task's final state or, in protocol 2025-11-25, the client's `tasks/result` for it.
    Task(TaggedDigest),
}

impl Session {
    pub(super) fn new(server: &Arc<Server>, is_stateful: bool) -> Arc<Self> {
        Arc::new(Self {
            server: Mutex::new(Arc::clone(server)),
            id: is_stateful.then(new_trace_id),
            state: Mutex::default(),
        })
    }

    pub(super) fn set_server(&self, server: &Arc<Server>) {
        *self.server.lock() = Arc::clone(server);
    }

    fn server(&self) -> Arc<Server> {
        Arc::clone(&self.server.lock())
    }

    pub(super) fn is_stateful(&self) -> bool {
        self.id.is_some()
    }

    /// Checks whether any of an exchange's requests still needs its response to be read.
    pub(super) fn has_open(&self, exchange: u64) -> bool {
        let state = self.state.lock();
        state.open.iter().any(|open| open.exchange == exchange)
    }

    /// Tracks the client's messages. After an error, none of them may be forwarded.
    pub(super) async fn on_client(
        &self,
        messages: &Messages,
        context: &Context,
    ) -> Result<(), Refusal> {
        for message in messages.iter() {
            if let Err(refusal) = self.on_request(message, context).await {
                let outcome = ToolOutcome::failed(refusal.code.as_str());
                self.end_exchange(context.exchange, &outcome).await;
                return Err(refusal);
            }
        }
        Ok(())
    }

    async fn on_request(&self, message: Message<'_>, context: &Context) -> Result<(), Refusal> {
        let request = match message.method() {
            Some("tools/call") => Some(self.begin_or_continue_call(message, context).await?),
            Some("tools/list") => {
                self.require_room()?;
                Some(Request::List(cursor_digest(message.at("/params/cursor"))))
            }
            Some("tasks/result") => {
                self.take_awaiting(AwaitedMessage::Task(digest(message.at("/params/taskId"))))
            }
            // Never refused, because only a poll can make room in a session that is full of tasks.
            Some("tasks/get" | "tasks/cancel") if self.state.lock().open.len() < 2 * OPEN_MAX => {
                Some(Request::TaskState)
            }
            Some("notifications/cancelled") => {
                let id = message.at("/params/requestId");
                let cancelled = self.take_request(context.exchange, id);
                self.end(cancelled, &ToolOutcome::unknown("cancelled"))
                    .await;
                None
            }
            Some("initialize") => {
                let name = message.at("/params/clientInfo/name").as_str();
                self.state.lock().client = name.and_then(record_name);
                None
            }
            _ => None,
        };

        if let Some(request) = request {
            self.register_pending(request, message.id(), context.exchange)
                .await;
        }
        Ok(())
    }

    /// Continues the call that waits for this input, or begins a new one.
    async fn begin_or_continue_call(
        &self,
        message: Message<'_>,
        context: &Context,
    ) -> Result<Request, Refusal> {
        let state = message.at("/params/requestState");
        let is_continuation = !state.is_null() || !message.at("/params/inputResponses").is_null();
        if is_continuation
            && let Some(Request::Call(mut call)) =
                self.take_awaiting(AwaitedMessage::Input(call_identity(message), digest(state)))
        {
            call.round = call.round.saturating_add(1);
            return Ok(Request::Call(call));
        }

        self.require_room()?;
        let facts = {
            let state = self.state.lock();
            SessionFacts {
                id: self.id.clone(),
                client: state.client.clone(),
                digests: state.catalog.digests(message.at("/params/name")),
            }
        };
        let call = self.server().begin(message, context, facts).await?;
        Ok(Request::Call(Box::new(call)))
    }

    fn require_room(&self) -> Result<(), Refusal> {
        if self.state.lock().open.len() < OPEN_MAX {
            return Ok(());
        }
        let message = format!("the session has {OPEN_MAX} calls without a result: retry later");
        Err(Refusal::new(ErrorCode::TooManyCalls, message))
    }

    /// Keeps a request open until its response. A call with a missing or duplicate ID ends at once.
    async fn register_pending(&self, request: Request, id: Option<&Value>, exchange: u64) {
        let Some(id) = id else {
            return self
                .end([request], &ToolOutcome::unknown("no_result"))
                .await;
        };

        // With a duplicate ID, a response could belong to either request.
        if let Some(earlier) = self.take_request(exchange, id) {
            let outcome = ToolOutcome::unknown("duplicate_id");
            return self.end([earlier, request], &outcome).await;
        }

        self.state.lock().open.push(PendingRequest {
            exchange,
            awaits: AwaitedMessage::Response(digest(id)),
            request,
            last_progress: None,
        });
    }

    /// Matches the server's responses with the open requests.
    pub(super) async fn on_server(self: &Arc<Self>, bytes: &[u8], exchange: u64) {
        if self.state.lock().open.is_empty() {
            return;
        }

        let messages = Messages::parse(bytes).unwrap_or_default();
        for message in messages.iter() {
            if let Some("notifications/tasks" | "notifications/tasks/status") = message.method() {
                self.on_task_state(message.member("/params")).await;
            }

            // The server numbers its own requests, so their IDs collide with the client's.
            if message.method().is_some() {
                continue;
            }

            match message.id().and_then(|id| self.take_request(exchange, id)) {
                Some(Request::Call(call)) => self.on_result(call, message).await,
                Some(Request::List(cursor)) => {
                    let page = message.at("/result");
                    self.state.lock().catalog.add_page(cursor, page);
                }
                Some(Request::TaskState) => self.on_task_state(message.member("/result")).await,
                None => {}
            }
        }
    }

    /// Ends a call, unless the server asks for input or has started a task: then it stays open.
    async fn on_result(self: &Arc<Self>, call: Box<JournaledCall>, response: Message<'_>) {
        let result = response.at("/result");
        let state = at(result, "/requestState");
        let task = if at(result, "/resultType") == "task" {
            at(result, "/taskId")
        } else {
            // Protocol 2025-11-25.
            at(result, "/task/taskId")
        };

        let (awaits, cause) = if at(result, "/resultType") == "input_required" {
            let awaits = AwaitedMessage::Input(call.identity, digest(state));
            (awaits, "input_required")
        } else if task.is_string() {
            (AwaitedMessage::Task(digest(task)), "task_pending")
        } else {
            return self
                .server()
                .end(*call, &ToolOutcome::from_response(response))
                .await;
        };

        // The call outlives the exchange that brought it.
        let exchange = rand::random();
        self.state.lock().open.push(PendingRequest {
            exchange,
            awaits,
            request: Request::Call(call),
            last_progress: None,
        });
        self.end_exchange_later(exchange, ToolOutcome::unknown(cause));
    }

    /// Ends the call of a task that has ended, or gives it more time.
    async fn on_task_state(&self, task: Message<'_>) {
        let awaits = AwaitedMessage::Task(digest(task.at("/taskId")));
        let outcome = match task.at("/status").as_str() {
            Some("completed") if !task.at("/result").is_null() => ToolOutcome::from_response(task),
            Some("failed") if !task.at("/error").is_null() => ToolOutcome::from_response(task),
            Some("cancelled") => ToolOutcome::unknown("cancelled"),
            // It is still running, or `tasks/result` will have its outcome.
            _ => return self.note_progress(awaits),
        };
        self.end(self.take_awaiting(awaits), &outcome).await;
    }

    fn note_progress(&self, awaits: AwaitedMessage) {
        let mut state = self.state.lock();
        if let Some(open) = state.open.iter_mut().find(|open| open.awaits == awaits) {
            open.last_progress = Some(Instant::now());
        }
    }

    fn take_progress(&self, exchange: u64) -> Option<Instant> {
        let mut state = self.state.lock();
        let open = state
            .open
            .iter_mut()
            .find(|open| open.exchange == exchange)?;
        open.last_progress.take()
    }

    /// Ends the calls of an exchange that still have no result.
    pub(super) async fn end_exchange(&self, exchange: u64, outcome: &ToolOutcome<'_>) {
        let ended: Vec<_> = {
            let mut state = self.state.lock();
            state
                .open
                .extract_if(.., |open| open.exchange == exchange)
                .map(|open| open.request)
                .collect()
        };
        self.end(ended, outcome).await;
    }

    /// Like [`Self::end_exchange`], after the client has had time to continue the calls.
    pub(super) fn end_exchange_later(
        self: &Arc<Self>,
        exchange: u64,
        outcome: ToolOutcome<'static>,
    ) {
        let session = Arc::clone(self);
        tokio::spawn(async move {
            let wait = session.server().wait;
            tokio::time::sleep(wait).await;
            while let Some(time) = session.take_progress(exchange) {
                tokio::time::sleep_until(time + wait).await;
            }
            session.end_exchange(exchange, &outcome).await;
        });
    }

    /// Ends all calls that still have no result.
    pub(super) async fn close(&self) {
        let open = std::mem::take(&mut self.state.lock().open);
        let requests: Vec<_> = open.into_iter().map(|open| open.request).collect();
        self.end(requests, &ToolOutcome::unknown("session_ended"))
            .await;
    }

    async fn end(&self, requests: impl IntoIterator<Item = Request>, outcome: &ToolOutcome<'_>) {
        for request in requests {
            if let Request::Call(call) = request {
                self.server().end(*call, outcome).await;
            }
        }
    }

    /// Removes and returns the open request with this JSON-RPC ID.
    fn take_request(&self, exchange: u64, id: &Value) -> Option<Request> {
        let awaits = AwaitedMessage::Response(digest(id));
        let is_in_scope = |open: &PendingRequest| self.is_stateful() || open.exchange == exchange;
        self.take_first(|open| open.awaits == awaits && is_in_scope(open))
    }

    fn take_awaiting(&self, awaits: AwaitedMessage) -> Option<Request> {
        self.take_first(|open| open.awaits == awaits)
    }

    fn take_first(&self, accept: impl Fn(&PendingRequest) -> bool) -> Option<Request> {
        let mut state = self.state.lock();
        let index = state.open.iter().position(accept)?;
        Some(state.open.remove(index).request)
    }
}
