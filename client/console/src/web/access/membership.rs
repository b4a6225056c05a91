//! Turns a user's groups at the identity provider into an actor, a token and roles.
//!
//! The console's token needs the right `sign-in` for that. Each user gets a short-lived token of
//! their own, so the ledger tells users apart, and records which console vouched for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_client::internal::ClientExt as _;
use candor_client::{Caller, Client};
use candor_ledger::digest::sha256_parts;
use candor_ledger::rules::roles::{NOW, Role, RoleChange, SIGN_IN_PREFIX};
use candor_records::judge::settings::{Group, Settings, SignIn};
use candor_runtime::now;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// A user who signs in again within this time gets the same token.
const REUSE: Duration = Duration::from_hours(1);

/// That time, and a session's 12 hours.
const TOKEN_LIFETIME_MS: u64 = 13 * 3_600_000;

/// The longest name that nodes accept for an actor.
const ACTOR_LEN_MAX: usize = 128;

/// The roles whose acts need the right `write`.
const WRITING_ROLES: [Role; 6] = [
    Role::Administer,
    Role::Erase,
    Role::Resolve,
    Role::Retract,
    Role::LiftHold,
    Role::Expire,
];

/// A user's groups, and what they gave at sign-in.
#[derive(Clone)]
pub(in crate::web) struct Membership {
    groups: Vec<String>,
    access: Access,
}

#[derive(Clone, PartialEq)]
struct Access {
    roles: BTreeSet<Role>,
    rights: Vec<&'static str>,
}

/// The recent tokens, by actor.
#[derive(Default)]
pub(in crate::web) struct IssuedTokens(Mutex<BTreeMap<String, IssuedToken>>);

#[derive(Clone)]
struct IssuedToken {
    since: Instant,
    rights: Vec<&'static str>,
    secret: String,
}

/// Returns the actor of the user with this identifier. No two identifiers get the same.
pub(in crate::web) fn actor_of(person: &str) -> String {
    // Lists of actors are separated by commas, and `~` marks a shortened name.
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b',').add(b'~');

    let mut actor = format!("{SIGN_IN_PREFIX}{}", utf8_percent_encode(person, ESCAPED));
    if actor.len() > ACTOR_LEN_MAX {
        let digest = hex::encode(sha256_parts(&[person.as_bytes()]));
        actor.truncate(ACTOR_LEN_MAX - digest.len() - 1);
        actor = format!("{actor}~{digest}");
    }
    actor
}

/// Returns the right to record that the holder of these roles needs.
pub(in crate::web) fn right_for(roles: &BTreeSet<Role>) -> Option<&'static str> {
    if WRITING_ROLES.iter().any(|role| roles.contains(role)) {
        return Some("write");
    }
    (!roles.is_empty()).then_some("append")
}

fn roles_of<'g>(groups: impl Iterator<Item = &'g Group>) -> BTreeSet<Role> {
    let names = groups.flat_map(|group| &group.roles);
    names.filter_map(|name| Role::named(name)).collect()
}

impl Membership {
    /// Returns `None` if the mapping has none of the groups.
    pub(in crate::web) fn new(mapping: &SignIn, mut groups: Vec<String>) -> Option<Self> {
        groups.sort_unstable();
        let access = Access::of(mapping, &groups)?;
        Some(Self { groups, access })
    }

    /// Returns whether the settings still give these groups the same access.
    pub(in crate::web) fn is_current(&self, settings: &Settings) -> bool {
        let mapping = settings.confirmed().ok().flatten().unwrap_or_default();
        Access::of(&mapping, &self.groups).as_ref() == Some(&self.access)
    }
}

impl Access {
    /// `groups` are sorted.
    fn of(mapping: &SignIn, groups: &[String]) -> Option<Self> {
        let is_member = |group: &&Group| groups.binary_search(&group.name).is_ok();
        let own = || mapping.groups.iter().filter(is_member);
        own().next()?;

        let mut roles = roles_of(own());
        if own().any(|group| group.erases) {
            roles.insert(Role::Erase);
        }

        let reads_contents = own().any(|group| group.contents);
        let mut rights = vec![if reads_contents { "audit" } else { "entries" }];
        rights.extend(right_for(&roles));
        Some(Self { roles, rights })
    }
}

