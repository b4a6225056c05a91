//! Runs, and the proof that some leaves are all that a run has between two bounds.

use core::ops::{Range, RangeInclusive};

use super::leaf::Leaf;
use crate::entry::{Body, Entry, reserved};
use crate::format::canonical::{Object, Value};
use crate::format::ids::{Seq, TreeSize};
use crate::format::text::parse_base64_32;
use crate::format::time::Micros;
use crate::tree::{Frontier, NodeHash, verify_consistency};

/// The schema of a run's record.
pub const RUN_SCHEMA: &str = "candor.index/1";

/// A commitment to the sorted leaves of a range of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// The first entry: 0, or the one after a seal.
    pub from: Seq,
    /// The last entry, which is a seal.
    pub to: Seq,
    /// The time of entry `to`.
    pub until: Micros,
    /// The number of leaves, including guards.
    pub leaves: u64,
    /// The root of the tree over the leaves.
    pub root: NodeHash,
    /// The number of its entries that had expired before its record, and so have no leaves.
    pub expired: u64,
    /// The newest removal of any of those, if it comes after `to`.
    pub removal: Option<Seq>,
}

/// The record of a run has other fields than the format allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the index record is malformed: expected exactly `from`, `to`, `until`, `leaves`, `root` and \
     perhaps `expired` and `removal`, for entries before the record"
)]
#[non_exhaustive]
pub struct MalformedRun;

impl Run {
    /// Creates a run.
    pub fn new(entries: RangeInclusive<Seq>, until: Micros, leaves: u64, root: NodeHash) -> Self {
        let (from, to) = entries.into_inner();
        Self {
            from,
            to,
            until,
            leaves,
            root,
            expired: 0,
            removal: None,
        }
    }

    /// Returns the run that an entry records, or `None` for any other entry.
    ///
    /// Checkers and verifiers both call this, so a verifier accepts no run that a checker skips.
    pub fn of(entry: &Entry) -> Option<Result<Self, MalformedRun>> {
        let Body::RecordAdd(body) = &entry.body else {
            return None;
        };
        if reserved::kind_of(entry) != Some(reserved::INDEX) || body.schema != RUN_SCHEMA {
            return None;
        }

        let is_earlier = |run: &Self| run.removal.unwrap_or(run.to) < entry.seq;
        let run = Self::from_record(&body.record).filter(is_earlier);
        Some(run.ok_or(MalformedRun))
    }

    /// Parses the fields of a run's record.
    pub fn from_record(record: &Object) -> Option<Self> {
        let number = |key| record.get(key)?.as_u64();
        let run = Self {
            from: Seq(number("from")?),
            to: Seq(number("to")?),
            until: Micros::parse(record.get("until")?.as_str()?).ok()?,
            leaves: number("leaves")?,
            root: NodeHash(parse_base64_32(record.get("root")?.as_str()?)?),
            expired: number("expired").unwrap_or(0),
            removal: number("removal").map(Seq),
        };

        // The fields above must be the only ones, and `expired` is left out if it is 0.
        let has_removal = run.expired > 0 && run.removal > Some(run.to);
        let fields = 5 + usize::from(run.expired > 0) + usize::from(has_removal);
        (record.len() == fields && run.from <= run.to).then_some(run)
    }

    /// Returns the fields of the run's record.
    pub fn to_record(&self) -> Object {
        let expired = (self.expired > 0).then(|| Value::number(self.expired));
        Object::from([
            ("from", Value::number(self.from.0)),
            ("leaves", Value::number(self.leaves)),
            ("root", self.root.to_string().into()),
            ("to", Value::number(self.to.0)),
            ("until", self.until.to_string().into()),
        ])
        .with("expired", expired)
        .with("removal", self.removal.map(|seq| Value::number(seq.0)))
    }
}

/// Returns whether an entry is an index record of the form that rules 4 require. Every run over an
/// entry of those rules has one, so a proof cannot hide them.
pub fn shows_rules_4(entry: &Entry) -> bool {
    reserved::kind_of(entry) == Some(reserved::INDEX) && entry.subject == reserved::index_subject(4)
}

/// Consecutive leaves of a run with their proof: those within some bounds, and a neighbour on each
/// side unless the run ends there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Slice {
    /// The position of the first leaf in the run.
    pub start: u64,
    /// The leaves.
    pub leaves: Vec<Leaf>,
    /// The roots of the complete subtrees before `start`, the largest first.
    pub frontier: Vec<NodeHash>,
    /// The consistency path from the end of the leaves to the whole run.
    pub path: Vec<NodeHash>,
}

/// The reason that a [`Slice`] proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SliceError {
    /// The proof does not lead to the run's root.
    #[error("the leaves are not those that the run commits to at this position")]
    NotCommitted,
    /// The leaves do not ascend.
    #[error("the run's leaves are out of order")]
    OutOfOrder,
    /// A neighbour is missing.
    #[error("the leaves do not enclose the name, so the run may list more entries under it")]
    NotEnclosed,
}

impl Slice {
    /// Returns all leaves of the run within the bounds. That they are all follows only if the
    /// whole run is sorted, which a checker establishes.
    pub fn verify(&self, run: &Run, bounds: &RangeInclusive<Leaf>) -> Result<&[Leaf], SliceError> {
        let mut tree = Frontier::from_nodes(TreeSize(self.start), self.frontier.clone())
            .map_err(|_| SliceError::NotCommitted)?;
        for leaf in &self.leaves {
            tree.push(leaf.hash());
        }

        let end = tree.size();
        let size = TreeSize(run.leaves);
        verify_consistency(end, &tree.root(), size, &run.root, &self.path)
            .map_err(|_| SliceError::NotCommitted)?;
        if !self.leaves.is_sorted_by(|left, right| left < right) {
            return Err(SliceError::OutOfOrder);
        }

        let first = self.leaves.partition_point(|leaf| leaf < bounds.start());
        let after = self.leaves.partition_point(|leaf| leaf <= bounds.end());
        // On each side, a neighbour or the run's end must show that no leaf was cut off.
        let is_enclosed =
            (first > 0 || self.start == 0) && (after < self.leaves.len() || end == size);
        if !is_enclosed {
            return Err(SliceError::NotEnclosed);
        }
        self.leaves.get(first..after).ok_or(SliceError::NotEnclosed)
    }

    /// Returns a leaf's position in the run, or the empty range where it would be.
    pub(super) fn positions(&self, run: &Run, leaf: Leaf) -> Result<Range<u64>, SliceError> {
        let is_listed = !self.verify(run, &(leaf..=leaf))?.is_empty();
        let before = self.leaves.iter().take_while(|other| **other < leaf);
        let start = before.fold(self.start, |position, _| position + 1);
        let end = if is_listed { start + 1 } else { start };
        Ok(start..end)
    }
}

/// What one run lists under some names.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunProof {
    /// The position of the run's record.
    pub record: Seq,
    /// One slice for each name.
    pub slices: Vec<Slice>,
}

impl RunProof {
    /// Creates a proof.
    pub fn new(record: Seq, slices: Vec<Slice>) -> Self {
        Self { record, slices }
    }
}
