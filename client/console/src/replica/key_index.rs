//! Finds the segments that may have some keys, without reading the filter of each.
//!
//! The filters of 16 consecutive segments are merged into one file, 16 of those into a larger one,
//! and so on. Such a *run* is divided into blocks by the hash, so a lookup reads one small block for
//! each key and run. The smaller runs stay, for earlier snapshots and for a pruned replica.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::blocks::{BlockFile, BlockReader};
use super::derived::segment_file_name;
use super::filter::{Filter, HASH_BITS, KeyColumn};
use super::segment::Segment;

/// The number of segments or runs that are merged into one.
const FANOUT: usize = if cfg!(test) { 4 } else { 16 };

/// The number of entries for which a run has one block.
const BLOCK_ENTRIES: u64 = if cfg!(test) { 16 } else { 128 };

/// Hashes, each with the first entry of a segment that has it.
type Block = Vec<(u64, u64)>;

/// The digests of a run's first and last segment.
type Basis = [Option<[u8; 32]>; 2];

/// Consecutive segments. Their number is a power of [`FANOUT`], and divides the first one's position.
#[derive(Clone, Copy)]
struct Run<'s> {
    segments: &'s [Arc<Segment>],
    first: &'s Segment,
    column: KeyColumn,
}

/// Returns the segments that may have one of the values, in order.
pub(crate) fn find(
    segments: &[Arc<Segment>],
    column: KeyColumn,
    values: &Filter,
) -> anyhow::Result<Vec<Arc<Segment>>> {
    let mut starts = BTreeSet::new();
    if !values.hashes().is_empty() {
        for run in runs(segments, column) {
            run.search(values, &mut starts)?;
        }
    }

    let segment_at = |start: u64| {
        let position = segments.binary_search_by_key(&start, |segment| segment.seqs.start);
        segments.get(position.ok()?).cloned()
    };
    Ok(starts.into_iter().filter_map(segment_at).collect())
}

/// Merges what a lookup would otherwise have to.
pub(crate) fn prepare(segments: &[Arc<Segment>]) {
    for column in KeyColumn::ALL {
        for run in runs(segments, column) {
            if run.segments.len() > 1 && run.file().open().is_none() {
                // A lookup does without the file, and reports a corrupt segment.
                let _ = run.merge();
            }
        }
    }
}

/// Divides the segments into the largest runs.
fn runs(mut segments: &[Arc<Segment>], column: KeyColumn) -> Vec<Run<'_>> {
    let mut runs = Vec::new();
    while let Some(first) = segments.first() {
        let position = first.seqs.start / (first.seqs.end - first.seqs.start);
        let position = usize::try_from(position).unwrap_or(usize::MAX);
        let mut len = 1;
        while len * FANOUT <= segments.len() && position.is_multiple_of(len * FANOUT) {
            len *= FANOUT;
        }

        let (merged, rest) = segments.split_at(len);
        runs.push(Run {
            segments: merged,
            first,
            column,
        });
        segments = rest;
    }
    runs
}

/// Returns the block that a hash belongs to. It grows with the hash.
fn block_of(hash: u64, blocks: u64) -> u64 {
    let block = (u128::from(hash) * u128::from(blocks)) >> HASH_BITS;
    block.try_into().unwrap_or(u64::MAX)
}

impl<'s> Run<'s> {
    fn search(self, values: &Filter, starts: &mut BTreeSet<u64>) -> anyhow::Result<()> {
        if self.segments.len() == 1 {
            if self.first.filter(self.column)?.intersects(values) {
                starts.insert(self.first.seqs.start);
            }
            return Ok(());
        }

        let found = self.look_up(values).or_else(|| {
            self.merge().ok()?;
            self.look_up(values)
        });
        if let Some(found) = found {
            starts.extend(found);
            return Ok(());
        }

        // The directory is read-only, or a segment is corrupt.
        let mut children = self.children().into_iter();
        children.try_for_each(|child| child.search(values, starts))
    }

