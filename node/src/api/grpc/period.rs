//! Limits a token to the entries that its tenant recorded within a period.
//!
//! The period goes by ledger time, which no writer can choose. The log's own entries, the reserved
//! records, and the tenant's register, roles, settings, expiries and model events stay readable,
//! because proofs and verdicts need them.

use std::cmp::Ordering;

use candor_ledger::entry::{Body, Entry, Subject, tenant};
use candor_ledger::index::Event;
use candor_ledger::internal::{batch_read, expiry, is_end, issued};
use candor_ledger::rules::{self, Index, privileged, roles, settings};

use super::Api;
use super::call::Call;
use super::convert::parse_entry;
use crate::api::principal::Principal;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// The methods that enforce a period, or return nothing of a tenant's entries. Any other is denied,
/// so that a new method is closed by default.
const METHODS: [&str; 20] = [
    "batch_find",
    "batch_read",
    "find",
    "find_head",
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
    "record_end",
    "record_report",
    "request_round",
    "search",
];

const MODEL_KIND: &str = "model";

/// The decision ids of a tenant's roles, settings and expiries.
const GOVERNING_SUBJECTS: [&str; 5] = [
    roles::DECISION,
    settings::DECISION,
    expiry::DECISION,
    expiry::LISTS_DECISION,
    expiry::CONFIRMATIONS_DECISION,
];

/// The kinds of model events, roles and settings.
const GOVERNING_KINDS: [&str; 3] = [MODEL_KIND, roles::KIND, settings::KIND];

/// The kinds of records that say what became of a case, as opposed to further work of a model.
const SEQUEL_KINDS: [&str; 8] = [
    "access",
    "erasure",
    privileged::FINDING_KIND,
    "hold",
    privileged::RETRACTION_KIND,
    "outcome",
    "removal",
    "review",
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
/// entries of its own reads and reports, whose receipts it needs.
pub(super) fn allows(principal: &Principal, entry: &Entry) -> bool {
    let is_own_read = entry.actor == principal.actor
        && (matches!(entry.body, Body::RecordRead(_))
            || is_end(entry)
            || !batch_read::positions(entry).is_empty()
            || issued::digest_in(entry).is_some());
    principal.period.as_ref().is_none_or(|period| {
        period.contains(&entry.time)
            || is_own_read
            || tenant::is_register(entry)
            || governs_cases(entry)
    })
}

/// Returns whether an entry is one by which cases are judged, and belongs to none of them. A later
/// one counts too, because a withdrawal can state an earlier time.
fn governs_cases(entry: &Entry) -> bool {
    let Body::RecordAdd(add) = &entry.body else {
        return false;
    };
    match &entry.subject {
        Subject::Model(_) => add.kind == MODEL_KIND,
        Subject::Decision(id) => GOVERNING_SUBJECTS.contains(&id.as_str()),
        _ => false,
    }
}

/// Returns whether a search with these filters is for the entries that [`governs_cases`] accepts.
pub(super) fn is_for_governing_entries(filters: &[(Index, String)]) -> bool {
    filters.iter().any(|(by, name)| match by {
        Index::Kind => GOVERNING_KINDS.contains(&name.as_str()) || expiry::is_kind(name),
        Index::Decision => GOVERNING_SUBJECTS.contains(&name.as_str()),
        _ => false,
    })
}

/// Returns whether an entry is before, within or after the principal's period. A search for
/// governing entries has no period: it skips only what the principal may not read, as if too late.
pub(super) fn compare_to_period(
    principal: &Principal,
    line: &[u8],
    is_for_governing_entries: bool,
) -> Result<Ordering, ApiError> {
    let Some(period) = &principal.period else {
        return Ok(Ordering::Equal);
    };

    let entry = parse_entry(line)?;
    Ok(if is_for_governing_entries && allows(principal, &entry) {
        Ordering::Equal
    } else if is_for_governing_entries || entry.time > *period.end() {
        Ordering::Greater
    } else if entry.time < *period.start() {
        Ordering::Less
    } else {
        Ordering::Equal
    })
}

impl<E: Env> Api<E> {
    /// Denies a lifecycle that reaches beyond the period, because a part of one proves nothing.
    /// Later reads and erasures do not count: they add nothing about the case, and the examiner's
    /// own reads are among them. Nor does what later became of a case of the period, without which
    /// the examiner's verdict would differ from everybody else's.
    pub(super) async fn require_lifecycle_in_period(
        &self,
        call: &Call,
        subject: &Subject,
    ) -> Result<(), ApiError> {
        let principal = &call.principal;
        let Some(period) = &principal.period else {
            return Ok(());
        };
        let denial = || {
            let from = period.start();
            let to = period.end();
            // A denial is logged, and no expiry reaches a log. So it does not name the subject.
            let message = format!(
                "the subject has entries outside this token's period, {from} to {to}: search for \
                 its records instead"
            );
            ApiError::new(ErrorCode::PermissionDenied, message)
        };

        let lifecycle = rules::lifecycle(&*self.ledger.state.read(), &principal.tenant, subject)?;
        let mut next = lifecycle.map(|lifecycle| lifecycle.last);
        let mut has_sequel = false;
        let mut has_event = false;
        while let Some(seq) = next {
            let entry = parse_entry(&self.read_entry(call, seq).await?)?;
            let is_follow_up = entry.subject_prev.is_some()
                && (matches!(entry.body, Body::RecordRead(_) | Body::Erase(_)) || is_end(&entry));
            if is_follow_up || allows(principal, &entry) {
                has_event |= Event::of(&entry).is_some();
            } else if entry.time > *period.end() && is_sequel(&entry) {
                has_sequel = true;
            } else {
                return Err(denial());
            }

            next = entry.subject_prev;
            tokio::task::coop::consume_budget().await;
        }

        // Other subjects, such as that of all erasure requests, collect records about many cases.
        if has_sequel && !has_event {
            return Err(denial());
        }
        Ok(())
    }
}

fn is_sequel(entry: &Entry) -> bool {
    matches!(&entry.body, Body::RecordAdd(add) if SEQUEL_KINDS.contains(&add.kind.as_str()))
}
