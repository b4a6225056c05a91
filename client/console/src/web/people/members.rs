//! Lists the actors who have a token or a role.

use std::collections::{BTreeMap, BTreeSet};

use candor_client::access::messages::TokenStatus;
use candor_client::{Caller, Client};
use candor_ledger::rules::roles::Role;

use crate::web::Console;
use crate::web::settings::describe_role;

#[derive(Default)]
pub(in crate::web) struct Member {
    pub(in crate::web) actor: String,
    pub(super) roles: BTreeSet<Role>,
    /// Its active tokens.
    pub(super) tokens: Vec<Caller>,
    /// Whether the nodes' token file or this console has it, so that a server may depend on it.
    pub(super) is_built_in: bool,
    is_console: bool,
}

pub(in crate::web) async fn members(
    console: &Console,
    client: &Client,
) -> anyhow::Result<Vec<Member>> {
    let own = console.replica.client.caller().await?.unwrap_or_default();
    let mut by_actor = BTreeMap::<String, Member>::new();
    for token in client.admin().tokens().await? {
        let holder = Caller::of(&token);
        if holder.tenant == client.tenant() && token.status() == TokenStatus::Active {
            let member = by_actor.entry(holder.actor.clone()).or_default();
            member.is_console = holder.actor == own.actor;
            member.is_built_in |= token.seq.is_none() || member.is_console;
            member.tokens.push(holder);
        }
    }

    let roles = client.roles().await?;
    for role in Role::ALL {
        for holder in roles.holders(*role) {
            by_actor
                .entry(holder.to_owned())
                .or_default()
                .roles
                .insert(*role);
        }
    }
    Ok(by_actor
        .into_iter()
        .map(|(actor, member)| Member { actor, ..member })
        .collect())
}

impl Member {
    pub(super) fn may(&self, right: &str) -> bool {
        self.tokens.iter().any(|token| token.may(right))
    }

    pub(in crate::web) fn may_record(&self) -> bool {
        self.may("append") || self.may("write")
    }

    /// Returns whether its tokens cannot sign in, or the console's own is among them.
    pub(in crate::web) fn is_program(&self) -> bool {
        let signs_in = self.may("audit") || self.may("entries") || self.may("admin");
        self.is_console || (!self.tokens.is_empty() && !signs_in)
    }

    pub(super) fn holds(&self, role: &str) -> bool {
        self.roles.iter().any(|held| held.name() == role)
    }

    pub(super) fn describe_access(&self) -> &'static str {
        if self.tokens.is_empty() {
            "Has no valid token."
        } else if self.may("admin") {
            "Administrator: invites people and removes access."
        } else if self.may("write") {
            "Reads, records and erases."
        } else if self.may("append") {
            "Reads and records."
        } else {
            "Only reads."
        }
    }

    pub(super) fn describe_roles(&self) -> String {
        let roles: Vec<_> = self.roles.iter().copied().map(describe_role).collect();
        roles.join(", ")
    }
}
