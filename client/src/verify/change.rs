//! What the answer to a state-changing request says it did.

use std::sync::Arc;

use candor_ledger::entry::{Attestation, Body, Entry, Model, Op, Revocation, SupersedeBy, Write};
use candor_ledger::fingerprint::Fingerprint;
use candor_proto::audit_v1::{Refused, ResultState};
use candor_proto::cache_v1::set_result::Outcome;
use candor_proto::cache_v1::{SetResult, Written};
use candor_proto::unix_us;

use super::own_entry::{Asked, own_entry};
use super::{operation, tagged};
use crate::error::{Doubt, Error};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::request::item::SetItem;
use crate::response::recorded::Attested;

/// Checks one result of a set or a batch. An error of an item is not for here.
pub(crate) fn set(
    asked: &Asked<'_>,
    item: &SetItem,
    result: &SetResult,
    under: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<Attested, Doubt> {
    let own = own_entry(asked, result.recorded.as_ref(), under)?;
    match &result.outcome {
        Some(Outcome::Written(written)) => {
            let write = written_as_asked(item, &own.entry, written)?;
            Ok(Attested {
                fingerprint: write.fields.fingerprint(),
                version: write.version,
                renewed: written.renewed,
                expires: own.entry.time.plus_millis(write.ttl_ms),
                recorded: own,
            })
        }
        Some(Outcome::Conflict(conflict)) => {
            let Body::WriteConflict(found) = &own.entry.body else {
                return Err(operation("cache.write_conflict", &own.entry).into());
            };
            let (held, offered) = (tagged(&found.held), tagged(&found.offered));
            same("the offered output", &tagged(&item.output_hash), &offered)?;
            let said = &conflict.offered_output_hash;
            same("the offered output", &offered, said)?;
            same("the held output", &held, &conflict.held_output_hash)?;
            if held == offered {
                return Err(Unproven::differs("the held output", "another", held).into());
            }
            let seq = own.entry.seq;
            Err(Error::Conflict { seq, held, offered }.into())
        }
        Some(Outcome::Refused(refused)) => Err(refusal(&own.entry, refused, Op::CacheWrite)),
        Some(Outcome::Error(_)) | None => Err(Unproven::Missing("an outcome").into()),
    }
}

fn written_as_asked<'e>(
    item: &SetItem,
    entry: &'e Entry,
    written: &Written,
) -> Result<&'e Write, Unproven> {
    let Body::Write(write) = &entry.body else {
        return Err(operation("cache.write", entry));
    };
    as_sent("the recorded fields", write.fields == item.fields)?;
    as_sent("what was told", write.told == item.options.told)?;
    as_sent(
        "the recorded semantic match",
        write.semantic == item.semantic,
    )?;
    let (sent, recorded) = (tagged(&item.output_hash), tagged(&write.output_hash));
    same("the output hash", sent, recorded)?;
    let (sent, recorded) = (item.output.len().to_string(), write.output_len.to_string());
    same("the output's length", sent, recorded)?;
    same("the media type", &item.media_type(), &write.media_type)?;
    same("the time to live", item.ttl_ms, write.ttl_ms)?;
    same("the version", write.version, written.version)?;
    let expires = entry.time.plus_millis(write.ttl_ms).0;
    let said = written.expires.as_ref().and_then(unix_us);
    same("the deadline", expires, said.unwrap_or_default())?;
    Ok(write)
}

fn as_sent(what: &'static str, holds: bool) -> Result<(), Unproven> {
    if holds {
        Ok(())
    } else {
        Err(Unproven::differs(what, "as sent", "another"))
    }
}

/// The refusal of a request, verified: an error for the caller, else unproven.
pub(crate) fn refusal(entry: &Entry, refused: &Refused, op: Op) -> Doubt {
    checked_refusal(entry, refused, op).map_or_else(Doubt::from, Doubt::from)
}

fn checked_refusal(entry: &Entry, refused: &Refused, op: Op) -> Result<Error, Unproven> {
    let Body::Refused(found) = &entry.body else {
        return Err(operation("cache.refused", entry));
    };
    let reason = found.refusal.code();
    same("the refused operation", op, found.asked)?;
    same("the reason of the refusal", reason, &refused.reason)?;
    let state = state_word(refused.state());
    same("the state", found.state.as_str(), state)?;
    let successor = found.refusal.successor().map(|found| found.to_string());
    let named = successor.as_deref().unwrap_or_default();
    same("the successor", named, &refused.successor)?;
    Ok(Error::Refused {
        seq: entry.seq,
        reason: reason.to_owned(),
        successor,
    })
}

/// `RESULT_STATE_ACTIVE` as `active`... in the spelling of entries.
fn state_word(state: ResultState) -> String {
    state
        .as_str_name()
        .trim_start_matches("RESULT_STATE_")
        .to_lowercase()
}

/// Checks the entry of a supersession.
pub(crate) fn superseded(
    entry: &Entry,
    successor: Fingerprint,
    reason: &str,
) -> Result<(), Unproven> {
    let Body::Supersede(found) = &entry.body else {
        return Err(operation("cache.supersede", entry));
    };
    let SupersedeBy::Client {
        successor: recorded,
        reason: why,
        ..
    } = &found.by
    else {
        let (want, got) = ("the client's", "the log's own");
        return Err(Unproven::differs("the supersession", want, got));
    };
    same("the successor", successor, *recorded)?;
    same("the reason", reason, why)
}

/// Checks the entry of a revocation or reinstatement, `op` saying which.
pub(crate) fn revocation(
    entry: &Entry,
    op: Op,
    output_hash: &[u8; 32],
    reason: &str,
) -> Result<Revocation, Unproven> {
    same("the operation", op, entry.op())?;
    let (Body::Revoke(found) | Body::Reinstate(found)) = &entry.body else {
        return Err(operation(op.as_str(), entry));
    };
    let (sent, recorded) = (tagged(output_hash), tagged(&found.output_hash));
    same("the output", sent, recorded)?;
    same("the reason", reason, &found.reason)?;
    Ok(found.clone())
}

/// Checks the entry of a model's supersession.
pub(crate) fn model_superseded(
    entry: &Entry,
    from: &Model,
    to: &Model,
    reason: &str,
) -> Result<(), Unproven> {
    let Body::ModelSupersede(found) = &entry.body else {
        return Err(operation("model.supersede", entry));
    };
    same("the model", from, &found.from)?;
    same("the model's successor", to, &found.to)?;
    same("the reason", reason, &found.reason)
}

/// Checks the entry of an attestation.
pub(crate) fn attested(entry: &Entry, sent: &Attestation) -> Result<(), Unproven> {
    let Body::Verify(found) = &entry.body else {
        return Err(operation("cache.verify", entry));
    };
    // The log adds the digest of the request.
    let request = found.request;
    let sent = Attestation {
        request,
        ..sent.clone()
    };
    as_sent("the recorded attestation", **found == sent)
}
