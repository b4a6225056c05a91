//! The gateway's MCP routes: admits a request, finds its session and forwards it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use candor_ledger::digest::sha3_256;
use candor_runtime::client::builder_for;
use reqwest::Url;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio_util::sync::CancellationToken;

use super::call::{Server, Sink};
use super::context::{Context, Share};
use super::link::parent_in;
use super::locked;
use super::message::{Messages, Refusal};
use super::relay::{Exchange, error_response};
use super::session::Session;
use crate::api_error::{ApiError, ErrorCode};
use crate::config::McpSettings;
use crate::credentials::{credentials, is_candor_token};
use crate::gateway::Gateway;
use crate::headers::{decision_of, header_text, persons_of};
use crate::providers::{Api, CREDENTIAL_HEADERS};
use crate::proxy::body::{read_body, reject};
use crate::proxy::handler::check_headers;
use crate::proxy::upstream::end_to_end_headers;
use crate::route::read_key;
use crate::web_page;

const SESSION_HEADER: &str = "mcp-session-id";

/// The number of sessions at which a route forgets the one that has been idle for longest. Later
/// calls in that session are still recorded, but without the client's name and the digests.
const SESSIONS_MAX: usize = 4_096;

/// The MCP servers behind a gateway.
pub(crate) struct McpRoutes {
    gateway: Arc<Gateway>,
    routes: Vec<Arc<Route>>,
    stopping: CancellationToken,
}

struct Route {
    server: Arc<Server>,
    callers: Option<Vec<String>>,
    url: Url,
    /// The `Authorization` header from `key_file`.
    key: Option<HeaderValue>,
    http: reqwest::Client,
    sessions: Mutex<Sessions>,
}

/// The sessions with the time of their last use, by their keys.
type Sessions = HashMap<[u8; 32], (Instant, Arc<Session>)>;

/// A request that was admitted and read.
struct Admitted {
    route: Arc<Route>,
    parts: Parts,
    actor: Option<String>,
    share: Share,
}

impl McpRoutes {
    pub(crate) fn open(gateway: &Arc<Gateway>) -> Result<Arc<Self>, String> {
        let sink = Sink {
            client: gateway.client.clone(),
            journal: Arc::clone(&gateway.journal),
            recorder: Arc::clone(&gateway.recorder),
            calls: gateway.metrics.calls.clone(),
        };
        let routes = gateway.config.mcp.iter();
        let routes = routes.map(|one| Route::open(one, &sink).map(Arc::new));
        Ok(Arc::new(Self {
            gateway: Arc::clone(gateway),
            routes: routes.collect::<Result<_, _>>()?,
            stopping: CancellationToken::new(),
        }))
    }

    /// Adds the routes to a gateway's. Without any, their paths are left to its first upstream.
    pub(crate) fn add_to(self: &Arc<Self>, app: Router) -> Router {
        if self.routes.is_empty() {
            return app;
        }
        let route = |app: Router, path| app.route(path, any(handle).with_state(Arc::clone(self)));
        ["/mcp", "/mcp/", "/mcp/{*name}"]
            .into_iter()
            .fold(app, route)
    }

    /// Waits for `stop`, and then ends the streams on which clients only listen. They never end by
    /// themselves, and so would delay the shutdown.
    pub(crate) async fn end_streams_after(self: Arc<Self>, stop: impl Future<Output = ()>) {
        stop.await;
        self.stopping.cancel();
    }
}

