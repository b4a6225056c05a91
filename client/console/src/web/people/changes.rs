//! The forms of the page People. Each acts with the user's own token, so the nodes enforce its rights.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Redirect;
use candor_client::internal::ClientExt as _;
use candor_client::{Caller, Client};
use candor_ledger::internal::name_problem;
use candor_ledger::rules::roles::{NOW, Role, RoleChange, SIGN_IN_PREFIX};
use candor_records::judge::settings::{People, Person, Section};
use candor_storage::file::AtomicWrite;

use super::invitation::{self, Invitation};
use super::members::{Member, members};
use crate::settings::Change;
use crate::web::access::membership::right_for;
use crate::web::access::session;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, InField as _, invalid};
use crate::web::page::frame::Frame;
use crate::web::page::origin::secure_attribute;
use crate::web::page::status::Status;
use crate::web::{Action, Console, Shared};

const PAGE: &str = "/people";

/// The actor of the link that `candor serve` prints.
const UNNAMED: &str = "administrator";

/// The file in the console's directory with the administrator's token under their own name.
pub(in crate::web) const NAMED_TOKEN: &str = "administrator.token";

pub(super) async fn invite(
    State(console): Shared,
    headers: HeaderMap,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let client = submission.user.client.clone();
    let actor = parse_name(&submission.fields)?;
    let roles = parse_ticks(&submission.fields);
    let displayed = submission.fields.optional("displayed");

    let address = console.base_path.address(&headers);
    let is_loopback = secure_attribute(&headers).is_empty();
    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        replace_unaccepted(&shared, &client, &actor).await?;
        require_unused(&shared, &client, &actor).await?;

        if displayed.is_some() {
            set_displayed_name(&client, &actor, displayed).await?;
        }

        // The roles come first, so that the token is never without its limits.
        let held = held_roles(&client, &actor).await?;
        change_roles(&client, &actor, &held, &roles).await?;
        let token = create_token(&client, &actor, &rights_for(&roles)).await?;
        let code = Invitation::create(&shared.folder, &actor, token)?;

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
    submission
        .once(&console, Action::ManageAccess, PAGE, change)
        .await
}

pub(super) async fn add_application(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let client = submission.user.client.clone();
    let actor = parse_name(&submission.fields)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        require_unused(&shared, &client, &actor).await?;
        let token = create_token(&client, &actor, &["read", "append"]).await?;

        let text = format!(
            "Copy the token of {actor} now: it cannot be looked up later. It is the bearer token for \
             the JSON API, or goes into the file that a client configuration names as token_file."
        );
        let mut outcome = Outcome::new(Status::Ok, text);
        outcome.token = Some(token);
        Ok(outcome)
    };
    submission
        .once(&console, Action::ManageAccess, PAGE, change)
        .await
}

pub(super) async fn set_roles(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let client = submission.user.client.clone();
    let form = submission.fields.clone();

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let member = find(&shared, &client, form.get("actor")).await?;
        let actor = &member.actor;
        form.require_seen(member.state(), &format!("the roles of {actor}"))?;

        if form.has("displayed") {
            set_displayed_name(&client, actor, form.optional("displayed")).await?;
        }

        let may_issue = client.whoami().await?.may("admin");
        if member.is_colleague() && may_issue {
            let roles = parse_ticks(&form);
            change_roles(&client, actor, &member.roles, &roles).await?;
            set_rights(&shared, &client, &member, &rights_for(&roles)).await?;
        } else {
            let mut roles = parse_roles(&form);
            let added = roles.difference(&member.roles).copied().collect();
            let has_right =
                right_for(&added).is_none_or(|right| member.may(right) || member.may("write"));
            ensure!(
                has_right || member.tokens.is_empty(),
                "The token of {actor} is too limited for these roles, so nothing was saved. The \
                 ledger's administrator can change a colleague's rights."
            );

            roles.extend(member.roles.iter().filter(|role| !Role::ALL.contains(role)));
            change_roles(&client, actor, &member.roles, &roles).await?;
        }

        let text = format!("The roles of {actor} are saved. Earlier verdicts stay as they are.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission
        .once(&console, Action::Configure, PAGE, change)
        .await
}

pub(super) async fn remove(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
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
            "Removing {actor} could lock you out or stop a server, so only an operator can do it."
        );

        end_access(&shared, &client, &member).await?;
        let mark = member.roles.iter().filter(|role| **role == Role::Invited);
        change_roles(&client, &actor, &member.roles, &mark.copied().collect()).await?;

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
    submission
        .once(&console, Action::ManageAccess, PAGE, change)
        .await
}

