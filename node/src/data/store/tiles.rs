//! Reads rows of tree hashes, for tiles.

use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{NodeHash, Nodes as _, node_hash};

use super::files::LedgerFiles;
use super::lengths::to_u64;
use super::{LedgerReader, StoreError};
use crate::env::Disk;

impl<D: Disk> LedgerReader<D> {
    /// Reads `count` complete nodes of one level, starting at `first`.
    ///
    /// Each aligned block is verified against the node above it, so 256 leaves cost one read plus
    /// at most 8 more, and no entry is read.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] if the last node is not complete, or [`StoreError::Damaged`].
    pub fn hashes(&self, level: u8, first: u64, count: usize) -> Result<Vec<NodeHash>, StoreError> {
        let end = first.saturating_add(to_u64(count));
        // A node covers 2^level entries. An overflow means a size that no ledger reaches.
        let required_size = 1_u64
            .checked_shl(level.into())
            .and_then(|entries_per_node| end.checked_mul(entries_per_node))
            .unwrap_or(u64::MAX);
        self.files.check_size(required_size)?;

        self.report_damage(self.files.read_verified_row(level, first, count))
    }

    /// Returns the size of the newest checkpoint, which bounds what may be published.
    pub fn newest_checkpoint(&self) -> Option<TreeSize> {
        self.files.checkpoints.newest()
    }
}

impl<D: Disk> LedgerFiles<D> {
    fn read_verified_row(
        &self,
        level: u8,
        first: u64,
        count: usize,
    ) -> Result<Vec<NodeHash>, StoreError> {
        if count == 0 {
            return Ok(Vec::new());
        }

        let row = self.tree.read_nodes(level, first, count)?;
        let mut index = first;
        let mut rest = row.as_slice();
        while !rest.is_empty() {
            let height = block_height(index, rest.len());
            let (block, after) = rest.split_at(1 << height);
            // A block of one node is verified against the level below.
            let above = self.node(level + height, index >> height)?;
            if subtree_root(block.to_vec()) != Some(above) {
                return Err(self.diagnose_row(level, index, block.len()));
            }

            index += to_u64(block.len());
            rest = after;
        }
        Ok(row)
    }

    /// Locates the damage when a block does not match the node above it: it is the lowest node that
    /// does not match the level below or, if all match, the node above.
    fn diagnose_row(&self, level: u8, first: u64, count: usize) -> StoreError {
        for index in (first..).take(count) {
            let stored = self.tree.read_node(level, index);
            match (stored, self.recompute_node(level, index)) {
                (Ok(stored), Ok(computed)) if stored == computed => {}
                (Ok(_), Ok(_)) => return self.diagnose_node(level, index),
                (Err(error), _) | (_, Err(error)) => return error,
            }
        }

        let height = block_height(first, count);
        self.diagnose_node(level + height, first >> height)
    }
}

/// Returns the height of the largest complete subtree that starts at `first` and spans at most
/// `count` nodes.
fn block_height(first: u64, count: usize) -> u8 {
    let aligned = first.trailing_zeros().min(u64::BITS - 1);
    let height = aligned.min(count.ilog2());
    u8::try_from(height).expect("invariant: below 64")
}

/// Returns the root of a row whose length is a power of two.
fn subtree_root(mut row: Vec<NodeHash>) -> Option<NodeHash> {
    while row.len() > 1 {
        let pairs = row.chunks_exact(2).map(|pair| match pair {
            [left, right] => node_hash(left, right),
            _ => unreachable!("chunks_exact gives pairs"),
        });
        row = pairs.collect();
    }
    row.pop()
}
