//! What an entry shows by itself: most of the work of an audit, in any order and on any thread.

use std::borrow::Cow;
use std::mem::MaybeUninit;

use crate::entry::{
    Body, Entry, EntryError, Envelope, ExactWrite, ExactWrites, Lookup, Lookups, Op, RecordLine,
    RecordLines, SubjectKey,
};
use crate::format::canonical::Value;
use crate::format::digest::{ChainHash, sha3_256_each};
use crate::format::ids::Seq;
use crate::format::lanes::Messages;
use crate::format::time::Micros;
use crate::merkle::tree::{NodeHash, leaf_hashes};
use crate::rules::Digests;

/// An entry that was read and hashed, and not yet held against those before it.
#[derive(Debug)]
pub struct ReadEntry(pub(super) Result<Read, EntryError>);

/// What a check of its schema needs of a [`crate::entry::RecordAdd`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordText<'a> {
    /// What kind of record it is.
    pub kind: &'a str,
    /// By which schema it was written.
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

/// What an entry says.
#[derive(Debug)]
pub(super) enum Said {
    Lookup(Lookup),
    /// Its fingerprint and its request digest are right.
    Write(Box<ExactWrite>),
    /// Its request digest is right.
    Record(Box<RecordLine>),
    Other(Box<(Entry, Digests)>),
}

impl ReadEntry {
    /// Reads lines, each without its LF: form, chain, leaf of the tree, fingerprint and request.
    pub fn each(lines: &[&[u8]]) -> Vec<Self> {
        let mut parser = Parser::new(lines);
        let hashes = sha3_256_each(lines).into_iter().zip(leaf_hashes(lines));
        let mut entries = Vec::with_capacity(lines.len());
        // Another core read this memory last. One sweep takes it back sooner than entry after entry.
        entries.spare_capacity_mut().fill_with(MaybeUninit::zeroed);
        for (line, (head, leaf)) in lines.iter().zip(hashes) {
            let head = ChainHash(head);
            let said = parser.parse(line, head);
            entries.push(Self(said.map(|said| Read { head, leaf, said })));
        }
        parser.check_digests(&mut entries);
        add_digests(&mut entries, lines);
        entries
    }

    /// The entry, if it is well-formed. Most are built anew by each call.
    pub fn entry(&self) -> Option<Cow<'_, Entry>> {
        self.0.as_ref().ok().map(Read::entry)
    }

    /// Its operation, if it is well-formed.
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

/// Parses lines in a row.
struct Parser {
    lookups: Lookups,
    writes: ExactWrites,
    records: RecordLines,
    /// Two for each [`Said::Write`], one for each [`Said::Record`].
    preimages: Messages,
}

impl Parser {
    fn new(lines: &[&[u8]]) -> Self {
        Self {
            lookups: Lookups::default(),
            writes: ExactWrites::default(),
            records: RecordLines::default(),
            preimages: Messages::with_capacity(lines.iter().map(|line| line.len()).sum()),
        }
    }

    fn parse(&mut self, line: &[u8], head: ChainHash) -> Result<Said, EntryError> {
        if let Some(lookup) = self.lookups.read(line) {
            return Ok(Said::Lookup(lookup));
        }
        if let Some(write) = self.writes.read(line, &mut self.preimages) {
            return Ok(Said::Write(Box::new(write)));
        }
        Ok(match self.records.read(line, &mut self.preimages) {
            Some(record) => Said::Record(Box::new(record)),
            None => Said::other(Entry::parse(line)?, head),
        })
    }

    /// Takes each entry with a wrong fingerprint or request digest off the fast path.
    fn check_digests(mut self, entries: &mut [ReadEntry]) {
        let digests = self.preimages.take_digests();
        let mut digests = digests.as_slice();
        for read in entries.iter_mut().flat_map(|entry| &mut entry.0) {
            let stated: &[_] = match &read.said {
                Said::Write(write) => &[write.envelope.subject.0, write.own.request],
                Said::Record(record) => &[record.body.request],
                Said::Lookup(_) | Said::Other(_) => continue,
            };
            if digests.split_off(..stated.len()) != Some(stated) {
                read.said = Said::other(read.entry().into_owned(), read.head);
            }
        }
    }
}

/// Hashes the fingerprints and requests of all other entries at once.
fn add_digests(entries: &mut [ReadEntry], lines: &[&[u8]]) {
    let (mut digests, mut preimages) = (Vec::new(), Vec::new());
    for (entry, line) in entries.iter_mut().zip(lines) {
        if let Ok(Said::Other(other)) = entry.0.as_mut().map(|read| &mut read.said) {
            preimages.push(Digests::preimages(&other.0, line));
            digests.push(&mut other.1);
        }
    }
    let messages = preimages.iter().flatten().flatten().map(Vec::as_slice);
    let mut hashes = sha3_256_each(&messages.collect::<Vec<_>>()).into_iter();
    for (digests, preimages) in digests.into_iter().zip(&preimages) {
        *digests = Digests::new(digests.head, preimages, &mut hashes);
    }
}

impl Said {
    fn other(entry: Entry, head: ChainHash) -> Self {
        Self::Other(Box::new((entry, Digests::of_chain(head))))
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

    /// Its position, the hash of the entry before and its time, as it says.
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
