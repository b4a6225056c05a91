//! The HTTP server: its routes, startup and graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::config::Config;
use crate::gateway::{Gateway, GatewayError};
use crate::ingest;
use crate::proxy::handler::handle;

/// The time that calls in flight have to finish at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);

/// The additional time allowed at shutdown for journaled records to reach the ledger.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the gateway until `stop` resolves. Calls `ready` with the listening address.
///
/// # Errors
/// Returns [`GatewayError`] if the gateway cannot start or its listener fails.
pub async fn serve(
    config: Config,
    stop: impl Future<Output = ()> + Send + 'static,
    ready: impl FnOnce(std::net::SocketAddr),
) -> Result<(), GatewayError> {
    let address = config.listen;
    let gateway = Arc::new(Gateway::open(config).await?);
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(GatewayError::system(&address))?;
    let recording = tokio::spawn({
        let gateway = Arc::clone(&gateway);
        async move { gateway.recorder.run().await }
    });
    ready(
        listener
            .local_addr()
            .map_err(GatewayError::system(&address))?,
    );
    let (stopping, stopped) = oneshot::channel();
    let stop = async move {
        stop.await;
        // The receiver is gone if the server has already stopped.
        let _ = stopping.send(());
    };
    let served = axum::serve(listener, app(&gateway)).with_graceful_shutdown(stop);
    let served = tokio::select! {
        served = served.into_future() => served,
        () = async { let _ = stopped.await; tokio::time::sleep(SHUTDOWN_GRACE).await } => Ok(()),
    };
    let drained = async {
        while gateway.journal.pending_count() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // The next start sends any records that remain.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    recording.abort();
    served.map_err(GatewayError::system(&address))
}

fn app(gateway: &Arc<Gateway>) -> Router {
    Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/metrics", get(metrics))
        .route("/v1/traces", post(ingest::traces))
        .route("/v1/ingest/litellm", post(ingest::litellm))
        .route("/v1/ingest/records", post(ingest::records))
        .fallback(handle)
        .with_state(Arc::clone(gateway))
}

async fn metrics(State(gateway): State<Arc<Gateway>>) -> impl IntoResponse {
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let in_flight = gateway.config.open_calls - gateway.permits.available_permits();
    gateway.metrics.in_flight.set(count(in_flight));
    let pending = gateway.journal.pending_count();
    gateway.metrics.pending.set(count(pending));
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    (
        [(header::CONTENT_TYPE, content_type)],
        gateway.metrics.to_text(),
    )
}
