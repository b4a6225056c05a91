//! Follows the messages between a client and a server, and gives each tool call one record.
//!
//! A transport shows the session each message before it forwards it. So a call is in the journal
//! before the server gets it, and its outcome before the client does.

use std::sync::{Arc, Mutex};

use candor_ledger::digest::TaggedDigest;
use serde_json::Value;

use super::call::{Call, Outcome, Server, SessionFacts, identity, new_trace_id};
use super::catalog::{Catalog, cursor_of};
use super::context::Context;
use super::locked;
use super::message::{Message, Messages, Refusal, at, digest};
use crate::api_error::ErrorCode;
use crate::providers::record_name;

/// The most tool calls and lists that a session has open.
const OPEN_MAX: usize = 1_024;

pub(super) struct Session {
    server: Arc<Server>,
    /// A random ID, because the protocol's own is a credential. It is `None` for HTTP without
    /// sessions, where clients share this state and a request ID is unique only in its exchange.
    id: Option<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The name in the client's `initialize`.
    client: Option<String>,
    catalog: Catalog,
    open: Vec<Open>,
}

/// A request that has no final response yet.
struct Open {
    exchange: u64,
    awaits: Awaits,
    request: Request,
}

enum Request {
    Call(Box<Call>),
    /// `tools/list`, with its cursor.
    List(Option<[u8; 32]>),
}

/// The message that continues a request. It holds digests, because IDs can have any size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaits {
    /// The server's response with this ID.
    Response(TaggedDigest),
    /// The same call again, with the input that the server asked for and this `requestState`.
    Input(TaggedDigest, TaggedDigest),
    /// The client's `tasks/result` for this task.
    Task(TaggedDigest),
}

impl Session {
    pub(super) fn new(server: &Arc<Server>, is_stateful: bool) -> Arc<Self> {
        Arc::new(Self {
            server: Arc::clone(server),
            id: is_stateful.then(new_trace_id),
            state: Mutex::default(),
        })
    }

    pub(super) fn is_stateful(&self) -> bool {
        self.id.is_some()
    }

    /// Checks whether any of an exchange's requests still needs its response to be read.
    pub(super) fn has_open(&self, exchange: u64) -> bool {
        let state = locked(&self.state);
        state.open.iter().any(|open| open.exchange == exchange)
    }

    /// Notes what the client sends. After an error, none of it may be forwarded.
    pub(super) async fn on_client(
        &self,
        messages: &Messages,
        context: &Context<'_>,
    ) -> Result<(), Refusal> {
        for message in messages.iter() {
            if let Err(refusal) = self.on_request(message, context).await {
                let outcome = Outcome::failed(refusal.code.as_str());
                self.end_exchange(context.exchange, &outcome).await;
                return Err(refusal);
            }
        }
        Ok(())
    }

    async fn on_request(&self, message: Message<'_>, context: &Context<'_>) -> Result<(), Refusal> {
        let request = match message.method() {
            Some("tools/call") => Some(self.call(message, context).await?),
            Some("tools/list") => {
                self.require_room()?;
                Some(Request::List(cursor_of(message.at("/params/cursor"))))
            }
            Some("tasks/result") => self.take(Awaits::Task(digest(message.at("/params/taskId")))),
            Some("notifications/cancelled") => {
                let id = message.at("/params/requestId");
                let cancelled = self.take_request(context.exchange, id);
                self.end(cancelled, &Outcome::unknown("cancelled")).await;
                None
            }
            Some("initialize") => {
                let name = message.at("/params/clientInfo/name").as_str();
                locked(&self.state).client = name.and_then(record_name);
                None
            }
            _ => None,
        };
        if let Some(request) = request {
            self.await_response(request, message.id(), context.exchange)
                .await;
        }
        Ok(())
    }

    /// Continues the call that waits for this input, or begins a new one.
    async fn call(&self, message: Message<'_>, context: &Context<'_>) -> Result<Request, Refusal> {
        let state = message.at("/params/requestState");
        if !(state.is_null() && message.at("/params/inputResponses").is_null())
            && let Some(Request::Call(mut call)) =
                self.take(Awaits::Input(identity(message), digest(state)))
        {
            call.round = call.round.saturating_add(1);
            return Ok(Request::Call(call));
        }

        self.require_room()?;
        let facts = {
            let state = locked(&self.state);
            SessionFacts {
                id: self.id.clone(),
                client: state.client.clone(),
                offered: state.catalog.offered(message.at("/params/name")),
            }
        };
        let call = self.server.begin(message, context, facts).await?;
        Ok(Request::Call(Box::new(call)))
    }

