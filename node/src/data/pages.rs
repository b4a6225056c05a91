//! Reads scattered entries, such as those of an expiry, a page at a time.

use std::collections::VecDeque;
use std::ops::Range;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::ExpiredSet;

use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

const PAGE_LEN: u64 = 1_024;
const PAGE_BYTES: u64 = 1 << 20;

/// The positions that remain to be read.
pub(crate) struct Pages(VecDeque<Range<u64>>);

impl Pages {
    /// Starts with runs of positions, none of which is empty.
    pub(crate) fn new(runs: impl IntoIterator<Item = Range<u64>>) -> Self {
        Self(runs.into_iter().collect())
    }

    /// Starts with the positions below `size` that expired under these declarations.
    pub(crate) fn expired_under(
        expired: &ExpiredSet,
        declarations: &[Seq],
        size: TreeSize,
    ) -> Self {
        let runs = expired.runs_in(0..size.0);
        let runs = runs.filter(|(_, declaration)| declarations.contains(declaration));
        Self::new(runs.map(|(run, _)| run))
    }

    /// Reads the next lines, from the archive if necessary. It does not yield to other tasks.
    pub(crate) async fn read<D: Disk>(
        &mut self,
        ledger: &LedgerReader<D>,
    ) -> Result<Option<Vec<Vec<u8>>>, StoreError> {
        let Some(run) = self.0.front_mut() else {
            return Ok(None);
        };

        let page = Seq(run.start)..Seq(run.end.min(run.start.saturating_add(PAGE_LEN)));
        let lines = ledger.fetch_entries(page, PAGE_BYTES).await?;
        run.start += u64::try_from(lines.len()).expect("invariant: a page is short");
        if run.is_empty() {
            self.0.pop_front();
        }
        Ok(Some(lines))
    }
}
