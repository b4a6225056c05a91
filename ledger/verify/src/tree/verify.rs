//! The two verification algorithms of RFC 9162 section 2.1, on which an auditor's trust in the tree
//! depends.

use super::{NodeHash, empty_root, node_hash};
use crate::format::ids::{Seq, TreeSize};

/// Checks that the entry with this leaf hash is number `index` of the `size` entries under `root`
/// (RFC 9162 section 2.1.3.2).
///
/// # Errors
/// Fails for every other path, whatever its length or contents.
pub fn verify_inclusion(
    leaf: &NodeHash,
    index: Seq,
    size: TreeSize,
    path: &[NodeHash],
    root: &NodeHash,
) -> Result<(), ProofError> {
    let sides = match size.last() {
        Some(last) if index <= last => SiblingSides::new(index, last),
        _ => return Err(ProofError::IndexOutsideTree { index, size }),
    };
    check_length(path, sides.clone().count())?;

    let computed = path
        .iter()
        .zip(sides)
        .fold(*leaf, |hash, (sibling, side)| side.join(sibling, &hash));
    match_root(*root, computed)
}

/// Checks that the first `old` of the `new` entries under `new_root` are those under `old_root`
/// (RFC 9162 section 2.1.4.2).
///
/// Equal sizes need equal roots and an empty path. From size 0 nothing is ever proved: an empty
/// tree leaves nothing to compare.
///
/// # Errors
/// Fails for every other path.
pub fn verify_consistency(
    old: TreeSize,
    old_root: &NodeHash,
    new: TreeSize,
    new_root: &NodeHash,
    path: &[NodeHash],
) -> Result<(), ProofError> {
    if old > new {
        return Err(ProofError::Shrinks { old, new });
    }
    if old == new {
        return verify_same(old, *old_root, *new_root, path);
    }
    let (Some(old_last), Some(new_last)) = (old.last(), new.last()) else {
        return Err(ProofError::FromEmpty { new });
    };

    let sides = SiblingSides::new(old_last, new_last).above_shared_right_edge();

    // The walk starts at the old tree's last complete subtree. If the old size is a power of two,
    // that is the entire old tree, whose root the verifier has. Otherwise it is the path's first
    // hash.
    let sibling_count = sides.clone().count();
    let (start, siblings) = if old.0.is_power_of_two() {
        check_length(path, sibling_count)?;
        (old_root, path)
    } else {
        check_length(path, sibling_count + 1)?;
        path.split_first()
            .expect("invariant: the length was just checked")
    };

    let mut older = *start;
    let mut newer = *start;
    for (sibling, side) in siblings.iter().zip(sides) {
        newer = side.join(sibling, &newer);
        // Siblings on the right were appended after the old tree.
        if side == Side::Left {
            older = side.join(sibling, &older);
        }
    }

    match_old_root(*old_root, older)?;
    match_root(*new_root, newer)
}

/// The reason that a proof was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// No proof exists from the empty tree to a larger one.
    #[error("no consistency proof exists from the empty ledger to size `{new}`")]
    FromEmpty {
        /// The newer size.
        new: TreeSize,
    },
    /// The position is not below the size.
    #[error("entry `{index}` is not in a tree of size `{size}`")]
    IndexOutsideTree {
        /// The position claimed.
        index: Seq,
        /// The size of the tree.
        size: TreeSize,
    },
    /// The older tree is not a prefix of the newer one, or has a different root than given.
    #[error("the path leads to old root `{computed}`, not to `{expected}`")]
    OldRootMismatch {
        /// The older root given.
        expected: NodeHash,
        /// The root computed from the path.
        computed: NodeHash,
    },
    /// The path has too many or too few hashes.
    #[error("the path has `{found}` hashes, expected `{expected}`")]
    PathLength {
        /// The length that the sizes require.
        expected: usize,
        /// The actual length.
        found: usize,
    },
    /// The path does not lead to the root given.
    #[error("the path leads to root `{computed}`, not to `{expected}`")]
    RootMismatch {
        /// The root given.
        expected: NodeHash,
        /// The root computed from the path.
        computed: NodeHash,
    },
    /// The newer size is below the older one.
    #[error("size `{new}` is below the earlier size `{old}`")]
    Shrinks {
        /// The claimed older size.
        old: TreeSize,
        /// The claimed newer size.
        new: TreeSize,
    },
}

fn verify_same(
    size: TreeSize,
    old_root: NodeHash,
    new_root: NodeHash,
    path: &[NodeHash],
) -> Result<(), ProofError> {
    check_length(path, 0)?;
    let same = if size.0 == 0 { empty_root() } else { old_root };
    match_old_root(old_root, same)?;
    match_root(new_root, same)
}

fn check_length(path: &[NodeHash], expected: usize) -> Result<(), ProofError> {
    match path.len() {
        found if found == expected => Ok(()),
        found => Err(ProofError::PathLength { expected, found }),
    }
}

fn match_root(expected: NodeHash, computed: NodeHash) -> Result<(), ProofError> {
    if expected == computed {
        Ok(())
    } else {
        Err(ProofError::RootMismatch { expected, computed })
    }
}

fn match_old_root(expected: NodeHash, computed: NodeHash) -> Result<(), ProofError> {
    if expected == computed {
        Ok(())
    } else {
        Err(ProofError::OldRootMismatch { expected, computed })
    }
}

/// An iterator from a node up to the root that yields the side of each sibling.
///
/// `at` is the node's index in its level and `last` that of the level's last node, complete or
/// not (`fn` and `sn` of RFC 9162); both are 0 at the root.
#[derive(Clone)]
struct SiblingSides {
    at: u64,
    last: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Left,
    Right,
}

impl SiblingSides {
    fn new(at: Seq, last: Seq) -> Self {
        Self {
            at: at.0,
            last: last.0,
        }
    }

    /// Moves up to the highest node that ends with the same entry as this one. A right child always
    /// ends where its parent ends.
    fn above_shared_right_edge(self) -> Self {
        let levels = self.at.trailing_ones();
        self.up(levels)
    }

    /// Moves up by `levels`. More than 63 levels always reach the root.
    fn up(&self, levels: u32) -> Self {
        Self {
            at: self.at.checked_shr(levels).unwrap_or(0),
            last: self.last.checked_shr(levels).unwrap_or(0),
        }
    }
}

impl Iterator for SiblingSides {
    type Item = Side;

    fn next(&mut self) -> Option<Side> {
        if self.last == 0 {
            return None;
        }
        if self.at & 1 == 0 && self.at < self.last {
            *self = self.up(1);
            return Some(Side::Right);
        }

        // A left child that is last in its level has no sibling. It is promoted unchanged until it
        // becomes a right child.
        *self = self.up(self.at.trailing_zeros() + 1);
        Some(Side::Left)
    }
}

impl Side {
    fn join(self, sibling: &NodeHash, hash: &NodeHash) -> NodeHash {
        match self {
            Self::Left => node_hash(sibling, hash),
            Self::Right => node_hash(hash, sibling),
        }
    }
}
