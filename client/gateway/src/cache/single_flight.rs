//! Equal calls at once: one asks the model, and the others wait for what it brings.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use candor_ledger::fingerprint::Fingerprint;
use tokio::sync::watch;

/// Calls under way that others may wait for.
#[derive(Clone, Default)]
pub(crate) struct Flights(Arc<Mutex<HashMap<Fingerprint, watch::Receiver<()>>>>);

/// The one that asks. The others go on when it is dropped.
pub(crate) struct Lead {
    flights: Flights,
    of: Fingerprint,
    _done: watch::Sender<()>,
}

impl Flights {
    /// The right to ask for the others; `None` once somebody else did, whatever came of it.
    pub(crate) async fn join(&self, of: Fingerprint) -> Option<Lead> {
        let mut other = {
            let mut flights = self.held();
            let Some(other) = flights.get(&of) else {
                let (done, others) = watch::channel(());
                flights.insert(of, others);
                return Some(Lead {
                    flights: self.clone(),
                    of,
                    _done: done,
                });
            };
            other.clone()
        };
        // Ends with an error, when the other one is dropped.
        while other.changed().await.is_ok() {}
        None
    }

    fn held(&self) -> MutexGuard<'_, HashMap<Fingerprint, watch::Receiver<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Lead {
    fn drop(&mut self) {
        self.flights.held().remove(&self.of);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_of_equal_calls_leads_and_the_others_go_on_together() {
        let flights = Flights::default();
        let of = Fingerprint([7; 32]);
        let lead = flights.join(of).await;
        assert!(lead.is_some());
        assert!(flights.join(Fingerprint([8; 32])).await.is_some());
        let others: Vec<_> = (0..3)
            .map(|_| {
                let flights = flights.clone();
                tokio::spawn(async move { flights.join(of).await.is_none() })
            })
            .collect();
        tokio::task::yield_now().await;
        assert!(others.iter().all(|other| !other.is_finished()));
        drop(lead);
        for other in others {
            assert!(other.await.is_ok_and(|follows| follows));
        }
        assert!(flights.join(of).await.is_some());
    }
}
