//! Verifies the response to a get.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, MissReason, ReadHit, SemanticMatch, Subject, Write};
use candor_ledger::fingerprint::{Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_proto::cache_v1::get_result::Outcome;
use candor_proto::cache_v1::{GetResult, Hit, Miss};

use super::entry::verify_sealed_entry;
use super::own_entry::{RequestContext, verify_own_entry};
use super::{CLOCK_TOLERANCE, after, check_freshness, tagged, unexpected_operation};
use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::response::output::{CacheMiss, Lookup, Provenance, Verified};
use crate::response::recorded::Recorded;

/// The request that a get's response is verified against.
#[derive(Clone, Debug)]
pub(crate) struct LookupContext<'a> {
    pub(crate) context: RequestContext<'a>,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) semantic: Option<&'a SemanticMatch>,
    pub(crate) max_age: Duration,
    pub(crate) now: Micros,
    /// The write that the request announced as already verified.
    pub(crate) cached_write: Option<&'a Arc<Entry>>,
    /// SHA3-256 of the response's value, if it was hashed as part of a batch.
    pub(crate) value_hash: Option<[u8; 32]>,
}

/// A lookup's outcome, and its write entry if that was not cached before.
pub(crate) type VerifiedLookup = (Lookup, Option<Arc<Entry>>);

