//! Lookups that wait for a call to take them along.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use candor_ledger::entry::{Entry, SemanticMatch, Subject};
use candor_ledger::fingerprint::Fingerprint;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::response::output::Lookup;

/// Calls on their way before further lookups wait. With one, two tasks would wait for each other for nothing; more
/// bring smaller commands, and each command has a price of its own.
const CALLS_MAX: usize = 2;

/// One lookup, as the nodes may see it.
#[derive(Clone)]
pub(crate) struct GetOne {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) semantic: Option<SemanticMatch>,
    pub(crate) subject: Subject,
    /// Its write, if that was proved before.
    pub(crate) held: Option<Arc<Entry>>,
}

/// Where the outcome of a lookup goes.
pub(crate) type Reply = oneshot::Sender<Result<Lookup, Error>>;

/// Where it comes.
pub(crate) type Outcome = oneshot::Receiver<Result<Lookup, Error>>;

/// The lookups of a client.
#[derive(Default)]
pub(crate) struct Gathering(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    calls: usize,
    /// A call is about to leave: whoever comes before that joins it.
    boards: bool,
    lookups: Vec<(GetOne, Reply)>,
}

impl Gathering {
    /// Counts a call of its own for this lookup, which others may join; or else has it wait, and tells where
    /// its outcome comes.
    pub(crate) fn enter(&self, one: &GetOne) -> Option<Outcome> {
        let mut waiting = self.lock();
        if !waiting.boards && waiting.calls < CALLS_MAX {
            waiting.calls += 1;
            waiting.boards = true;
            return None;
        }
        let (reply, outcome) = oneshot::channel();
        waiting.lookups.push((one.clone(), reply));
        Some(outcome)
    }

    /// Who leaves with the lookup that has counted a call, at most so many.
    pub(crate) fn along(&self, most: usize) -> Vec<(GetOne, Reply)> {
        let mut waiting = self.lock();
        waiting.boards = false;
        let count = waiting.lookups.len().min(most);
        waiting.lookups.drain(..count).collect()
    }

    /// Who leaves when a call has ended, at most so many; nobody, and there is one call less.
    pub(crate) fn next(&self, most: usize) -> Option<Vec<(GetOne, Reply)>> {
        let mut waiting = self.lock();
        waiting.boards = false;
        if waiting.lookups.is_empty() {
            waiting.calls -= 1;
            return None;
        }
        let count = waiting.lookups.len().min(most);
        Some(waiting.lookups.drain(..count).collect())
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        // Every critical section leaves it whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
