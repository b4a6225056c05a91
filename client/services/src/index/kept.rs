//! Keeps the runs with which a case file began, because all of its parts need the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::index::Cover;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

/// A cover keeps the files of merged runs on disk, so there are few, and not for long.
const COVERS_MAX: usize = 8;
const IDLE_MAX: Duration = Duration::from_mins(10);

/// The covers by their last entry, each with the time of its last use.
#[derive(Default)]
pub(super) struct KeptCovers(Arc<Mutex<BTreeMap<u64, (Instant, Cover)>>>);

impl KeptCovers {
    /// Returns the cover that ends at `to`. Without that, it keeps and returns the current one.
    pub(super) fn get(&self, current: Cover, to: Option<u64>) -> Result<Cover, Status> {
        let now = Instant::now();
        let mut covers = self.0.lock();
        covers.retain(|_, (_, cover)| expired(cover) == expired(&current));

        let current_end = current.size().0.saturating_sub(1);
        if to.is_none() && !covers.contains_key(&current_end) {
            if covers.len() == COVERS_MAX
                && let Some(oldest) = covers.values().map(|(used, _)| *used).min()
            {
                covers.retain(|_, (used, _)| *used > oldest);
            }
            covers.insert(current_end, (now, current));
        }

        let (used, cover) = covers.get_mut(&to.unwrap_or(current_end)).ok_or_else(|| {
            Status::failed_precondition(
                "cases have expired or the index has restarted meanwhile: make the report again",
            )
        })?;
        *used = now;

        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            tokio::time::sleep(IDLE_MAX).await;
            shared.lock().retain(|_, (used, _)| *used > now);
        });
        Ok(cover.clone())
    }
}

fn expired(cover: &Cover) -> u64 {
    cover.runs().map(|run| run.expired).sum()
}
