//! Linearizability search: Wing and Gong's algorithm with Lowe's memoization.
//!
//! Calls and returns are kept in one list ordered by time. The search picks the first call that the
//! model allows, removes it and its return from the list, and restarts at the front. On reaching a
//! return, whose call should have been placed already, it backtracks. Each pair of a set of placed
//! calls and a state is tried only once.
//!
//! J. Wing, C. Gong: Testing and verifying concurrent objects (1993). G. Lowe: Testing for linearizability
//! (2017). A. Horn, D. Kroening: Faster linearizability checking via P-compositionality (2015).
#![expect(
    clippy::indexing_slicing,
    reason = "all indices refer to lists built here, and every step of the search uses several"
)]

use std::collections::{BTreeMap, BTreeSet};

/// One operation as input to the search.
#[derive(Clone, Debug)]
pub struct Call<O> {
    /// The operation that is applied to the model.
    pub op: O,
    /// The invocation time.
    pub invoked: u64,
    /// The completion time. With `None`, it may take effect at any later time, or never.
    pub completed: Option<u64>,
}

/// The outcome of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Search<S> {
    /// The budget ran out first.
    Exhausted,
    /// The calls are linearizable in this order of indices.
    Linearizable(Vec<usize>),
    /// The calls are not linearizable.
    Violated(LongestPrefix<S>),
}

/// The longest linearizable prefix that the search found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongestPrefix<S> {
    /// The calls that could be placed, in their order.
    pub placed: Vec<usize>,
    /// The state after them.
    pub state: S,
}

/// Searches for an order of the calls in which `step` allows each one, and no call precedes another
/// that completed before it was invoked. Calls that never completed may be omitted.
///
/// It stores at most `budget` pairs of a call set and a state. States are few and large, so each is
/// stored once.
pub fn search<O, S: Clone + Ord>(
    calls: &[Call<O>],
    init: S,
    step: impl Fn(&S, &O) -> Option<S>,
    budget: usize,
) -> Search<S> {
    let mut list = List::new(calls);
    let mut states: BTreeMap<S, usize> = BTreeMap::new();
    let mut tried: BTreeSet<(Bits, usize)> = BTreeSet::new();
    let mut placed = Bits::new(calls.len());
    let mut order: Vec<(usize, S)> = Vec::new();
    let mut state = init.clone();
    let mut remaining = calls.iter().filter(|call| call.completed.is_some()).count();
    let mut longest = LongestPrefix {
        placed: Vec::new(),
        state: init,
    };

    let mut at = list.first();
    while remaining > 0 {
        if let Some(Point::Call(call)) = list.point(at) {
            if let Some(next) = step(&state, &calls[call].op) {
                placed.insert(call);
                let next_number = states.len();
                let number = *states.entry(next.clone()).or_insert(next_number);
                if tried.insert((placed.clone(), number)) {
                    if tried.len() > budget {
                        return Search::Exhausted;
                    }

                    if calls[call].completed.is_some() {
                        remaining -= 1;
                    }
                    order.push((call, std::mem::replace(&mut state, next)));
                    list.unlink(call);
                    at = list.first();
                    continue;
                }
                placed.remove(call);
            }
            at = list.after(at);
            continue;
        }

        // A return or the end of the list: backtrack.
        if order.len() > longest.placed.len() {
            longest.placed = order.iter().map(|(call, _)| *call).collect();
            longest.state = state.clone();
        }
        let Some((call, before)) = order.pop() else {
            return Search::Violated(longest);
        };

        if calls[call].completed.is_some() {
            remaining += 1;
        }
        state = before;
        placed.remove(call);
        list.relink(call);
        at = list.after(list.call_at[call]);
    }
    Search::Linearizable(order.into_iter().map(|(call, _)| call).collect())
}

/// A set of calls.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Bits(Vec<u64>);

impl Bits {
    fn new(len: usize) -> Self {
        Self(vec![0; len.div_ceil(64)])
    }

    fn insert(&mut self, at: usize) {
        self.0[at / 64] |= 1 << (at % 64);
    }

    fn remove(&mut self, at: usize) {
        self.0[at / 64] &= !(1 << (at % 64));
    }
}

#[derive(Clone, Copy)]
enum Point {
    Call(usize),
    Return,
}

/// A doubly linked list of calls and returns by time. The first and last positions are sentinels.
struct List {
    points: Vec<Point>,
    next: Vec<usize>,
    prev: Vec<usize>,
    /// The position of each call and of its return.
    call_at: Vec<usize>,
    return_at: Vec<usize>,
}

impl List {
    fn new<O>(calls: &[Call<O>]) -> Self {
        // At equal times, calls sort before returns, which makes them concurrent.
        let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(calls.len() * 2);
        for (at, call) in calls.iter().enumerate() {
            events.push((call.invoked, false, at));
            events.push((call.completed.unwrap_or(u64::MAX), true, at));
        }

        events.sort_unstable();
        let len = events.len();
        let mut list = Self {
            points: vec![Point::Return; len + 2],
            next: (1..=len + 2).collect(),
            prev: (0..len + 2).map(|at| at.saturating_sub(1)).collect(),
            call_at: vec![0; calls.len()],
            return_at: vec![0; calls.len()],
        };
        for (at, (_, is_return, call)) in (1..).zip(events) {
            if is_return {
                list.return_at[call] = at;
            } else {
                list.points[at] = Point::Call(call);
                list.call_at[call] = at;
            }
        }
        list
    }

    fn first(&self) -> usize {
        self.next[0]
    }

    fn after(&self, at: usize) -> usize {
        self.next[at]
    }

    /// Returns `None` past the end.
    fn point(&self, at: usize) -> Option<Point> {
        (at + 1 < self.points.len()).then(|| self.points[at])
    }

    fn unlink(&mut self, call: usize) {
        for at in [self.call_at[call], self.return_at[call]] {
            let prev = self.prev[at];
            let next = self.next[at];
            self.next[prev] = next;
            self.prev[next] = prev;
        }
    }

    /// Reinserts a call, which must be the one removed last.
    fn relink(&mut self, call: usize) {
        for at in [self.return_at[call], self.call_at[call]] {
            let prev = self.prev[at];
            let next = self.next[at];
            self.next[prev] = at;
            self.prev[next] = at;
        }
    }
}
