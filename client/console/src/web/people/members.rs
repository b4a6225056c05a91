//! Lists the actors who have a token or a role.

use std::collections::{BTreeMap, BTreeSet};

use candor_client::access::messages::TokenStatus;
use candor_client::internal::ClientExt as _;
use candor_client::{Caller, Client};
use candor_ledger::rules::roles::{NOW, Role, SIGN_IN_PREFIX};
use candor_ledger::time::Micros;

use super::invitation::Invitation;
use crate::web::access::action::describe_role;
use crate::web::access::membership::right_for;
use crate::web::page::frame::Frame;
use crate::web::page::unit::format_time;
use crate::web::{Action, Console};

#[derive(Default)]
pub(in crate::web) struct Member {
    pub(in crate::web) actor: String,
    /// Also [`Role::Invited`] and [`Role::Erase`].
    pub(super) roles: BTreeSet<Role>,
    /// The roles that it has without a grant, because they are reserved for nobody.
    open_roles: Vec<Role>,
    /// Set until the invitation is accepted.
    pub(super) invitation: Option<Invitation>,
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
    let own = console.replica.client.whoami().await?;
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
    for role in Role::ALL.iter().chain(&[Role::Erase, Role::Invited]) {
        for holder in roles.holders(*role) {
            by_actor
                .entry(holder.to_owned())
                .or_default()
                .roles
                .insert(*role);
        }
    }

    let mut invitations = Invitation::unaccepted(&console.folder);
    let mut members = Vec::new();
    for (actor, mut member) in by_actor {
        let is_open = |role: &Role| {
            let right = right_for(&BTreeSet::from([*role])).unwrap_or_default();
            ![Role::Administer, Role::Expire].contains(role)
                && (member.may(right) || member.may("write"))
                && !member.roles.contains(role)
                && roles.permits(&actor, *role, NOW)
        };
        member.open_roles = Role::ALL.iter().copied().filter(is_open).collect();
        if !member.tokens.is_empty() {
            member.invitation = invitations.remove(&actor);
        }

        // The mark stays when an invited person is removed.
        if !member.tokens.is_empty() || member.roles.iter().any(|role| *role != Role::Invited) {
            members.push(Member { actor, ..member });
        }
    }
    Ok(members)
}

impl Member {
    pub(super) fn may(&self, right: &str) -> bool {
        self.tokens.iter().any(|token| token.may(right))
    }

    pub(in crate::web) fn is_allowed(&self, frame: &Frame, action: Action) -> bool {
        self.tokens.iter().any(|token| frame.allows(token, action))
    }

    /// Returns what the form for its roles must have seen.
    pub(super) fn state(&self) -> String {
        let roles: Vec<_> = self.roles.iter().map(|role| role.name()).collect();
        roles.join(",")
    }

    pub(in crate::web) fn may_record(&self) -> bool {
        self.may("append") || self.may("write")
    }

    /// Returns whether its tokens cannot sign in, or the console's own is among them.
    pub(in crate::web) fn is_program(&self) -> bool {
        let signs_in = self.may("audit") || self.may("entries") || self.may("admin");
        self.is_console || (!self.tokens.is_empty() && !signs_in)
    }

    /// Returns whether it is a person whose rights this page sets.
    pub(super) fn is_colleague(&self) -> bool {
        !self.tokens.is_empty()
            && !self.is_built_in
            && !self.is_program()
            && !self.may("admin")
            && !self.actor.starts_with(SIGN_IN_PREFIX)
    }

    pub(super) fn may_erase(&self) -> bool {
        let is_limited = self.roles.contains(&Role::Invited) && !self.roles.contains(&Role::Erase);
        self.may("write") && !is_limited
    }

    /// Says that the invitation is pending or has expired, if it is either.
    pub(super) fn describe_invitation(&self) -> Option<String> {
        let invitation = self.invitation.as_ref()?;
        let time = format_time(Micros(invitation.expires));
        Some(if invitation.has_expired() {
            format!("Has no access: the invitation expired on {time}. Invite them again.")
        } else {
            format!("Has not accepted the invitation yet. It is valid until {time}.")
        })
    }

    /// Names what a colleague can do although nobody ticked it.
    pub(super) fn describe_open_roles(&self) -> Option<String> {
        let roles: Vec<_> = self.open_roles.iter().copied().map(describe_role).collect();
        (self.is_colleague() && !roles.is_empty()).then(|| roles.join(", "))
    }

    pub(super) fn holds(&self, role: &str) -> bool {
        self.roles.iter().any(|held| held.name() == role)
    }

    pub(super) fn describe_access(&self) -> &'static str {
        if self.tokens.is_empty() {
            "Has no valid token."
        } else if self.may("admin") {
            "Administrator: invites people and removes access."
        } else if self.may_erase() {
            "Reads, records and erases."
        } else if self.may_record() {
            "Reads and records."
        } else {
            "Only reads."
        }
    }

    pub(super) fn describe_roles(&self) -> String {
        let held = Role::ALL.iter().filter(|role| self.roles.contains(role));
        let roles: Vec<_> = held.copied().map(describe_role).collect();
        roles.join(", ")
    }
}
