//! The reasons why records do not reach the ledger.

use std::collections::BTreeSet;

use candor_client::{Error, ErrorCode, Fault};
use candor_ledger::time::Micros;

/// The state of a journal and its recorder.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// Empty while records reach the ledger.
    pub problems: BTreeSet<Problem>,
    /// When the recorder's token expires, if it does and the nodes have said so.
    pub token_expires: Option<Micros>,
}

/// A reason why records do not reach the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// The nodes refuse the token, or it lacks a right.
    Token,
    /// The tenant key is missing, retired or not registered.
    TenantKey,
    /// The ledger contradicts the trust policy or the stored checkpoint.
    Verification,
    /// The journal has reached its size limit.
    JournalFull,
    /// The journal's disk is full or failing.
    JournalDisk,
    /// The tenant has used up its quota.
    Quota,
    /// The nodes do not take records in time.
    Outage,
}

impl Problem {
    /// All problems.
    pub const ALL: &[Self] = &[
        Self::Token,
        Self::TenantKey,
        Self::Verification,
        Self::JournalFull,
        Self::JournalDisk,
        Self::Quota,
        Self::Outage,
    ];

    pub(crate) fn of(error: &Error) -> Self {
        match (error, error.error_code()) {
            (Error::Key(_), _) => Self::TenantKey,
            (_, Some(ErrorCode::Unauthenticated | ErrorCode::PermissionDenied)) => Self::Token,
            (_, Some(ErrorCode::QuotaExceeded)) => Self::Quota,
            // During an outage, the only node that responds may be one that lags.
            (Error::Stale { .. }, _) => Self::Outage,
            _ if matches!(error.fault(), Fault::Endpoint | Fault::Log) => Self::Verification,
            _ => Self::Outage,
        }
    }
}
