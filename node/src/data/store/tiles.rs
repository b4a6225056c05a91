//! Reads rows of tree hashes, for tiles.

use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{NodeHash, Nodes as _, node_hash};

use super::files::LedgerFiles;
use super::lengths::u64_of;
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
        let end = first.saturating_add(u64_of(count));
        let required = end.checked_mul(1_u64.checked_shl(level.into()).unwrap_or(0));
        self.0
            .check_size(required.filter(|_| level < 64).unwrap_or(u64::MAX))?;
        self.report_damage(self.0.row(level, first, count))
    }

    /// Returns the size of the newest checkpoint, which bounds what may be published.
    pub fn newest_checkpoint(&self) -> Option<TreeSize> {
        self.0.checkpoints.newest()
    }
}

impl<D: Disk> LedgerFiles<D> {
    fn row(&self, level: u8, first: u64, count: usize) -> Result<Vec<NodeHash>, StoreError> {
        if count == 0 {
            return Ok(Vec::new());
        }

        let row = self.tree.stored(level, first, count)?;
        let mut at = first;
        let mut rest = row.as_slice();
        while !rest.is_empty() {
            let height = block_height(at, rest.len());
            let (block, after) = rest.split_at(1 << height);
            // A block of one node is verified against the level below.
            let above = self.node(level + height, at >> height)?;
            if subtree_root(block.to_vec()) != Some(above) {
                return Err(self.diagnose_row(level, at, block.len()));
            }
            at += u64_of(block.len());
            rest = after;
        }
        Ok(row)
    }

    /// Locates the damage when a block does not match the node above it: it is the lowest node that
    /// does not match the level below or, if all match, the node above.
    fn diagnose_row(&self, level: u8, first: u64, count: usize) -> StoreError {
        for index in (first..).take(count) {
            let stored = self.tree.stored_one(level, index);
            match (stored, self.recomputed(level, index)) {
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
    let aligned = first.trailing_zeros().min(63);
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
