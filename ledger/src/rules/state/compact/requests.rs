//! The deduplication window of recent requests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::codec::{Malformed, Reader};
use crate::fast::Envelope;
use crate::rules::state::{DedupFloor, Key, Prefix, Record, RequestRecord, Response};
use candor_verify::entry::Params;
use candor_verify::ids::{RequestId, Seq};
use candor_verify::time::Micros;

/// The remembered requests of each tenant.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests(BTreeMap<String, TenantWindow>);

#[derive(Clone, Debug, Default)]
struct TenantWindow {
    floor: Option<DedupFloor>,
    /// By request id and actor.
    requests: BTreeMap<(RequestId, Actor), Box<PackedRequest>>,
    actors: BTreeSet<Actor>,
}

/// A name that is shared, behind a pointer of one word: a window has millions of requests.
type Actor = Arc<String>;

/// A [`RequestRecord`] in less than half of its size.
#[derive(Clone, Debug)]
struct PackedRequest {
    digest: [u8; 32],
    seq: Seq,
    time: Micros,
    /// `None` for [`Response::Recorded`], the response to nearly all requests of a busy tenant.
    answer: Option<Box<Response>>,
}

impl Requests {
    /// Returns the record of a request or of a tenant's floor.
    pub(super) fn get(&self, key: &Key) -> Option<Record> {
        match key {
            Key::DedupFloor { tenant } => self.0.get(tenant)?.floor.map(Record::DedupFloor),
            Key::Request {
                tenant,
                request_id,
                actor,
            } => {
                let record = self.0.get(tenant)?.find(*request_id, actor)?;
                Some(record.unpack())
            }
            _ => None,
        }
    }

    /// Returns whether the entry's request is certainly new, and its id is not from the future.
    pub(super) fn is_new<S>(&self, params: &Params, envelope: &Envelope<S>) -> bool {
        let caller = &envelope.caller;
        let request_id = &envelope.request_id;
        let sent = Micros::from_millis(request_id.unix_millis());
        if sent > envelope.time.plus_millis(params.max_skew_ms) {
            return false;
        }

        self.0.get(&caller.tenant).is_none_or(|window| {
            let floor = window.floor.and_then(|floor| floor.floor);
            floor < Some(*request_id) && window.find(*request_id, &caller.actor).is_none()
        })
    }

    /// Remembers a new request, and evicts the smallest ids beyond the window, as the rules do.
    pub(super) fn remember<S>(
        &mut self,
        params: &Params,
        envelope: &Envelope<S>,
        digest: [u8; 32],
        answer: Response,
    ) {
        let record = RequestRecord {
            digest,
            seq: envelope.seq,
            time: envelope.time,
            answer,
        };
        let window = self.window_mut(envelope.caller.tenant.clone());
        window.insert(envelope.request_id, &envelope.caller.actor, record);

        let TenantWindow {
            floor, requests, ..
        } = window;
        let floor = floor.get_or_insert_default();
        floor.count = floor.count.saturating_add(1);
        // One round for each request beyond the window.
        for _ in (params.dedup_window..floor.count).take(DedupFloor::EVICT_MAX) {
            let smallest = requests.pop_first().map(|((request_id, _), _)| request_id);
            floor.floor = floor.floor.max(smallest);
            floor.count -= 1;
        }
    }

    /// Inserts or deletes a record that [`Requests::get`] returns.
    pub(super) fn change(&mut self, key: Key, record: Option<Record>) {
        match (key, record) {
            (Key::DedupFloor { tenant }, Some(Record::DedupFloor(floor))) => {
                self.window_mut(tenant).floor = Some(floor);
            }
            (
                Key::Request {
                    tenant,
                    request_id,
                    actor,
                },
                record,
            ) => {
                let window = self.window_mut(tenant);
                match record {
                    Some(Record::Request(record)) => window.insert(request_id, &actor, *record),
                    _ => drop(window.requests.remove(&(request_id, Arc::new(actor)))),
                }
            }
            _ => {}
        }
    }

    /// See [`crate::rules::state::StateView::next`].
    pub(super) fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, Malformed> {
        let mut reader = Reader::new("prefix of requests", within.as_bytes());
        let _kind = reader.u8()?;
        let tenant = reader.name()?;
        let Some(TenantWindow { requests, .. }) = self.0.get(&tenant) else {
            return Ok(None);
        };

        let next = match after {
            Some(Key::Request {
                request_id, actor, ..
            }) => {
                let after = Bound::Excluded((*request_id, Arc::new(actor.clone())));
                requests.range((after, Bound::Unbounded)).next()
            }
            _ => requests.first_key_value(),
        };

        Ok(next.map(|((request_id, actor), record)| {
            let key = Key::Request {
                tenant,
                request_id: *request_id,
                actor: String::clone(actor),
            };
            (key, record.unpack())
        }))
    }

    fn window_mut(&mut self, tenant: String) -> &mut TenantWindow {
        self.0.entry(tenant).or_default()
    }
}

impl TenantWindow {
    fn insert(&mut self, request_id: RequestId, actor: &String, record: RequestRecord) {
        let actor = self.actors.get(actor).cloned().unwrap_or_else(|| {
            let actor = Arc::new(actor.clone());
            self.actors.insert(Arc::clone(&actor));
            actor
        });
        self.requests
            .insert((request_id, actor), Box::new(record.into()));
    }

    fn find(&self, request_id: RequestId, actor: &String) -> Option<&PackedRequest> {
        // Most ids are new and greater than all others.
        let ((newest_id, _), _) = self.requests.last_key_value()?;
        if *newest_id < request_id {
            return None;
        }

        let actor = Arc::clone(self.actors.get(actor)?);
        Some(self.requests.get(&(request_id, actor))?)
    }
}

impl From<RequestRecord> for PackedRequest {
    fn from(record: RequestRecord) -> Self {
        Self {
            digest: record.digest,
            seq: record.seq,
            time: record.time,
            answer: (record.answer != Response::Recorded).then(|| Box::new(record.answer)),
        }
    }
}

impl PackedRequest {
    fn unpack(&self) -> Record {
        Record::Request(Box::new(RequestRecord {
            digest: self.digest,
            seq: self.seq,
            time: self.time,
            answer: self
                .answer
                .as_deref()
                .map_or(Response::Recorded, Clone::clone),
        }))
    }
}
