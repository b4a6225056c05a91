//! What the handles on a ledger share.

use std::sync::{Mutex, RwLock};

use candor_ledger::digest::ChainHash;
use candor_ledger::tree::NodeHash;

use super::StoreError;
use super::checkpoints::Checkpoints;
use super::dirty::Dirty;
use super::entries::{ENTRIES_PER_FILE, EntryFiles};
use super::locks::locked;
use super::open_files::OpenFiles;
use super::registry::Register;
use super::tree::{RecentNodes, TreeFiles};
use super::values::{HashedValue, PACK_BYTES_MAX, PackWriter, Values};
use crate::env::{Disk, MODE_PUBLIC, OpenMode};

/// Numbers that decide how bytes are spread over files. Nodes of one origin must agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Entries in one file of entries, and nodes in one file of the tree.
    pub entries_per_file: u64,
    /// Length from which on a pack gets no further frame.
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

/// The files of a ledger and what is known of them: what its three handles share.
pub(super) struct LedgerFiles<D: Disk> {
    pub(super) disk: D,
    /// What readers may see; written by apply at the end of each append.
    pub(super) published: RwLock<Published>,
    pub(super) entries: EntryFiles<D>,
    pub(super) tree: TreeFiles<D>,
    pub(super) checkpoints: Checkpoints,
    pub(super) values: Values,
    /// Packs that values are read from, by path.
    pub(super) read_packs: OpenFiles<String, D::File>,
    /// The ends of the packs: apply writes values there, and so does whoever fetches missing ones.
    pub(super) packs: Mutex<PackWriter<D>>,
    pub(super) dirty: Dirty<D>,
    pub(super) register: Register,
    /// Held while a file is repaired in place, and while a marker is written.
    pub(super) repairing: Mutex<()>,
}

pub(super) struct Published {
    pub(super) size: u64,
    pub(super) head: ChainHash,
    pub(super) root: NodeHash,
    pub(super) recent: RecentNodes,
}

/// The file that lies in a node's folder while its Raft log may hold what was erased.
pub(crate) const ERASED: &str = "erased";

impl<D: Disk> LedgerFiles<D> {
    /// Reads a value and hashes it again; `None` when there is none.
    pub(super) fn value(
        &self,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let open = |path: &str| {
            let open = || self.disk.open(path, OpenMode::Read);
            self.read_packs.file(path.to_owned(), open)
        };
        self.values.read(open, tenant, hash)
    }

    /// Stores a value under its hash; `false` when it was there already.
    pub(super) fn put_value(
        &self,
        tenant: &str,
        value: HashedValue<'_>,
    ) -> Result<bool, StoreError> {
        locked(&self.packs).put(&self.values, &self.dirty, tenant, value)
    }

    /// Has the bytes of a value go; `false` when it was not there. The Raft log may hold them too, which
    /// [`ERASED`] says until it does not.
    pub(super) fn erase_value(&self, tenant: &str, hash: &[u8; 32]) -> Result<bool, StoreError> {
        // Callers may bring erased bytes again and again, and a sync takes long.
        if self.disk.stat(ERASED)?.is_none() {
            self.disk.write_durable(ERASED, b"", MODE_PUBLIC)?;
        }
        locked(&self.packs).erase(&self.values, &self.dirty, tenant, hash)
    }
}
