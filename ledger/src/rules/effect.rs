//! The effect of an allowed entry on a result.
//!
//! [`super::evolve`] applies it after checking the rules. [`super::past`] applies it without
//! checks, to entries that are known to be in the ledger.

use super::state::{Lifecycle, ResultKind, ResultRecord, ResultStatus, StoredResult};
use crate::rules::allowed::model_of;
use candor_verify::entry::{
    Body, Entry, MissReason, Revocation, Subject, Supersede, SupersedeBy, Write,
};
use candor_verify::fingerprint::Pattern;
use candor_verify::time::Micros;

/// Returns whether an entry of this kind changes only a result's lifecycle.
pub(super) fn changes_only_lifecycle(body: &Body) -> bool {
    match body {
        Body::ReadMiss(body) => body.reason != MissReason::Expired,
        Body::Erase(_)
        | Body::ReadAsOf(_)
        | Body::ReadHit(_)
        | Body::Refused(_)
        | Body::Verify(_)
        | Body::WriteConflict(_) => true,
        _ => false,
    }
}

/// Returns the record after an entry, or `None` if the rules could not have allowed the entry.
pub(super) fn effect(before: &ResultRecord, entry: &Entry) -> Option<ResultRecord> {
    let mut after = before.clone();
    after.lifecycle = Lifecycle {
        n: entry.n,
        last: entry.seq,
    };

    match &entry.body {
        Body::Expire(_) => expire(&mut after)?,
        // The first lookup of an overdue result marks it EXPIRED.
        Body::ReadMiss(body) if body.reason == MissReason::Expired => expire(&mut after)?,
        Body::Reinstate(body) => reinstate(&mut after, body, entry.time)?,
        Body::Revoke(_) => revoke(&mut after)?,
        Body::Supersede(_) if entry.is_refresh() => expire(&mut after)?,
        Body::Supersede(body) => supersede(&mut after, body)?,
        Body::Write(body) => write(&mut after, body, entry),
        body if changes_only_lifecycle(body) => {}
        _ => return None,
    }
    Some(after)
}

fn write(after: &mut ResultRecord, body: &Write, entry: &Entry) {
    let pattern = body.fields.pattern();
    after.kind = Some(ResultKind {
        pattern,
        model: model_of(&body.fields),
    });
    after.version_max = after.version_max.max(body.version);
    if pattern == Pattern::ResultOnly {
        // Equal outputs are distinct results here, so revoking one does not forbid another.
        after.revoked.clear();
    }

    // A renewal is proved by its own entry, which has the time and TTL.
    after.standing = ResultStatus::Active(stored_by(body, entry));
}

fn stored_by(body: &Write, entry: &Entry) -> StoredResult {
    StoredResult {
        version: body.version,
        write_seq: entry.seq,
        written: entry.time,
        ttl_ms: body.ttl_ms,
        deadline: entry.time.plus_millis(body.ttl_ms),
        output_hash: body.output_hash,
        output_len: body.output_len,
        media_type: body.media_type.clone(),
    }
}

impl StoredResult {
    /// Returns the result that is ACTIVE directly after an entry, if that is a `cache.write`.
    pub(crate) fn written_by(entry: &Entry) -> Option<Self> {
        match &entry.body {
            Body::Write(body) => Some(stored_by(body, entry)),
            _ => None,
        }
    }
}

fn expire(after: &mut ResultRecord) -> Option<()> {
    after.standing = ResultStatus::Expired(after.held()?.clone());
    Some(())
}

fn revoke(after: &mut ResultRecord) -> Option<()> {
    let stored = after.held()?.clone();
    after.revoked.push(stored);
    after.standing = ResultStatus::Revoked;
    Some(())
}

/// Restores a revoked result with its original deadline.
fn reinstate(after: &mut ResultRecord, body: &Revocation, time: Micros) -> Option<()> {
    let stored = after.revoked(body.output_hash)?.clone();
    after.revoked.retain(|other| *other != stored);
    after.standing = if time < stored.deadline {
        ResultStatus::Active(stored)
    } else {
        ResultStatus::Expired(stored)
    };
    Some(())
}

fn supersede(after: &mut ResultRecord, body: &Supersede) -> Option<()> {
    let held = after.held()?.clone();
    let successor = match &body.by {
        SupersedeBy::Client { successor, .. } => Subject::Fingerprint(*successor),
        SupersedeBy::Model { successor, .. } => Subject::Model(successor.clone()),
    };
    after.standing = ResultStatus::Superseded { held, successor };
    Some(())
}
