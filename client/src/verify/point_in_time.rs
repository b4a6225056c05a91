//! The answer to a question about the past.
//!
//! Two steps: what the reply shows by itself, and then whether the events of the fingerprint, which
//! are proved on their own, tell the same past.

use std::sync::Arc;

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, ReadAsOf};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Effective, Held};
use candor_ledger::time::Micros;
use candor_proto::cache_v1::get_as_of_response::Outcome;
use candor_proto::cache_v1::{GetAsOfResponse, PastResult};
use candor_proto::unix_us;

use super::entry::proved;
use super::lookup::same_miss;
use super::own_entry::{Asked, own_entry};
use super::{operation, tagged};
use crate::error::Doubt;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::request::options::Moment;
use crate::response::point_in_time::{PastOutcome, PastValue};
use crate::response::recorded::Recorded;
use crate::response::trail::TrailEntry;

/// What a reply shows by itself.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// The entry that the question left.
    pub(crate) own: Recorded,
    /// Size and time of the ledger at the moment.
    pub(crate) size: TreeSize,
    pub(crate) time: Micros,
    /// What the endpoint says stood at the moment.
    pub(crate) said: Outcome,
}

/// Holds a reply against the question.
pub(crate) fn answer(
    asked: &Asked<'_>,
    moment: Moment,
    reply: GetAsOfResponse,
    under: &Arc<VerifiedCheckpoint>,
) -> Result<Answer, Doubt> {
    let own = own_entry(asked, reply.recorded.as_ref(), Some(under))?;
    let Body::ReadAsOf(ReadAsOf { as_of, time: named }) = own.entry.body else {
        return Err(operation("cache.read_as_of", &own.entry).into());
    };
    same("the size at the moment", as_of, TreeSize(reply.size))?;
    if !under.size().covers(as_of.last().unwrap_or_default()) || as_of == TreeSize(0) {
        return Err(Unproven::Missing("a checkpoint of that past").into());
    }
    let named = named.map(|time| time.to_string()).unwrap_or_default();
    let time = match moment {
        Moment::At(time) => {
            same("the time that is recorded", time.to_string(), named)?;
            time
        }
        Moment::After(seq) => {
            let size = seq.size_including().unwrap_or_default();
            same("the size at the moment", size, as_of)?;
            same("the time that is recorded", "", named)?;
            let what = "the entry before the moment";
            let entry = proved(what, reply.moment.as_ref(), under)?;
            same(what, seq, entry.seq)?;
            entry.time
        }
    };
    let said_time = reply.time.as_ref().and_then(unix_us).unwrap_or_default();
    same("the time of the moment", time.0, said_time)?;
    Ok(Answer {
        own,
        size: as_of,
        time,
        said: reply.outcome.ok_or(Unproven::Missing("an outcome"))?,
    })
}

/// Holds what the endpoint says against what the events tell. `events` are those of the fingerprint
/// before the moment, `state` is what they tell.
pub(crate) fn outcome(
    state: &Effective,
    events: &[TrailEntry],
    said: Outcome,
) -> Result<PastOutcome, Unproven> {
    let differs = |got| {
        Err(Unproven::differs(
            "the state at the moment",
            state.state(),
            got,
        ))
    };
    match (said, state, state.miss()) {
        (Outcome::Active(result), Effective::Active(held), _) => value(held, events, result),
        (Outcome::Active(_), ..) => differs("active"),
        (Outcome::Miss(miss), _, Some(reason)) => {
            same_miss(&reason, &miss)?;
            Ok(PastOutcome::Nothing(reason))
        }
        (Outcome::Miss(miss), _, None) => differs(miss.reason().as_str_name()),
    }
}

fn value(held: &Held, events: &[TrailEntry], said: PastResult) -> Result<PastOutcome, Unproven> {
    let write = events
        .iter()
        .find(|event| event.entry.seq == held.write_seq);
    let Some(Body::Write(write)) = write.map(|event| &event.entry.body) else {
        return Err(Unproven::Missing("the write that stood at the moment"));
    };
    same("the write", held.write_seq, Seq(said.write_seq))?;
    same("the version", held.version, said.version)?;
    same("the media type", &write.media_type, &said.media_type)?;
    let output_hash = tagged(&write.output_hash);
    same("the output hash", &output_hash, &said.output_hash)?;
    let held = held.clone();
    let Some(bytes) = said.value else {
        return Ok(PastOutcome::NotKept(held));
    };
    let found = tagged(&sha3_256(&bytes));
    same("the hash of the value", output_hash, found)?;
    let media_type = held.media_type.clone();
    Ok(PastOutcome::Value(PastValue {
        bytes,
        media_type,
        held,
    }))
}
