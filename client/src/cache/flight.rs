//! Of several equal calls that miss the cache, one computes while the others wait.
//!
//! ```text
//! loop { flight.wait().await; look up, and return a hit; if flight.take_turn() { break } }
//! compute, store, and drop the flight
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use candor_ledger::fingerprint::Fingerprint;
use candor_runtime::locked;
use tokio::sync::watch;

use crate::client::Client;
use crate::error::Error;

/// A ledger's origin, a tenant, and a fingerprint.
type Key = (String, String, Fingerprint);

/// The calls in progress. Clones share them.
#[derive(Clone, Default)]
pub struct Flights(Arc<Mutex<HashMap<Key, Weak<Shared>>>>);

/// What the equal calls have in common.
struct Shared {
    flights: Flights,
    key: Key,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    has_leader: bool,
    /// The number of leaders that have ended.
    ended: u64,
    /// What the last of them left.
    ending: Ending,
}

/// What a leader leaves to the calls that waited.
#[derive(Clone, Default)]
pub(super) enum Ending {
    /// They look again, because its output may be cached.
    #[default]
    LookAgain,
    /// It has no output, so one of them takes its place.
    Failed,
    /// Its output must not be served, so each of them computes its own.
    Barred,
    /// Its output could not be recorded.
    Unrecorded(Arc<Unrecorded>),
}

pub(super) struct Unrecorded {
    pub(super) media_type: String,
    pub(super) value: Bytes,
    pub(super) cause: Error,
}

/// One call's part among equal ones. If it leads, dropping it wakes the others.
pub struct Flight {
    shared: Arc<Shared>,
    /// The leaders that had ended before this call's last lookup.
    seen: u64,
    waits_left: u32,
    is_leader: bool,
    pub(super) ending: Ending,
}

impl Flights {
    /// Joins the calls with this fingerprint. The call waits for at most `waits_max` leaders,
    /// because calls whose outputs cannot be cached would otherwise run one after another.
    pub fn join(&self, client: &Client, fingerprint: Fingerprint, waits_max: u32) -> Flight {
        let origin = client.origin().to_owned();
        let tenant = client.tenant().to_owned();
        self.join_key((origin, tenant, fingerprint), waits_max)
    }

    fn join_key(&self, key: Key, waits_max: u32) -> Flight {
        let mut flights = locked(&self.0);
        let shared = flights.get(&key).and_then(Weak::upgrade);
        let shared = shared.unwrap_or_else(|| {
            let shared = Arc::new(Shared {
                flights: self.clone(),
                key: key.clone(),
                state: watch::Sender::default(),
            });
            flights.insert(key, Arc::downgrade(&shared));
            shared
        });
        drop(flights);

        let seen = shared.state.borrow().ended;
        Flight {
            shared,
            seen,
            waits_left: waits_max,
            is_leader: false,
            ending: Ending::default(),
        }
    }
}

impl Flight {
    /// Waits for the end of the leader, if there is one.
    pub async fn wait(&mut self) {
        let mut receiver = self.shared.state.subscribe();
        let seen = self.seen;
        let may_wait = self.waits_left > 0;
        let is_over = |state: &State| !may_wait || !state.has_leader || state.ended != seen;
        let Ok(state) = receiver.wait_for(is_over).await else {
            return;
        };

        if state.ended != seen {
            self.seen = state.ended;
            self.ending = state.ending.clone();
            self.waits_left = match self.ending {
                Ending::Barred => 0,
                Ending::Failed => self.waits_left,
                _ => self.waits_left.saturating_sub(1),
            };
        }
    }

    /// Decides after a miss whether this call computes. If not, it must wait and look again,
    /// because another leads, or has ended since its lookup began.
    pub fn take_turn(&mut self) -> bool {
        let may_wait = self.waits_left > 0;
        let mut is_turn = self.is_leader || !may_wait;
        self.shared.state.send_if_modified(|state| {
            let has_missed_leader = may_wait && state.ended != self.seen;
            if !state.has_leader && !has_missed_leader {
                state.has_leader = true;
                self.is_leader = true;
                is_turn = true;
            }
            // Nobody waits for a leader to begin.
            false
        });

        self.ending = Ending::default();
        is_turn
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        if !self.is_leader {
            return;
        }
        self.shared.state.send_modify(|state| {
            state.has_leader = false;
            state.ended += 1;
            state.ending = std::mem::take(&mut self.ending);
        });
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let mut flights = locked(&self.flights.0);
        // A new call may have taken the place since the last one left.
        if flights
            .get(&self.key)
            .is_some_and(|other| other.strong_count() == 0)
        {
            flights.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn join(flights: &Flights, waits_max: u32) -> Flight {
        let key = (String::new(), String::new(), Fingerprint([1; 32]));
        flights.join_key(key, waits_max)
    }

    #[test]
    fn a_call_that_missed_just_before_the_leader_stored_looks_again() {
        let flights = Flights::default();
        let mut late = join(&flights, 1);
        let mut leader = join(&flights, 1);
        assert!(leader.take_turn());
        drop(leader);

        assert!(!late.take_turn());
        assert_eq!(late.wait().now_or_never(), Some(()));
        assert!(late.take_turn());

        drop(late);
        assert!(locked(&flights.0).is_empty());
    }

    #[test]
    fn calls_go_on_sharing_a_computation_however_many_leaders_fail() {
        let flights = Flights::default();
        let mut patient = join(&flights, 1);
        for _ in 0..5 {
            let mut leader = join(&flights, 1);
            assert!(leader.take_turn());
            assert!(!patient.take_turn());
            leader.ending = Ending::Failed;
            drop(leader);
            assert_eq!(patient.wait().now_or_never(), Some(()));
        }
    }

    #[test]
    fn a_call_waits_for_no_more_leaders_than_it_allows() {
        let flights = Flights::default();
        let mut first = join(&flights, 1);
        let mut second = join(&flights, 1);
        let mut third = join(&flights, 1);
        assert!(first.take_turn());
        assert_eq!(third.wait().now_or_never(), None);
        assert!(join(&flights, 0).take_turn());
        drop(first);

        for flight in [&mut second, &mut third] {
            assert_eq!(flight.wait().now_or_never(), Some(()));
            assert!(flight.take_turn());
        }
    }
}