/// Verifies one result of a get or a get batch. The caller handles per-item errors.
pub(crate) fn verify_lookup(
    context: &LookupContext<'_>,
    result: GetResult,
    checkpoint: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<VerifiedLookup, VerificationError> {
    let recorded = verify_own_entry(&context.context, result.recorded.as_ref(), checkpoint)?;
    match result.outcome {
        Some(Outcome::Hit(hit)) => {
            let checkpoint = checkpoint.ok_or(Unproven::Missing("the checkpoint of the write"))?;
            let write = write_entry(context, &hit, checkpoint)?;
            let verified = verify_hit(context, &recorded, hit, &write, checkpoint)?;
            let is_cached = context
                .cached_write
                .is_some_and(|cached_write| Arc::ptr_eq(cached_write, &write));
            let new_write = if is_cached { None } else { Some(write) };
            Ok((Lookup::Hit(Box::new(verified)), new_write))
        }
        Some(Outcome::Miss(miss)) => {
            let missed = verify_miss(recorded.entry, &miss)?;
            Ok((Lookup::Miss(Box::new(missed)), None))
        }
        Some(Outcome::Withheld(withheld)) => {
            let read = read_hit(&recorded.entry)?;
            let write_seq = read.write_seq;
            check_equal("the withheld write", Seq(withheld.write_seq), write_seq)?;
            Err(VerificationError::Withheld { write_seq })
        }
        Some(Outcome::Error(_)) | None => Err(Unproven::Missing("an outcome").into()),
    }
}

/// Returns the write entry. Uses the cached one if the request announced it and the node omitted
/// it.
fn write_entry(
    context: &LookupContext<'_>,
    hit: &Hit,
    checkpoint: &VerifiedCheckpoint,
) -> Result<Arc<Entry>, VerificationError> {
    match context.cached_write {
        Some(cached_write)
            if hit.write.is_none()
                && cached_write.seq.0 == hit.write_seq
                && checkpoint.size().covers(cached_write.seq) =>
        {
            Ok(Arc::clone(cached_write))
        }
        _ => verify_sealed_entry("the entry of the write", hit.write.as_ref(), checkpoint)
            .map(Arc::new),
    }
}

/// Runs every check that a value must pass before it is returned.
fn verify_hit(
    context: &LookupContext<'_>,
    recorded: &Recorded,
    hit: Hit,
    entry: &Entry,
    checkpoint: &VerifiedCheckpoint,
) -> Result<Verified, VerificationError> {
    let read = read_hit(&recorded.entry)?;
    if read.semantic.as_ref() != context.semantic {
        return Err(
            Unproven::differs("the read's semantic match", "as requested", "another").into(),
        );
    }

    let write = check_write(context, read, entry)?;
    check_equal("the write's position", Seq(hit.write_seq), entry.seq)?;
    check_equal("the write's version", hit.version, write.version)?;
    check_equal("the media type", &hit.media_type, &write.media_type)?;

    let actual = context.value_hash.unwrap_or_else(|| sha3_256(&hit.value));
    let output_hash = write.output_hash;
    check_equal("the output hash", &hit.output_hash, &tagged(&output_hash))?;
    check_equal(
        "the hash of the value",
        TaggedDigest::sha3(output_hash),
        TaggedDigest::sha3(actual),
    )?;

    if recorded.entry.seq <= entry.seq || recorded.entry.time < entry.time {
        return Err(Unproven::differs(
            "the read's position",
            "after the write",
            recorded.entry.seq,
        )
        .into());
    }

    let expires = entry.time.plus_millis(write.ttl_ms);
    if recorded.entry.time >= expires || after(expires, CLOCK_TOLERANCE) <= context.now {
        return Err(Unproven::differs("the deadline", "in the future", expires).into());
    }
    check_freshness(checkpoint, context.max_age, context.now)?;

    Ok(Verified {
        value: hit.value,
        provenance: Provenance {
            fingerprint: context.fingerprint,
            version: write.version,
            media_type: write.media_type.clone(),
            write_seq: entry.seq,
            writer: entry.actor.clone(),
            written: entry.time,
            expires,
            read_seq: recorded.entry.seq,
            request_id: context.context.request_id,
            read_sealed: recorded.sealed.is_some(),
            as_of: checkpoint.as_of(),
            input_tokens: write.told.input_tokens,
            output_tokens: write.told.output_tokens,
            latency_ms: write.told.latency_ms,
        },
    })
}

fn read_hit(entry: &Entry) -> Result<&ReadHit, Unproven> {
    match &entry.body {
        Body::ReadHit(read) => Ok(read),
        _ => Err(unexpected_operation("cache.read_hit", entry)),
    }
}

/// Checks that the write which the read refers to was recorded under exactly the requested
/// fingerprint. Verifying the entry has already checked that its fields hash to its subject.
fn check_write<'e>(
    context: &LookupContext<'_>,
    read: &ReadHit,
    entry: &'e Entry,
) -> Result<&'e Write, Unproven> {
    let Body::Write(write) = &entry.body else {
        return Err(unexpected_operation("cache.write", entry));
    };

    check_equal("the write's tenant", context.context.tenant, &entry.tenant)?;
    let subject = Subject::Fingerprint(context.fingerprint);
    check_equal("the write's subject", &subject, &entry.subject)?;
    if write.fields.pattern() == Pattern::ResultOnly {
        // Its fingerprint does not identify the input, so it must never be served.
        let want = "exact or semantic";
        return Err(Unproven::differs("the pattern", want, "result-only"));
    }

    check_equal("the write that was read", read.write_seq, entry.seq)?;
    check_equal("the version that was read", read.version, write.version)?;
    check_equal(
        "the output that was read",
        TaggedDigest::sha3(read.output_hash),
        TaggedDigest::sha3(write.output_hash),
    )?;
    Ok(write)
}

fn verify_miss(entry: Entry, miss: &Miss) -> Result<CacheMiss, Unproven> {
    let Body::ReadMiss(read) = &entry.body else {
        return Err(unexpected_operation("cache.read_miss", &entry));
    };

    let reason = read.reason.clone();
    check_miss_reason(&reason, miss)?;
    Ok(CacheMiss {
        seq: entry.seq,
        reason,
        entry,
    })
}

/// Checks that the node's reason for a miss matches the one derived from the entries.
pub(crate) fn check_miss_reason(reason: &MissReason, claimed: &Miss) -> Result<(), Unproven> {
    let name = claimed.reason().as_str_name();
    let name = name.trim_start_matches("MISS_REASON_").to_lowercase();
    check_equal("the reason of the miss", reason.as_str(), name)?;

    let successor = match reason {
        MissReason::Superseded(successor) => successor.to_string(),
        _ => String::new(),
    };
    check_equal("the successor", &successor, &claimed.successor)
}
