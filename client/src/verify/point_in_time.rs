//! Verifies the response to a point-in-time lookup.
//!
//! There are two steps: check the response on its own, then check that the fingerprint's events,
//! which are verified separately, lead to the same state.

use std::sync::Arc;

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, ReadAsOf};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Effective, StoredResult};
use candor_ledger::time::Micros;
use candor_proto::cache_v1::get_as_of_response::Outcome;
use candor_proto::cache_v1::{GetAsOfResponse, PastResult};
use candor_proto::unix_us;

use super::entry::verify_sealed_entry;
use super::lookup::check_miss_reason;
use super::own_entry::{RequestContext, verify_own_entry};
use super::{tagged, unexpected_operation};
use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::options::Moment;
use crate::response::point_in_time::{PastOutcome, PastValue};
use crate::response::recorded::Recorded;
use crate::response::trail::TrailEntry;

/// The parts of a response that can be verified without the lifecycle.
#[derive(Clone, Debug)]
pub(crate) struct AsOfResponse {
    /// The entry that the lookup appended.
    pub(crate) own: Recorded,
    /// Size and time of the ledger at the moment.
    pub(crate) size: TreeSize,
    pub(crate) time: Micros,
    /// The state at the moment, as claimed by the endpoint.
    pub(crate) claimed: Outcome,
}

/// Checks a response against the request.
pub(crate) fn verify_response(
    context: &RequestContext<'_>,
    moment: Moment,
    response: GetAsOfResponse,
    checkpoint: &Arc<VerifiedCheckpoint>,
) -> Result<AsOfResponse, VerificationError> {
    let own = verify_own_entry(context, response.recorded.as_ref(), Some(checkpoint))?;
    let Body::ReadAsOf(ReadAsOf {
        as_of,
        time: recorded_time,
    }) = own.entry.body
    else {
        return Err(unexpected_operation("cache.read_as_of", &own.entry).into());
    };

    check_equal("the size at the moment", as_of, TreeSize(response.size))?;
    if !checkpoint.size().covers(as_of.last().unwrap_or_default()) || as_of == TreeSize(0) {
        return Err(Unproven::Missing("a checkpoint that covers the moment").into());
    }

    let recorded_time = recorded_time
        .map(|time| time.to_string())
        .unwrap_or_default();
    let time = match moment {
        Moment::At(time) => {
            check_equal("the recorded time", time.to_string(), recorded_time)?;
            time
        }
        Moment::After(seq) => {
            let size = seq.size_including().unwrap_or_default();
            check_equal("the size at the moment", size, as_of)?;
            check_equal("the recorded time", "", recorded_time)?;
            let what = "the entry before the moment";
            let entry = verify_sealed_entry(what, response.moment.as_ref(), checkpoint)?;
            check_equal(what, seq, entry.seq)?;
            entry.time
        }
    };

    let claimed_time = response.time.as_ref().and_then(unix_us).unwrap_or_default();
    check_equal("the time of the moment", time.0, claimed_time)?;
    Ok(AsOfResponse {
        own,
        size: as_of,
        time,
        claimed: response.outcome.ok_or(Unproven::Missing("an outcome"))?,
    })
}

/// Checks the endpoint's claim against the events. `events` are the fingerprint's events before the
/// moment, and `state` is derived from them.
pub(crate) fn outcome(
    state: &Effective,
    events: &[TrailEntry],
    claimed: Outcome,
) -> Result<PastOutcome, Unproven> {
    let differs = |got| {
        Err(Unproven::differs(
            "the state at the moment",
            state.state(),
            got,
        ))
    };
    match (claimed, state, state.miss()) {
        (Outcome::Active(result), Effective::Active(held), _) => verify_value(held, events, result),
        (Outcome::Active(_), ..) => differs("active"),
        (Outcome::Miss(miss), _, Some(reason)) => {
            check_miss_reason(&reason, &miss)?;
            Ok(PastOutcome::Nothing(reason))
        }
        (Outcome::Miss(miss), _, None) => differs(miss.reason().as_str_name()),
    }
}

fn verify_value(
    held: &StoredResult,
    events: &[TrailEntry],
    claimed: PastResult,
) -> Result<PastOutcome, Unproven> {
    let write = events
        .iter()
        .find(|event| event.entry.seq == held.write_seq);
    let Some(Body::Write(write)) = write.map(|event| &event.entry.body) else {
        return Err(Unproven::Missing("the write that was active at the moment"));
    };

    check_equal("the write", held.write_seq, Seq(claimed.write_seq))?;
    check_equal("the version", held.version, claimed.version)?;
    check_equal("the media type", &write.media_type, &claimed.media_type)?;
    let output_hash = tagged(&write.output_hash);
    check_equal("the output hash", &output_hash, &claimed.output_hash)?;

    let held = held.clone();
    let Some(bytes) = claimed.value else {
        return Ok(PastOutcome::NotKept(held));
    };

    let actual = tagged(&sha3_256(&bytes));
    check_equal("the hash of the value", output_hash, actual)?;
    let media_type = held.media_type.clone();
    Ok(PastOutcome::Value(PastValue {
        bytes,
        media_type,
        held,
    }))
}
