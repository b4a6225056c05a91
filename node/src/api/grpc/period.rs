//! Limits a token to the entries that its tenant recorded within a period.
//!
//! The period goes by ledger time, which no writer can choose. The log's own entries, the reserved
//! records, and the tenant's register and roles stay readable, because proofs and verdicts need them.

use std::cmp::Ordering;

use candor_ledger::entry::{Body, Entry, Subject, tenant};
use candor_ledger::rules::{self, roles};

use super::Api;
use super::call::Call;
use super::convert::parse_entry;
use crate::api::principal::Principal;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// The methods that enforce a period, or return nothing of a tenant's entries. Any other is denied,
/// so that a new method is closed by default.
const METHODS: [&str; 14] = [
    "batch_find",
    "find",
    "get_caller",
    "get_checkpoint",
    "get_consistency",
    "get_entry",
    "get_identity",
    "get_policy",
    "get_receipt",
    "get_register",
    "get_status",
    "list_lifecycle",
    "list_range",
    "read_content",
];

/// Denies a call that would ignore the principal's period.
pub(super) fn require_enforced(principal: &Principal, call: &str) -> Result<(), ApiError> {
    let is_enforced = || {
        call.rsplit('/')
            .next()
            .is_some_and(|method| METHODS.contains(&method))
    };
    if principal.period.is_none() || is_enforced() {
        return Ok(());
    }

    let message = "a token that is limited to a period of records may not make this call";
    Err(ApiError::new(ErrorCode::PermissionDenied, message))
}

/// Returns whether the period lets a principal read an entry of its tenant. That includes the
/// entries of its own reads, whose receipts it needs.
pub(super) fn allows(principal: &Principal, entry: &Entry) -> bool {
    let is_own_read = matches!(entry.body, Body::RecordRead(_)) && entry.actor == principal.actor;
    principal.period.as_ref().is_none_or(|period| {
        period.contains(&entry.time)
            || is_own_read
            || tenant::is_register(entry)
            || roles::is_subject(&entry.subject)
    })
}

/// Returns whether an entry is before, within or after the principal's period.
pub(super) fn compare_to_period(principal: &Principal, line: &[u8]) -> Result<Ordering, ApiError> {
    let Some(period) = &principal.period else {
        return Ok(Ordering::Equal);
    };

    let Entry { time, subject, .. } = parse_entry(line)?;
    Ok(if roles::is_subject(&subject) {
        Ordering::Equal
    } else if time < *period.start() {
        Ordering::Less
    } else if time > *period.end() {
        Ordering::Greater
    } else {
        Ordering::Equal
    })
}

impl<E: Env> Api<E> {
    /// Denies a lifecycle that reaches beyond the period, because a part of one proves nothing.
    /// Later reads and erasures do not count: they add nothing about the case, and the examiner's
    /// own reads are among them.
    pub(super) async fn require_lifecycle_in_period(
        &self,
        call: &Call,
        subject: &Subject,
    ) -> Result<(), ApiError> {
        let principal = &call.principal;
        let Some(period) = &principal.period else {
            return Ok(());
        };

        let lifecycle = rules::lifecycle(&*self.ledger.state.read(), &principal.tenant, subject)?;
        let mut next = lifecycle.map(|lifecycle| lifecycle.last);
        while let Some(seq) = next {
            let entry = parse_entry(&self.read_entry(call, seq).await?)?;
            let is_follow_up = entry.subject_prev.is_some()
                && matches!(entry.body, Body::RecordRead(_) | Body::Erase(_));
            if !is_follow_up && !allows(principal, &entry) {
                let from = period.start();
                let to = period.end();
                let message = format!(
                    "`{subject}` has entries outside this token's period, {from} to {to}: search \
                     for its records instead"
                );
                return Err(ApiError::new(ErrorCode::PermissionDenied, message));
            }

            next = entry.subject_prev;
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }
}
