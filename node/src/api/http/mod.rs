//! The HTTP endpoints: `/livez`, `/readyz` and `/metrics` for monitoring, and the ledger as C2SP
//! tlog-tiles (`/checkpoint`, `/tile/...`) for auditors, monitors and mirrors.
//!
//! Checkpoints and hash tiles contain no secrets and are public. Entry bundles contain the entries
//! of all tenants, so they require the `audit-all` right.

mod connections;
mod tiles;

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use candor_proto::tls::Caller;
use serde_json::json;
use tonic::Code;

use crate::api::access::METRICS;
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
        .with_state(api);
    connections::serve(incoming, routes, stop).await;
}

async fn readyz<E: Env>(State(api): State<Arc<Api<E>>>) -> Response {
    let reasons = api.readiness_alarms();
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    let text = reasons.join("\n") + "\n";
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn metrics<E: Env>(
    State(api): State<Arc<Api<E>>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Response {
    // Without TLS the node listens on loopback only, so the caller is local.
    let is_secured = api.cluster.own.tls.is_some();
    if is_secured && let Err(error) = authorize_request(&api, METRICS, &headers, &caller) {
        return error_response(&api, &error);
    }

    api.update_token_metrics();
    if let Some((files, memory)) = api.cluster.env.process_usage() {
        api.cluster.metrics.open_files.set(files);
        api.cluster.metrics.resident_memory.set(memory);
    }
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    (
        [(header::CONTENT_TYPE, content_type)],
        api.cluster.metrics.text(),
    )
        .into_response()
}

/// Renders an error as JSON (`{"code", "message"}`) with the matching HTTP status. The response is
/// not cacheable, because what is missing now may be sealed a moment later.
fn error_response<E: Env>(api: &Api<E>, error: &ApiError) -> Response {
    api.record_error(error);
    let body = json!({ "code": error.code.as_str(), "message": error.message });

    let mut headers = HeaderMap::new();
    let mut set_header = |name, value| headers.insert(name, HeaderValue::from_static(value));
    set_header(header::CONTENT_TYPE, "application/json");
    set_header(header::CACHE_CONTROL, "no-store");
    if error.code == ErrorCode::Unauthenticated {
        set_header(header::WWW_AUTHENTICATE, "Bearer");
    }
    (http_status(error.code), headers, format!("{body}\n")).into_response()
}

/// Maps an error code to an HTTP status, as `google.rpc.Code` specifies.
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

/// Authorizes a request to a protected route.
fn authorize_request<E: Env>(
    api: &Api<E>,
    route: &str,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<(), ApiError> {
    let authorization = headers
        .get(header::AUTHORIZATION)
        .and_then(|header| header.to_str().ok());
    api.authorize(route, authorization, caller).map(drop)
}
