//! The Merkle tree of RFC 6962 section 2.1 with SHA-256, as public C2SP verifiers compute it.
//!
//! ```text
//! leaf(entry)       = SHA-256(0x00 || entry)
//! node(left, right) = SHA-256(0x01 || left || right)
//! root(0 entries)   = SHA-256("")
//! root(n entries)   = node(root(first k), root(other n - k)), k the greatest power of two below n
//! ```
//!
//! A *complete* node covers 2^level entries and never changes once its last entry is appended: node
//! (level, index) covers the entries from `index << level` up to `(index + 1) << level`. Only
//! complete nodes are stored ([`Nodes`]); the few on the right edge are computed. Appending needs
//! only the [`Frontier`]: the roots of the complete subtrees that make up the tree.
//!
//! A valid proof shows that the root commits, through SHA-256, to the entry or to the older root.
//! This module does not decide whether the root can be trusted.

use core::fmt;

use crate::format::ids::TreeSize;
use crate::format::text::base64;

mod hash;
mod path;
mod verify;

pub use hash::{empty_root, leaf_hash, leaf_hashes, node_hash};
pub use path::{PathError, consistency_path, inclusion_path, root_at};
pub use verify::{ProofError, verify_consistency, verify_inclusion};

/// The hash of a leaf, an inner node or the root.
///
/// Text form: canonical base64, as in checkpoints and proofs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeHash(pub [u8; 32]);

/// The state needed to append to a tree: its size and the roots of its complete subtrees, from left
/// (largest) to right.
///
/// Holds at most 64 hashes. An append computes one hash on average, and at most one per level.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    size: u64,
    nodes: Vec<NodeHash>,
}

/// An error from restoring a frontier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrontierError {
    /// The number of nodes differs from the number of bits set in the size.
    #[error("a tree of size `{size}` has `{expected}` frontier nodes, not `{found}`")]
    NodeCount {
        /// The size given.
        size: TreeSize,
        /// The number of bits set in the size.
        expected: usize,
        /// The number of nodes given.
        found: usize,
    },
    /// The size is above [`Frontier::SIZE_MAX`].
    #[error("a ledger of `{0}` entries exceeds the range of sequence numbers")]
    SizeTooLarge(TreeSize),
}

impl Frontier {
    /// The maximum size: 2^53 entries, because the last entry's `seq` must be a valid JSON integer.
    pub const SIZE_MAX: TreeSize = TreeSize(1 << 53);

    /// The frontier of an empty tree.
    pub fn new() -> Self {
        Self::default()
    }

    /// Restores a saved frontier.
    ///
    /// # Errors
    /// Fails if the number of nodes does not match the size, or the size exceeds
    /// [`Frontier::SIZE_MAX`]. Wrong hashes can only be detected by comparing the root.
    pub fn from_nodes(size: TreeSize, nodes: Vec<NodeHash>) -> Result<Self, FrontierError> {
        if size > Self::SIZE_MAX {
            return Err(FrontierError::SizeTooLarge(size));
        }

        let expected = usize::try_from(size.0.count_ones()).expect("invariant: 64 is a usize");
        if nodes.len() != expected {
            let found = nodes.len();
            return Err(FrontierError::NodeCount {
                size,
                expected,
                found,
            });
        }

        Ok(Self {
            size: size.0,
            nodes,
        })
    }

    /// The number of entries in the tree.
    pub fn size(&self) -> TreeSize {
        TreeSize(self.size)
    }

    /// The complete subtrees' roots, the largest first.
    pub fn nodes(&self) -> &[NodeHash] {
        &self.nodes
    }

    /// Appends an entry by its leaf hash.
    pub fn push(&mut self, leaf: NodeHash) {
        self.push_with(leaf, &mut |_, _, _| ());
    }

    /// Appends an entry and reports the level, index and hash of every node that it completes, from
    /// the leaf (level 0) upwards.
    ///
    /// Within a level, nodes are reported in index order, so each level can be stored as an
    /// append-only list.
    pub fn push_with(&mut self, leaf: NodeHash, report: &mut impl FnMut(u8, u64, NodeHash)) {
        let mut level = 0;
        let mut index = self.size;
        let mut hash = leaf;
        report(level, index, hash);

        // An odd index is the right child of a node that is complete now.
        while index & 1 == 1 {
            let left = self
                .nodes
                .pop()
                .expect("invariant: the frontier has a node for each bit of the size");
            level += 1;
            index >>= 1;
            hash = node_hash(&left, &hash);
            report(level, index, hash);
        }

        self.nodes.push(hash);
        self.size = self
            .size
            .checked_add(1)
            .expect("invariant: a frontier starts at 2^53 at most and grows by one");
    }

    /// Appends entries by their leaf hashes.
    ///
    /// Returns the nodes that became complete, level by level from the leaves upwards: the index
    /// of the first, and their hashes.
    pub fn extend(&mut self, leaves: Vec<NodeHash>) -> Vec<(u64, Vec<NodeHash>)> {
        let mut levels: Vec<(u64, Vec<NodeHash>)> = Vec::new();
        for leaf in leaves {
            self.push_with(
                leaf,
                &mut |level, index, hash| match levels.get_mut(usize::from(level)) {
                    Some((_, nodes)) => nodes.push(hash),
                    None => levels.push((index, vec![hash])),
                },
            );
        }
        levels
    }

    /// The root of the tree.
    pub fn root(&self) -> NodeHash {
        let from_the_right = self.nodes.iter().rev().copied();
        from_the_right
            .reduce(|right, left| node_hash(&left, &right))
            .unwrap_or_else(empty_root)
    }
}

/// Storage for the hashes of complete nodes.
pub trait Nodes {
    /// An error from reading a node.
    type Error;

    /// The node over the entries from `index << level` up to `(index + 1) << level`.
    ///
    /// Only complete nodes within the requested tree size are read.
    ///
    /// # Errors
    /// When the node is not there or cannot be read.
    fn node(&self, level: u8, index: u64) -> Result<NodeHash, Self::Error>;
}

/// All complete nodes of a tree in memory, at 64 bytes per entry. For tests, and for audits of
/// ledgers that fit in memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryNodes {
    frontier: Frontier,
    levels: Vec<Vec<NodeHash>>,
}

/// The tree has no such complete node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no complete node `{index}` at level `{level}`")]
pub struct NoSuchNode {
    /// The requested level; leaves are level 0.
    pub level: u8,
    /// The index in that level.
    pub index: u64,
}

impl MemoryNodes {
    /// An empty tree.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an entry by its leaf hash.
    pub fn push(&mut self, leaf: NodeHash) {
        let levels = &mut self.levels;
        self.frontier.push_with(leaf, &mut |level, _, hash| {
            let level = usize::from(level);
            if level == levels.len() {
                levels.push(Vec::new());
            }
            levels
                .get_mut(level)
                .expect("invariant: a node's children became complete before it")
                .push(hash);
        });
    }

    /// The number of entries in the tree.
    pub fn size(&self) -> TreeSize {
        self.frontier.size()
    }

    /// The root of the tree.
    pub fn root(&self) -> NodeHash {
        self.frontier.root()
    }
}

impl Nodes for MemoryNodes {
    type Error = NoSuchNode;

    fn node(&self, level: u8, index: u64) -> Result<NodeHash, NoSuchNode> {
        let nodes = self.levels.get(usize::from(level));
        let node = usize::try_from(index)
            .ok()
            .and_then(|index| nodes?.get(index));
        node.copied().ok_or(NoSuchNode { level, index })
    }
}

impl fmt::Display for NodeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base64(&self.0))
    }
}

impl fmt::Debug for NodeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
