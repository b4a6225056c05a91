//! The watcher's HTTP interface.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use candor_ledger::escape::escaped;
use candor_ledger::note::NOTE_LEN_MAX;

use super::error::WatchError;
use super::metrics::Metrics;
use super::replayed::StallReason;
use super::witness::{Refusal, Witness};
use crate::{WITNESS_REFUSED_PREFIX, WITNESS_STUCK_PREFIX};

/// The time that a request waits for the replay to reach its head.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(5);
/// A note, its consistency proof, and the line with the old size.
const BODY_LEN_MAX: usize = NOTE_LEN_MAX + 4_096;
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns the routes. A watcher without keys has no witness, and serves only its metrics.
pub(super) fn router(witness: Option<Witness>, metrics: Arc<Metrics>) -> Router {
    let witness_routes = witness.map(|witness| {
        Router::new()
            .route("/add-checkpoint", post(add_checkpoint))
            .route("/{origin_hash}/checkpoint", get(checkpoint))
            .layer(DefaultBodyLimit::max(BODY_LEN_MAX))
            .with_state((Arc::new(witness), Arc::clone(&metrics)))
    });

    let serve_metrics = async move || ([(CONTENT_TYPE, OPEN_METRICS)], metrics.to_text());
    Router::new()
        .route("/metrics", get(serve_metrics))
        .route("/livez", get(async || "ok\n"))
        .merge(witness_routes.unwrap_or_default())
}

type WitnessState = State<(Arc<Witness>, Arc<Metrics>)>;

async fn add_checkpoint(State((witness, metrics)): WitnessState, body: Bytes) -> Response {
    let response = match cosign(witness, &body).await {
        Ok(lines) => lines.into_response(),
        Err(refusal) => refusal_response(refusal),
    };
    let status = [("status", response.status().as_str().to_owned())];
    metrics.requests.get_or_create(&status).inc();
    response
}

async fn cosign(witness: Arc<Witness>, body: &[u8]) -> Result<String, Refusal> {
    let request = witness.authenticate(body)?;
    let position = match witness.replayed_ledger(&request.head.origin) {
        Some(ledger) => {
            ledger
                .wait_for_size(request.head.size, REPLAY_TIMEOUT)
                .await
        }
        None => None,
    };

    // The task also finishes if the caller disconnects.
    let lines = tokio::task::spawn_blocking(move || witness.cosign(request, position.as_deref()))
        .await
        .map_err(|error| WatchError::Fatal(error.to_string()))??;

    let mut text = String::new();
    for line in &lines {
        writeln!(text, "{line}").expect("invariant: writing to a string cannot fail");
    }
    Ok(text)
}

fn refusal_response(refusal: Refusal) -> Response {
    let (status, reason) = match refusal {
        Refusal::Malformed(reason) => (StatusCode::BAD_REQUEST, reason),
        Refusal::UnknownLog => (StatusCode::NOT_FOUND, "unknown origin".to_owned()),
        Refusal::NotSigned => {
            let reason = "the note has no valid signature by a key that is known for its origin";
            (StatusCode::FORBIDDEN, reason.to_owned())
        }
        Refusal::OtherSize(size) => {
            let headers = [(CONTENT_TYPE, "text/x.tlog.size")];
            return (StatusCode::CONFLICT, headers, format!("{size}\n")).into_response();
        }
        Refusal::Inconsistent(reason) => (StatusCode::UNPROCESSABLE_ENTITY, reason),
        // The protocol has no status for these, so `candor ops anchor` goes by the first word.
        Refusal::NotReplayed(Some(stall_reason)) => {
            let reason = match stall_reason {
                StallReason::Policy => {
                    format!("{WITNESS_REFUSED_PREFIX}the trust policy does not accept the ledger")
                }
                StallReason::Source => format!("{WITNESS_STUCK_PREFIX}the ledger cannot be read"),
            };
            (StatusCode::SERVICE_UNAVAILABLE, reason)
        }
        Refusal::NotReplayed(None) => {
            let reason = "the ledger has not been replayed up to this head\n";
            let headers = [(RETRY_AFTER, "1")];
            return (StatusCode::SERVICE_UNAVAILABLE, headers, reason).into_response();
        }
        Refusal::Failed(error) => {
            eprintln!("candor-audit: cannot cosign: {error}");
            let reason = "the witness failed; see its log";
            (StatusCode::INTERNAL_SERVER_ERROR, reason.to_owned())
        }
    };
    (status, format!("{}\n", escaped(&reason))).into_response()
}

/// Serves the newest head of a log that the witness has cosigned.
async fn checkpoint(
    State((witness, _)): WitnessState,
    Path(origin_hash): Path<String>,
) -> Response {
    match witness.latest(&origin_hash) {
        Some(note) => note.into_response(),
        None => (StatusCode::NOT_FOUND, "no head of this log was cosigned\n").into_response(),
    }
}