/// Lets the administrator go on under a name of their own, with a token that the link then uses.
pub(super) async fn take_name(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let client = submission.user.client.clone();
    let actor = parse_name(&submission.fields)?;
    let displayed = submission.fields.optional("displayed");

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let former = client.whoami().await?;
        ensure!(
            may_take_name(&shared, &former.actor),
            "Nothing was changed: you have a name already."
        );
        require_unused(&shared, &client, &actor).await?;

        if displayed.is_some() {
            set_displayed_name(&client, &actor, displayed).await?;
        }

        // This comes first, so that the two names are never two approvers.
        client
            .change_role(&RoleChange::grant(Role::SamePerson, &actor))
            .await?;
        let roles = held_roles(&client, &former.actor).await?;
        change_roles(&client, &actor, &held_roles(&client, &actor).await?, &roles).await?;
        let rights: Vec<_> = former.rights.iter().map(String::as_str).collect();
        let token = create_token(&client, &actor, &rights).await?;
        let path = shared.folder.join(NAMED_TOKEN);
        let stored = AtomicWrite::new(&path).private().write(&token);
        stored.context("cannot store your token")?;

        let named = session::client(&shared, &token).await?;
        let holder = named.whoami().await?;
        shared
            .sessions
            .update_all_of(&former.actor, &holder, Some(&named));
        *shared.link_client.lock() = Some(named);

        let text = format!(
            "You now act as {actor}, and the link signs you in so. If a mandate names {} as a \
             reviewer, approve it again with the new name.",
            former.actor
        );
        Ok(Outcome::new(Status::Ok, text))
    };
    submission
        .once(&console, Action::ManageAccess, PAGE, change)
        .await
}

/// Marks the name that the administrator has taken, if an earlier release has not.
pub(in crate::web) async fn mark_taken_name(
    unnamed: &Client,
    named: &Client,
) -> anyhow::Result<()> {
    let named = named.whoami().await?;
    let roles = unnamed.roles().await?;
    if named.actor != UNNAMED && roles.first_name(&named.actor, NOW) == named.actor {
        unnamed
            .change_role(&RoleChange::grant(Role::SamePerson, named.actor))
            .await?;
    }
    Ok(())
}

/// Gives the administrator a token like any colleague's, because the link changes at each start.
pub(super) async fn create_own_token(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let client = submission.user.client.clone();
    let change = async move {
        let own = client.whoami().await?;
        let (token, _) = client.admin().create_token(&own).await?;

        let text = "Save this token in your password manager now: it is not shown again. It signs \
                    you in after a restart.";
        let mut outcome = Outcome::new(Status::Ok, text.to_owned());
        outcome.token = Some(token.to_string());
        Ok(outcome)
    };
    submission
        .once(&console, Action::ManageAccess, PAGE, change)
        .await
}

async fn set_displayed_name(
    client: &Client,
    actor: &str,
    name: Option<String>,
) -> anyhow::Result<()> {
    let settings = Box::pin(client.settings()).await?;
    let former: People = settings.get().ok().flatten().unwrap_or_default();
    let is_own = |person: &Person| person.actor == actor;
    let shown = former.persons.iter().find(|person| is_own(person));
    if shown.map(|person| &person.name) == name.as_ref() {
        return Ok(());
    }

    let mut people = former;
    people.persons.retain(|person| !is_own(person));
    people.persons.extend(name.map(|name| Person {
        actor: actor.to_owned(),
        name,
    }));
    let change = Change::of(settings.revision(Section::People), &people).in_field("displayed")?;
    change.save(client).await.map(drop)
}

/// Returns whether the user is the unnamed administrator whom the console's link signs in.
pub(super) fn may_take_name(console: &Console, actor: &str) -> bool {
    actor == UNNAMED && console.link_client.lock().is_some()
}

