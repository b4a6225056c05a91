//! The queue in which lookups or writes wait to share a call.

use std::collections::VecDeque;
use std::sync::Mutex;

use candor_ledger::ids::RequestId;
use candor_runtime::locked;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::Error;
use crate::request::options::WaitFor;

/// Calls in flight before further items queue. With one, two tasks would wait for each other
/// needlessly. With more, the Raft commands get smaller, and each command has a fixed cost.
const CALLS_MAX: usize = 2;

/// The most items that a node takes in one call.
pub(crate) const ITEMS_MAX: usize = 256;

/// The bytes at which a shared call takes no further item. Beyond them, sharing saves little.
pub(crate) const SHARED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// An item whose caller waits for the outcome of a shared call.
pub(crate) struct Waiting<I, T> {
    pub(crate) item: I,
    pub(crate) id: RequestId,
    pub(crate) bytes: usize,
    pub(crate) deadline: Instant,
    pub(crate) outcome: oneshot::Sender<Result<T, Error>>,
}

/// The queues for one kind of item. A call waits for one stage, so each stage has its own.
pub(crate) struct Queues<I, T> {
    committed: Queue<I, T>,
    sealed: Queue<I, T>,
}

/// The items that wait, and the count of calls that they wait for.
pub(crate) struct Queue<I, T>(Mutex<State<I, T>>);

struct State<I, T> {
    calls: usize,
    /// Whether a call is about to be sent. Items that arrive before then join it.
    is_collecting: bool,
    waiting: VecDeque<Waiting<I, T>>,
}

impl<I, T> Queues<I, T> {
    pub(crate) fn new() -> Self {
        Self {
            committed: Queue::new(),
            sealed: Queue::new(),
        }
    }

    pub(crate) fn of(&self, stage: WaitFor) -> &Queue<I, T> {
        match stage {
            WaitFor::Committed => &self.committed,
            WaitFor::Sealed => &self.sealed,
        }
    }
}

impl<I, T> Queue<I, T> {
    fn new() -> Self {
        Self(Mutex::new(State {
            calls: 0,
            is_collecting: false,
            waiting: VecDeque::new(),
        }))
    }

    /// Reserves a call, which others may join, and returns `None`. If no call is available, queues
    /// the item that `wait` makes, and returns its other half.
    pub(crate) fn enter<R>(&self, wait: impl FnOnce() -> (Waiting<I, T>, R)) -> Option<R> {
        let mut state = locked(&self.0);
        if !state.is_collecting && state.calls < CALLS_MAX {
            state.calls += 1;
            state.is_collecting = true;
            return None;
        }

        let (waiting, receiver) = wait();
        state.waiting.push_back(waiting);
        Some(receiver)
    }

    /// Takes the items to send with the one that reserved a call.
    pub(crate) fn take_companions(&self) -> Vec<Waiting<I, T>> {
        locked(&self.0).take(ITEMS_MAX - 1)
    }

    /// Takes the items for the call that follows a reserved one. If there are none, ends the
    /// reservation.
    pub(crate) fn next(&self) -> Option<Vec<Waiting<I, T>>> {
        let mut state = locked(&self.0);
        let batch = state.take(ITEMS_MAX);
        if batch.is_empty() {
            state.calls -= 1;
            return None;
        }
        Some(batch)
    }
}

impl<I, T> State<I, T> {
    fn take(&mut self, limit: usize) -> Vec<Waiting<I, T>> {
        self.is_collecting = false;

        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < limit
            && bytes < SHARED_BYTES_MAX
            && let Some(waiting) = self.waiting.pop_front()
        {
            // A caller that was cancelled must leave no entry.
            if !waiting.outcome.is_closed() {
                bytes += waiting.bytes;
                batch.push(waiting);
            }
        }
        batch
    }
}
