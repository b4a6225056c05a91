//! Figures over many cases: the overview, dashboards, drift, fairness and queries.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;

use super::Console;

pub(super) mod dashboards;
pub(super) mod drift;
pub(super) mod fairness;
pub(super) mod figures;
pub(super) mod overview;
pub(super) mod panels;
pub(super) mod queries;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/fairness", get(fairness::page).post(fairness::start))
        .route("/drift", get(drift::page))
        .route("/queries", get(queries::list))
        .route(
            "/queries/{name}",
            get(queries::run_saved).post(queries::submit),
        )
        .route("/dashboards/{name}", get(dashboards::page))
        .route("/sql", get(queries::sql))
}
