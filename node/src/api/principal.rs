//! A caller's name, rights and quota.
//!
//! The tenant and actor of every entry come from the principal, never from a request.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::internal::recovery;
use candor_ledger::time::Micros;

/// Longest tenant or actor name.
pub const NAME_LEN_MAX: usize = 128;

/// A permission of a principal. No right implies another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Right {
    /// Manage the tenants and tokens of the whole cluster.
    Admin,
    /// Add witnessed heads, time stamps and index runs. Only for the reserved tenant `_anchor`.
    Anchor,
    /// Store results and add records, except those that lift a legal hold.
    Append,
    /// Attest, read the tenant's lifecycles with proofs, and make point-in-time lookups.
    Audit,
    /// Read every tenant's entries.
    AuditAll,
    /// Copy everything: entries and stored outputs of every tenant.
    Backup,
    /// Read the tenant's entries with proofs, but no content or cached result.
    Entries,
    /// Call a shared gateway. On a node, it only shows who the caller is.
    Gateway,
    /// Read the metrics of a node that is reached over TLS.
    Metrics,
    /// Change membership, settle, transfer leadership.
    Operate,
    /// Look up results, and read the tenant's lifecycles.
    Read,
    /// Store, supersede, revoke, reinstate, erase, and add any record.
    Write,
    /// Create short-lived tokens for the tenant's users of single sign-on, and change their roles.
    SignIn,
    /// Refresh and revoke results, and retire model versions. It undoes and erases nothing.
    Invalidate,
}

impl Right {
    /// Every right.
    pub const ALL: &[Self] = &[
        Self::Read,
        Self::Append,
        Self::Write,
        Self::Audit,
        Self::AuditAll,
        Self::Operate,
        Self::Metrics,
        Self::Backup,
        Self::Anchor,
        Self::Gateway,
        Self::Entries,
        Self::Admin,
        Self::SignIn,
        Self::Invalidate,
    ];

    /// Returns the name used in the token file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Anchor => "anchor",
            Self::Append => "append",
            Self::Audit => "audit",
            Self::AuditAll => "audit-all",
            Self::Backup => "backup",
            Self::Entries => "entries",
            Self::Gateway => "gateway",
            Self::Invalidate => "invalidate",
            Self::Metrics => "metrics",
            Self::Operate => "operate",
            Self::Read => "read",
            Self::SignIn => "sign-in",
            Self::Write => "write",
        }
    }

    /// Whether the right reaches beyond the holder's tenant.
    pub(super) fn is_cluster_wide(self) -> bool {
        use Right::{Admin, Anchor, AuditAll, Backup, Metrics, Operate};
        matches!(self, Admin | Anchor | AuditAll | Backup | Metrics | Operate)
    }

    /// Parses a name from [`Right::as_str`], or a role name such as `reader`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "auditor" => Some(Self::Audit),
            "operator" => Some(Self::Operate),
            "reader" => Some(Self::Read),
            "writer" => Some(Self::Write),
            text => Self::ALL
                .iter()
                .copied()
                .find(|right| right.as_str() == text),
        }
    }
}

/// A principal's request limits on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Maximum calls per second, with bursts of up to one second's worth.
    pub rate: Option<NonZeroU32>,
    /// Maximum size of one request.
    pub bytes: Option<u64>,
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The tenant whose results and entries it accesses.
    pub tenant: String,
    /// The name recorded in every entry that it causes.
    pub actor: String,
    rights: Vec<Right>,
    quota: Quota,
    token_id: Option<Arc<str>>,
    /// When its credential expires.
    pub(super) until: Option<Micros>,
    /// The recorded times of the entries that it may read, if those are limited.
    pub(super) period: Option<RangeInclusive<Micros>>,
}

impl Principal {
    pub(super) fn new(tenant: String, actor: String, rights: Vec<Right>, quota: Quota) -> Self {
        Self {
            tenant,
            actor,
            rights,
            quota,
            token_id: None,
            until: None,
            period: None,
        }
    }

    pub(super) fn with_token_id(mut self, id: &str) -> Self {
        self.token_id = Some(id.into());
        self
    }

    /// Returns the ID of its token or certificate name, or `None` if another node authenticated it.
    pub fn token_id(&self) -> Option<&str> {
        self.token_id.as_deref()
    }

    /// Creates a principal that another node has authenticated and checked against its quota.
    pub fn forwarded(tenant: String, actor: String, rights: Vec<Right>) -> Self {
        Self::new(tenant, actor, rights, Quota::default())
    }

    /// Returns its rights as text, each with the period if there is one. A release without periods
    /// then finds no right that it knows, and so denies a forwarded call.
    pub(super) fn scopes(&self) -> Vec<String> {
        let period = match &self.period {
            Some(period) => format!("@{}/{}", period.start(), period.end()),
            None => String::new(),
        };
        Right::ALL
            .iter()
            .filter(|right| self.may(**right))
            .map(|right| format!("{}{period}", right.as_str()))
            .collect()
    }

    /// Like [`Principal::forwarded`], from [`Principal::scopes`]. Unknown scopes grant nothing.
    pub(super) fn with_scopes(tenant: String, actor: String, scopes: &[String]) -> Self {
        let mut principal = Self::forwarded(tenant, actor, Vec::new());
        let parse = |scope: &String| {
            let Some((right, period)) = scope.split_once('@') else {
                return Some((Right::parse(scope)?, None));
            };
            let (from, to) = period.split_once('/')?;
            let period = Micros::parse(from).ok()?..=Micros::parse(to).ok()?;
            Some((Right::parse(right)?, Some(period)))
        };

        for (right, period) in scopes.iter().filter_map(parse) {
            principal.rights.push(right);
            principal.period = principal.period.or(period);
        }
        principal
    }

    /// Whether it has a name by which readers know the entries of a recovery.
    pub(super) fn is_named_like_recovery(&self) -> bool {
        [recovery::ACTOR, recovery::DRILL_ACTOR].contains(&self.actor.as_str())
    }

    /// Returns the actor of its changes of members, which must not pass for a recovery.
    pub(super) fn members_actor(&self) -> String {
        if self.is_named_like_recovery() {
            format!("token:{}", self.actor)
        } else {
            self.actor.clone()
        }
    }

    /// Returns its rights.
    pub fn rights(&self) -> impl Iterator<Item = Right> {
        self.rights.iter().copied()
    }

    /// Whether the principal holds this right.
    pub fn may(&self, right: Right) -> bool {
        self.rights.contains(&right)
    }

    /// Returns its request limits on one node.
    pub fn quota(&self) -> Quota {
        self.quota
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_never_changes_members_under_the_name_of_a_recovery() {
        for (actor, recorded) in [
            ("recovery", "token:recovery"),
            ("recovery-drill", "token:recovery-drill"),
            ("recovery-team", "recovery-team"),
        ] {
            let principal = Principal::forwarded("acme".to_owned(), actor.to_owned(), Vec::new());
            assert_eq!(principal.members_actor(), recorded);
        }
    }

    #[test]
    fn a_period_survives_forwarding_and_a_release_without_periods_grants_nothing() {
        let tenant = "acme".to_owned();
        let actor = "examiner".to_owned();
        let mut limited = Principal::forwarded(tenant.clone(), actor.clone(), vec![Right::Audit]);
        assert_eq!(limited.scopes(), ["audit"]);
        limited.period = Some(Micros(0)..=Micros::MAX);
        let scopes = limited.scopes();
        assert_eq!(Principal::with_scopes(tenant, actor, &scopes), limited);
        assert!(scopes.iter().all(|scope| Right::parse(scope).is_none()));
    }
}
