//! Request coalescing: of several identical concurrent calls, one goes upstream while the others
//! wait.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use candor_ledger::fingerprint::Fingerprint;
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
    /// Makes this call the leader for `fingerprint`. If there already is one, waits until it
    /// finishes, successfully or not, and returns `None`.
    pub(crate) async fn join(&self, fingerprint: Fingerprint) -> Option<Leader> {
        let mut follower = {
            let mut flights = self.lock();
            let Some(follower) = flights.get(&fingerprint) else {
                let (done, followers) = watch::channel(());
                flights.insert(fingerprint, followers);
                return Some(Leader {
                    flights: self.clone(),
                    fingerprint,
                    _done: done,
                });
            };
            follower.clone()
        };
        // `changed` fails once the leader is dropped.
        while follower.changed().await.is_ok() {}
        None
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Fingerprint, watch::Receiver<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.flights.lock().remove(&self.fingerprint);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_identical_call_leads_and_the_others_resume_together() {
        let flights = SingleFlight::default();
        let fingerprint = Fingerprint([7; 32]);
        let leader = flights.join(fingerprint).await;
        assert!(leader.is_some());
        assert!(flights.join(Fingerprint([8; 32])).await.is_some());
        let followers: Vec<_> = (0..3)
            .map(|_| {
                let flights = flights.clone();
                tokio::spawn(async move { flights.join(fingerprint).await.is_none() })
            })
            .collect();
        tokio::task::yield_now().await;
        assert!(followers.iter().all(|follower| !follower.is_finished()));
        drop(leader);
        for follower in followers {
            assert!(follower.await.is_ok_and(|references| references));
        }
        assert!(flights.join(fingerprint).await.is_some());
    }
}
