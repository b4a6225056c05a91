//! Parsing and hashing of single entries. This is most of an audit's work, and can run in any order
//! on any thread.

use std::borrow::Cow;

use crate::fast::{
    Envelope, ExactWrite, ExactWriteParser, Lookup, LookupParser, RecordLine, RecordLineParser,
    SubjectKey,
};
use crate::rules::Digests;
use candor_verify::canonical::Value;
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry, EntryError, Op};
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::Stub;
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

/// An entry that was parsed and hashed, but not yet checked against earlier entries. It may be the
/// stub of an expired one, which has no entry, operation or record.
#[derive(Debug)]
pub struct ReadEntry(
    pub(super) Result<HashedEntry, EntryError>,
    Option<Box<Stub>>,
);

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
pub(super) struct HashedEntry {
    pub(super) head: ChainHash,
    pub(super) leaf: NodeHash,
    pub(super) parsed: Parsed,
}

/// The place in the ledger that an entry claims.
pub(super) struct Position {
    pub(super) seq: Seq,
    pub(super) prev: ChainHash,
    pub(super) time: Micros,
}

/// An entry's contents, as returned by a fast path or by the general parser.
#[derive(Debug)]
pub(super) enum Parsed {
    Lookup(Lookup),
    /// A write whose fingerprint and request digest are verified.
    Write(Box<ExactWrite>),
    /// A record whose request digest is verified.
    Record(Box<RecordLine>),
    Other(Box<GeneralEntry>),
}

/// An entry from the general parser.
#[derive(Debug)]
pub(super) struct GeneralEntry {
    pub(super) entry: Entry,
    digests: Digests,
}

impl ReadEntry {
    /// Parses and hashes lines, each without its LF, for a replay in [`Mode::Fast`].
    pub fn each(lines: &[&[u8]]) -> Vec<Self> {
        Self::each_in(Mode::Fast, lines)
    }

    /// Parses and hashes lines, each without its LF, for a replay in this mode.
    pub fn each_in(mode: Mode, lines: &[&[u8]]) -> Vec<Self> {
        let mut fast = (mode == Mode::Fast).then(FastParser::default);
        let mut read = |line: &[u8]| -> Result<HashedEntry, EntryError> {
            let (head, parsed) =
                if let Some(parsed) = fast.as_mut().and_then(|fast| fast.parse(line)) {
                    (ChainHash::of(line), parsed)
                } else {
                    let entry = Entry::parse(line)?;
                    let digests = Digests::compute(&entry, line);
                    (
                        digests.head,
                        Parsed::Other(Box::new(GeneralEntry { entry, digests })),
                    )
                };
            let leaf = leaf_hash(line);
            Ok(HashedEntry { head, leaf, parsed })
        };

        let lines = lines.iter().copied();
        lines
            .map(|line| match Stub::parse(line) {
                Some(stub) => Self::from_stub(stub),
                None => Self(read(line), None),
            })
            .collect()
    }

    fn from_stub(stub: Stub) -> Self {
        // What `Entry::parse` says of every stub.
        let error = EntryError::NotUnderstood {
            key: "v".to_owned(),
            found: "2".to_owned(),
        };
        Self(Err(error), Some(Box::new(stub)))
    }

    /// Returns the stub, if the line is one.
    pub(crate) fn stub(&self) -> Option<&Stub> {
        self.1.as_deref()
    }

    /// Returns the entry if it is well-formed. Fast-path entries are rebuilt on each call.
    pub fn entry(&self) -> Option<Cow<'_, Entry>> {
        self.0.as_ref().ok().map(HashedEntry::entry)
    }

    /// Returns the entry's operation if it is well-formed.
    #[inline]
    pub fn op(&self) -> Option<Op> {
        Some(match &self.0.as_ref().ok()?.parsed {
            Parsed::Lookup(Lookup { hit: None, .. }) => Op::CacheReadMiss,
            Parsed::Lookup(_) => Op::CacheReadHit,
            Parsed::Write(_) => Op::CacheWrite,
            Parsed::Record(_) => Op::RecordAdd,
            Parsed::Other(other) => other.entry.op(),
        })
    }

    /// The record of a `record.add`, at far less cost than [`ReadEntry::entry`].
    pub fn record(&self) -> Option<RecordText<'_>> {
        match &self.0.as_ref().ok()?.parsed {
            Parsed::Record(line) => Some(RecordText {
                kind: line.kind(),
                schema: line.schema(),
                json: line.record().into(),
            }),
            Parsed::Other(other) => RecordText::of(&other.entry),
            Parsed::Lookup(_) | Parsed::Write(_) => None,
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
    lookups: LookupParser,
    writes: ExactWriteParser,
    records: RecordLineParser,
}

impl FastParser {
    /// Declines a line with a wrong fingerprint or request digest, so that the rules report it.
    fn parse(&mut self, line: &[u8]) -> Option<Parsed> {
        if let Some(lookup) = self.lookups.read(line) {
            return Some(Parsed::Lookup(lookup));
        }
        if let Some((write, computed)) = self.writes.read(line) {
            let stated = [write.envelope.subject.0, write.unique.request];
            return (stated == computed).then(|| Parsed::Write(Box::new(write)));
        }
        let (record, computed) = self.records.read(line)?;
        (record.body.request == computed).then(|| Parsed::Record(Box::new(record)))
    }
}

impl HashedEntry {
    /// The envelope of a lookup or a write on the fast path.
    pub(super) fn result_envelope(&self) -> Option<&Envelope> {
        match &self.parsed {
            Parsed::Lookup(lookup) => Some(&lookup.envelope),
            Parsed::Write(write) => Some(&write.envelope),
            Parsed::Record(_) | Parsed::Other(_) => None,
        }
    }

    /// The envelope of a record on the fast path.
    pub(super) fn record_envelope(&self) -> Option<&Envelope<SubjectKey>> {
        match &self.parsed {
            Parsed::Record(record) => Some(&record.envelope),
            _ => None,
        }
    }

    pub(super) fn position(&self) -> Position {
        fn from_envelope<S>(envelope: &Envelope<S>) -> Position {
            Position {
                seq: envelope.seq,
                prev: envelope.prev,
                time: envelope.time,
            }
        }

        match &self.parsed {
            Parsed::Lookup(lookup) => from_envelope(&lookup.envelope),
            Parsed::Write(write) => from_envelope(&write.envelope),
            Parsed::Record(record) => from_envelope(&record.envelope),
            Parsed::Other(other) => Position {
                seq: other.entry.seq,
                prev: other.entry.prev,
                time: other.entry.time,
            },
        }
    }

    pub(super) fn entry(&self) -> Cow<'_, Entry> {
        match &self.parsed {
            Parsed::Lookup(lookup) => Cow::Owned(lookup.to_entry()),
            Parsed::Write(write) => Cow::Owned(write.to_entry()),
            Parsed::Record(record) => Cow::Owned(record.to_entry()),
            Parsed::Other(other) => Cow::Borrowed(&other.entry),
        }
    }

    pub(super) fn digests(&self) -> Digests {
        match &self.parsed {
            Parsed::Lookup(_) | Parsed::Record(_) => Digests::from_chain_hash(self.head),
            Parsed::Write(write) => Digests {
                head: self.head,
                fingerprint: Some(write.envelope.subject),
                request: Some(write.unique.request),
            },
            Parsed::Other(other) => other.digests,
        }
    }
}
