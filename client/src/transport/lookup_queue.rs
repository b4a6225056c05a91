//! The queue of lookups that wait to be sent in a batch.

use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::entry::{Entry, SemanticMatch, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_runtime::locked;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::response::output::Lookup;

/// Calls in flight before further lookups queue. With one, two tasks would wait for each other
/// needlessly. With more, the Raft commands get smaller, and each command has a fixed cost.
const CALLS_MAX: usize = 2;

/// One lookup, with pseudonyms already applied.
#[derive(Clone)]
pub(crate) struct PendingGet {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) semantic: Option<SemanticMatch>,
    pub(crate) subject: Subject,
    /// The result's write entry, if it was verified before.
    pub(crate) cached_write: Option<Arc<Entry>>,
}

/// The sending half for a lookup's outcome.
pub(crate) type OutcomeSender = oneshot::Sender<Result<Lookup, Error>>;

/// The receiving half for a lookup's outcome.
pub(crate) type Outcome = oneshot::Receiver<Result<Lookup, Error>>;

/// A client's queued lookups and its count of calls in flight.
#[derive(Default)]
pub(crate) struct LookupQueue(Mutex<QueueState>);

#[derive(Default)]
struct QueueState {
    calls: usize,
    /// Whether a call is about to be sent. Lookups that arrive before then join it.
    is_collecting: bool,
    lookups: Vec<(PendingGet, OutcomeSender)>,
}

impl LookupQueue {
    /// Reserves a call for this lookup, which others may join, and returns `None`. If no call is
    /// available, queues the lookup and returns the receiver of its outcome.
    pub(crate) fn enter(&self, pending: &PendingGet) -> Option<Outcome> {
        let mut state = self.lock();
        if !state.is_collecting && state.calls < CALLS_MAX {
            state.calls += 1;
            state.is_collecting = true;
            return None;
        }

        let (sender, outcome) = oneshot::channel();
        state.lookups.push((pending.clone(), sender));
        Some(outcome)
    }

    /// Takes up to `limit` queued lookups to send with the lookup that reserved a call.
    pub(crate) fn take_batch(&self, limit: usize) -> Vec<(PendingGet, OutcomeSender)> {
        let mut state = self.lock();
        state.is_collecting = false;
        let count = state.lookups.len().min(limit);
        state.lookups.drain(..count).collect()
    }

    /// Takes up to `limit` queued lookups after a call has ended. If there are none, releases the
    /// call.
    pub(crate) fn next(&self, limit: usize) -> Option<Vec<(PendingGet, OutcomeSender)>> {
        let mut state = self.lock();
        state.is_collecting = false;
        if state.lookups.is_empty() {
            state.calls -= 1;
            return None;
        }

        let count = state.lookups.len().min(limit);
        Some(state.lookups.drain(..count).collect())
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        // Every critical section leaves the state consistent.
        locked(&self.0)
    }
}
