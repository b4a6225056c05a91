//! Who may do what: a caller's name, rights and limits.
//!
//! Tenant and actor of every entry come from here and never from a request.

use std::num::NonZeroU32;
use std::sync::Arc;

/// Longest tenant or actor name.
pub const NAME_LEN_MAX: usize = 128;

/// What a principal may do. One right does not imply another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Right {
    /// Attest, read the tenant's lifecycles with proofs, and be shown results of the past.
    Audit,
    /// Read every tenant's entries.
    AuditAll,
    /// Copy everything: entries and stored outputs of every tenant.
    Backup,
    /// Read the metrics of a node that is reached over TLS.
    Metrics,
    /// Change membership, settle, transfer leadership.
    Operate,
    /// Look results up, and read the tenant's lifecycles.
    Read,
    /// Store, supersede, revoke, reinstate.
    Write,
}

impl Right {
    /// Every right.
    pub const ALL: [Self; 7] = [
        Self::Read,
        Self::Write,
        Self::Audit,
        Self::AuditAll,
        Self::Operate,
        Self::Metrics,
        Self::Backup,
    ];

    /// As written in the token file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Audit => "audit",
            Self::AuditAll => "audit-all",
            Self::Backup => "backup",
            Self::Metrics => "metrics",
            Self::Operate => "operate",
            Self::Read => "read",
            Self::Write => "write",
        }
    }

    /// The inverse of [`Right::as_str`]; who holds it may be named in its place.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "auditor" => Some(Self::Audit),
            "operator" => Some(Self::Operate),
            "reader" => Some(Self::Read),
            "writer" => Some(Self::Write),
            text => Self::ALL.into_iter().find(|right| right.as_str() == text),
        }
    }
}

/// How much a principal may ask of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Calls in a second; a second's worth may come at once.
    pub rate: Option<NonZeroU32>,
    /// Bytes of one request.
    pub bytes: Option<u64>,
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// Whose results and entries it works on.
    pub tenant: String,
    /// Its name on every entry it causes.
    pub actor: String,
    rights: Vec<Right>,
    quota: Quota,
    token_id: Option<Arc<str>>,
}

impl Principal {
    pub(super) fn new(tenant: String, actor: String, rights: Vec<Right>, quota: Quota) -> Self {
        Self {
            tenant,
            actor,
            rights,
            quota,
            token_id: None,
        }
    }

    pub(super) fn with_token_id(mut self, id: &str) -> Self {
        self.token_id = Some(id.into());
        self
    }

    /// The id of its token or certificate name; `None` if another node authenticated it.
    pub fn token_id(&self) -> Option<&str> {
        self.token_id.as_deref()
    }

    /// A principal that another node authenticated, and held to its quota.
    pub fn forwarded(tenant: String, actor: String, rights: Vec<Right>) -> Self {
        Self::new(tenant, actor, rights, Quota::default())
    }

    /// Its rights.
    pub fn rights(&self) -> impl Iterator<Item = Right> {
        self.rights.iter().copied()
    }

    /// Whether the principal holds this right.
    pub fn may(&self, right: Right) -> bool {
        self.rights.contains(&right)
    }

    /// What it may ask of one node.
    pub fn quota(&self) -> Quota {
        self.quota
    }
}
