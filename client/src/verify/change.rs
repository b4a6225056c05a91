//! Verifies the claimed effect of a state-changing request.

use std::sync::Arc;

use candor_ledger::entry::{
    Attestation, Body, Entry, Model, Op, Revocation, Subject, SupersedeBy, Write,
};
use candor_ledger::fingerprint::Fingerprint;
use candor_proto::audit_v1::{Refused, ResultState};
use candor_proto::cache_v1::set_result::Outcome;
use candor_proto::cache_v1::{SetResult, Written};
use candor_proto::unix_us;

use super::own_entry::{RequestContext, verify_own_entry};
use super::{tagged, unexpected_operation};
use crate::error::{Error, VerificationError};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::item::SetItem;
use crate::response::recorded::Attested;

/// Verifies one result of a set or a set batch. The caller handles per-item errors.
pub(crate) fn verify_set(
    context: &RequestContext<'_>,
    item: &SetItem,
    result: &SetResult,
    checkpoint: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<Attested, VerificationError> {
    let own = verify_own_entry(context, result.recorded.as_ref(), checkpoint)?;
    match &result.outcome {
        Some(Outcome::Written(written)) => {
            let write = check_write(item, &own.entry, written)?;
            // The fields are as sent, and the subject was computed from those.
            let Subject::Fingerprint(fingerprint) = own.entry.subject else {
                return Err(unexpected_operation("cache.write", &own.entry).into());
            };
            Ok(Attested {
                fingerprint,
                version: write.version,
                renewed: written.renewed,
                expires: own.entry.time.plus_millis(write.ttl_ms),
                recorded: own,
            })
        }
        Some(Outcome::Conflict(conflict)) => {
            let Body::WriteConflict(body) = &own.entry.body else {
                return Err(unexpected_operation("cache.write_conflict", &own.entry).into());
            };

            let held = tagged(&body.held);
            let offered = tagged(&body.offered);
            check_equal("the offered output", &tagged(&item.output_hash), &offered)?;
            let claimed = &conflict.offered_output_hash;
            check_equal("the offered output", &offered, claimed)?;
            check_equal("the cached output", &held, &conflict.held_output_hash)?;
            if held == offered {
                return Err(Unproven::differs("the cached output", "another", held).into());
            }

            if item.accepts_conflict {
                return Ok(Attested {
                    fingerprint: item.fields.fingerprint(),
                    version: body.version,
                    renewed: false,
                    expires: own.entry.time,
                    recorded: own,
                });
            }
            let seq = own.entry.seq;
            Err(Error::Conflict { seq, held, offered }.into())
        }
        Some(Outcome::Refused(refused)) => Err(refusal(&own.entry, refused, Op::CacheWrite)),
        Some(Outcome::Error(_)) | None => Err(Unproven::Missing("an outcome").into()),
    }
}

fn check_write<'e>(
    item: &SetItem,
    entry: &'e Entry,
    written: &Written,
) -> Result<&'e Write, Unproven> {
    let Body::Write(write) = &entry.body else {
        return Err(unexpected_operation("cache.write", entry));
    };

    check_as_sent("the recorded fields", write.fields == item.fields)?;
    check_as_sent("the recorded metadata", write.told == item.options.told)?;
    check_as_sent(
        "the recorded semantic match",
        write.semantic == item.semantic,
    )?;

    let sent = tagged(&item.output_hash);
    let recorded = tagged(&write.output_hash);
    check_equal("the output hash", sent, recorded)?;

    let sent = item.output.len().to_string();
    let recorded = write.output_len.to_string();
    check_equal("the output's length", sent, recorded)?;
    check_equal("the media type", &item.media_type(), &write.media_type)?;
    check_equal("the time to live", item.ttl_ms, write.ttl_ms)?;
    check_equal("the version", write.version, written.version)?;

    let expires = entry.time.plus_millis(write.ttl_ms).0;
    let claimed = written.expires.as_ref().and_then(unix_us);
    check_equal("the deadline", expires, claimed.unwrap_or_default())?;
    Ok(write)
}

