//! Parsing and hashing of single entries. This is most of an audit's work, and can run in any order
//! on any thread.

use std::borrow::Cow;

use crate::fast::{
    Envelope, ExactWrite, ExactWrites, Lookup, Lookups, RecordLine, RecordLines, SubjectKey,
};
use crate::rules::Digests;
use candor_verify::canonical::Value;
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry, EntryError, Op};
use candor_verify::ids::Seq;
use candor_verify::time::Micros;
use candor_verify::tree::{NodeHash, leaf_hash};

/// The amount of optimised code that an audit relies on. Both modes give the same report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Lookups, first writes and records take fast paths, and the state is held in compact tables.
    #[default]
    Fast,
    /// Every entry goes through [`Entry::parse`] and the rules, over a [`crate::rules::MemoryState`].
    /// It is slower and needs more memory, and there is less code to trust.
    Plain,
}

/// An entry that was parsed and hashed, but not yet checked against earlier entries.
#[derive(Debug)]
pub struct ReadEntry(pub(super) Result<Read, EntryError>);

/// The parts of a [`candor_verify::entry::RecordAdd`] that schema validation needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordText<'a> {
    /// The record's kind.
    pub kind: &'a str,
    /// The record's schema.
    pub schema: &'a str,
    /// The record as canonical JSON.
    pub json: Cow<'a, str>,
}

#[derive(Debug)]
pub(super) struct Read {
    pub(super) head: ChainHash,
    pub(super) leaf: NodeHash,
    pub(super) said: Said,
}

/// An entry's contents, as returned by a fast path or by the general parser.
#[derive(Debug)]
pub(super) enum Said {
    Lookup(Lookup),
    /// A write whose fingerprint and request digest are verified.
    Write(Box<ExactWrite>),
    /// A record whose request digest is verified.
    Record(Box<RecordLine>),
    Other(Box<(Entry, Digests)>),
}

impl ReadEntry {
    /// Parses and hashes lines, each without its LF, for a replay in [`Mode::Fast`].
    pub fn each(lines: &[&[u8]]) -> Vec<Self> {
        Self::each_in(Mode::Fast, lines)
    }

    /// Parses and hashes lines, each without its LF, for a replay in this mode.
    pub fn each_in(mode: Mode, lines: &[&[u8]]) -> Vec<Self> {
        let mut fast = (mode == Mode::Fast).then(FastParser::default);
        let read = |line: &&[u8]| {
            let (head, said) = if let Some(said) = fast.as_mut().and_then(|fast| fast.parse(line)) {
                (ChainHash::of(line), said)
            } else {
                let entry = Entry::parse(line)?;
                let digests = Digests::of(&entry, line);
                (digests.head, Said::Other(Box::new((entry, digests))))
            };
            let leaf = leaf_hash(line);
            Ok(Read { head, leaf, said })
        };
        lines.iter().map(read).map(Self).collect()
    }

    /// Returns the entry if it is well-formed. Fast-path entries are rebuilt on each call.
    pub fn entry(&self) -> Option<Cow<'_, Entry>> {
        self.0.as_ref().ok().map(Read::entry)
    }

    /// Returns the entry's operation if it is well-formed.
    #[inline]
    pub fn op(&self) -> Option<Op> {
        Some(match &self.0.as_ref().ok()?.said {
            Said::Lookup(Lookup { hit: None, .. }) => Op::CacheReadMiss,
            Said::Lookup(_) => Op::CacheReadHit,
            Said::Write(_) => Op::CacheWrite,
            Said::Record(_) => Op::RecordAdd,
            Said::Other(other) => other.0.op(),
        })
    }

    /// The record of a `record.add`, at far less cost than [`ReadEntry::entry`].
    pub fn record(&self) -> Option<RecordText<'_>> {
        match &self.0.as_ref().ok()?.said {
            Said::Record(line) => Some(RecordText {
                kind: line.kind(),
                schema: line.schema(),
                json: line.record().into(),
            }),
            Said::Other(other) => RecordText::of(&other.0),
            Said::Lookup(_) | Said::Write(_) => None,
        }
    }
}

impl<'a> RecordText<'a> {
    /// The record of a `record.add`.
    pub fn of(entry: &'a Entry) -> Option<Self> {
        let Body::RecordAdd(body) = &entry.body else {
            return None;
        };
        Some(Self {
            kind: &body.kind,
            schema: &body.schema,
            json: Value::from(body.record.clone()).to_text().into(),
        })
    }
}

/// The parsers of the fast paths, which remember what consecutive lines share.
#[derive(Default)]
struct FastParser {
    lookups: Lookups,
    writes: ExactWrites,
    records: RecordLines,
}

impl FastParser {
    /// Declines a line with a wrong fingerprint or request digest, so that the rules report it.
    fn parse(&mut self, line: &[u8]) -> Option<Said> {
        if let Some(lookup) = self.lookups.read(line) {
            return Some(Said::Lookup(lookup));
        }
        if let Some((write, computed)) = self.writes.read(line) {
            let stated = [write.envelope.subject.0, write.own.request];
            return (stated == computed).then(|| Said::Write(Box::new(write)));
        }
        let (record, computed) = self.records.read(line)?;
        (record.body.request == computed).then(|| Said::Record(Box::new(record)))
    }
}

impl Read {
    /// The envelope of a lookup or a write on the fast path.
    pub(super) fn of_result(&self) -> Option<&Envelope> {
        match &self.said {
            Said::Lookup(lookup) => Some(&lookup.envelope),
            Said::Write(write) => Some(&write.envelope),
            Said::Record(_) | Said::Other(_) => None,
        }
    }

    /// The envelope of a record on the fast path.
    pub(super) fn of_record(&self) -> Option<&Envelope<SubjectKey>> {
        match &self.said {
            Said::Record(record) => Some(&record.envelope),
            _ => None,
        }
    }

    /// Returns the entry's claimed position, previous hash and time.
    pub(super) fn place(&self) -> (Seq, ChainHash, Micros) {
        fn of<S>(envelope: &Envelope<S>) -> (Seq, ChainHash, Micros) {
            (envelope.seq, envelope.prev, envelope.time)
        }
        match &self.said {
            Said::Lookup(lookup) => of(&lookup.envelope),
            Said::Write(write) => of(&write.envelope),
            Said::Record(record) => of(&record.envelope),
            Said::Other(other) => (other.0.seq, other.0.prev, other.0.time),
        }
    }

    pub(super) fn entry(&self) -> Cow<'_, Entry> {
        match &self.said {
            Said::Lookup(lookup) => Cow::Owned(lookup.to_entry()),
            Said::Write(write) => Cow::Owned(write.to_entry()),
            Said::Record(record) => Cow::Owned(record.to_entry()),
            Said::Other(other) => Cow::Borrowed(&other.0),
        }
    }

    pub(super) fn digests(&self) -> Digests {
        match &self.said {
            Said::Lookup(_) | Said::Record(_) => Digests::of_chain(self.head),
            Said::Write(write) => Digests {
                head: self.head,
                fingerprint: Some(write.envelope.subject),
                request: Some(write.own.request),
            },
            Said::Other(other) => other.1,
        }
    }
}
