//! Coalesces concurrent lookups into batches.
//!
//! A separate call costs client and node several times as much as one more lookup in a batch.
//! Lookups that start together are therefore sent as one batch, and while a few calls are in
//! flight, further lookups queue until one of them returns. There is no timer, so a lone lookup
//! never waits.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::batch::ITEMS_MAX;
use crate::client::Client;
use crate::request::options::GetOptions;
use crate::transport::lookup_queue::{Outcome, OutcomeSender, PendingGet};

/// Guard for a call in flight. Dropping it, however the call ended, sends the queued lookups.
pub(super) struct InFlightCall(pub(super) Client);

impl InFlightCall {
    /// Batches this lookup with others that start at the same time, such as the tasks woken by one
    /// response. Returns the guard as the error if there are no others.
    pub(super) async fn try_batch(self, pending: &PendingGet) -> Result<Outcome, Self> {
        tokio::task::yield_now().await;
        let mut lookups = self.0.inner.lookup_queue.take_batch(ITEMS_MAX - 1);
        if lookups.is_empty() {
            return Err(self);
        }

        let (sender, outcome) = oneshot::channel();
        lookups.push((pending.clone(), sender));
        // Spawn a task, because the caller that started the batch may be cancelled.
        tokio::spawn(async move { self.0.look_up_all(lookups).await });
        Ok(outcome)
    }
}

impl Client {
    async fn look_up_all(&self, lookups: Vec<(PendingGet, OutcomeSender)>) {
        let (lookups, senders): (Vec<_>, Vec<_>) = lookups.into_iter().unzip();
        let outcomes = self.get_chunk(&lookups, GetOptions::default()).await;
        for (sender, outcome) in senders.into_iter().zip(outcomes) {
            // The caller may have been cancelled.
            let _ = sender.send(outcome);
        }
    }
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        while let Some(lookups) = self.0.inner.lookup_queue.next(ITEMS_MAX) {
            // Without a runtime no caller is waiting any more, so the senders are dropped.
            if let Ok(runtime) = Handle::try_current() {
                let in_flight = Self(self.0.clone());
                runtime.spawn(async move { in_flight.0.look_up_all(lookups).await });
                return;
            }
        }
    }
}
