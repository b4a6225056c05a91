//! Derives what pages need from new entries, so that a page finds little left to do.

use std::time::Duration;

use tokio::task::{block_in_place, yield_now};

use crate::replica::filter::KeyColumn;
use crate::replica::key_index;
use crate::web::Console;
use crate::{inventory, monitoring, numbering, totals};

const INTERVAL: Duration = Duration::from_secs(5);

/// The derived file with the first entry of the first segment that is not prepared.
const PROGRESS_FILE: &str = "prepared";

impl Console {
    /// Prepares new entries forever, and says when it has first caught up. It is the page that
    /// reports an error.
    pub(in crate::web) async fn prepare(&self) {
        let mut prepared_size = None;
        let mut next = 0;
        let mut removal = 0;
        loop {
            let snapshot = self.replica.snapshot().ok();
            if let Some(snapshot) = &snapshot
                && snapshot.expiries.last_removal() != removal
            {
                // It has rewritten earlier segments.
                removal = snapshot.expiries.last_removal();
                next = 0;
            }

            let size = snapshot.map(|snapshot| snapshot.checkpoint.size());
            if let Some(size) = size.filter(|size| prepared_size != Some(*size))
                && self.prepare_from(&mut next).await.is_ok()
            {
                if prepared_size.is_none() {
                    eprintln!("console     ready, with {size} entries");
                }
                prepared_size = Some(size);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Stores what pages need of each segment from the entry `next` on, and advances `next`.
    async fn prepare_from(&self, next: &mut u64) -> anyhow::Result<()> {
        // The query selects nothing, but brings the stored verdicts up to date.
        let (view, judge, ()) = self.query_verdicts(|_| Ok(())).await?;
        let snapshot = &view.snapshot;
        let basis = snapshot.first.0;
        let stored = snapshot.derived.read(PROGRESS_FILE, &basis);
        let start = stored.unwrap_or(0).max(*next);

        for segment in snapshot
            .segments
            .iter()
            .filter(|segment| segment.seqs.start >= start)
        {
            block_in_place(|| {
                totals::stored(segment)?;
                inventory::groups(segment)?;
                super::recent::newest_uses(segment)?;
                numbering::prepare(segment)?;
                for key_column in KeyColumn::ALL {
                    segment.filter(key_column)?;
                }
                monitoring::prepare(segment, &judge.models, snapshot)
            })?;

            *next = segment.seqs.end;
            snapshot.derived.write(PROGRESS_FILE, &basis, next);
            yield_now().await;
        }

        block_in_place(|| key_index::prepare(&snapshot.segments));
        Ok(())
    }
}
