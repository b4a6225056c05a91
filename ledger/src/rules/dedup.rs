//! Request deduplication: each state-changing request takes effect once.
//!
//! The most recent requests are remembered per tenant, by request id and actor. When the window is
//! full the smallest id is evicted, and `floor` becomes the greatest id ever evicted. An unknown id
//! above the floor is new; for one at or below the floor, that cannot be determined.

use std::collections::{BTreeMap, BTreeSet};

use super::outcome::{Outcome, RecordedResponse};
use super::state::{
    DedupFloor, Edits, Key, LogState, Prefix, Record, RequestRecord, StateView, ViewError,
    wrong_kind,
};
use candor_verify::entry::Params;
use candor_verify::ids::RequestId;
use candor_verify::time::Micros;

/// The identity of a request, for deduplication.
#[derive(Clone, Copy)]
pub(super) struct RequestKey<'a> {
    pub(super) tenant: &'a str,
    pub(super) actor: &'a str,
    pub(super) request_id: RequestId,
}

/// The deduplication status of a request.
pub(super) enum DedupStatus {
    /// The request is new.
    New,
    /// The request already took effect or was refused.
    Known(RequestRecord),
    /// The id's timestamp is more than `max_skew` ahead of ledger time.
    Ahead,
    /// The id is at or below this floor, so the request may or may not be new.
    Stale(RequestId),
}

impl RequestKey<'_> {
    /// Returns the request's deduplication status at a time.
    pub(super) fn dedup_status<V: StateView>(
        &self,
        view: &V,
        params: &Params,
        time: Micros,
    ) -> Result<DedupStatus, ViewError> {
        match view.get(&self.key())? {
            None => {}
            Some(Record::Request(record)) => return Ok(DedupStatus::Known(*record)),
            Some(other) => return Err(wrong_kind("a request", &other)),
        }

        let sent = Micros::from_millis(self.request_id.unix_millis());
        if sent > time.plus_millis(params.max_skew_ms) {
            return Ok(DedupStatus::Ahead);
        }

        let floor = get_floor(view, self.tenant)?.floor;
        Ok(match floor.filter(|floor| self.request_id <= *floor) {
            Some(floor) => DedupStatus::Stale(floor),
            None => DedupStatus::New,
        })
    }

    /// Remembers the request, and evicts the smallest ids beyond the window, possibly this one.
    pub(super) fn remember<V: StateView>(
        &self,
        view: &V,
        log: &LogState,
        record: RequestRecord,
        changes: &mut Edits,
    ) -> Result<(), ViewError> {
        let mut floor = get_floor(view, self.tenant)?;
        floor.count = floor.count.saturating_add(1);
        changes.put(self.key(), Record::Request(Box::new(record)));

        let within = Prefix::requests(self.tenant);
        let mut after = None;
        let mut new_key = Some(self.key());
        for _ in 0..DedupFloor::EVICT_MAX {
            if floor.count <= log.params.dedup_window {
                break;
            }

            // The view does not contain this request yet, so compare it separately.
            let stored = view.next(&within, after.as_ref())?.map(|(key, _)| key);
            let is_new_smallest = match (&stored, &new_key) {
                (Some(stored), Some(new_key)) => new_key.to_bytes() < stored.to_bytes(),
                (None, Some(_)) => true,
                (_, None) => false,
            };
            let Some(smallest) = (if is_new_smallest {
                new_key.take()
            } else {
                stored
            }) else {
                break;
            };

            if let Key::Request { request_id, .. } = &smallest {
                floor.floor = floor.floor.max(Some(*request_id));
            }
            floor.count = floor.count.saturating_sub(1);
            changes.delete(smallest.clone());
            if !is_new_smallest {
                after = Some(smallest);
            }
        }

        let tenant = self.tenant.to_owned();
        changes.put(Key::DedupFloor { tenant }, Record::DedupFloor(floor));
        Ok(())
    }

    fn key(&self) -> Key {
        Key::Request {
            tenant: self.tenant.to_owned(),
            request_id: self.request_id,
            actor: self.actor.to_owned(),
        }
    }
}

impl DedupStatus {
    /// Returns the outcome that needs no entry, or `None` if the request may take effect.
    pub(super) fn outcome(self, digest: [u8; 32], ledger_time: Micros) -> Option<Outcome> {
        Some(match self {
            Self::New => return None,
            Self::Ahead => Outcome::RequestIdAhead { ledger_time },
            Self::Stale(floor) => Outcome::RequestIdStale { ledger_time, floor },
            Self::Known(record) if record.digest == digest => Outcome::Answered(RecordedResponse {
                seq: record.seq,
                time: record.time,
                replayed: true,
                answer: record.answer,
            }),
            Self::Known(RequestRecord { seq, .. }) => Outcome::RequestIdReused { ledger_time, seq },
        })
    }
}

/// Forgets the requests of expired entries, and raises the floor above every id of the millisecond
/// `floor_ms`. A node that never saw those requests then refuses their retries too.
pub(super) fn forget<V: StateView>(
    view: &V,
    tenant: &str,
    requests: &BTreeMap<String, BTreeSet<RequestId>>,
    floor_ms: u64,
    changes: &mut Edits,
) -> Result<(), ViewError> {
    let mut floor = get_floor(view, tenant)?;
    for (actor, ids) in requests {
        for request_id in ids.iter().copied() {
            let request = RequestKey {
                tenant,
                actor,
                request_id,
            };
            if view.get(&request.key())?.is_some() {
                floor.count = floor.count.saturating_sub(1);
                changes.delete(request.key());
            }
        }
    }

    // After the time, every bit is set that the version and the variant leave free.
    let greatest = (u128::from(floor_ms) << 80) | 0x7fff_bfff_ffff_ffff_ffff;
    let greatest = RequestId::from_bytes(greatest.to_be_bytes()).ok();
    floor.floor = floor.floor.max(greatest);

    let tenant = tenant.to_owned();
    changes.put(Key::DedupFloor { tenant }, Record::DedupFloor(floor));
    Ok(())
}

fn get_floor<V: StateView>(view: &V, tenant: &str) -> Result<DedupFloor, ViewError> {
    let tenant = tenant.to_owned();
    match view.get(&Key::DedupFloor { tenant })? {
        None => Ok(DedupFloor::default()),
        Some(Record::DedupFloor(floor)) => Ok(floor),
        Some(other) => Err(wrong_kind("a deduplication floor", &other)),
    }
}