/// Handles one request. The work runs in its own task, so that it outlives a caller that leaves.
async fn handle(State(mcp): State<Arc<McpRoutes>>, request: Request) -> Response {
    let gateway = &mcp.gateway;
    let (parts, body) = request.into_parts();
    let (route, actor, permit) = match admit(&mcp, &parts).await {
        Ok(admission) => admission,
        Err(api_error) => return reject(gateway, &parts.headers, body, api_error).await,
    };
    let body = match read_body(gateway, Api::Other, &parts.headers, body).await {
        Ok(body) => body,
        Err(api_error) => {
            gateway.count_rejection(api_error.code);
            return api_error.into_response();
        }
    };
    let admitted = Admitted {
        route,
        parts,
        actor,
        share: Arc::new((permit, body)),
    };
    let (reply, response) = oneshot::channel();
    tokio::spawn(async move { admitted.serve(&mcp, reply).await });
    response.await.unwrap_or_else(|_| {
        let message = "internal error in the gateway: see its log";
        ApiError::new(Api::Other, ErrorCode::Internal, message).into_response()
    })
}

/// Runs the checks that need no body, and takes a concurrency permit.
async fn admit(
    McpRoutes {
        gateway, routes, ..
    }: &McpRoutes,
    parts: &Parts,
) -> Result<(Arc<Route>, Option<String>, OwnedSemaphorePermit), ApiError> {
    let error = |code, message: &str| ApiError::new(Api::Other, code, message);
    let name = parts.uri.path().trim_end_matches('/').strip_prefix("/mcp/");
    let mut routes = routes.iter();
    let route = routes.find(|route| Some(route.server.name.as_str()) == name);
    let own_callers = route.and_then(|route| route.callers.as_deref());
    let actor = gateway.authorize(Api::Other, parts, |it| own_callers.unwrap_or(&it.callers));
    let actor = actor.await?;
    let route = route.ok_or_else(|| {
        let message = "unknown MCP server: the name after `/mcp/` must match one of the `mcp` \
                       tables in the gateway's configuration";
        error(ErrorCode::UnknownRoute, message)
    })?;
    if parts.uri.query().is_some() {
        let message = "an MCP route takes no query: put it into the server's `upstream`";
        return Err(error(ErrorCode::InvalidPath, message));
    }

    web_page::refuse(Api::Other, actor.as_deref(), &parts.headers, "call tools")?;
    check_headers(Api::Other, &parts.headers)?;
    let permit = Arc::clone(&gateway.permits).try_acquire_owned();
    let permit = permit.map_err(|_| {
        let message = "the limit of concurrent calls (`max_in_flight`) is reached: retry later";
        error(ErrorCode::TooManyCalls, message)
    })?;
    Ok((Arc::clone(route), actor, permit))
}

impl Admitted {
    async fn serve(self, mcp: &McpRoutes, reply: oneshot::Sender<Response>) {
        let gateway = &*mcp.gateway;
        let Self { route, parts, .. } = &self;
        let refuse = |messages: &Messages, refusal: &Refusal| {
            gateway.count_rejection(refusal.code);
            error_response(messages, refusal)
        };
        let messages = match route.server.read(&self.share.1) {
            Ok(messages) => messages,
            Err(refusal) => return drop(reply.send(refuse(&Messages::default(), &refusal))),
        };
        let id = parts.headers.get(SESSION_HEADER);
        let is_opening = id.is_none() && messages.has_method("initialize");
        let session = if is_opening {
            Session::new(&route.server, true)
        } else {
            route.session(self.session_key(id), id.is_some())
        };
        let context = self.context(gateway);
        if let Err(refusal) = session.on_client(&messages, &context).await {
            return drop(reply.send(refuse(&messages, &refusal)));
        }

        let is_listening =
            parts.method == Method::GET || messages.has_method("subscriptions/listen");
        let exchange = Exchange {
            session: &session,
            number: context.exchange,
            stopping: is_listening.then_some(&mcp.stopping),
        };
        let sent = exchange.send(self.upstream_request(), messages, reply);
        let Some((response, reply)) = sent.await else {
            return;
        };

        let status = response.status();
        if let Some(id) = response.headers().get(SESSION_HEADER)
            && is_opening
        {
            route.keep(self.session_key(Some(id)), Arc::clone(&session));
        }
        if id.is_some() && parts.method == Method::DELETE && status.is_success() {
            locked(&route.sessions).remove(&self.session_key(id));
            session.close().await;
        }
        exchange.relay(response, reply).await;
    }

