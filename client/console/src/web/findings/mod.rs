//! What went wrong: verdicts, findings, their resolution, and alerts.

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};

use super::Console;

pub(super) mod alerts;
pub(super) mod attention;
pub(super) mod finding;
pub(super) mod governed;
pub(super) mod list;
pub(super) mod retracted;
mod stray;
pub(super) mod verdicts;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/findings", get(list::page).post(finding::change))
        .route("/finding", get(finding::page))
        .route("/case/stray", post(stray::change))
}
