//! The same work on many things at once, on all cores, with its results in order.

use std::collections::BTreeMap;
use std::iter::Fuse;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

/// Results that are made ahead of the caller, who works too instead of waiting.
///
/// Each thread takes its things from the source itself, so that what it reads is in its own core's
/// cache.
pub(crate) struct Ahead<S: Iterator, O> {
    shared: Arc<Shared<S, O>>,
    threads: Vec<JoinHandle<()>>,
}

/// Things under way for each core. Fewer would leave threads idle while the caller is at something
/// long, and more would not stay in a processor's cache.
const UNDER_WAY: usize = 12;

struct Shared<S: Iterator, O> {
    /// With the number of its next thing.
    source: Mutex<(u64, Fuse<S>)>,
    work: fn(S::Item) -> O,
    desk: Mutex<Desk<O>>,
    changed: Condvar,
}

struct Desk<O> {
    /// By the numbers of their things; `None` from the end of the source on.
    done: BTreeMap<u64, Option<O>>,
    /// The number of the next result.
    next: u64,
    /// How many more things may be begun.
    room: usize,
    /// Nobody wants more results, or a thread panicked.
    ended: bool,
}

impl<S: Iterator + Send + 'static, O: Send + 'static> Ahead<S, O> {
    /// Starts a thread for each core but the caller's.
    pub(crate) fn new(source: S, work: fn(S::Item) -> O) -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let desk = Mutex::new(Desk {
            done: BTreeMap::new(),
            next: 0,
            room: UNDER_WAY * cores,
            ended: false,
        });
        let shared = Arc::new(Shared {
            source: Mutex::new((0, source.fuse())),
            work,
            desk,
            changed: Condvar::new(),
        });
        let threads = (1..cores).map(|_| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || shared.run())
        });
        let threads = threads.collect();
        Self { shared, threads }
    }
}

impl<S: Iterator, O> Iterator for Ahead<S, O> {
    type Item = O;

    fn next(&mut self) -> Option<O> {
        let mut desk = self.shared.desk();
        loop {
            let next = desk.next;
            if let Some(result) = desk.done.remove(&next) {
                desk.next += 1;
                desk.room += 1;
                self.shared.changed.notify_one();
                return result;
            }
            assert!(!desk.ended, "a thread that reads entries panicked");
            desk = self.shared.work_or_wait(desk);
        }
    }
}

impl<S: Iterator, O> Drop for Ahead<S, O> {
    fn drop(&mut self) {
        self.shared.end();
        for thread in self.threads.drain(..) {
            // One that panicked has said so.
            drop(thread.join());
        }
    }
}

impl<S: Iterator, O> Shared<S, O> {
    fn run(&self) {
        let _alarm = Alarm(self);
        let mut desk = self.desk();
        while !desk.ended {
            desk = self.work_or_wait(desk);
        }
    }

    /// Does the next thing or, where enough are under way, waits for a change.
    fn work_or_wait<'s>(&'s self, mut desk: MutexGuard<'s, Desk<O>>) -> MutexGuard<'s, Desk<O>> {
        if desk.room == 0 {
            let woken = self.changed.wait(desk);
            return woken.unwrap_or_else(PoisonError::into_inner);
        }
        desk.room -= 1;
        drop(desk);
        let (number, thing) = self.take();
        let result = thing.map(self.work);
        let mut desk = self.desk();
        desk.done.insert(number, result);
        self.changed.notify_all();
        desk
    }

    /// A source that panics has used up a number, so the caller gets no result after it.
    fn take(&self) -> (u64, Option<S::Item>) {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        let (next, things) = &mut *source;
        *next += 1;
        (*next - 1, things.next())
    }

    fn end(&self) {
        self.desk().ended = true;
        self.changed.notify_all();
    }

    /// No thread panics while it changes the desk.
    fn desk(&self) -> MutexGuard<'_, Desk<O>> {
        self.desk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends everything when a thread panics, so that nobody waits for its result.
struct Alarm<'s, S: Iterator, O>(&'s Shared<S, O>);

impl<S: Iterator, O> Drop for Alarm<'_, S, O> {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[test]
    fn results_come_in_the_order_of_their_things() {
        let ahead = Ahead::new(0..200, |number| {
            // Later ones are done sooner.
            thread::sleep(Duration::from_micros(200 - number));
            number * 2
        });
        assert!(ahead.eq((0..200).map(|number| number * 2)));
    }

    #[test]
    fn few_things_are_taken_ahead_of_a_slow_caller() {
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        let source = std::iter::repeat_with(|| TAKEN.fetch_add(1, Ordering::SeqCst));
        let ahead = Ahead::new(source, |number| number + 1);
        let most = UNDER_WAY * (ahead.threads.len() + 1);
        for given in ahead.take(50) {
            thread::sleep(Duration::from_millis(1));
            assert!(TAKEN.load(Ordering::SeqCst) <= given + most);
        }
    }

    #[test]
    #[should_panic(expected = "panicked")]
    fn a_panic_of_a_thread_is_no_silence() {
        Ahead::new(0..20, |number| assert_ne!(number, 7, "this one panicked")).for_each(drop);
    }
}
