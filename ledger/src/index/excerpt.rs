//! Proves many ranges of one run's leaves at once.
//!
//! A [`Slice`](super::Slice) has paths of its own, about a kilobyte. An excerpt is the run's tree
//! with every subtree that it does not need cut back to its root, so its ranges share their paths.

use std::ops::{Range, RangeInclusive};

use candor_verify::index::{Leaf, Run, SliceError};
use candor_verify::tree::{NodeHash, empty_root, node_hash};

/// Some leaves of a run, and the hashes that stand for all others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Excerpt {
    /// From the run's start: a number of leaves that are left out, and then of leaves that are shown.
    pub parts: Vec<(u64, u64)>,
    /// The leaves that are shown, in order.
    pub leaves: Vec<Leaf>,
    /// The roots of the largest complete subtrees that are left out, in order.
    pub hashes: Vec<NodeHash>,
}

/// An [`Excerpt`] that leads to its run's root. Its answers hold only if the whole run is sorted,
/// which a checker establishes.
#[derive(Clone, Debug)]
pub struct VerifiedExcerpt {
    size: u64,
    leaves: Vec<Leaf>,
    /// The position of each leaf in the run.
    positions: Vec<u64>,
}

/// The complete subtrees of a tree so far, with their levels, the largest first.
#[derive(Default)]
struct PartialTree(Vec<(u8, NodeHash)>);

impl Excerpt {
    /// Checks the excerpt against a run.
    pub fn verify(self, run: &Run) -> Result<VerifiedExcerpt, SliceError> {
        let (root, positions) = self.rebuild(run.leaves).ok_or(SliceError::NotCommitted)?;
        if root != run.root {
            return Err(SliceError::NotCommitted);
        }
        if !self.leaves.is_sorted_by(|left, right| left < right) {
            return Err(SliceError::OutOfOrder);
        }

        Ok(VerifiedExcerpt {
            size: run.leaves,
            leaves: self.leaves,
            positions,
        })
    }

    /// Returns the root and the leaves' positions, unless the excerpt does not fit a run of this size.
    fn rebuild(&self, size: u64) -> Option<(NodeHash, Vec<u64>)> {
        let mut leaves = self.leaves.iter();
        let mut hashes = self.hashes.iter();
        let mut tree = PartialTree::default();
        let mut positions = Vec::with_capacity(self.leaves.len());

        let mut next = 0_u64;
        for (skipped, shown) in &self.parts {
            let start = next.checked_add(*skipped)?;
            let end = start.checked_add(*shown).filter(|end| *end <= size)?;
            for (level, _) in subtrees(next..start) {
                tree.push(level, *hashes.next()?);
            }
            for position in start..end {
                tree.push(0, leaves.next()?.hash());
                positions.push(position);
            }
            next = end;
        }
        for (level, _) in subtrees(next..size) {
            tree.push(level, *hashes.next()?);
        }

        let is_used_up = leaves.next().is_none() && hashes.next().is_none();
        is_used_up.then(|| (tree.root(), positions))
    }
}

impl VerifiedExcerpt {
    /// Returns all of the run's leaves within the bounds.
    pub fn within(&self, bounds: &RangeInclusive<Leaf>) -> Result<&[Leaf], SliceError> {
        let (shown, positions) = self.locate(bounds)?;
        if u64::try_from(shown.len()) != Ok(positions.end - positions.start) {
            return Err(SliceError::NotEnclosed);
        }
        self.leaves.get(shown).ok_or(SliceError::NotEnclosed)
    }

    /// Counts the run's leaves within the bounds. Only those next to either bound must be shown.
    pub fn count(&self, bounds: &RangeInclusive<Leaf>) -> Result<u64, SliceError> {
        let (_, positions) = self.locate(bounds)?;
        Ok(positions.end - positions.start)
    }

    /// Returns where the leaves within the bounds are: among those shown, and in the run.
    fn locate(
        &self,
        bounds: &RangeInclusive<Leaf>,
    ) -> Result<(Range<usize>, Range<u64>), SliceError> {
        let first = self.leaves.partition_point(|leaf| leaf < bounds.start());
        let after = self.leaves.partition_point(|leaf| leaf <= bounds.end());
        let after = after.max(first);
        Ok((first..after, self.boundary(first)?..self.boundary(after)?))
    }

    /// Returns the position of the shown leaf `index`, or the run's end, provided that nothing is
    /// left out directly before it.
    fn boundary(&self, index: usize) -> Result<u64, SliceError> {
        let previous = index.checked_sub(1).and_then(|at| self.positions.get(at));
        let position = self.positions.get(index).copied().unwrap_or(self.size);
        if previous.map_or(0, |previous| previous + 1) != position {
            return Err(SliceError::NotEnclosed);
        }
        Ok(position)
    }
}

impl PartialTree {
    fn push(&mut self, mut level: u8, mut hash: NodeHash) {
        while let Some((_, left)) = self.0.pop_if(|(other, _)| *other == level) {
            hash = node_hash(&left, &hash);
            level += 1;
        }
        self.0.push((level, hash));
    }

    fn root(&self) -> NodeHash {
        let hashes = self.0.iter().rev().map(|(_, hash)| *hash);
        hashes
            .reduce(|right, left| node_hash(&left, &right))
            .unwrap_or_else(empty_root)
    }
}

/// Splits positions into the fewest complete subtrees. Returns the level and the index of each.
pub(super) fn subtrees(mut positions: Range<u64>) -> impl Iterator<Item = (u8, u64)> {
    std::iter::from_fn(move || {
        let fitting = positions
            .end
            .checked_sub(positions.start)?
            .checked_ilog2()?;
        let level = u8::try_from(fitting.min(positions.start.trailing_zeros())).ok()?;
        let index = positions.start >> level;
        positions.start += 1_u64 << level;
        Some((level, index))
    })
}
