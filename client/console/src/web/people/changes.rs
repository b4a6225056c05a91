//! The forms of the page People. Each acts with the user's own token, so the nodes enforce its rights.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Redirect;
use candor_client::{Caller, Client};
use candor_ledger::fingerprint::name_problem;
use candor_ledger::rules::roles::{Role, RoleChange, SIGN_IN_PREFIX};

use super::invitation::{self, Invitation};
use super::members::{Member, members};
use crate::web::error::PageError;
use crate::web::form::{Fields, invalid};
use crate::web::frame::Frame;
use crate::web::membership::right_for;
use crate::web::origin::secure_attribute;
use crate::web::status::Status;
use crate::web::submission::{Outcome, Submission};
use crate::web::{Console, Shared};

const PAGE: &str = "/people";

pub(super) async fn invite(
    State(console): Shared,
    headers: HeaderMap,
    submission: Submission,
) -> Result<Redirect, PageError> {
    console.require_administrator().await?;
    let client = submission.user.client.clone();
    let actor = parse_name(&submission.fields)?;
    let roles = parse_roles(&submission.fields);

    let mut rights = vec!["audit"];
    if submission.fields.has("erases") {
        rights.push("write");
    } else {
        rights.extend(right_for(&roles));
    }

    let address = console.base_path.address(&headers);
    let is_loopback = secure_attribute(&headers).is_empty();
    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let token = create_token(&shared, &client, &actor, &rights).await?;
        let code = Invitation::create(&shared.folder, &actor, token)?;
        shared.claim_first_roles(&client).await?;
        change_roles(&client, &find(&shared, &client, &actor).await?, &roles).await?;

        let days = invitation::LIFETIME_DAYS;
        let mut text = format!("Send this link to {actor}. It works once, within {days} days.");
        if is_loopback {
            text += " This address reaches the console only from its own machine.";
        }
        let link = format!("{address}{}?code={code}", invitation::PATH);
        let mut outcome = Outcome::new(Status::Ok, text);
        outcome.details.push(("Invitation", vec![link]));
        Ok(outcome)
    };
    submission.once(&console, PAGE, change).await
}

pub(super) async fn add_application(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    console.require_administrator().await?;
    let client = submission.user.client.clone();
    let actor = parse_name(&submission.fields)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let token = create_token(&shared, &client, &actor, &["read", "append"]).await?;

        let text = format!(
            "Copy the token of {actor} now: it cannot be looked up later. It is the bearer token for \
             the JSON API, or goes into the file that a client configuration names as token_file."
        );
        let mut outcome = Outcome::new(Status::Ok, text);
        outcome.details.push(("Token", vec![token]));
        Ok(outcome)
    };
    submission.once(&console, PAGE, change).await
}

pub(super) async fn set_roles(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    console.require_administrator().await?;
    let client = submission.user.client.clone();
    let form = submission.fields.clone();

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let member = find(&shared, &client, form.get("actor")).await?;
        let actor = &member.actor;
        ensure!(
            member.describe_roles() == form.get("shown"),
            "Somebody changed the roles of {actor} since you opened this page. Nothing was saved."
        );

        let roles = parse_roles(&form);
        let added = roles.difference(&member.roles).copied().collect();
        let has_right =
            right_for(&added).is_none_or(|right| member.may(right) || member.may("write"));
        ensure!(
            has_right || member.tokens.is_empty(),
            "The token of {actor} is too limited for these roles, so nothing was saved. Remove their \
             access, and invite them again with the roles."
        );

        change_roles(&client, &member, &roles).await?;
        let text = format!("The roles of {actor} are saved. Earlier verdicts stay as they are.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission.once(&console, PAGE, change).await
}

pub(super) async fn remove(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    console.require_administrator().await?;
    let client = submission.user.client.clone();
    let actor = submission.fields.get("actor").to_owned();
    let is_own = Frame::current().actor() == actor;
    if submission.fields.get("confirmed") != "yes" {
        return Err(invalid("confirmed", "Confirm that the tokens end for good.").into());
    }

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let member = find(&shared, &client, &actor).await?;
        ensure!(
            !is_own && !member.is_built_in,
            "Removing {actor} could lock you out or stop a server, so it needs `candor token revoke`."
        );

        let ids: Vec<_> = member
            .tokens
            .iter()
            .map(|token| token.token_id.clone())
            .collect();
        if !ids.is_empty() {
            client.admin().revoke_tokens(&ids).await?;
        }
        shared.sessions.end_all_of(&actor);
        change_roles(&client, &member, &BTreeSet::new()).await?;

        if actor.starts_with(SIGN_IN_PREFIX) {
            let text = format!(
                "{actor} can sign in again until your identity provider takes them out of their groups."
            );
            return Ok(Outcome::new(Status::Attention, text));
        }
        let text =
            format!("{actor} has no access any more. What they approved or reviewed stays valid.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission.once(&console, PAGE, change).await
}

fn parse_name(form: &Fields) -> anyhow::Result<String> {
    let name = form.get("name");
    // Lists of actors are separated by commas.
    if name_problem(name).is_some() || name.contains(',') || name.starts_with(SIGN_IN_PREFIX) {
        let message = "Enter a name without spaces, commas or accents, such as anna.berg or an e-mail address.";
        return Err(invalid("name", message));
    }
    Ok(name.to_owned())
}

fn parse_roles(form: &Fields) -> BTreeSet<Role> {
    form.all("role")
        .iter()
        .filter_map(|name| Role::named(name))
        .collect()
}

async fn find(console: &Console, client: &Client, actor: &str) -> anyhow::Result<Member> {
    let mut all = members(console, client).await?.into_iter();
    all.find(|member| member.actor == actor)
        .context("Nobody of this name has access.")
}

/// Refuses a name that is in use, because two holders of one name could not be told apart.
async fn create_token(
    console: &Console,
    client: &Client,
    actor: &str,
    rights: &[&str],
) -> anyhow::Result<String> {
    let is_taken =
        |member: &Member| member.actor.eq_ignore_ascii_case(actor) && !member.tokens.is_empty();
    if members(console, client).await?.iter().any(is_taken) {
        let message = "This name has access already. To replace a lost token or link, remove the access first.";
        return Err(invalid("name", message));
    }

    let mut holder = Caller::default();
    client.tenant().clone_into(&mut holder.tenant);
    actor.clone_into(&mut holder.actor);
    holder.rights = rights.iter().copied().map(str::to_owned).collect();
    let (secret, _) = client.admin().create_token(&holder).await?;
    Ok(secret.to_string())
}

async fn change_roles(
    client: &Client,
    member: &Member,
    wanted: &BTreeSet<Role>,
) -> anyhow::Result<()> {
    // `administer` comes last, since its holder may be giving it up.
    for role in Role::ALL.iter().rev() {
        let change = match (member.roles.contains(role), wanted.contains(role)) {
            (false, true) => RoleChange::grant(*role, &member.actor),
            (true, false) => RoleChange::revoke(*role, &member.actor),
            _ => continue,
        };
        client.change_role(&change).await?;
    }
    Ok(())
}
