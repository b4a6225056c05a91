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

use super::access::action::describe_role;
use super::access::session::User;
use super::access::submission::{HiddenFields, Outcome, OutcomeParams};
use super::page::error::{PageResult, render};
use super::page::frame::Frame;
use super::{Action, Console, Shared};
pub(super) use changes::{NAMED_TOKEN, mark_taken_name};
pub(super) use members::{Member, members};

#[derive(Template)]
#[template(path = "people.html")]
struct PeoplePage {
    outcome: Option<Outcome>,
    members: Vec<Member>,
    may_change_roles: bool,
    may_change_access: bool,
    own: OwnAccess,
    guard: HiddenFields,
}

/// What the administrator whom the printed link signs in can do about that.
struct OwnAccess {
    may_take_name: bool,
    has_link: bool,
}

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/people", get(page))
        .route("/people/invite", post(changes::invite))
        .route("/people/application", post(changes::add_application))
        .route("/people/name", post(changes::take_name))
        .route("/people/token", post(changes::create_own_token))
        .route("/people/roles", post(changes::set_roles))
        .route("/people/remove", post(changes::remove))
        .route(
            invitation::PATH,
            get(invitation::page).post(invitation::accept),
        )
}

async fn page(State(console): Shared, user: User, Query(done): Query<OutcomeParams>) -> PageResult {
    let frame = Frame::current();
    let may_change_access = frame.may(Action::ManageAccess);
    render(&PeoplePage {
        outcome: done.outcome(&console, &user),
        members: members(&console, &user.client).await?,
        may_change_roles: frame.may(Action::Configure),
        may_change_access,
        own: OwnAccess {
            may_take_name: may_change_access && changes::may_take_name(&console, &user.actor),
            has_link: may_change_access && is_linked(&console, &user.actor).await,
        },
        guard: HiddenFields::new(&user),
    })
}

async fn is_linked(console: &Console, actor: &str) -> bool {
    let Some(client) = console.link_client.lock().clone() else {
        return false;
    };
    let linked = super::access::session::caller(&client).await;
    linked.is_some_and(|linked| linked.actor == actor)
}

/// Returns whether only the printed link signs this user in, which a restart replaces.
pub(super) async fn depends_on_link(console: &Console, user: &User) -> bool {
    let is_administrator = Frame::current().may(Action::ManageAccess);
    if !is_administrator || !is_linked(console, &user.actor).await {
        return false;
    }
    let members = members(console, &user.client).await.unwrap_or_default();
    let own = members.iter().find(|member| member.actor == user.actor);
    own.is_some_and(|own| own.tokens.len() == 1)
}

fn role_choices() -> Vec<(&'static str, &'static str)> {
    Role::ALL
        .iter()
        .map(|role| (role.name(), describe_role(*role)))
        .collect()
}
