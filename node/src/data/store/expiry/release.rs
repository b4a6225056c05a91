//! Takes an expiry from its removal to its release, and reports when it is finished (`expiry/`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use candor_ledger::digest::ChainHash;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{ExpiredSet, Positions, hashes_of};

use crate::data::store::expired::{Record, StubSums, stub_of};
use crate::data::store::files::LedgerFiles;
use crate::data::store::pause::yield_now;
use crate::data::store::{Ledger, LedgerReader, StoreError, marker};
use crate::env::Disk;

/// The bytes of entries that are read at once.
const PAGE_BYTES: u64 = 256 << 10;
/// A locked archive has a sentence for each of its objects.
const SENTENCES_MAX: usize = 64;

/// How far a node has come in removing expired lines from its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExpiryProgress {
    /// Every removal below this size is finished, apart from `unreached`.
    pub size: TreeSize,
    /// Sentences that each name a file or object that still has expired lines, and the reason.
    pub unreached: Vec<String>,
}

/// What the stubs of one expiry amount to.
#[derive(Default)]
pub(in crate::data::store) struct StubSummary {
    pub(in crate::data::store) sums: StubSums,
    /// As in a declaration.
    pub(in crate::data::store) digest: [u8; 32],
    /// The tenants that the stubs of erasures name.
    pub(in crate::data::store) tenants: BTreeSet<String>,
}

impl<D: Disk> Ledger<D> {
    /// Notes the expiry whose removal has just been appended. Doing so again has no effect.
    ///
    /// Cost: four syncs. It is durable with the marker that covers the removal.
    ///
    /// # Errors
    /// [`StoreError::Io`], after which the node must restart.
    pub fn expire(
        &mut self,
        declaration: Seq,
        removal: Seq,
        positions: &Positions,
    ) -> Result<(), StoreError> {
        self.write(|ledger| ledger.files.expire(declaration, removal, positions))
    }
}

impl<D: Disk> LedgerFiles<D> {
    pub(in crate::data::store) fn expire(
        &self,
        declaration: Seq,
        removal: Seq,
        positions: &Positions,
    ) -> Result<(), StoreError> {
        let view = self.expiries.view();
        if view.unreleased.contains_key(&declaration) || view.released.contains(&removal) {
            return Ok(());
        }
        // A view that is still in use would have to be copied.
        drop(view);

        let record = Record {
            declaration,
            removal,
            positions: positions.clone(),
            sums: None,
        };
        Ok(self.expiries.put(&self.disk, record)?)
    }
}

impl<D: Disk> LedgerReader<D> {
    /// Returns the positions of all removed expiries, released or not.
    pub fn expired(&self) -> Arc<ExpiredSet> {
        Arc::clone(&self.files.expiries.view().removed)
    }

    /// Returns the declaration and the removal of each expiry that is not released, oldest first.
    pub(crate) fn unreleased_expiries(&self) -> Vec<(Seq, Seq)> {
        let view = self.files.expiries.view();
        let mut expiries: Vec<(Seq, Seq)> = view
            .unreleased
            .values()
            .map(|record| (record.declaration, record.removal))
            .collect();
        expiries.sort_unstable_by_key(|(_, removal)| *removal);
        expiries
    }

    /// Allows the release of the expiries whose removals are below `size`, until the node restarts.
    pub(crate) fn release_expiries(&self, size: TreeSize) {
        let releasable = &self.files.expiries.releasable;
        releasable.fetch_max(size.0, Ordering::AcqRel);
    }

    /// Returns how far this node has come in removing expired lines.
    pub(crate) fn expiry_progress(&self) -> ExpiryProgress {
        let progress = self.files.expiries.progress.lock();
        let sentences = progress.obstacles.values();
        let sentences = sentences.chain(progress.unreached.values());
        ExpiryProgress {
            size: progress.finished,
            unreached: sentences.take(SENTENCES_MAX).cloned().collect(),
        }
    }

    /// Returns the newest removal, unless it is finished.
    pub(crate) fn unfinished_removal(&self) -> Option<Seq> {
        let view = self.files.expiries.view();
        let unreleased = view.unreleased.values().map(|record| record.removal);
        let newest = unreleased.max().max(view.released.last().copied())?;

        let finished = self.files.expiries.progress.lock().finished;
        (!finished.covers(newest)).then_some(newest)
    }

