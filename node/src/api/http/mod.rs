//! Plain HTTP: pages for machines that watch (`/livez`, `/readyz`, `/metrics`), and the ledger as
//! C2SP tlog-tiles (`/checkpoint`, `/tile/...`) for auditors, monitors and mirrors.
//!
//! Checkpoints and hash tiles hold nothing secret and are for anyone. Entry bundles show the
//! entries of all tenants, so they need the token of an auditor of the whole cluster.

mod tiles;

use std::sync::Arc;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, State as Shared};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::IncomingStream;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Code;
use tonic::transport::server::Connected as _;

use candor_proto::tls::{Caller, Stream as Secure};
use futures::StreamExt as _;

use crate::api::access::METRICS;
use crate::api::cut::Bound;
use crate::api::grpc::Api;
use crate::api::incoming::Incoming;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const PLAIN: &str = "text/plain; charset=utf-8";

/// Serves until `stop` resolves and the last connection has ended.
pub async fn serve<E: Env>(
    incoming: Incoming<E::Stream>,
    api: Arc<Api<E>>,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let routes = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz::<E>))
        .route("/metrics", get(metrics::<E>))
        .route("/checkpoint", get(tiles::newest_checkpoint::<E>))
        .route("/checkpoint/{size}", get(tiles::checkpoint::<E>))
        .route("/tile/{*path}", get(tiles::tile::<E>))
        .with_state(api)
        .into_make_service_with_connect_info::<Showed>();
    let served = axum::serve(Accept(incoming), routes)
        .with_graceful_shutdown(stop)
        .await;
    if let Err(problem) = served {
        tracing::error!(%problem, "the HTTP listener ended");
    }
}

async fn readyz<E: Env>(Shared(api): Shared<Arc<Api<E>>>) -> Response {
    let reasons = api.trouble();
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    let text = reasons.join("\n") + "\n";
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn metrics<E: Env>(
    Shared(api): Shared<Arc<Api<E>>>,
    ConnectInfo(Showed(caller)): ConnectInfo<Showed>,
    headers: HeaderMap,
) -> Response {
    // Over plain text it is somebody on this machine.
    let is_secured = api.cluster.own.tls.is_some();
    if is_secured && let Err(error) = admit(&api, METRICS, &headers, &caller) {
        return refuse(&api, &error);
    }
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], api.cluster.metrics.text()).into_response()
}

/// An error as JSON, `{"code", "message"}`, under the HTTP status that its code means; no cache
/// keeps it, because what is missing now may be sealed in a moment.
fn refuse<E: Env>(api: &Api<E>, error: &ApiError) -> Response {
    api.note_refusal(error);
    let body = json!({ "code": error.code.as_str(), "message": error.message });
    let mut headers = HeaderMap::new();
    let mut say = |name, value| headers.insert(name, HeaderValue::from_static(value));
    say(header::CONTENT_TYPE, "application/json");
    say(header::CACHE_CONTROL, "no-store");
    if error.code == ErrorCode::Unauthenticated {
        say(header::WWW_AUTHENTICATE, "Bearer");
    }
    (http_status(error.code), headers, format!("{body}\n")).into_response()
}

/// As google.rpc.Code says that gRPC's statuses stand in HTTP.
fn http_status(code: ErrorCode) -> StatusCode {
    match code.grpc() {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Admits a caller to what the table of rights keeps for some.
fn admit<E: Env>(
    api: &Api<E>,
    route: &str,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<(), ApiError> {
    let authorization = headers.get(header::AUTHORIZATION);
    let authorization = authorization.and_then(|header| header.to_str().ok());
    api.authorize(route, authorization, caller).map(drop)
}

/// Who is at the other end of a connection.
#[derive(Clone)]
struct Showed(Caller);

impl<S> Connected<IncomingStream<'_, Accept<S>>> for Showed
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    fn connect_info(stream: IncomingStream<'_, Accept<S>>) -> Self {
        Self(stream.io().connect_info())
    }
}

struct Accept<S>(Incoming<S>);

impl<S> axum::serve::Listener for Accept<S>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    type Io = Bound<Secure<S>>;
    type Addr = ();

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.0.next().await {
            Some(Ok(stream)) => (stream, ()),
            // A listener has no end.
            Some(Err(_)) | None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> std::io::Result<Self::Addr> {
        Ok(())
    }
}
