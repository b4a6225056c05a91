//! An order-preserving parallel map over an iterator.

use std::collections::BTreeMap;
use std::iter::Fuse;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// An iterator whose results are computed ahead of time on all cores. The caller's thread also
/// works instead of waiting.
///
/// Each thread pulls its own items from the source, so the data it reads stays in its core's cache.
pub(crate) struct ParallelMap<S: Iterator, O> {
    shared: Arc<SharedQueue<S, O>>,
    threads: Vec<JoinHandle<()>>,
}

/// Items in flight per core. Fewer would leave threads idle while the caller is busy, and more
/// would not fit in the CPU cache.
const IN_FLIGHT_PER_CORE: usize = 12;

struct SharedQueue<S: Iterator, O> {
    /// The index of the next item, and the source.
    source: Mutex<(u64, Fuse<S>)>,
    work: fn(S::Item) -> O,
    state: Mutex<QueueState<O>>,
    changed: Condvar,
}

struct QueueState<O> {
    /// Finished results by item index; `None` at and after the end of the source.
    results: BTreeMap<u64, Option<O>>,
    /// The index of the next result to return.
    next: u64,
    /// The number of items that may still be started.
    free_slots: usize,
    /// Set when the iterator is dropped or a thread panics.
    stopped: bool,
}

impl<S: Iterator + Send + 'static, O: Send + 'static> ParallelMap<S, O> {
    /// Starts one thread per core, except for the caller's core.
    pub(crate) fn new(source: S, work: fn(S::Item) -> O) -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let state = Mutex::new(QueueState {
            results: BTreeMap::new(),
            next: 0,
            free_slots: IN_FLIGHT_PER_CORE * cores,
            stopped: false,
        });
        let shared = Arc::new(SharedQueue {
            source: Mutex::new((0, source.fuse())),
            work,
            state,
            changed: Condvar::new(),
        });

        let threads = (1..cores)
            .map(|_| {
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.run())
            })
            .collect();
        Self { shared, threads }
    }
}

impl<S: Iterator, O> Iterator for ParallelMap<S, O> {
    type Item = O;

    fn next(&mut self) -> Option<O> {
        let mut state = self.shared.state.lock();
        loop {
            let next = state.next;
            if let Some(result) = state.results.remove(&next) {
                state.next += 1;
                state.free_slots += 1;
                self.shared.changed.notify_one();
                return result;
            }
            assert!(!state.stopped, "a thread that reads entries panicked");
            state = self.shared.work_or_wait(state);
        }
    }
}

impl<S: Iterator, O> Drop for ParallelMap<S, O> {
    fn drop(&mut self) {
        self.shared.stop();
        for thread in self.threads.drain(..) {
            // A thread that panicked has already printed its message.
            drop(thread.join());
        }
    }
}

impl<S: Iterator, O> SharedQueue<S, O> {
    fn run(&self) {
        let _guard = StopGuard(self);
        let mut state = self.state.lock();
        while !state.stopped {
            state = self.work_or_wait(state);
        }
    }

    /// Processes the next item, or waits for a change if enough items are in flight.
    fn work_or_wait<'s>(
        &'s self,
        mut state: MutexGuard<'s, QueueState<O>>,
    ) -> MutexGuard<'s, QueueState<O>> {
        if state.free_slots == 0 {
            self.changed.wait(&mut state);
            return state;
        }

        state.free_slots -= 1;
        drop(state);
        let (index, item) = self.take();
        let result = item.map(self.work);

        let mut state = self.state.lock();
        state.results.insert(index, result);
        self.changed.notify_all();
        state
    }

    /// Returns the next item and its index. A source that panics still consumes an index, so the
    /// caller receives no later result.
    fn take(&self) -> (u64, Option<S::Item>) {
        let mut source = self.source.lock();
        let (next, items) = &mut *source;
        let index = *next;
        *next += 1;
        (index, items.next())
    }

    fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_all();
    }
}

/// Stops all threads when one panics, so that the caller does not wait forever for its result.
struct StopGuard<'s, S: Iterator, O>(&'s SharedQueue<S, O>);

impl<S: Iterator, O> Drop for StopGuard<'_, S, O> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[test]
    fn results_keep_the_order_of_the_source() {
        let results = ParallelMap::new(0..200, |number| {
            // Later items finish sooner.
            thread::sleep(Duration::from_micros(200 - number));
            number * 2
        });
        assert!(results.eq((0..200).map(|number| number * 2)));
    }

    #[test]
    fn read_ahead_is_bounded_for_a_slow_caller() {
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        let source = std::iter::repeat_with(|| TAKEN.fetch_add(1, Ordering::SeqCst));
        let results = ParallelMap::new(source, |number| number + 1);
        let max_in_flight = IN_FLIGHT_PER_CORE * (results.threads.len() + 1);
        for returned in results.take(50) {
            thread::sleep(Duration::from_millis(1));
            assert!(TAKEN.load(Ordering::SeqCst) <= returned + max_in_flight);
        }
    }

    #[test]
    #[should_panic(expected = "panicked")]
    fn a_worker_panic_reaches_the_caller() {
        ParallelMap::new(0..20, |number| assert_ne!(number, 7, "this one panicked")).for_each(drop);
    }
}
