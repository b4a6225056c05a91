//! A run's files, and proofs from them.
//!
//! `run-FROM-TO.leaves` holds the sorted leaves. `run-FROM-TO.nodes` holds the tree's complete nodes
//! from level [`STORED_LEVEL`] up, in the order in which they became complete. A run with expired
//! entries has their number after `TO`, so that it does not overwrite the one that it replaces.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use candor_verify::ids::{Seq, TreeSize};
use candor_verify::index::{By, Group, Leaf, Name, Run, RunProof, Slice};
use candor_verify::tree::{Frontier, NodeHash, Nodes, PathError, consistency_path};

use super::excerpt::{Excerpt, subtrees};
use super::log::RunSink;
use super::sort::{byte_offset, read_leaves};
use super::storage::{Blob, Buffered, IndexError, Storage, to_u64};

/// Lower nodes are computed from at most 32 leaves, so the tree takes one byte for each leaf.
const STORED_LEVEL: u8 = 6;

/// The length of a stored node in bytes.
const NODE_LEN: u64 = 32;

pub(super) const FILE_PREFIX: &str = "run-";

/// Returns the names of a run's file of leaves and of its file of nodes.
pub(super) fn file_names(from: Seq, to: Seq, expired: u64) -> [String; 2] {
    ["leaves", "nodes"].map(|part| match expired {
        0 => format!("{FILE_PREFIX}{from}-{to}.{part}"),
        _ => format!("{FILE_PREFIX}{from}-{to}-{expired}.{part}"),
    })
}

/// The files of a run that is being computed.
pub(super) struct RunWriter {
    leaves: Buffered,
    nodes: Buffered,
}

impl RunWriter {
    pub(super) fn create(storage: &dyn Storage, names: [String; 2]) -> io::Result<Self> {
        let create = |name: &str| {
            let mut blob = storage.open(name)?;
            blob.truncate(0)?;
            io::Result::Ok(Buffered::new(blob))
        };

        let [leaves_name, nodes_name] = names;
        let leaves = create(&leaves_name);
        let nodes = create(&nodes_name);
        Ok(Self {
            leaves: leaves?,
            nodes: nodes?,
        })
    }

    pub(super) fn finish(self, run: Run) -> io::Result<StoredRun> {
        Ok(StoredRun {
            run,
            leaves: self.leaves.finish()?.into(),
            nodes: self.nodes.finish()?.into(),
        })
    }
}

impl RunSink for RunWriter {
    fn leaf(&mut self, leaf: Leaf) -> io::Result<()> {
        self.leaves.append(&leaf.to_bytes())
    }

    fn node(&mut self, level: u8, hash: NodeHash) -> io::Result<()> {
        if level < STORED_LEVEL {
            return Ok(());
        }
        self.nodes.append(&hash.0)
    }
}

/// A run whose files are durable.
#[derive(Clone)]
pub struct StoredRun {
    run: Run,
    leaves: Arc<dyn Blob>,
    nodes: Arc<dyn Blob>,
}

impl StoredRun {
    pub(super) fn open(storage: &dyn Storage, run: Run) -> Result<Self, IndexError> {
        let [leaves_name, nodes_name] = file_names(run.from, run.to, run.expired);
        let leaves = storage.open(&leaves_name);
        let nodes = storage.open(&nodes_name);
        let stored = Self {
            run,
            leaves: leaves?.into(),
            nodes: nodes?.into(),
        };

        let nodes = nodes_of_blocks(run.leaves >> STORED_LEVEL);
        if stored.leaves.size() != byte_offset(run.leaves)
            || stored.nodes.size() != nodes * NODE_LEN
        {
            return Err(stored.damaged());
        }
        Ok(stored)
    }

    /// Returns the run, whose record commits to these files.
    pub fn run(&self) -> &Run {
        &self.run
    }

    /// Returns the number of leaves before the first for which `is_before` is false.
    fn partition_point(&self, is_before: impl Fn(&Leaf) -> bool) -> io::Result<u64> {
        self.bisect(0..self.run.leaves, is_before)
    }

    /// Like [`Self::partition_point`], if the result is at least `low`, and probably not far above.
    fn gallop(&self, mut low: u64, is_before: impl Fn(&Leaf) -> bool) -> io::Result<u64> {
        let mut step = 1;
        while low + step <= self.run.leaves {
            let probe = read_leaves(&*self.leaves, low + step - 1..low + step)?;
            if !probe.iter().all(&is_before) {
                return self.bisect(low..low + step - 1, is_before);
            }
            low += step;
            step *= 2;
        }
        self.bisect(low..self.run.leaves, is_before)
    }

