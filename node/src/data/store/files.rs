//! The files and in-memory state that all handles to a ledger share.

use std::ops::Range;

use candor_ledger::digest::ChainHash;
use candor_ledger::tree::NodeHash;
use parking_lot::{Mutex, RwLock};

use super::archived::ArchiveTier;
use super::checkpoints::Checkpoints;
use super::compressed::CompressedFiles;
use super::dirty::DirtyTracker;
use super::entries::{ENTRIES_PER_FILE, EntryFiles};
use super::expired::Expiries;
use super::registry::DamageRegistry;
use super::tree::{RecentNodes, TreeFiles};
use super::values::{HashedValue, PACK_BYTES_MAX, PackWriter, ValueId, Values};
use super::{StoreError, names};
use crate::env::{Disk, MODE_PUBLIC};

/// The parameters that divide the data into files. All nodes of one origin must agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The number of entries per entry file, and of nodes per tree file.
    pub entries_per_file: u64,
    /// The length at which a pack file is closed to further frames.
    pub pack_bytes_max: u64,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            entries_per_file: ENTRIES_PER_FILE,
            pack_bytes_max: PACK_BYTES_MAX,
        }
    }
}

/// A ledger's files and their in-memory state, shared by the writer, readers and marker writer.
pub(super) struct LedgerFiles<D: Disk> {
    pub(super) disk: D,
    /// Whether the directory is compact (`format.rs`).
    pub(super) is_compact: bool,
    /// The end of the ledger as readers see it. Apply updates it at the end of each append.
    pub(super) published: RwLock<PublishedTip>,
    pub(super) entries: EntryFiles<D>,
    pub(super) compressed: CompressedFiles<D>,
    pub(super) archived: ArchiveTier,
    pub(super) expiries: Expiries,
    pub(super) tree: TreeFiles<D>,
    pub(super) checkpoints: Checkpoints,
    pub(super) values: Values<D>,
    /// Appends to the packs. Used by apply and by the tasks that fetch missing values.
    pub(super) packs: Mutex<PackWriter<D>>,
    pub(super) dirty: DirtyTracker<D>,
    pub(super) registry: DamageRegistry,
    /// Held while a file is repaired or replaced, and while a marker is written.
    pub(super) repairing: Mutex<()>,
    /// Held during an append, and after `repairing` while the open entry file is replaced. It says
    /// whether that has happened since the last append.
    pub(super) appending: Mutex<bool>,
}

pub(super) struct PublishedTip {
    pub(super) size: u64,
    pub(super) head: ChainHash,
    pub(super) root: NodeHash,
    pub(super) recent: RecentNodes,
}

/// The flag file that exists in a node's directory while its Raft log may contain erased bytes.
pub(crate) const ERASED: &str = "erased";

impl<D: Disk> LedgerFiles<D> {
    /// Stores values under their hashes, and returns how many were not stored yet.
    pub(super) fn put_values(
        &self,
        tenant: &str,
        values: &[HashedValue<'_>],
    ) -> Result<usize, StoreError> {
        self.packs
            .lock()
            .put(&self.values, &self.dirty, tenant, values)
    }

    /// Erases values, and returns how many were stored. The Raft log may contain the bytes too, so
    /// this creates [`ERASED`], which remains until the log no longer does.
    pub(super) fn erase_values(&self, ids: &[ValueId]) -> Result<usize, StoreError> {
        if ids.is_empty() {
            return Ok(0);
        }

        // Callers may resubmit erased bytes repeatedly, so avoid a slow fsync if the flag exists.
        if self.disk.stat(ERASED)?.is_none() {
            self.disk.write_durable(ERASED, b"", MODE_PUBLIC)?;
        }

        let mut packs = self.packs.lock();
        for (tenant, hash) in ids {
            self.values.set_erased(tenant, hash);
        }
        packs.remove(&self.values, &self.dirty, ids)
    }

    /// Returns the positions of the file that starts at entry `first`, once it is full.
    pub(super) fn file_range(&self, first: u64) -> Range<u64> {
        first..first.saturating_add(self.archived.per_file)
    }

    /// Returns whether an entry of the file that contains `seq` has expired.
    pub(super) fn has_expired_entries(&self, seq: u64) -> bool {
        let range = self.file_range(self.entries.file_start(seq));
        self.expiries.view().removed.count_in(range) > 0
    }

    /// Returns the path of the local file that holds an entry.
    pub(super) fn entry_path(&self, seq: u64) -> String {
        let first = self.entries.file_start(seq);
        if self.compressed.holds(first) {
            return names::compressed(first);
        }
        names::lines(first)
    }

    /// Returns the length of the local file that starts at entry `first`.
    pub(super) fn stored_entry_bytes(&self, first: u64) -> std::io::Result<u64> {
        // In this order, because the first may be replaced by the second at any moment.
        let stat = match self.disk.stat(&names::lines(first))? {
            None => self.disk.stat(&names::compressed(first))?,
            plain => plain,
        };
        Ok(stat.map_or(0, |stat| stat.len))
    }

    /// Deletes the offsets and the lines of a file, as far as they exist.
    pub(super) fn remove_plain_entries(&self, first: u64) -> std::io::Result<()> {
        for path in [names::offsets(first), names::lines(first)] {
            if self.disk.stat(&path)?.is_some() {
                self.disk.remove_file(&path)?;
            }
        }

        // The space is freed when the last handle is closed.
        self.entries.close(first);
        Ok(())
    }
}
