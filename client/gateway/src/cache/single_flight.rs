//! Request coalescing: of several identical concurrent calls, one goes upstream while the others
//! wait.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use candor_ledger::fingerprint::Fingerprint;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The calls in flight, by fingerprint.
#[derive(Clone, Default)]
pub(crate) struct SingleFlight(Arc<Mutex<HashMap<Fingerprint, watch::Receiver<()>>>>);

/// Held by the call that goes upstream. Dropping it wakes the waiting calls.
pub(crate) struct Leader {
    flights: SingleFlight,
    fingerprint: Fingerprint,
    _done: watch::Sender<()>,
}

impl SingleFlight {
    /// Makes this call the leader for `fingerprint`, unless there already is one.
    pub(crate) fn lead(&self, fingerprint: Fingerprint) -> Option<Leader> {
        let mut flights = self.0.lock();
        let Entry::Vacant(vacant) = flights.entry(fingerprint) else {
            return None;
        };

        let (done, followers) = watch::channel(());
        vacant.insert(followers);
        Some(Leader {
            flights: self.clone(),
            fingerprint,
            _done: done,
        })
    }

    /// Waits until the leader for `fingerprint` finishes, successfully or not. Returns `false` if
    /// there was none.
    pub(crate) async fn wait(&self, fingerprint: Fingerprint) -> bool {
        let Some(mut follower) = self.0.lock().get(&fingerprint).cloned() else {
            return false;
        };
        // `changed` fails once the leader is dropped.
        while follower.changed().await.is_ok() {}
        true
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.flights.0.lock().remove(&self.fingerprint);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_identical_call_leads_and_the_others_resume_together() {
        let flights = SingleFlight::default();
        let fingerprint = Fingerprint([7; 32]);
        let leader = flights.lead(fingerprint);
        assert!(leader.is_some() && flights.lead(fingerprint).is_none());
        assert!(flights.lead(Fingerprint([8; 32])).is_some());

        let followers: Vec<_> = (0..3)
            .map(|_| {
                let flights = flights.clone();
                tokio::spawn(async move { flights.wait(fingerprint).await })
            })
            .collect();
        tokio::task::yield_now().await;
        assert!(followers.iter().all(|follower| !follower.is_finished()));
        drop(leader);
        for follower in followers {
            assert!(follower.await.is_ok_and(|has_waited| has_waited));
        }
        assert!(flights.lead(fingerprint).is_some());
    }
}