    fn bisect(&self, positions: Range<u64>, is_before: impl Fn(&Leaf) -> bool) -> io::Result<u64> {
        let mut low = positions.start;
        let mut high = positions.end;
        while low < high {
            let middle = low + (high - low) / 2;
            if read_leaves(&*self.leaves, middle..middle + 1)?
                .iter()
                .all(&is_before)
            {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Returns the positions of the first leaf within the bounds and of the first one after them.
    fn find(&self, bounds: &RangeInclusive<Leaf>) -> io::Result<(u64, u64)> {
        let first = self.partition_point(|leaf| leaf < bounds.start())?;
        let after = self.partition_point(|leaf| leaf <= bounds.end())?;
        Ok((first, after.max(first)))
    }

    /// Proves the leaves from `first` up to `after`, and checks the proof.
    fn prove_slice(
        &self,
        (first, after): (u64, u64),
        bounds: &RangeInclusive<Leaf>,
    ) -> Result<Slice, IndexError> {
        // The slice includes one neighbour on each side.
        let mut slice = Slice::default();
        slice.start = first.saturating_sub(1);
        let end = self.run.leaves.min(after + 1);
        slice.leaves = read_leaves(&*self.leaves, slice.start..end)?;

        // Each bit that is set in `start` stands for one complete subtree before the slice.
        for level in (0..64)
            .rev()
            .filter(|level| (slice.start >> level) & 1 == 1)
        {
            let node = self.node(level, (slice.start >> level) - 1)?;
            slice.frontier.push(node);
        }

        let path = consistency_path(self, TreeSize(end), TreeSize(self.run.leaves));
        slice.path = path.map_err(|error| match error {
            PathError::Nodes(error) => error.into(),
            _ => self.damaged(),
        })?;

        slice
            .verify(&self.run, bounds)
            .map_err(|_| self.damaged())?;
        Ok(slice)
    }

    /// Returns the positions of the leaves within any of the bounds, which ascend by their start,
    /// and of their neighbours. The ranges ascend and do not touch.
    fn enclose<'b>(
        &self,
        bounds: impl Iterator<Item = &'b RangeInclusive<Leaf>>,
    ) -> io::Result<Vec<Range<u64>>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        let mut first = 0;
        for bounds in bounds {
            first = self.gallop(first, |leaf| leaf < bounds.start())?;
            let after = self.gallop(first, |leaf| leaf <= bounds.end())?;

            let start = first.saturating_sub(1);
            let end = self.run.leaves.min(after + 1);
            match ranges.last_mut() {
                Some(last) if start <= last.end => last.end = last.end.max(end),
                _ => ranges.push(start..end),
            }
        }
        Ok(ranges)
    }

    /// Proves the leaves at these positions, and checks the proof.
    fn prove_excerpt(&self, ranges: &[Range<u64>]) -> Result<Excerpt, IndexError> {
        let mut excerpt = Excerpt::default();
        for (level, index) in omitted(ranges, self.run.leaves) {
            excerpt.hashes.push(self.node(level, index)?);
        }

        let mut next = 0;
        for range in ranges {
            let part = (range.start - next, range.end - range.start);
            excerpt.parts.push(part);
            let leaves = read_leaves(&*self.leaves, range.clone())?;
            excerpt.leaves.extend(leaves);
            next = range.end;
        }

        let verified = excerpt.clone().verify(&self.run);
        verified.map_err(|_| self.damaged())?;
        Ok(excerpt)
    }

    fn damaged(&self) -> IndexError {
        let Run { from, to, .. } = self.run;
        IndexError::Corrupt(format!(
            "the files of run {from} to {to} do not match its record"
        ))
    }
}

impl Nodes for StoredRun {
    type Error = io::Error;

    fn node(&self, level: u8, index: u64) -> io::Result<NodeHash> {
        let Some(height) = level.checked_sub(STORED_LEVEL) else {
            let mut tree = Frontier::new();
            for leaf in read_leaves(&*self.leaves, (index << level)..((index + 1) << level))? {
                tree.push(leaf.hash());
            }
            return Ok(tree.root());
        };

        // A node is stored `height` places after the last block that it covers.
        let last_block = ((index + 1) << height) - 1;
        let position = nodes_of_blocks(last_block) + u64::from(height);
        let mut hash = [0; 32];
        self.nodes.read_at(position * NODE_LEN, &mut hash)?;
        Ok(NodeHash(hash))
    }
}

/// Returns the complete subtrees that cover a run of this size, except for these ranges.
fn omitted(ranges: &[Range<u64>], size: u64) -> impl Iterator<Item = (u8, u64)> {
    let starts = std::iter::once(0).chain(ranges.iter().map(|range| range.end));
    let ends = ranges.iter().map(|range| range.start).chain([size]);
    starts
        .zip(ends)
        .flat_map(|(start, end)| subtrees(start..end))
}

/// Returns the number of complete nodes in a tree of this many blocks (nodes of [`STORED_LEVEL`]).
fn nodes_of_blocks(blocks: u64) -> u64 {
    2 * blocks - u64::from(blocks.count_ones())
}

/// The recorded runs that cover a ledger from its first entry, each with its record's position.
///
/// Cloning is cheap, and a clone stays usable while the builder merges runs.
#[derive(Clone, Default)]
pub struct Cover(pub(super) Vec<(Seq, Arc<StoredRun>)>);

impl Cover {
    /// Returns the runs in order.
    pub fn runs(&self) -> impl ExactSizeIterator<Item = &Run> {
        self.0.iter().map(|(_, stored)| &stored.run)
    }

