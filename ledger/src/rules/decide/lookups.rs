//! A fast path for the lookups in one command, which are the most frequent requests. Each result's
//! record is read once and updated once for all of them.
//!
//! Only hits and `absent` misses are decided here. All other lookups take the general path.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;

use super::transaction::{AppendedEntry, Transaction};
use super::{DecideError, Item, Operation, Stamp, read_hit};
use crate::rules::allowed::{Effective, effective};
use crate::rules::operation::{Get, Request};
use crate::rules::outcome::{Hit, Miss, Outcome};
use crate::rules::state::{
    Lifecycle, ResultRecord, StateView, StoredResult, ViewError, get_result,
};
use candor_verify::entry::{Body, MissReason, ReadMiss};
use candor_verify::fingerprint::{Fingerprint, Pattern};
use candor_verify::ids::Seq;

/// The results read by the current run of lookups. Nothing else changes during a run, not even the
/// time.
#[derive(Default)]
pub(super) struct Lookups {
    /// The tenant and actor whose lookups were already validated.
    caller: Option<(String, String)>,
    results: BTreeMap<Fingerprint, CachedRecord>,
}

struct CachedRecord {
    /// The record, including the lookups so far.
    record: ResultRecord,
    /// The result to serve; `None` if nothing was ever set.
    stored: Option<StoredResult>,
}

impl Lookups {
    /// Decides a hit or an `absent` miss. Returns `None` for any other item; call
    /// [`Lookups::flush`] before deciding that one.
    pub(super) fn decide<V: StateView>(
        &mut self,
        transaction: &mut Transaction<'_, V>,
        stamp: &Stamp,
        item: &Item,
    ) -> Result<Option<Outcome>, DecideError> {
        let Item::Client(request) = item else {
            return Ok(None);
        };
        let Operation::Get(Get {
            fingerprint,
            semantic: None,
        }) = request.operation
        else {
            return Ok(None);
        };

        if !self.admit(transaction, stamp, request) {
            return Ok(None);
        }

        let cached = match self.results.entry(fingerprint) {
            MapEntry::Occupied(cached) => cached.into_mut(),
            MapEntry::Vacant(slot) => {
                match CachedRecord::read(transaction, &request.tenant, fingerprint)? {
                    Some(cached) => slot.insert(cached),
                    None => return Ok(None),
                }
            }
        };

        let before = cached.record.lifecycle;
        let AppendedEntry { seq, time, .. } =
            transaction.append_lookup(request, fingerprint, before, cached.body());
        cached.record.lifecycle = Lifecycle {
            n: before.n.saturating_add(1),
            last: seq,
        };

        Ok(Some(match &cached.stored {
            Some(stored) => Outcome::Hit(Hit {
                seq,
                time,
                held: stored.clone(),
            }),
            None => Outcome::Miss(Miss {
                seq,
                time,
                reason: MissReason::Absent,
            }),
        }))
    }

    /// Writes the updated lifecycles back to the state.
    pub(super) fn flush<V: StateView>(&mut self, transaction: &mut Transaction<'_, V>) {
        let Self { caller, results } = std::mem::take(self);
        let Some((tenant, _)) = caller else {
            return;
        };
        for (fingerprint, cached) in results {
            transaction.update_lifecycle(&tenant, fingerprint, cached.record);
        }
    }

    /// Returns whether the command's rules version is in force and the request is well-formed. The
    /// general path reports the error otherwise.
    fn admit<V: StateView>(
        &mut self,
        transaction: &mut Transaction<'_, V>,
        stamp: &Stamp,
        request: &Request,
    ) -> bool {
        let tenant = &request.tenant;
        let actor = &request.actor;
        let previous = self.caller.as_ref();
        if previous
            .is_some_and(|(last_tenant, last_actor)| last_tenant == tenant && last_actor == actor)
        {
            return true;
        }

        let admitted = transaction.log().is_some_and(|log| {
            log.rules == stamp.rules && request.validate(&log.origin, &log.params).is_ok()
        });
        if admitted {
            // The results are cached by fingerprint alone, so they must all belong to one tenant.
            if previous.is_some_and(|(last_tenant, _)| last_tenant != tenant) {
                self.flush(transaction);
            }
            self.caller = Some((tenant.clone(), actor.clone()));
        }
        admitted
    }
}

impl CachedRecord {
    /// Reads a fingerprint's record. Returns `None` if its lookups need the general path.
    fn read<V: StateView>(
        transaction: &Transaction<'_, V>,
        tenant: &str,
        fingerprint: Fingerprint,
    ) -> Result<Option<Self>, ViewError> {
        let view = transaction.view();
        let absent = || ResultRecord::absent(Lifecycle { n: 0, last: Seq(0) });
        let record = get_result(view, tenant, fingerprint)?.unwrap_or_else(absent);
        if !matches!(record.pattern(), None | Some(Pattern::Exact)) {
            return Ok(None);
        }

        let stored = match effective(view, tenant, &record, transaction.time())? {
            Effective::Absent => None,
            Effective::Active(stored) => Some(stored),
            _ => return Ok(None),
        };
        Ok(Some(Self { record, stored }))
    }

    fn body(&self) -> Body {
        match &self.stored {
            // The fast path takes no semantic lookups, so there is no similarity.
            Some(stored) => read_hit(stored, None),
            None => Body::ReadMiss(ReadMiss {
                reason: MissReason::Absent,
            }),
        }
    }
}
