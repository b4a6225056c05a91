//! What an entry shows by itself: most of the work of an audit, in any order and on any thread.

use std::borrow::Cow;
use std::mem::MaybeUninit;

use crate::entry::{Entry, EntryError, Envelope, ExactWrite, ExactWrites, Lookup, Lookups};
use crate::format::digest::{ChainHash, sha3_256_each};
use crate::format::fingerprint::Fingerprint;
use crate::format::ids::Seq;
use crate::format::lanes::Messages;
use crate::format::time::Micros;
use crate::merkle::tree::{NodeHash, leaf_hashes};
use crate::rules::Digests;

/// An entry that was read and hashed, and not yet held against those before it.
#[derive(Debug)]
pub struct ReadEntry(pub(super) Result<Read, EntryError>);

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
        parser.check_writes(&mut entries);
        add_digests(&mut entries, lines);
        entries
    }
}

/// Parses lines in a row.
struct Parser {
    lookups: Lookups,
    writes: ExactWrites,
    /// Two for each [`Said::Write`].
    preimages: Messages,
}

impl Parser {
    fn new(lines: &[&[u8]]) -> Self {
        Self {
            lookups: Lookups::default(),
            writes: ExactWrites::default(),
            preimages: Messages::with_capacity(lines.iter().map(|line| line.len()).sum()),
        }
    }

    fn parse(&mut self, line: &[u8], head: ChainHash) -> Result<Said, EntryError> {
        if let Some(lookup) = self.lookups.read(line) {
            return Ok(Said::Lookup(lookup));
        }
        Ok(match self.writes.read(line, &mut self.preimages) {
            Some(write) => Said::Write(Box::new(write)),
            None => Said::other(Entry::parse(line)?, head),
        })
    }

    /// Takes each write with a wrong fingerprint or request digest off the fast path.
    fn check_writes(self, entries: &mut [ReadEntry]) {
        let digests = self.preimages.into_digests();
        let mut pairs = digests.as_chunks().0.iter();
        for read in entries.iter_mut().flat_map(|entry| &mut entry.0) {
            if let Said::Write(write) = &read.said
                && pairs.next() != Some(&[write.envelope.fingerprint.0, write.own.request])
            {
                read.said = Said::other(write.to_entry(), read.head);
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
    /// The tenant and fingerprint of a lookup or a write.
    pub(super) fn asked(&self) -> Option<(&str, &Fingerprint)> {
        let Envelope {
            asker, fingerprint, ..
        } = match &self.said {
            Said::Lookup(lookup) => &lookup.envelope,
            Said::Write(write) => &write.envelope,
            Said::Other(_) => return None,
        };
        Some((&asker.tenant, fingerprint))
    }

    /// Its position, the hash of the entry before and its time, as it says.
    pub(super) fn place(&self) -> (Seq, ChainHash, Micros) {
        let of = |envelope: &Envelope| (envelope.seq, envelope.prev, envelope.time);
        match &self.said {
            Said::Lookup(lookup) => of(&lookup.envelope),
            Said::Write(write) => of(&write.envelope),
            Said::Other(other) => (other.0.seq, other.0.prev, other.0.time),
        }
    }

    pub(super) fn entry(&self) -> Cow<'_, Entry> {
        match &self.said {
            Said::Lookup(lookup) => Cow::Owned(lookup.to_entry()),
            Said::Write(write) => Cow::Owned(write.to_entry()),
            Said::Other(other) => Cow::Borrowed(&other.0),
        }
    }

    pub(super) fn digests(&self) -> Digests {
        match &self.said {
            Said::Lookup(_) => Digests::of_chain(self.head),
            Said::Write(write) => Digests {
                head: self.head,
                fingerprint: Some(write.envelope.fingerprint),
                request: Some(write.own.request),
            },
            Said::Other(other) => other.1,
        }
    }
}
