//! The queue of marker drafts from apply to the marker thread.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::data::state::FlushBatch;
use crate::data::store::MarkerDraft;

/// Marker drafts and state batches that are waiting for the marker thread. A newer draft replaces
/// an older one, but every state batch is kept.
#[derive(Clone, Default)]
pub struct MarkerQueue(Arc<MarkerQueueInner>);

#[derive(Default)]
struct MarkerQueueInner {
    /// Written by apply, and emptied by the marker thread.
    newest: Mutex<Option<(MarkerDraft, Vec<FlushBatch>)>>,
    offered: Notify,
    /// Signals that apply is waiting for a flush.
    hurry: Notify,
}

impl MarkerQueue {
    /// Queues a draft and the state changes that lead up to it. Called by apply.
    pub fn offer(&self, draft: MarkerDraft, batch: FlushBatch) {
        let mut newest = self.newest();
        let mut batches = newest
            .take()
            .map(|(_, batches)| batches)
            .unwrap_or_default();
        batches.push(batch);
        *newest = Some((draft, batches));
        drop(newest);

        self.0.offered.notify_one();
    }

    /// Asks the marker thread to skip its pause before the next marker. Called by apply.
    pub fn hurry(&self) {
        self.0.hurry.notify_one();
    }

    pub(super) fn take(&self) -> Option<(MarkerDraft, Vec<FlushBatch>)> {
        self.newest().take()
    }

    /// Requeues a draft that could not be written, unless a newer draft has replaced it.
    pub(super) fn requeue(&self, draft: MarkerDraft, mut batches: Vec<FlushBatch>) {
        let mut newest = self.newest();
        let (draft, newer) = newest.take().unwrap_or((draft, Vec::new()));
        batches.extend(newer);
        *newest = Some((draft, batches));
    }

    pub(super) fn has_draft(&self) -> bool {
        self.newest().is_some()
    }

    /// Waits for a call of [`MarkerQueue::offer`].
    pub(super) async fn offered(&self) {
        self.0.offered.notified().await;
    }

    /// Waits for a call of [`MarkerQueue::hurry`].
    pub(super) async fn hurried(&self) {
        self.0.hurry.notified().await;
    }

    fn newest(&self) -> MutexGuard<'_, Option<(MarkerDraft, Vec<FlushBatch>)>> {
        self.0.newest.lock()
    }
}
