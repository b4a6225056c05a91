//! The gateway's HTTP routes.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};

use crate::config::AuthSettings;
use crate::gateway::Gateway;
use crate::health;
use crate::ingest::{self, Sender, Signal};
use crate::json_api::{self, IdempotencyKeys};
use crate::mcp::McpRoutes;
use crate::providers::Api;
use crate::proxy::body::reject;
use crate::proxy::handler::handle;
use crate::web_page;

/// Selects the actors that may use an endpoint.
type ActorListSelector = fn(&AuthSettings) -> &[String];

pub(crate) fn build(
    gateway: &Arc<Gateway>,
    mcp: &Arc<McpRoutes>,
    keys: &Arc<IdempotencyKeys>,
) -> Router {
    let router = mcp.add_to(ingestion_and_proxy(gateway).merge(json_api::router(gateway, keys)));
    if gateway.config.check_host && gateway.config.auth.is_none() {
        return router.layer(from_fn_with_state(Arc::clone(gateway), check_host));
    }
    router
}

fn ingestion_and_proxy(gateway: &Arc<Gateway>) -> Router {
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
    let http = http
        .route_layer(restrict_to(|auth| &auth.ingesters))
        .route_layer(from_fn(ingest::http_error_as_status));

    Router::new()
        .route("/v1/ingest/litellm", post(ingest::litellm))
        .route("/v1/ingest/records", post(ingest::records))
        .route_layer(restrict_to(|auth| &auth.ingesters))
        .merge(http)
        .merge(grpc)
        .route(
            "/metrics",
            get(metrics).route_layer(from_fn_with_state(Arc::clone(gateway), authorize_monitor)),
        )
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .fallback(forward)
        .with_state(Arc::clone(gateway))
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

/// Admits the token with which Prometheus scrapes the nodes, and the actors in `monitors`.
async fn authorize_monitor(
    State(gateway): State<Arc<Gateway>>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let is_monitor = gateway.is_monitor(&parts).await;
    let request = Request::from_parts(parts, body);
    if is_monitor {
        return next.run(request).await;
    }

    // This gives the reason for a refusal, and serves a gateway without `[auth]`.
    let monitors: ActorListSelector = |auth| &auth.monitors;
    authorize(State((gateway, monitors)), request, next).await
}

async fn metrics(State(gateway): State<Arc<Gateway>>) -> impl IntoResponse {
    health::update_metrics(&gateway).await;
    let metrics = &gateway.metrics;
    let journal = &gateway.journal;
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);

    metrics.in_flight.set(count(gateway.calls_in_flight()));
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