/// Records the grants and revocations that make an actor's roles those of their groups. A role that
/// no group has, and that somebody else granted, stays.
pub(in crate::web) async fn update_roles(
    console: &Client,
    mapping: &SignIn,
    actor: &str,
    membership: Option<&Membership>,
) -> anyhow::Result<()> {
    let own = console.whoami().await?;
    ensure!(
        own.may("sign-in") && (own.may("append") || own.may("write")),
        "the console cannot sign anybody in by their groups: ask an operator to give its token the \
         rights `append` and `sign-in`"
    );

    let roles = console.roles().await?;
    let mapped = roles_of(mapping.groups.iter());
    let none = BTreeSet::new();
    let wanted = membership.map_or(&none, |membership| &membership.access.roles);

    // The mark comes first, so that no right is wider in between.
    let mut changes = Vec::new();
    if membership.is_some() && !roles.holds(actor, Role::Invited, NOW) {
        changes.push(RoleChange::grant(Role::Invited, actor));
    }

    for tenure in roles.tenures() {
        let is_held = tenure.holder == actor && tenure.revoked.is_none();
        let follows_groups = mapped.contains(&tenure.role) || tenure.granted.actor == own.actor;
        if is_held && follows_groups && !wanted.contains(&tenure.role) {
            changes.push(RoleChange::revoke(tenure.role, actor));
        }
    }
    let missing = wanted
        .iter()
        .filter(|role| !roles.holds(actor, **role, NOW));
    changes.extend(missing.map(|role| RoleChange::grant(*role, actor)));

    for change in &changes {
        console.change_role(change).await?;
    }
    Ok(())
}

impl IssuedTokens {
    /// Returns a token for an actor, which lasts at least as long as a session.
    pub(in crate::web) async fn token(
        &self,
        console: &Client,
        actor: &str,
        membership: &Membership,
    ) -> anyhow::Result<String> {
        let rights = &membership.access.rights;
        let recent = {
            let mut tokens = self.0.lock();
            tokens.retain(|_, token| token.since.elapsed() < REUSE);
            tokens.get(actor).cloned()
        };
        if let Some(token) = recent.filter(|token| token.rights == *rights)
            && console.caller_as(Some(&token.secret)).await.is_ok()
        {
            return Ok(token.secret);
        }

        let mut holder = Caller::default();
        console.tenant().clone_into(&mut holder.tenant);
        actor.clone_into(&mut holder.actor);
        holder.rights = rights.iter().copied().map(str::to_owned).collect();
        holder.expires = Some(now().plus_millis(TOKEN_LIFETIME_MS));
        let created = console.admin().create_token(&holder).await;
        let (secret, _) = created.context("cannot create your token")?;

        let token = IssuedToken {
            since: Instant::now(),
            rights: rights.clone(),
            secret: secret.to_string(),
        };
        self.0.lock().insert(actor.to_owned(), token);
        Ok(secret.to_string())
    }
}

#[cfg(test)]
mod tests {
    use candor_ledger::internal::name_problem;

    use super::*;

    #[test]
    fn a_group_of_any_release_erases_only_if_it_says_so_and_is_saved_as_limited()
    -> anyhow::Result<()> {
        let mapping: SignIn = toml::from_str(
            "group = [
                { name = 'earlier', roles = ['resolve'] },
                { name = 'officers', roles = ['resolve'], erases = true },
                { name = 'unlimited', roles = ['resolve'], limited = false },
            ]",
        )?;

        for (names, may_erase) in [
            (&["earlier"][..], false),
            (&["unlimited"], false),
            (&["earlier", "officers"], true),
        ] {
            let names: Vec<_> = names.iter().copied().map(str::to_owned).collect();
            let access = Access::of(&mapping, &names);
            let found = access.map(|access| access.roles.contains(&Role::Erase));
            assert_eq!(found, Some(may_erase), "{names:?}");
        }

        let saved = serde_json::to_string(&mapping)?;
        assert_eq!(saved.matches(r#""limited":true"#).count(), 3, "{saved}");
        Ok(())
    }

    #[test]
    fn every_subject_gets_a_valid_actor_of_its_own() {
        let long = "x".repeat(254);
        let subjects = [
            "kim.o'lee@example.com",
            "auth0|5f7c",
            "f:realm:zoë k",
            "f:realm:zo%C3%AB%20k",
            &format!("{long}a"),
            &format!("{long}b"),
        ];
        let actors = subjects.map(actor_of);
        for actor in &actors {
            assert!(name_problem(actor).is_none() && actor.len() <= ACTOR_LEN_MAX);
        }
        assert_eq!(BTreeSet::from(actors).len(), subjects.len());
        assert_eq!(actor_of("auth0|5f7c"), "sso:auth0|5f7c");
    }
}
