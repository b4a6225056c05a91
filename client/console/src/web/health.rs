//! The routes for health checks. They need no token, so they give reasons but no details.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use candor_client::{Error, ErrorCode};

use super::{Console, Shared};
use crate::replica::CheckResult;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/livez", get(live))
        .route("/readyz", get(ready))
}

/// Fails if waiting will not help. An outage of the cluster must not get the console restarted.
async fn live(State(console): Shared) -> (StatusCode, String) {
    respond(&lasting_problems(&console))
}

/// Fails while the pages cannot show the ledger as it is.
async fn ready(State(console): Shared) -> impl IntoResponse {
    let mut problems = lasting_problems(&console);
    let health = console.health();
    if health.refresh_error.is_some() && problems.is_empty() {
        problems.push("the replica cannot be updated: see the log, or the page Integrity");
    }
    if matches!(health.checked, Some((_, CheckResult::Invalid(_)))) {
        problems.push("the replica failed verification: see the page Integrity");
    }
    (console.volume.header(), respond(&problems))
}

/// Returns the problems that only an operator can fix.
fn lasting_problems(console: &Console) -> Vec<&'static str> {
    let mut problems = Vec::new();
    if console.health().is_token_refused {
        problems.push("the nodes refuse the console's token: replace it, and restart the console");
    }
    if !console.replica.has_directory() {
        problems.push("the console's directory is gone: restore it, or restart to replicate again");
    }
    problems
}

fn respond(problems: &[&str]) -> (StatusCode, String) {
    match problems {
        [] => (StatusCode::OK, "ok\n".to_owned()),
        _ => (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n") + "\n"),
    }
}

/// Returns whether the nodes refused a request because of the token.
pub(super) fn is_token_refused(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref().and_then(Error::error_code);
    matches!(
        code,
        Some(ErrorCode::Unauthenticated | ErrorCode::PermissionDenied)
    )
}