fn check_as_sent(what: &'static str, is_equal: bool) -> Result<(), Unproven> {
    if is_equal {
        Ok(())
    } else {
        Err(Unproven::differs(what, "as sent", "another"))
    }
}

/// Verifies a refusal. Returns the caller's error if it is valid, and a verification failure
/// otherwise.
pub(crate) fn refusal(entry: &Entry, refused: &Refused, op: Op) -> VerificationError {
    match check_refusal(entry, refused, op) {
        Ok(error) => VerificationError::Final(error),
        Err(problem) => VerificationError::Unproven(problem),
    }
}

fn check_refusal(entry: &Entry, refused: &Refused, op: Op) -> Result<Error, Unproven> {
    let Body::Refused(body) = &entry.body else {
        return Err(unexpected_operation("cache.refused", entry));
    };

    let reason = body.refusal.code();
    check_equal("the refused operation", op, body.asked)?;
    check_equal("the reason of the refusal", reason, &refused.reason)?;
    let state = state_name(refused.state());
    check_equal("the state", body.state.as_str(), state)?;
    let successor = body.refusal.successor().map(|subject| subject.to_string());
    let recorded = successor.as_deref().unwrap_or_default();
    check_equal("the successor", recorded, &refused.successor)?;

    Ok(Error::Refused {
        seq: entry.seq,
        reason: reason.to_owned(),
        successor,
    })
}

/// Converts a protobuf state to the form used in entries: `RESULT_STATE_ACTIVE` becomes `active`.
fn state_name(state: ResultState) -> String {
    state
        .as_str_name()
        .trim_start_matches("RESULT_STATE_")
        .to_lowercase()
}

/// Checks the entry of a supersession.
pub(crate) fn check_supersession(
    entry: &Entry,
    successor: Fingerprint,
    reason: &str,
) -> Result<(), Unproven> {
    let Body::Supersede(body) = &entry.body else {
        return Err(unexpected_operation("cache.supersede", entry));
    };
    let SupersedeBy::Client {
        successor: recorded,
        reason: recorded_reason,
        ..
    } = &body.by
    else {
        return Err(Unproven::differs(
            "the supersession",
            "the client's",
            "the log's own",
        ));
    };

    check_equal("the successor", successor, *recorded)?;
    check_equal("the reason", reason, recorded_reason)
}

/// Checks the entry of a revocation or a reinstatement, as selected by `op`.
pub(crate) fn check_revocation(
    entry: &Entry,
    op: Op,
    output_hash: &[u8; 32],
    reason: &str,
) -> Result<Revocation, Unproven> {
    check_equal("the operation", op, entry.op())?;
    let (Body::Revoke(body) | Body::Reinstate(body)) = &entry.body else {
        return Err(unexpected_operation(op.as_str(), entry));
    };

    let sent = tagged(output_hash);
    let recorded = tagged(&body.output_hash);
    check_equal("the output", sent, recorded)?;
    check_equal("the reason", reason, &body.reason)?;
    Ok(body.clone())
}

/// Checks the entry of a model's supersession.
pub(crate) fn check_model_supersession(
    entry: &Entry,
    from: &Model,
    to: &Model,
    reason: &str,
) -> Result<(), Unproven> {
    let Body::ModelSupersede(body) = &entry.body else {
        return Err(unexpected_operation("model.supersede", entry));
    };
    check_equal("the model", from, &body.from)?;
    check_equal("the model's successor", to, &body.to)?;
    check_equal("the reason", reason, &body.reason)
}

/// Checks the entry of an attestation.
pub(crate) fn check_attestation(entry: &Entry, sent: &Attestation) -> Result<(), Unproven> {
    let Body::Verify(body) = &entry.body else {
        return Err(unexpected_operation("cache.verify", entry));
    };

    // The log adds the digest of the request.
    let request = body.request;
    let sent = Attestation {
        request,
        ..sent.clone()
    };
    check_as_sent("the recorded attestation", **body == sent)
}