    /// Releases the expiries that may be. Returns a removal that waits for the markers. Cancel-safe.
    pub(crate) async fn release_due_expiries(&self) -> Result<Option<Seq>, StoreError> {
        let files = &*self.files;
        let releasable = TreeSize(files.expiries.releasable.load(Ordering::Acquire));
        for (declaration, removal) in self.unreleased_expiries() {
            if !releasable.covers(removal) {
                break;
            }

            if !self.is_in_both_markers(removal)? {
                return Ok(Some(removal));
            }

            let view = files.expiries.view();
            let Some(record) = view.unreleased.get(&declaration).cloned() else {
                continue;
            };
            drop(view);

            let summary = self.summarize(declaration, &record.positions).await?;
            let released = Record {
                sums: Some(summary.sums),
                ..Arc::unwrap_or_clone(record)
            };
            files.expiries.put(&files.disk, released)?;
            tracing::info!(%removal, "released an expiry; its entries are now stubs");
        }
        Ok(None)
    }

    /// With either marker, a start must find the removal, and an auditor its checkpoint.
    pub(in crate::data::store) fn is_in_both_markers(
        &self,
        removal: Seq,
    ) -> Result<bool, StoreError> {
        let _no_marker = self.files.repairing.lock();
        Ok(marker::sealed_in_both(&self.files.disk)?.covers(removal))
    }

    /// Reads the lines or stubs of an expiry, wherever they are.
    pub(in crate::data::store) async fn summarize(
        &self,
        declaration: Seq,
        positions: &Positions,
    ) -> Result<StubSummary, StoreError> {
        let read = |page| self.fetch_entries(page, PAGE_BYTES);
        self.summarize_from(declaration, positions, read).await
    }

    /// Like [`Self::summarize`]. `read` returns the first lines of a range, and at least one.
    pub(in crate::data::store) async fn summarize_from<F>(
        &self,
        declaration: Seq,
        positions: &Positions,
        read: impl Fn(Range<Seq>) -> F,
    ) -> Result<StubSummary, StoreError>
    where
        F: Future<Output = Result<Vec<Vec<u8>>, StoreError>>,
    {
        let mut summary = StubSummary::default();
        for run in positions.runs() {
            // The digest includes the head before each entry.
            let mut next = run.start.saturating_sub(1);
            let mut head = ChainHash::EMPTY;
            while next < run.end {
                let page = Seq(next)..Seq(run.end);
                for line in read(page).await? {
                    let seq = Seq(next);
                    next += 1;
                    if seq.0 < run.start {
                        head = hashes_of(&line).1;
                        continue;
                    }

                    let Some(stub) = stub_of(&line, declaration) else {
                        let problem = format!("it cannot expire under entry `{declaration}`");
                        return Err(StoreError::BadEntry { seq, problem });
                    };
                    let first = self.files.entries.file_start(seq.0);
                    summary.sums.push(first, seq.0, &stub);
                    summary.digest = stub.extend_digest(&summary.digest, seq, head);
                    head = stub.chain;
                    summary
                        .tenants
                        .extend(stub.erased.map(|(tenant, _)| tenant));
                }
                yield_now().await;
            }
        }
        Ok(summary)
    }

    /// Notes which expiries are finished, given that the node has no other copy of the lines of
    /// the removals below `size`.
    pub(crate) fn finish_expiries(&self, size: TreeSize) -> Result<(), StoreError> {
        let expiries = &self.files.expiries;
        let mut progress = expiries.progress.lock();
        let view = expiries.view();

        let unreleased = view.unreleased.values().map(|record| record.removal);
        let end = unreleased.fold(Seq(size.0), Ord::min);
        let Some(last) = view.released.range(..end).next_back() else {
            return Ok(());
        };
        if !progress.pending.is_empty() || progress.finished.covers(*last) {
            return Ok(());
        }

        progress.finished = TreeSize(last.0 + 1);
        drop(progress);
        tracing::info!(removal = %last, "removed the expired entries from this node");
        Ok(expiries.store_progress(&self.files.disk)?)
    }
}
