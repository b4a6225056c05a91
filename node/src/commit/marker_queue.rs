//! What apply offers to the marker lane.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::data::state::Cut;
use crate::data::store::MarkerDraft;

/// Boundaries on their way from apply to the lane. Only the newest draft counts; of the cuts none
/// may be left out.
#[derive(Clone, Default)]
pub struct Offers(Arc<Pending>);

#[derive(Default)]
struct Pending {
    /// Written by apply, emptied by the lane.
    newest: Mutex<Option<(MarkerDraft, Vec<Cut>)>>,
    offered: Notify,
    /// Apply would like to go on.
    hurry: Notify,
}

impl Offers {
    /// Offers a boundary; called by apply.
    pub fn offer(&self, draft: MarkerDraft, cut: Cut) {
        let mut newest = self.newest();
        let mut cuts = newest.take().map(|(_, cuts)| cuts).unwrap_or_default();
        cuts.push(cut);
        *newest = Some((draft, cuts));
        drop(newest);
        self.0.offered.notify_one();
    }

    /// Asks the lane not to rest before the next marker; called by apply.
    pub fn hurry(&self) {
        self.0.hurry.notify_one();
    }

    pub(super) fn take(&self) -> Option<(MarkerDraft, Vec<Cut>)> {
        self.newest().take()
    }

    /// Offers again what could not be written; a newer draft counts more.
    pub(super) fn put_back(&self, draft: MarkerDraft, mut cuts: Vec<Cut>) {
        let mut newest = self.newest();
        let (draft, newer) = newest.take().unwrap_or((draft, Vec::new()));
        cuts.extend(newer);
        *newest = Some((draft, cuts));
    }

    pub(super) fn waiting(&self) -> bool {
        self.newest().is_some()
    }

    pub(super) async fn offered(&self) {
        self.0.offered.notified().await;
    }

    pub(super) async fn hurried(&self) {
        self.0.hurry.notified().await;
    }

    fn newest(&self) -> MutexGuard<'_, Option<(MarkerDraft, Vec<Cut>)>> {
        self.0.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
