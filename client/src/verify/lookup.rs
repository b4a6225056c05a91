//! A get's answer.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, MissReason, ReadHit, SemanticMatch, Subject, Write};
use candor_ledger::fingerprint::{Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_proto::cache_v1::get_result::Outcome;
use candor_proto::cache_v1::{GetResult, Hit, Miss};

use super::entry::proved;
use super::own_entry::{Asked, own_entry};
use super::{CLOCK_TOLERANCE, after, fresh, operation, tagged};
use crate::error::Doubt;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::response::output::{About, Lookup, Missed, Verified};
use crate::response::recorded::Recorded;

/// A get as it was asked.
#[derive(Clone, Debug)]
pub(crate) struct LookupAsked<'a> {
    pub(crate) asked: Asked<'a>,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) semantic: Option<&'a SemanticMatch>,
    pub(crate) max_age: Duration,
    pub(crate) now: Micros,
    /// The write that the node was told to be proved already.
    pub(crate) held: Option<&'a Arc<Entry>>,
    /// SHA3-256 of the answer's value, where several were hashed at once.
    pub(crate) value_hash: Option<[u8; 32]>,
}

/// A lookup's answer and, where it rests on a write that was not held before, that.
pub(crate) type Found = (Lookup, Option<Arc<Entry>>);

/// Checks one result of a get or a batch. An error of an item is not for here.
pub(crate) fn lookup(
    asked: &LookupAsked<'_>,
    result: GetResult,
    under: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<Found, Doubt> {
    let own = own_entry(&asked.asked, result.recorded.as_ref(), under)?;
    match result.outcome {
        Some(Outcome::Hit(hit)) => {
            let under = under.ok_or(Unproven::Missing("the checkpoint of the write"))?;
            let write = write_of(asked, &hit, under)?;
            let verified = hit_is_good(asked, &own, hit, &write, under)?;
            let is_held = asked.held.is_some_and(|held| Arc::ptr_eq(held, &write));
            Ok((
                Lookup::Hit(Box::new(verified)),
                Some(write).filter(|_| !is_held),
            ))
        }
        Some(Outcome::Miss(miss)) => {
            let missed = missed(own.entry, &miss)?;
            Ok((Lookup::Miss(Box::new(missed)), None))
        }
        Some(Outcome::Withheld(withheld)) => {
            let read = read_hit(&own.entry)?;
            let write_seq = read.write_seq;
            same("the withheld write", Seq(withheld.write_seq), write_seq)?;
            Err(Doubt::Withheld { write_seq })
        }
        Some(Outcome::Error(_)) | None => Err(Unproven::Missing("an outcome").into()),
    }
}

/// The entry of the write: the one that is held, where the node was told so and leaves it out.
fn write_of(
    asked: &LookupAsked<'_>,
    hit: &Hit,
    under: &VerifiedCheckpoint,
) -> Result<Arc<Entry>, Doubt> {
    match asked.held {
        Some(held)
            if hit.write.is_none()
                && held.seq.0 == hit.write_seq
                && under.size().covers(held.seq) =>
        {
            Ok(Arc::clone(held))
        }
        _ => proved("the entry of the write", hit.write.as_ref(), under).map(Arc::new),
    }
}

/// Every check that stands between a value and its caller.
fn hit_is_good(
    asked: &LookupAsked<'_>,
    own: &Recorded,
    hit: Hit,
    entry: &Entry,
    under: &VerifiedCheckpoint,
) -> Result<Verified, Doubt> {
    let read = read_hit(&own.entry)?;
    if read.semantic.as_ref() != asked.semantic {
        return Err(Unproven::differs("the read's semantic match", "as asked", "another").into());
    }
    let write = the_write(asked, read, entry)?;
    same("the write's place", Seq(hit.write_seq), entry.seq)?;
    same("the write's version", hit.version, write.version)?;
    same("the media type", &hit.media_type, &write.media_type)?;
    let found = asked.value_hash.unwrap_or_else(|| sha3_256(&hit.value));
    let output_hash = write.output_hash;
    same("the output hash", &hit.output_hash, &tagged(&output_hash))?;
    let [output_hash, found] = [output_hash, found].map(TaggedDigest::sha3);
    same("the hash of the value", output_hash, found)?;
    if own.entry.seq <= entry.seq || own.entry.time < entry.time {
        return Err(Unproven::differs("the read's place", "after the write", own.entry.seq).into());
    }
    let expires = entry.time.plus_millis(write.ttl_ms);
    if own.entry.time >= expires || after(expires, CLOCK_TOLERANCE) <= asked.now {
        return Err(Unproven::differs("the deadline", "in the future", expires).into());
    }
    fresh(under, asked.max_age, asked.now)?;
    Ok(Verified {
        value: hit.value,
        about: About {
            fingerprint: asked.fingerprint,
            version: write.version,
            media_type: write.media_type.clone(),
            write_seq: entry.seq,
            writer: entry.actor.clone(),
            written: entry.time,
            expires,
            read_seq: own.entry.seq,
            request_id: asked.asked.request_id,
            read_sealed: own.sealed.is_some(),
            as_of: under.as_of(),
            input_tokens: write.told.input_tokens,
            output_tokens: write.told.output_tokens,
            latency_ms: write.told.latency_ms,
        },
    })
}

fn read_hit(entry: &Entry) -> Result<&ReadHit, Unproven> {
    match &entry.body {
        Body::ReadHit(read) => Ok(read),
        _ => Err(operation("cache.read_hit", entry)),
    }
}

/// The write that the read names, recorded under exactly what was asked: whoever proved its entry saw that the
/// fields have the fingerprint that the subject names.
fn the_write<'e>(
    asked: &LookupAsked<'_>,
    read: &ReadHit,
    entry: &'e Entry,
) -> Result<&'e Write, Unproven> {
    let Body::Write(write) = &entry.body else {
        return Err(operation("cache.write", entry));
    };
    same("the write's tenant", asked.asked.tenant, &entry.tenant)?;
    let subject = Subject::Fingerprint(asked.fingerprint);
    same("the write's subject", &subject, &entry.subject)?;
    if write.fields.pattern() == Pattern::ResultOnly {
        // Its fingerprint does not name the input, so it answers no question.
        let want = "exact or semantic";
        return Err(Unproven::differs("the pattern", want, "result-only"));
    }
    same("the write that was read", read.write_seq, entry.seq)?;
    same("the version that was read", read.version, write.version)?;
    let [want, got] = [read.output_hash, write.output_hash].map(TaggedDigest::sha3);
    same("the output that was read", want, got)?;
    Ok(write)
}

fn missed(entry: Entry, miss: &Miss) -> Result<Missed, Unproven> {
    let Body::ReadMiss(read) = &entry.body else {
        return Err(operation("cache.read_miss", &entry));
    };
    let reason = read.reason.clone();
    same_miss(&reason, miss)?;
    Ok(Missed {
        seq: entry.seq,
        reason,
        entry,
    })
}

/// A node gives the reason that the entries give.
pub(crate) fn same_miss(reason: &MissReason, said: &Miss) -> Result<(), Unproven> {
    let word = said.reason().as_str_name();
    let word = word.trim_start_matches("MISS_REASON_").to_lowercase();
    same("the reason of the miss", reason.as_str(), word)?;
    let successor = match reason {
        MissReason::Superseded(successor) => successor.to_string(),
        _ => String::new(),
    };
    same("the successor", &successor, &said.successor)
}
