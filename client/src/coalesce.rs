//! Sends concurrent lookups, sets or records in one call.
//!
//! A separate call costs client and node several times as much as one more item in a batch, and each
//! response has its own copy of the checkpoint. Items that start together are therefore sent as one
//! batch, and while a few calls are in flight, further items queue. A lone item never waits.
//!
//! A shared call is made once. An item that it does not settle goes on alone, with the same request
//! ID and its own deadline. So no item's failure, retries or timeout affect its neighbours.

use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::time::Duration;

use candor_ledger::ids::RequestId;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::WaitFor;
use crate::transport::batch::Plan;
use crate::transport::call::{CallKind, RETRY_TIME_MIN, TrackedId};
use crate::transport::inner::Inner;
use crate::transport::queue::{Queue, Queues, SHARED_BYTES_MAX, Waiting};

/// The longest that a call keeps others waiting. A slower one waits for something that they may not
/// need, such as a silent node.
const HOLD_MAX: Duration = Duration::from_millis(50);

/// The same for a call that waits for a seal. Those behind it must reach the node in time for that
/// seal, or they wait for a second one.
const SEALED_HOLD_MAX: Duration = Duration::from_millis(4);

/// The time for a shared call to verify a response that arrives at its deadline.
const VERIFICATION_TIME: Duration = Duration::from_secs(1);

/// An item that can share a call.
pub(crate) trait Coalesced: Clone + Send + Sync + 'static {
    type Value: Send + 'static;

    const KIND: CallKind;

    fn queues(inner: &Inner) -> &Queues<Self, Self::Value>;

    /// Returns about how much it adds to a request.
    fn bytes(&self) -> usize;

    /// Returns its request ID, if it must have a certain one.
    fn request(&self) -> Option<RequestId> {
        None
    }

    fn send_all(
        client: &Client,
        items: &[Self],
        stage: WaitFor,
        plan: Plan,
    ) -> impl Future<Output = Vec<Result<Self::Value, Error>>> + Send;
}

impl Client {
    /// Sends an item with others, or else by `alone`.
    pub(crate) async fn coalesce<I, F>(
        &self,
        item: &I,
        stage: WaitFor,
        deadline: Instant,
        alone: impl FnOnce(TrackedId) -> F,
    ) -> Result<I::Value, Error>
    where
        I: Coalesced,
        F: Future<Output = Result<I::Value, Error>>,
    {
        let mut tracked = self.inner.new_id();
        tracked.id = item.request().unwrap_or(tracked.id);
        if item.bytes() >= SHARED_BYTES_MAX {
            return alone(tracked).await;
        }

        let id = tracked.id;
        let wait = || {
            let (sender, receiver) = oneshot::channel();
            let waiting = Waiting {
                item: item.clone(),
                id,
                bytes: item.bytes(),
                deadline,
                outcome: sender,
            };
            (waiting, receiver)
        };

        let queued = I::queues(&self.inner).of(stage).enter(wait);
        let outcome = if let Some(outcome) = queued {
            outcome
        } else {
            let slot = Slot::<I>::new(self, stage);
            // Lets the tasks join that the same response has woken.
            tokio::task::yield_now().await;
            let mut batch = slot.queue().take_companions();
            if batch.is_empty() {
                return slot.hold_during(pin!(alone(tracked))).await;
            }

            let (waiting, outcome) = wait();
            batch.insert(0, waiting);
            // In a task, because this caller may be cancelled.
            tokio::spawn(slot.send(batch));
            outcome
        };

        match tokio::time::timeout_at(deadline + VERIFICATION_TIME, outcome).await {
            Ok(Ok(Err(error))) if may_succeed_alone(&error, deadline) => {
                tracked.may_have_applied = matches!(error, Error::OutcomeUnknown { .. });
            }
            Ok(Ok(outcome)) => return outcome,
            // The runtime that had the call has stopped.
            Ok(Err(_)) | Err(_) => tracked.may_have_applied = true,
        }
        alone(tracked).await
    }
}

/// Returns whether an item's error in a shared call may be due to its neighbours, or may pass.
fn may_succeed_alone(error: &Error, deadline: Instant) -> bool {
    match error {
        // The call as a whole may have been too large. If not, the error then names the right field.
        Error::Rejected { .. } => true,
        Error::OutcomeUnknown { .. }
        | Error::Stale { .. }
        | Error::Unavailable { .. }
        | Error::Unproven { .. }
        | Error::Withheld { .. } => Instant::now() + RETRY_TIME_MIN < deadline,
        _ => false,
    }
}

/// The reservation of a call. Dropping it, however the call ended, sends the queued items.
struct Slot<I: Coalesced> {
    client: Client,
    stage: WaitFor,
    item: PhantomData<I>,
}

impl<I: Coalesced> Slot<I> {
    fn new(client: &Client, stage: WaitFor) -> Self {
        Self {
            client: client.clone(),
            stage,
            item: PhantomData,
        }
    }

    fn queue(&self) -> &Queue<I, I::Value> {
        I::queues(&self.client.inner).of(self.stage)
    }

    async fn hold_during<T>(self, mut call: Pin<&mut impl Future<Output = T>>) -> T {
        let limit = match self.stage {
            WaitFor::Committed => HOLD_MAX,
            WaitFor::Sealed => SEALED_HOLD_MAX,
        };
        if let Ok(value) = tokio::time::timeout(limit, &mut call).await {
            return value;
        }

        drop(self);
        call.await
    }

    async fn send(self, batch: Vec<Waiting<I, I::Value>>) {
        let earliest = batch.iter().map(|waiting| waiting.deadline).min();
        let deadline = earliest.expect("invariant: a batch is not empty");
        let plan = Plan::shared(I::KIND, deadline, batch.iter().map(|waiting| waiting.id));
        let (items, senders): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|waiting| (waiting.item, waiting.outcome))
            .unzip();

        let client = self.client.clone();
        let stage = self.stage;
        let call = async {
            let outcomes = I::send_all(&client, &items, stage, plan).await;
            for (sender, outcome) in senders.into_iter().zip(outcomes) {
                // The caller may have been cancelled.
                let _ = sender.send(outcome);
            }
        };
        self.hold_during(pin!(call)).await;
    }
}

impl<I: Coalesced> Drop for Slot<I> {
    fn drop(&mut self) {
        while let Some(batch) = self.queue().next() {
            // Without a runtime the batch is dropped, and any caller that is left goes on alone.
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(Self::new(&self.client, self.stage).send(batch));
                return;
            }
        }
    }
}
