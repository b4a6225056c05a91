//! Accessors for the outcome of an operation.

use candor_ledger::ids::Seq;
use candor_ledger::rules::{Outcome, Response};

/// Returns the entry that an outcome refers to, whether this attempt or an earlier one created it.
pub fn entry_of(outcome: &Outcome) -> Option<Seq> {
    match outcome {
        Outcome::Answered(result) => Some(result.seq),
        Outcome::ContentRead(read) | Outcome::PastRead(read) => Some(read.seq),
        Outcome::Done { seq } => *seq,
        Outcome::Hit(hit) => Some(hit.seq),
        Outcome::Miss(miss) => Some(miss.seq),
        _ => None,
    }
}

/// Returns the entry only if this attempt created it.
pub fn created_by(outcome: &Outcome) -> Option<Seq> {
    if is_replay(outcome) {
        return None;
    }
    entry_of(outcome)
}

/// Returns whether an earlier attempt of the request had already taken effect.
pub(crate) fn is_replay(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Answered(result) if result.replayed)
}

/// Returns the outcome's name for metrics and messages.
pub fn name(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::AlreadyInitialised => "already_initialised",
        Outcome::Answered(result) => match result.answer {
            Response::Attested => "attested",
            Response::Conflict { .. } => "conflict",
            Response::Erased => "erased",
            Response::ModelSuperseded => "model_superseded",
            Response::Recorded => "recorded",
            Response::Refused { .. } => "refused",
            Response::Reinstated { .. } => "reinstated",
            Response::Revoked { .. } => "revoked",
            Response::Superseded { .. } => "superseded",
            Response::Written { .. } => "written",
        },
        Outcome::ChangeRefused(_) => "change_refused",
        Outcome::ContentRead(_) => "content_read",
        Outcome::Done { .. } => "done",
        Outcome::Hit(_) => "hit",
        Outcome::Malformed(_) => "malformed",
        Outcome::Miss(_) => "miss",
        Outcome::NotInitialised => "not_initialised",
        Outcome::PastRead(_) => "past_read",
        Outcome::RequestIdAhead { .. } => "request_id_ahead",
        Outcome::RequestIdReused { .. } => "request_id_reused",
        Outcome::RequestIdStale { .. } => "request_id_stale",
        Outcome::RulesMismatch { .. } => "rules_mismatch",
        Outcome::Ticked(_) => "ticked",
    }
}