    /// Without a session, the requests of one caller share what the server offered to it.
    fn session_key(&self, id: Option<&HeaderValue>) -> [u8; 32] {
        let Parts { headers, uri, .. } = &self.parts;
        let key = if let Some(id) = id {
            json!([self.actor, hex::encode(id.as_bytes())])
        } else {
            json!([self.actor, credentials(headers, uri)])
        };
        sha3_256(key.to_string().as_bytes())
    }

    fn context<'a>(&self, gateway: &'a Gateway) -> Context<'a> {
        let headers = &self.parts.headers;
        let persons = persons_of(headers, None).into_iter();
        Context {
            exchange: rand::random(),
            actor: self.actor.clone(),
            decision: decision_of(headers),
            parent: parent_in(headers),
            persons: persons
                .map(|name| gateway.client.deferred_pseudonym(&name))
                .collect(),
            purpose: header_text(headers, "x-candor-purpose"),
            gateway: Some(gateway),
            share: Some(Arc::clone(&self.share)),
        }
    }

    /// The server's key replaces the caller's, and a Candor token goes no further.
    fn upstream_request(&self) -> reqwest::RequestBuilder {
        let Self { route, parts, .. } = self;
        let mut headers = end_to_end_headers(&parts.headers, |name, value| {
            !CREDENTIAL_HEADERS.contains(&name.as_str())
                || (route.key.is_none() && !is_candor_token(value.as_bytes()))
        });

        // The gateway has to read the response.
        let identity = HeaderValue::from_static("identity");
        headers.insert(header::ACCEPT_ENCODING, identity);
        if let Some(key) = &route.key {
            headers.insert(header::AUTHORIZATION, key.clone());
        }
        let request = route.http.request(parts.method.clone(), route.url.clone());
        request.headers(headers).body(self.share.1.clone())
    }
}

impl Route {
    fn open(settings: &McpSettings, sink: &Sink) -> Result<Self, String> {
        let url = settings.upstream_url()?;
        let key = settings.key_file.as_deref().map(|path| {
            let key = read_key(path).map_err(|error| format!("`{}`: {error}", path.display()))?;
            let value = HeaderValue::try_from(format!("Bearer {key}"));
            let mut value = value.expect("invariant: the key is printable ASCII");
            value.set_sensitive(true);
            Ok::<_, String>(value)
        });
        let http = builder_for(&url, None).map_err(|error| error.to_string())?;
        Ok(Self {
            server: Arc::new(Server {
                name: settings.name.clone(),
                transport: "http",
                recording: settings.recording,
                store_content: settings.store_content,
                wait: Duration::from_secs(settings.wait_s.into()),
                sink: sink.clone(),
            }),
            callers: settings.callers.clone(),
            key: key.transpose()?,
            http: http.build().map_err(|error| error.to_string())?,
            sessions: Mutex::default(),
            url,
        })
    }

    /// Returns a session, which is new if it began before this gateway started.
    fn session(&self, key: [u8; 32], is_stateful: bool) -> Arc<Session> {
        self.keep(key, Session::new(&self.server, is_stateful))
    }

    /// Stores a session unless its key has one, and returns the stored one.
    fn keep(&self, key: [u8; 32], session: Arc<Session>) -> Arc<Session> {
        let mut sessions = locked(&self.sessions);
        if sessions.len() >= SESSIONS_MAX && !sessions.contains_key(&key) {
            let all = sessions.iter();
            let idle = all.filter(|(_, (_, other))| Arc::strong_count(other) == 1);
            let oldest = idle.min_by_key(|(_, (used, _))| *used).map(|(key, _)| *key);
            if let Some(oldest) = oldest {
                sessions.remove(&oldest);
            }
        }

        let (used, session) = sessions.entry(key).or_insert((Instant::now(), session));
        *used = Instant::now();
        Arc::clone(session)
    }
}
