//! What a user can do in the console, and what each action needs.
//!
//! Pages read this table to decide what they offer, and [`Submission::once`] reads it before every
//! change. So nothing is offered and then refused, and no form works without its tick.
//!
//! [`Submission::once`]: super::submission::Submission::once

use std::fmt;

use candor_client::internal::ClientExt as _;
use candor_client::{Caller, Client};
use candor_ledger::rules::roles::{NOW, Role, Roles};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    ReadContents,
    /// Also files a stray, whose copy is the user's own review.
    Review,
    Draft,
    /// Also withdraws an approval, states what outcomes mean, and discards somebody else's draft.
    Approve,
    AddDocument,
    /// Gives a finding an owner or a note, or opens it again.
    ManageFinding,
    Resolve,
    Retract,
    RevokeAnswer,
    SetHold,
    LiftHold,
    AnswerRequest,
    /// Also runs retention.
    Erase,
    /// Prices are a file of one console.
    SetPrices,
    /// Changes roles, and the settings in the ledger.
    Configure,
    /// Creates and ends tokens.
    ManageAccess,
}

/// Who may act, among those who have the right.
#[derive(Clone, Copy)]
enum Who {
    Anybody,
    /// The holders of a role. Until it is reserved, also everybody who is no invited colleague.
    Duty(Role),
    /// An invited colleague with one of these ticks, and everybody else.
    Ticked(&'static [Role]),
    /// An approver, or whoever has the duty to evaluate.
    Documenter,
    Administrator,
}

/// The error of a user who may not take an action.
#[derive(Debug)]
pub(in crate::web) struct Forbidden(String);

const READ: &[&str] = &["audit", "read"];
const APPEND: &[&str] = &["append", "write"];
const WRITE: &[&str] = &["write"];
const ADMIN: &[&str] = &["admin"];

impl Action {
    /// Returns the rights of which it needs one, who may use them for it, and its name in a sentence.
    #[rustfmt::skip]
    fn needs(self) -> (&'static [&'static str], Who, &'static str) {
        use Role::{Administer, Approve, Erase, Evaluate, LiftHold, Resolve, Retract, Review};
        use Who::{Administrator, Anybody, Documenter, Duty, Ticked};

        match self {
            Self::ReadContents  => (READ,   Anybody,                                  "read contents"),
            Self::Review        => (APPEND, Duty(Review),                             "review decisions"),
            Self::Draft         => (APPEND, Ticked(&[Approve, Evaluate, Administer]), "draft mandates"),
            Self::Approve       => (APPEND, Duty(Approve),                            "act as an approver"),
            Self::AddDocument   => (APPEND, Documenter,                               "add documents"),
            Self::ManageFinding => (APPEND, Ticked(&[Resolve]),                       "work on findings"),
            Self::Resolve       => (WRITE,  Duty(Resolve),                            "resolve findings"),
            Self::Retract       => (WRITE,  Duty(Retract),                            "retract records"),
            Self::RevokeAnswer  => (WRITE,  Ticked(&[Retract]),                       "revoke answers"),
            Self::SetHold       => (APPEND, Ticked(Role::SETTING_HOLDS),              "set legal holds"),
            Self::LiftHold      => (WRITE,  Duty(LiftHold),                           "lift legal holds"),
            Self::AnswerRequest => (APPEND, Ticked(&[Erase]),                         "answer requests for access"),
            Self::Erase         => (WRITE,  Ticked(&[Erase]),                         "erase"),
            Self::SetPrices     => (WRITE,  Ticked(&[Administer]),                    "change settings"),
            Self::Configure     => (WRITE,  Administrator,                            "change roles and settings"),
            Self::ManageAccess  => (ADMIN,  Anybody,                                  "give or end access"),
        }
    }

    pub(in crate::web) fn is_allowed(self, caller: &Caller, roles: &Roles) -> bool {
        self.check(caller, roles).is_ok()
    }

    /// Fails unless the client's actor may take this action now. It asks the nodes, because the
    /// session and the replica may lack a revocation.
    pub(in crate::web) async fn require(self, client: &Client) -> anyhow::Result<()> {
        let (caller, roles) = tokio::try_join!(client.whoami(), Box::pin(client.roles()))?;
        Ok(self.check(&caller, &roles)?)
    }

    fn check(self, caller: &Caller, roles: &Roles) -> Result<(), Forbidden> {
        let (rights, who, name) = self.needs();
        let has_right = rights.iter().any(|right| caller.may(right));
        if has_right && who.includes(caller, roles) {
            return Ok(());
        }

        let is_invited = roles.holds(&caller.actor, Role::Invited, NOW);
        let remedy = match who.role() {
            Some(role) if has_right || is_invited => format!(
                "An administrator can tick “{}” on the page People.",
                describe_role(role)
            ),
            _ => format!(
                "That needs a token with the right “{}”.",
                rights.join("” or “")
            ),
        };
        Err(Forbidden(format!(
            "{} may not {name}. {remedy}",
            caller.actor
        )))
    }
}

impl Who {
    fn includes(self, caller: &Caller, roles: &Roles) -> bool {
        let actor = &caller.actor;
        let holds = |role| roles.holds(actor, role, NOW);
        match self {
            Self::Anybody => true,
            Self::Duty(role) => roles.permits(actor, role, NOW),
            Self::Ticked(ticks) => roles.is_invited_for(actor, ticks, NOW),
            Self::Documenter => holds(Role::Approve) || roles.permits(actor, Role::Evaluate, NOW),
            Self::Administrator => caller.may("admin") || holds(Role::Administer),
        }
    }

    /// Returns a role that would be enough.
    fn role(self) -> Option<Role> {
        match self {
            Self::Anybody => None,
            Self::Duty(role) => Some(role),
            Self::Ticked(ticks) => ticks.first().copied(),
            Self::Documenter => Some(Role::Evaluate),
            Self::Administrator => Some(Role::Administer),
        }
    }
}

/// Returns the label of a role's tick.
pub(in crate::web) fn describe_role(role: Role) -> &'static str {
    match role {
        Role::Administer => "Change roles and settings",
        Role::Approve => "Approve models",
        Role::Evaluate => "Evaluate models",
        Role::Review => "Review decisions",
        Role::Resolve => "Resolve findings",
        Role::Retract => "Retract records, and revoke answers",
        Role::LiftHold => "Set and lift legal holds",
        Role::Erase => "Erase personal data, and answer requests for access",
        Role::Expire => "Let cases expire",
        _ => role.name(),
    }
}

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Forbidden {}
