//! Finding and reading cases, their traces and their entries.

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};

use super::Console;

pub(super) mod case;
pub(super) mod case_rows;
pub(super) mod case_usage;
pub(super) mod entries;
pub(super) mod first_words;
pub(super) mod list;
pub(super) mod queue;
pub(super) mod search;
pub(super) mod trace;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route(
            "/cases",
            get(list::page).post(super::monitoring::queries::submit),
        )
        .route("/case", get(case::timeline).post(case::review::record))
        .route("/case/evidence", get(case::evidence))
        .route("/case/raw", get(case::conversation::raw))
        .route("/case/page", get(case::download_page))
        .route("/review", get(queue::next))
        .route("/search", get(search::help).post(search::search))
        .route(
            "/search/contents",
            get(search::phrase::page).post(search::phrase::start),
        )
        .route("/search/stop", post(search::phrase::stop))
        .route("/search/api-key", get(search::ids::api_key_page))
        .route("/trace", get(trace::page))
        .route("/entries", get(entries::list))
        .route("/entry", get(entries::entry))
}