    /// Returns `None` if the file is missing or damaged.
    fn look_up(self, values: &Filter) -> Option<BTreeSet<u64>> {
        let file = self.file();
        let reader = file.open()?;
        let number = |hash: &u64| block_of(*hash, file.blocks);

        let mut starts = BTreeSet::new();
        for hashes in values.hashes().chunk_by(|a, b| number(a) == number(b)) {
            let mut block: Block = reader.read(number(hashes.first()?))?;
            block.retain(|(hash, _)| hashes.binary_search(hash).is_ok());
            starts.extend(block.into_iter().map(|(_, start)| start));
        }
        Some(starts)
    }

    /// Writes the file. The same block of all children gives [`FANOUT`] consecutive blocks of it.
    fn merge(self) -> io::Result<()> {
        let file = self.file();
        file.write::<Block>(|write| {
            let children = self.children();
            let files: Vec<_> = children.iter().map(|child| child.file()).collect();
            let mut sources = Vec::new();
            for (child, child_file) in children.iter().zip(&files) {
                sources.push(child.source(child_file)?);
            }

            let fanout = u64::try_from(FANOUT).map_err(io::Error::other)?;
            let child_blocks = file.blocks / fanout;
            for number in 0..child_blocks {
                let mut merged = Block::new();
                for source in &sources {
                    merged.extend(source.read(number, child_blocks)?);
                }

                for part in number * fanout..(number + 1) * fanout {
                    let is_in_part = |(hash, _): &(u64, u64)| block_of(*hash, file.blocks) == part;
                    write(&merged.iter().copied().filter(is_in_part).collect())?;
                }
            }
            Ok(())
        })
    }

    /// Opens this run to be merged into a larger one, after repairing its file.
    fn source<'f>(self, file: &'f BlockFile<'f, Basis>) -> io::Result<Source<'f>> {
        if self.segments.len() == 1 {
            let filter = self.first.filter(self.column).map_err(io::Error::other)?;
            return Ok(Source::Filter(filter, self.first.seqs.start));
        }

        let is_intact = |reader: BlockReader<'_, Basis>| {
            (0..file.blocks).all(|number| reader.read::<Block>(number).is_some())
        };
        if !file.open().is_some_and(is_intact) {
            self.merge()?;
        }
        Ok(Source::File(file.open().ok_or(io::ErrorKind::NotFound)?))
    }

    fn children(self) -> Vec<Self> {
        let chunks = self.segments.chunks(self.segments.len() / FANOUT);
        chunks.flat_map(|chunk| runs(chunk, self.column)).collect()
    }

    fn file(self) -> BlockFile<'s, Basis> {
        let seqs = &self.first.seqs;
        let len = u64::try_from(self.segments.len()).unwrap_or(u64::MAX);
        let extension = format!("{}-index-{len}", self.column.column());
        let last = self.segments.last().and_then(|last| last.digest());
        BlockFile {
            derived: &self.first.derived,
            name: segment_file_name(seqs.start, &extension),
            basis: [self.first.digest(), last],
            blocks: (seqs.end - seqs.start).div_ceil(BLOCK_ENTRIES) * len,
        }
    }
}

/// A child of the run that is being merged.
enum Source<'f> {
    /// That of one segment, with its first entry.
    Filter(Filter, u64),
    File(BlockReader<'f, Basis>),
}

impl Source<'_> {
    fn read(&self, number: u64, blocks: u64) -> io::Result<Block> {
        match self {
            Self::File(reader) => Ok(reader.read(number).ok_or(io::ErrorKind::InvalidData)?),
            Self::Filter(filter, start) => {
                let hashes = filter.hashes();
                let skipped = hashes.partition_point(|hash| block_of(*hash, blocks) < number);
                let (_, rest) = hashes.split_at(skipped);
                let in_block = rest
                    .iter()
                    .take_while(|hash| block_of(**hash, blocks) == number);
                Ok(in_block.map(|hash| (*hash, *start)).collect())
            }
        }
    }
}
