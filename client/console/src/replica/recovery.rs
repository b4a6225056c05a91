//! The ledger's recoveries: the replica names them, and gives up the entries that they lost.

use std::sync::Arc;
use std::time::{Duration, Instant};

use candor_client::internal::ClientExt as _;
use candor_client::{Client, VerifiedCheckpoint};
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::recovery::Recovery;
use candor_ledger::time::Micros;

use super::segment::Segment;
use super::store::SegmentStore;

/// A recovery needs a new policy, and so a restart. Asking again only makes up for a failed request.
const LIST_INTERVAL: Duration = Duration::from_mins(5);

/// The recoveries, as they were last listed.
#[derive(Default)]
pub(super) struct KnownRecoveries {
    listed: Arc<[Recovery]>,
    listed_at: Option<Instant>,
}

impl KnownRecoveries {
    pub(super) async fn up_to(
        &mut self,
        client: &Client,
        checkpoint: &VerifiedCheckpoint,
    ) -> anyhow::Result<Arc<[Recovery]>> {
        if self
            .listed_at
            .is_none_or(|at| at.elapsed() >= LIST_INTERVAL)
        {
            match client.recoveries(checkpoint).await {
                Ok(recoveries) => {
                    self.listed = recoveries.into();
                    self.listed_at = Some(Instant::now());
                }
                // The new entries need not wait for the list. The next refresh asks again.
                Err(candor_client::Error::Unavailable { .. }) => (),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Arc::clone(&self.listed))
    }
}

/// Removes the segments with entries that an accepted recovery lost, so that they are fetched again.
pub(super) async fn discard_lost(
    client: &Client,
    store: &SegmentStore,
    segments: &mut Vec<Arc<Segment>>,
) -> anyhow::Result<()> {
    let Some(last) = segments.last() else {
        return Ok(());
    };
    let until = Micros(last.outline.recorded.map_or(0, |span| span.last));
    let passed = TreeSize(last.seqs.end);
    let Some(size) = client.recovered_from(passed, until).await? else {
        return Ok(());
    };

    tracing::warn!("the ledger was recovered from {size} entries: fetching the later ones again");
    segments.retain(|segment| segment.seqs.end <= size.0);
    store.remove_from(store.tree_after(segments).size().0)
}