fn parse_name(form: &Fields) -> anyhow::Result<String> {
    let name = form.get("name");
    // Lists of actors are separated by commas.
    if name_problem(name).is_some() || name.contains(',') || name.starts_with(SIGN_IN_PREFIX) {
        let message = "Enter a name without spaces, commas or accents, such as anna.berg or an e-mail address. The displayed name can have any letters.";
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

/// Returns the roles of an invited person.
fn parse_ticks(form: &Fields) -> BTreeSet<Role> {
    let mut roles = parse_roles(form);
    roles.insert(Role::Invited);
    roles.extend(form.has("erases").then_some(Role::Erase));
    roles
}

/// Returns the rights that an invited person needs for these roles.
fn rights_for(roles: &BTreeSet<Role>) -> Vec<&'static str> {
    let mut duties = roles.clone();
    duties.remove(&Role::Invited);
    ["audit"].into_iter().chain(right_for(&duties)).collect()
}

async fn find(console: &Console, client: &Client, actor: &str) -> anyhow::Result<Member> {
    let mut all = members(console, client).await?.into_iter();
    all.find(|member| member.actor == actor)
        .context("Nobody of this name has access.")
}

async fn held_roles(client: &Client, actor: &str) -> anyhow::Result<BTreeSet<Role>> {
    let roles = client.roles().await?;
    let all = Role::ALL.iter().chain(&[Role::Erase, Role::Invited]);
    Ok(all
        .copied()
        .filter(|role| roles.holds(actor, *role, NOW))
        .collect())
}

/// Refuses a name that is in use, because two holders of one name could not be told apart.
async fn require_unused(console: &Console, client: &Client, actor: &str) -> anyhow::Result<()> {
    let is_taken =
        |member: &Member| member.actor.eq_ignore_ascii_case(actor) && !member.tokens.is_empty();
    if members(console, client).await?.iter().any(is_taken) {
        let message = "This name has access already. To replace a lost token or link, remove the access first.";
        return Err(invalid("name", message));
    }
    Ok(())
}

/// Ends an invitation of this name that has expired, so that it can be repeated.
async fn replace_unaccepted(console: &Console, client: &Client, actor: &str) -> anyhow::Result<()> {
    for member in members(console, client).await? {
        let has_expired = member
            .invitation
            .as_ref()
            .is_some_and(Invitation::has_expired);
        if member.actor == actor && has_expired {
            end_access(console, client, &member).await?;
        }
    }
    Ok(())
}

async fn end_access(console: &Console, client: &Client, member: &Member) -> anyhow::Result<()> {
    let ids: Vec<_> = member
        .tokens
        .iter()
        .map(|token| token.token_id.clone())
        .collect();
    if !ids.is_empty() {
        client.admin().revoke_tokens(&ids).await?;
    }
    console.sessions.end_all_of(&member.actor);
    Invitation::withdraw(&console.folder, &member.actor)
}

async fn create_token(client: &Client, actor: &str, rights: &[&str]) -> anyhow::Result<String> {
    let mut holder = Caller::default();
    client.tenant().clone_into(&mut holder.tenant);
    actor.clone_into(&mut holder.actor);
    holder.rights = rights.iter().copied().map(str::to_owned).collect();
    let (secret, _) = client.admin().create_token(&holder).await?;
    Ok(secret.to_string())
}

/// Replaces the right to record in each of a colleague's tokens, and leaves their other rights.
async fn set_rights(
    console: &Console,
    client: &Client,
    member: &Member,
    wanted: &[&str],
) -> anyhow::Result<()> {
    let is_recording = |right: &str| ["append", "write"].contains(&right);
    for token in &member.tokens {
        let mut holder = token.clone();
        holder.rights.retain(|right| !is_recording(right));
        let recording = wanted.iter().filter(|right| is_recording(right));
        holder
            .rights
            .extend(recording.map(|right| (*right).to_owned()));
        holder.rights.sort();

        let mut before = token.rights.clone();
        before.sort();
        if holder.rights != before {
            let admin = client.admin();
            admin
                .set_token_rights(&token.token_id, &holder.rights)
                .await?;
            console.sessions.update_all_of(&member.actor, &holder, None);
        }
    }
    Ok(())
}

async fn change_roles(
    client: &Client,
    actor: &str,
    held: &BTreeSet<Role>,
    wanted: &BTreeSet<Role>,
) -> anyhow::Result<()> {
    // The mark of an invitation comes first, so that no grant reserves a role. `administer` comes
    // last, since its holder may be giving it up.
    let changed: Vec<_> = held.symmetric_difference(wanted).collect();
    for role in changed.into_iter().rev() {
        let change = if wanted.contains(role) {
            RoleChange::grant(*role, actor)
        } else {
            RoleChange::revoke(*role, actor)
        };
        client.change_role(&change).await?;
    }
    Ok(())
}
