//! Making a report, and handing it over.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;

use super::Console;

pub(super) mod handover;
pub(super) mod report;
pub(super) mod report_job;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/reports", get(report::form_page))
        .route("/report", get(report::report).post(report::report))
        .route("/reports/large", get(report_job::page))
        .route("/reports/large/cases", get(report_job::case_file))
        .route("/reports/policy", get(handover::policy))
        .route("/reports/verifier", get(handover::verifier))
}
