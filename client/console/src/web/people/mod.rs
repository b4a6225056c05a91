//! The page of the tenant's people and applications, with their roles and their access.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use candor_ledger::rules::roles::Role;

mod changes;
pub(super) mod invitation;
mod members;

use super::access::session::User;
use super::access::submission::{HiddenFields, Outcome, OutcomeParams};
use super::page::error::{PageResult, render};
use super::page::frame::Frame;
use super::settings::describe_role;
use super::{Console, Shared};
pub(super) use changes::NAMED_TOKEN;
pub(super) use members::{Member, members};

#[derive(Template)]
#[template(path = "people.html")]
struct PeoplePage {
    outcome: Option<Outcome>,
    members: Vec<Member>,
    may_change_roles: bool,
    /// Creating and revoking tokens needs the right `admin`.
    may_change_access: bool,
    may_take_name: bool,
    guard: HiddenFields,
}

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/people", get(page))
        .route("/people/invite", post(changes::invite))
        .route("/people/application", post(changes::add_application))
        .route("/people/name", post(changes::take_name))
        .route("/people/roles", post(changes::set_roles))
        .route("/people/remove", post(changes::remove))
        .route(
            invitation::PATH,
            get(invitation::page).post(invitation::accept),
        )
}

async fn page(State(console): Shared, user: User, Query(done): Query<OutcomeParams>) -> PageResult {
    let may_change_roles = console.may_administer().await?;
    let has_right = Frame::current()
        .caller()
        .is_some_and(|caller| caller.may("admin"));
    render(&PeoplePage {
        outcome: done.outcome(&console, &user),
        members: members(&console, &user.client).await?,
        may_change_roles,
        may_change_access: may_change_roles && has_right,
        may_take_name: has_right && changes::may_take_name(&console, &user.actor),
        guard: HiddenFields::new(&user),
    })
}

fn role_choices() -> Vec<(&'static str, &'static str)> {
    Role::ALL
        .iter()
        .map(|role| (role.name(), describe_role(*role)))
        .collect()
}
