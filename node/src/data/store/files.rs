//! The files and in-memory state that all handles to a ledger share.

use candor_ledger::digest::ChainHash;
use candor_ledger::tree::NodeHash;
use parking_lot::{Mutex, RwLock};

use super::StoreError;
use super::archive::ArchiveTier;
use super::checkpoints::Checkpoints;
use super::dirty::DirtyTracker;
use super::entries::{ENTRIES_PER_FILE, EntryFiles};
use super::registry::DamageRegistry;
use super::tree::{RecentNodes, TreeFiles};
use super::values::{HashedValue, PACK_BYTES_MAX, PackWriter, Values};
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
    /// The end of the ledger as readers see it. Apply updates it at the end of each append.
    pub(super) published: RwLock<PublishedTip>,
    pub(super) entries: EntryFiles<D>,
    pub(super) archived: ArchiveTier,
    pub(super) tree: TreeFiles<D>,
    pub(super) checkpoints: Checkpoints,
    pub(super) values: Values<D>,
    /// Appends to the packs. Used by apply and by the tasks that fetch missing values.
    pub(super) packs: Mutex<PackWriter<D>>,
    pub(super) dirty: DirtyTracker<D>,
    pub(super) registry: DamageRegistry,
    /// Held while a file is repaired in place or replaced by its index, and while a marker is written.
    pub(super) repairing: Mutex<()>,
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

    /// Erases a value; `false` if it was not stored. The Raft log may contain the bytes too, so
    /// this creates [`ERASED`], which remains until the log no longer does.
    pub(super) fn erase_value(&self, tenant: &str, hash: &[u8; 32]) -> Result<bool, StoreError> {
        // Callers may resubmit erased bytes repeatedly, so avoid a slow fsync if the flag exists.
        if self.disk.stat(ERASED)?.is_none() {
            self.disk.write_durable(ERASED, b"", MODE_PUBLIC)?;
        }

        let mut packs = self.packs.lock();
        self.values.set_erased(tenant, hash);
        packs.remove(&self.values, &self.dirty, tenant, hash)
    }
}
