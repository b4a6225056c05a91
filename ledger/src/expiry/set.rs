//! The expired positions of a ledger.
//!
//! The rules need all entries of an expiry as lines, or all as stubs. Files change one by one, so a
//! reader can get both. It then learns the expiry at its first stub, and makes the other stubs itself.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use candor_verify::entry::Entry;
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::{Positions, Stub};

use super::declared::Declared;
use crate::codec::{Malformed, Reader, Writer};

const VERSION: u8 = 1;

/// A block has 2^16 positions.
const BLOCK_BITS: u32 = u16::BITS;

/// Positions, each with the declaration under which it expired, in 8 bytes for each run of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredSet {
    declarations: Vec<Seq>,
    /// The runs of each block, in ascending order.
    blocks: BTreeMap<u64, Vec<Run>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    first: u16,
    last: u16,
    /// An index into [`ExpiredSet::declarations`].
    declaration: u32,
}

impl ExpiredSet {
    /// Adds the positions of an expiry. Returns `false` if it has them already.
    pub fn insert(&mut self, declaration: Seq, positions: &Positions) -> bool {
        if self.declarations.contains(&declaration) {
            return false;
        }
        let index = u32::try_from(self.declarations.len());
        let index = index.expect("invariant: 2^32 expiries do not fit into memory");
        self.declarations.push(declaration);

        let mut added = BTreeMap::<u64, Vec<Run>>::new();
        for run in positions.runs() {
            let mut start = run.start;
            while start < run.end {
                let last = (run.end - 1).min(start | u64::from(u16::MAX));
                added.entry(start >> BLOCK_BITS).or_default().push(Run {
                    first: offset(start),
                    last: offset(last),
                    declaration: index,
                });
                start = last + 1;
            }
        }

        for (block, more) in added {
            let runs = self.blocks.entry(block).or_default();
            runs.extend(more);
            runs.sort_unstable();
        }
        true
    }

    /// Returns the declarations, in the order in which they were added.
    pub fn declarations(&self) -> &[Seq] {
        &self.declarations
    }

    /// Returns the declaration under which a position expired, if it did.
    pub fn expiry_of(&self, seq: Seq) -> Option<Seq> {
        let runs = self.blocks.get(&(seq.0 >> BLOCK_BITS))?;
        let at = offset(seq.0);
        let next = runs.partition_point(|run| run.last < at);
        self.declaration_of(*runs.get(next).filter(|run| run.first <= at)?)
    }

    /// Returns the expired runs within a range, in ascending order, each with its declaration.
    pub fn runs_in(&self, range: Range<u64>) -> impl Iterator<Item = (Range<u64>, Seq)> {
        let Range { start, end } = range;
        let blocks = self.blocks.range(start >> BLOCK_BITS..);
        let blocks = blocks.take_while(move |(block, _)| (**block << BLOCK_BITS) < end);
        blocks.flat_map(move |(block, runs)| {
            let base = *block << BLOCK_BITS;
            runs.iter().filter_map(move |run| {
                let from = start.max(base + u64::from(run.first));
                let until = end.min(base + u64::from(run.last) + 1);
                (from < until).then_some((from..until, self.declaration_of(*run)?))
            })
        })
    }

    /// Returns the number of expired positions within a range.
    pub fn count_in(&self, range: Range<u64>) -> u64 {
        let runs = self.runs_in(range);
        runs.map(|(run, _)| run.end - run.start).sum()
    }

    /// Returns the stub of the line at `seq` if it has expired and is still an entry, else the line.
    pub fn substitute<'l>(&self, seq: Seq, line: &'l [u8]) -> Cow<'l, [u8]> {
        if let Some(expiry) = self.expiry_of(seq)
            && Stub::parse(line).is_none()
            && let Ok(entry) = Entry::parse(line)
        {
            return Stub::of(&entry, line, expiry).encode().into();
        }
        line.into()
    }

    /// Returns whether a reader must fetch the declaration of the stub at `seq`, and
    /// [learn](ExpiredSet::learn) it.
    pub fn is_unknown(&self, seq: Seq, stub: &Stub) -> bool {
        self.expiry_of(seq).is_none() && !self.declarations.contains(&stub.expiry)
    }

    /// Adds the expiry whose first stub a reader has met at `seq`. Returns `true` if the reader has
    /// taken one of its entries as a line, and so must start again.
    ///
    /// Nothing here is trusted: the accounting rejects the stubs of an expiry that was never removed.
    #[must_use]
    pub fn learn(&mut self, declared: &Declared, seq: Seq) -> bool {
        let positions = declared.positions();
        self.insert(declared.seq, positions) && positions.first().is_some_and(|first| first < seq)
    }

    /// Encodes the set.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION).count(self.declarations.len());
        for declaration in &self.declarations {
            out.varint(declaration.0);
        }

        out.count(self.blocks.len());
        for (block, runs) in &self.blocks {
            out.varint(*block).count(runs.len());
            for run in runs {
                out.u16(run.first).u16(run.last);
                out.varint(run.declaration.into());
            }
        }
        out.finish()
    }

    /// Decodes the result of [`ExpiredSet::encode`], which has no checksum.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader::new("expired positions", bytes);
        if input.u8()? != VERSION {
            return Err(input.refused("unknown version"));
        }

        let declarations = input.list(|input| input.varint().map(Seq))?;
        let blocks = input.list(|input| Ok((input.varint()?, input.list(Run::read)?)))?;
        input.finish()?;
        Ok(Self {
            declarations,
            blocks: blocks.into_iter().collect(),
        })
    }

    fn declaration_of(&self, run: Run) -> Option<Seq> {
        let index = usize::try_from(run.declaration).ok()?;
        self.declarations.get(index).copied()
    }
}

impl Run {
    fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let first = input.u16()?;
        let last = input.u16()?;
        let declaration = u32::try_from(input.varint()?);
        Ok(Self {
            first,
            last,
            declaration: declaration.map_err(|_| input.refused("invalid declaration"))?,
        })
    }
}

/// Returns a position's place in its block.
fn offset(position: u64) -> u16 {
    let [.., high, low] = position.to_be_bytes();
    u16::from_be_bytes([high, low])
}
