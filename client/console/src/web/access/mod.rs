//! Who the user is, and what they may change: sessions, single sign-on, and the checks of a form.

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};

use super::Console;

pub(crate) mod action;
pub(super) mod administrator;
pub(crate) mod link;
pub(super) mod membership;
pub(super) mod oidc;
pub(super) mod seen;
pub(super) mod session;
pub(super) mod submission;
pub(super) mod time_zone;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route(
            "/sign-in",
            get(session::sign_in_page).post(session::sign_in),
        )
        .route("/sign-in/provider", get(oidc::start))
        .route("/sign-in/back", get(oidc::callback))
        .route("/sign-out", post(session::sign_out))
        .route("/time-zone", get(time_zone::page).post(time_zone::choose))
}
