//! The server and its addresses.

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
use crate::proxy::handler::take;

/// Calls under way have so long to end when the gateway is stopped.
const LAST_CALLS: Duration = Duration::from_secs(30);

/// After that, what is on disk has so long to get into the ledger; the next start brings the rest.
const LAST_RECORDS: Duration = Duration::from_secs(5);

/// Serves until `stop` resolves. `ready` is told the address.
///
/// # Errors
/// [`GatewayError`] for what stands in the way of a start.
pub async fn serve(
    config: Config,
    stop: impl Future<Output = ()> + Send + 'static,
    ready: impl FnOnce(std::net::SocketAddr),
) -> Result<(), GatewayError> {
    let address = config.listen;
    let gateway = Arc::new(Gateway::open(config).await?);
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(GatewayError::of(&address))?;
    let recording = tokio::spawn({
        let gateway = Arc::clone(&gateway);
        async move { gateway.recorder.run().await }
    });
    ready(listener.local_addr().map_err(GatewayError::of(&address))?);
    let (stopping, stopped) = oneshot::channel();
    let stop = async move {
        stop.await;
        // Whoever hears it may have ended.
        let _ = stopping.send(());
    };
    let served = axum::serve(listener, app(&gateway)).with_graceful_shutdown(stop);
    let served = tokio::select! {
        served = served.into_future() => served,
        () = async { let _ = stopped.await; tokio::time::sleep(LAST_CALLS).await } => Ok(()),
    };
    let emptied = async {
        while gateway.journal.count_waiting() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // What is left is brought by the next start.
    let _ = tokio::time::timeout(LAST_RECORDS, emptied).await;
    recording.abort();
    served.map_err(GatewayError::of(&address))
}

fn app(gateway: &Arc<Gateway>) -> Router {
    Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/metrics", get(metrics))
        .route("/v1/traces", post(ingest::traces))
        .route("/v1/ingest/litellm", post(ingest::litellm))
        .route("/v1/ingest/records", post(ingest::shipped))
        .fallback(take)
        .with_state(Arc::clone(gateway))
}

async fn metrics(State(gateway): State<Arc<Gateway>>) -> impl IntoResponse {
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let open = gateway.config.open_calls - gateway.room.available_permits();
    gateway.metrics.open.set(count(open));
    let waiting = gateway.journal.count_waiting();
    gateway.metrics.waiting.set(count(waiting));
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], gateway.metrics.to_text())
}