    fn require_room(&self) -> Result<(), Refusal> {
        if locked(&self.state).open.len() < OPEN_MAX {
            return Ok(());
        }
        let message = format!("the session has {OPEN_MAX} calls without a result: retry later");
        Err(Refusal::new(ErrorCode::TooManyCalls, message))
    }

    async fn await_response(&self, request: Request, id: Option<&Value>, exchange: u64) {
        let Some(id) = id else {
            return self.end([request], &Outcome::unknown("no_result")).await;
        };

        // Nobody can tell which of the two a response would belong to.
        if let Some(earlier) = self.take_request(exchange, id) {
            let outcome = Outcome::unknown("duplicate_id");
            return self.end([earlier, request], &outcome).await;
        }

        locked(&self.state).open.push(Open {
            exchange,
            awaits: Awaits::Response(digest(id)),
            request,
        });
    }

    /// Notes what the server sends.
    pub(super) async fn on_server(self: &Arc<Self>, bytes: &[u8], exchange: u64) {
        if locked(&self.state).open.is_empty() {
            return;
        }

        let messages = Messages::parse(bytes).unwrap_or_default();
        for message in messages.iter() {
            // The server numbers its own requests, so their IDs collide with the client's.
            let id = message.id().filter(|_| message.method().is_none());
            match id.and_then(|id| self.take_request(exchange, id)) {
                Some(Request::Call(call)) => self.on_result(call, message).await,
                Some(Request::List(cursor)) => {
                    let page = message.at("/result");
                    locked(&self.state).catalog.add_page(cursor, page);
                }
                None => {}
            }
        }
    }

    async fn on_result(self: &Arc<Self>, call: Box<Call>, response: Message<'_>) {
        let result = response.at("/result");
        let state = at(result, "/requestState");
        let task = at(result, "/task/taskId");
        let (awaits, cause) = if at(result, "/resultType") == "input_required" {
            let awaits = Awaits::Input(call.identity, digest(state));
            (awaits, "input_required")
        } else if task.is_string() {
            (Awaits::Task(digest(task)), "task_pending")
        } else {
            return self.server.end(*call, &Outcome::of(response)).await;
        };

        // The call outlives the exchange that brought it.
        let exchange = rand::random();
        locked(&self.state).open.push(Open {
            exchange,
            awaits,
            request: Request::Call(call),
        });
        self.end_exchange_later(exchange, Outcome::unknown(cause));
    }

    /// Ends the calls of an exchange that still have no result.
    pub(super) async fn end_exchange(&self, exchange: u64, outcome: &Outcome<'_>) {
        let ended: Vec<_> = {
            let mut state = locked(&self.state);
            let own = state.open.extract_if(.., |open| open.exchange == exchange);
            own.map(|open| open.request).collect()
        };
        self.end(ended, outcome).await;
    }

    /// Like [`Self::end_exchange`], after the client has had time to continue the calls.
    pub(super) fn end_exchange_later(self: &Arc<Self>, exchange: u64, outcome: Outcome<'static>) {
        let session = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(session.server.wait).await;
            session.end_exchange(exchange, &outcome).await;
        });
    }

    /// Ends all calls that still have no result.
    pub(super) async fn close(&self) {
        let open = std::mem::take(&mut locked(&self.state).open);
        let requests: Vec<_> = open.into_iter().map(|open| open.request).collect();
        self.end(requests, &Outcome::unknown("session_ended")).await;
    }

    async fn end(&self, requests: impl IntoIterator<Item = Request>, outcome: &Outcome<'_>) {
        for request in requests {
            if let Request::Call(call) = request {
                self.server.end(*call, outcome).await;
            }
        }
    }

    fn take_request(&self, exchange: u64, id: &Value) -> Option<Request> {
        let awaits = Awaits::Response(digest(id));
        let is_in_scope = |open: &Open| self.is_stateful() || open.exchange == exchange;
        self.take_first(|open| open.awaits == awaits && is_in_scope(open))
    }

    fn take(&self, awaits: Awaits) -> Option<Request> {
        self.take_first(|open| open.awaits == awaits)
    }

    fn take_first(&self, accept: impl Fn(&Open) -> bool) -> Option<Request> {
        let mut state = locked(&self.state);
        let index = state.open.iter().position(accept)?;
        Some(state.open.remove(index).request)
    }
}
