//! The HTTP server: its routes, startup and graceful shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use candor_runtime::server::Acceptor;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::config::{AuthSettings, CacheMode, Settings};
use crate::followup::QUEUE_LEN;
use crate::gateway::{Gateway, GatewayError};
use crate::ingest::{self, Sender, Signal};
use crate::json_api;
use crate::mcp::McpRoutes;
use crate::providers::Api;
use crate::proxy::body::reject;
use crate::proxy::handler::handle;
use crate::proxy::worker::run_follow_ups;
use crate::{semantic, web_page};

/// The time allowed at shutdown, after the calls have finished, for their records to reach the
/// ledger.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the gateway until `stop` resolves. Calls `ready` with the listening address.
///
/// # Errors
/// Returns [`GatewayError`] if the gateway cannot start.
pub async fn serve(
    config: impl Into<Settings>,
    stop: impl Future<Output = ()> + Send + 'static,
    ready: impl FnOnce(SocketAddr),
) -> Result<(), GatewayError> {
    let config = config.into();
    let address = config.listen;
    let tls = config
        .tls
        .as_ref()
        .map(|files| Acceptor::open(&files.certificate, &files.key))
        .transpose()
        .map_err(GatewayError::Settings)?;

    let (follow_ups, queue) = mpsc::channel(QUEUE_LEN);
    let gateway = Arc::new(Gateway::open(config, follow_ups).await?);
    let mcp = McpRoutes::open(&gateway).map_err(GatewayError::Settings)?;

    let listener = TcpListener::bind(address)
        .await
        .map_err(GatewayError::system(&address))?;
    let address = listener
        .local_addr()
        .map_err(GatewayError::system(&address))?;

    // Dropping the set ends its tasks.
    let mut background = JoinSet::new();
    background.spawn({
        let gateway = Arc::clone(&gateway);
        async move { gateway.recorder.run().await }
    });
    background.spawn(run_follow_ups(Arc::clone(&gateway), queue));
    background.spawn(warn_of_missing_right(Arc::clone(&gateway)));
    for matcher in gateway
        .routes
        .iter()
        .filter_map(|route| route.matcher.clone())
    {
        let source = gateway.journal.name().to_owned();
        background.spawn(semantic::follow(matcher, gateway.client.clone(), source));
    }

    ready(address);
    let mut app = mcp.add_to(build_router(&gateway));
    if gateway.config.check_host && gateway.config.auth.is_none() {
        app = app.layer(from_fn_with_state(Arc::clone(&gateway), check_host));
    }
    let stop = mcp.end_streams_after(stop);

    // The next start records the calls that are still open after this.
    candor_runtime::server::serve_with_http2(listener, tls, app, stop).await;

    gateway.stopping.cancel();
    let drained = async {
        // A call can outlive its connection.
        while gateway.journal.pending_count() > 0 || calls_in_flight(&gateway) > 0 {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    };

    // The next start sends any records that remain.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    Ok(())
}

/// The token of `candor init` cannot erase, which matters only once a route caches.
async fn warn_of_missing_right(gateway: Arc<Gateway>) {
    let mut modes = gateway.routes.iter().map(|route| route.settings.cache);
    if modes.any(|mode| mode != CacheMode::Off)
        && let Ok(Some(token_holder)) = gateway.client.caller().await
        && !token_holder.may("write")
    {
        tracing::warn!(
            "a route caches, but the gateway's token lacks the right `write`: a response stays \
             cached if its person or decision is erased during the call"
        );
    }
}

/// Selects the actors that may use an endpoint.
type ActorListSelector = fn(&AuthSettings) -> &[String];

fn build_router(gateway: &Arc<Gateway>) -> Router {
    let restrict_to =
        |allowed: ActorListSelector| from_fn_with_state((Arc::clone(gateway), allowed), authorize);

    let mut http = Router::new();
    let mut grpc = Router::new();
    for signal in Signal::ALL {
        let export = move |State(gateway): State<Arc<Gateway>>, request: Request| {
            ingest::otlp_http(gateway, signal, request)
        };
        http = http.route(&format!("/v1/{}", signal.name()), post(export));

        let export = move |State(gateway): State<Arc<Gateway>>, request: Request| {
            ingest::otlp_grpc(gateway, signal, request)
        };
        grpc = grpc.route(signal.grpc_path(), post(export));
    }

    let grpc = grpc
        .route_layer(restrict_to(|auth| &auth.ingesters))
        .route_layer(map_response(ingest::error_as_status));
    http.route("/v1/ingest/litellm", post(ingest::litellm))
        .route("/v1/ingest/records", post(ingest::records))
        .route_layer(restrict_to(|auth| &auth.ingesters))
        .merge(grpc)
        .route(
            "/metrics",
            get(metrics).route_layer(restrict_to(|auth| &auth.monitors)),
        )
        .route("/livez", get(async || "ok\n"))
        .fallback(forward)
        .with_state(Arc::clone(gateway))
        .merge(json_api::router(gateway))
}

/// Passes a request to the proxy, unless it is meant for the JSON API.
async fn forward(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let (_, path) = gateway.route(request.uri().path());
    if json_api::claims(path) {
        return json_api::unknown_path(request).await;
    }
    handle(State(gateway), request).await
}

async fn check_host(State(gateway): State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    match web_page::refuse_remote_host(&parts) {
        Ok(()) => next.run(Request::from_parts(parts, body)).await,
        Err(api_error) => reject(&gateway, &parts.headers, body, api_error).await,
    }
}

/// Guards the gateway's own endpoints.
async fn authorize(
    State((gateway, allowed)): State<(Arc<Gateway>, ActorListSelector)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let actor = gateway
        .authorize(Api::Other, &parts, allowed)
        .await
        .and_then(|actor| {
            let action = "send records or read metrics";
            web_page::refuse_remote_origin(Api::Other, actor.as_deref(), &parts.headers, action)?;
            Ok(actor)
        });

    match actor {
        Ok(actor) => {
            parts.extensions.insert(Sender(actor));
            next.run(Request::from_parts(parts, body)).await
        }
        Err(api_error) => reject(&gateway, &parts.headers, body, api_error).await,
    }
}

async fn metrics(State(gateway): State<Arc<Gateway>>) -> impl IntoResponse {
    let metrics = &gateway.metrics;
    let journal = &gateway.journal;
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);

    metrics.in_flight.set(count(calls_in_flight(&gateway)));
    metrics.pending.set(count(journal.pending_count()));
    metrics.journal_bytes.set(journal.size_bytes());
    metrics
        .journal_max_bytes
        .set(gateway.config.max_journal_bytes);
    metrics.dead_letters.set(journal.dead_letter_count());

    for route in &gateway.routes {
        let Some(matcher) = &route.matcher else {
            continue;
        };

        let labels = [("route", route.settings.name.clone())];
        for (gauge, value) in [
            (&metrics.semantic_prompts, count(matcher.prompt_count())),
            (&metrics.semantic_serving, matcher.is_serving().into()),
            (&metrics.semantic_loaded, matcher.is_loaded().into()),
        ] {
            gauge.get_or_create(&labels).set(value);
        }
    }

    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], metrics.to_text())
}

fn calls_in_flight(gateway: &Gateway) -> usize {
    gateway.config.max_in_flight - gateway.permits.available_permits()
}
