//! Reads the checkpoints and values of a stopped node, and changes none of its files.
//!
//! [`Ledger::open`](super::Ledger::open) truncates the entries that no marker covers. In a node
//! that survived its cluster, those may be the only copy of an erasure or a revocation.

use candor_ledger::ids::TreeSize;

use super::checkpoints::Checkpoints;
use super::values::Values;
use super::{StoreError, marker};
use crate::env::Disk;

/// The checkpoints and local values that a directory's newest marker covers.
pub struct ReadOnlyStore<D: Disk> {
    disk: D,
    checkpoints: Checkpoints,
    values: Values<D>,
}

impl<D: Disk> ReadOnlyStore<D> {
    /// Opens the store in a node's directory.
    ///
    /// # Errors
    /// [`StoreError::MarkerLost`] if no marker is readable.
    pub fn open(disk: D) -> Result<Self, StoreError> {
        let Some(slots) = marker::read(&disk)? else {
            let why = "no marker exists".to_owned();
            return Err(StoreError::MarkerLost { why });
        };
        Ok(Self {
            checkpoints: Checkpoints::new(&slots.newest.checkpoints),
            values: Values::open_read_only(&disk, &slots.newest.packs)?,
            disk,
        })
    }

    /// Returns the sizes of the checkpoints, ascending.
    pub fn checkpoints(&self) -> Vec<TreeSize> {
        let retained = self.checkpoints.retained().by_size;
        retained.keys().copied().map(TreeSize).collect()
    }

    /// Reads a checkpoint's note; `None` if it is not retained.
    pub fn checkpoint(&self, size: TreeSize) -> Result<Option<String>, StoreError> {
        self.checkpoints.read(&self.disk, size)
    }

    /// Reads a value; `None` if no local pack has an intact copy.
    pub fn value(&self, tenant: &str, hash: &[u8; 32]) -> Result<Option<Vec<u8>>, StoreError> {
        self.values.read_without_repair(tenant, hash)
    }
}
