//! Enough of a replay's tree to verify lines that are read a second time.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::leaf_of;
use candor_ledger::tile::{TILE_LEVELS, TILE_WIDTH};
use candor_ledger::tree::{Frontier, NodeHash};

/// One hash for each block of 256 entries.
#[derive(Default)]
pub(super) struct Blocks {
    roots: Vec<NodeHash>,
    /// The leaves after the last full block.
    leaves: Vec<NodeHash>,
}

/// The lines of one block.
pub(super) type Block = BTreeMap<Seq, Vec<u8>>;

impl Blocks {
    /// Returns the positions of the block that has `seq`, in a ledger of this size.
    pub(super) fn around(seq: Seq, size: TreeSize) -> Range<u64> {
        let width = u64::from(TILE_WIDTH);
        let start = seq.0 - seq.0 % width;
        start..size.0.min(start + width)
    }

    /// Takes the next node that the replay has completed.
    pub(super) fn push(&mut self, level: u8, hash: NodeHash) {
        if level == 0 {
            self.leaves.push(hash);
        } else if level == TILE_LEVELS {
            self.roots.push(hash);
            self.leaves.clear();
        }
    }

    /// Returns whether these are the replayed lines of the block that has `seq`, or their stubs.
    pub(super) fn matches(&self, seq: Seq, block: &Block) -> bool {
        let leaves = block.values().map(|line| leaf_of(line));
        let index = usize::try_from(seq.0 >> TILE_LEVELS).unwrap_or(usize::MAX);
        let Some(root) = self.roots.get(index) else {
            return leaves.eq(self.leaves.iter().copied());
        };

        let mut tree = Frontier::new();
        for leaf in leaves {
            tree.push(leaf);
        }
        block.len() == usize::from(TILE_WIDTH) && tree.root() == *root
    }
}