    /// Returns the number of entries covered.
    pub fn size(&self) -> TreeSize {
        TreeSize(self.0.last().map_or(0, |(_, last)| last.run.to.0 + 1))
    }

    /// Returns the position of some entry of a tenant with a name of this kind.
    pub fn any_entry(&self, tenant: &str, by: By) -> Result<Option<Seq>, IndexError> {
        let group = Group::of(tenant, by);
        let bounds = group.first_guard()..=group.last_guard();
        for (_, stored) in &self.0 {
            let (first, after) = stored.find(&bounds)?;
            if first == after {
                // Access may be granted on "no entry", so a damaged file must not fake it.
                stored.prove_slice((first, after), &bounds)?;
            } else {
                // The group's first leaf is its guard.
                let leaves = read_leaves(&*stored.leaves, first + 1..first + 2)?;
                return Ok(leaves.first().map(|leaf| leaf.seq()));
            }
        }
        Ok(None)
    }

    /// Proves which of these entries have the names, with one proof for each run that overlaps
    /// them.
    ///
    /// # Errors
    /// [`IndexError::TooManyMatches`] if the proofs would list more than `limit` leaves.
    pub fn prove(
        &self,
        tenant: &str,
        names: &[Name],
        entries: &RangeInclusive<Seq>,
        limit: u64,
    ) -> Result<Vec<RunProof>, IndexError> {
        let bounds = |name| Leaf::bounds(tenant, name, entries);
        let bounds: Vec<_> = names.iter().map(bounds).collect();
        self.prove_between(&bounds, entries, limit)
    }

    /// Like [`Cover::prove`], for the leaves between any bounds, such as a group's guards.
    ///
    /// # Errors
    /// See [`Cover::prove`].
    pub fn prove_between(
        &self,
        bounds: &[RangeInclusive<Leaf>],
        entries: &RangeInclusive<Seq>,
        limit: u64,
    ) -> Result<Vec<RunProof>, IndexError> {
        let overlaps = |run: &Run| run.from <= *entries.end() && *entries.start() <= run.to;
        let runs = || self.0.iter().filter(|(_, stored)| overlaps(&stored.run));

        let mut found = 0;
        for (_, stored) in runs() {
            for bounds in bounds {
                let (first, after) = stored.find(bounds)?;
                found += after - first;
            }
        }

        if found > limit {
            return Err(IndexError::TooManyMatches { found, limit });
        }

        let prove = |(record, stored): &(Seq, Arc<StoredRun>)| {
            let slices = bounds
                .iter()
                .map(|bounds| stored.prove_slice(stored.find(bounds)?, bounds));
            Ok(RunProof::new(
                *record,
                slices.collect::<Result<_, IndexError>>()?,
            ))
        };
        runs().map(prove).collect()
    }

    /// Proves the leaves within many bounds, with one excerpt for each run and its record's
    /// position. Each of the bounds comes with the first entry of interest: earlier runs leave it out.
    ///
    /// # Errors
    /// [`IndexError::TooManyMatches`] if the excerpts would have more than `limit` leaves and hashes.
    pub fn excerpts(
        &self,
        mut bounds: Vec<(Seq, RangeInclusive<Leaf>)>,
        limit: u64,
    ) -> Result<Vec<(Seq, Excerpt)>, IndexError> {
        bounds.sort_unstable_by_key(|(_, bounds)| *bounds.start());

        let mut found = 0;
        let mut excerpts = Vec::new();
        for (record, stored) in &self.0 {
            let relevant = bounds.iter().filter(|(from, _)| *from <= stored.run.to);
            let ranges = stored.enclose(relevant.map(|(_, bounds)| bounds))?;

            let leaves: u64 = ranges.iter().map(|range| range.end - range.start).sum();
            found += leaves + to_u64(omitted(&ranges, stored.run.leaves).count());
            if found > limit {
                return Err(IndexError::TooManyMatches { found, limit });
            }
            excerpts.push((*record, stored.prove_excerpt(&ranges)?));
        }
        Ok(excerpts)
    }
}
