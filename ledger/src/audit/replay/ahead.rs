//! What an entry shows by itself: most of the work of an audit, in any order and on any thread.

use std::borrow::Cow;
use std::mem::MaybeUninit;

use crate::entry::{Entry, EntryError, Lookup, Lookups};
use crate::format::digest::{ChainHash, sha3_256_each};
use crate::format::fingerprint::Fingerprint;
use crate::format::ids::Seq;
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
    Other(Box<(Entry, Digests)>),
}

impl ReadEntry {
    /// Reads lines, each without its LF: form, chain, leaf of the tree, fingerprint and request.
    pub fn each(lines: &[&[u8]]) -> Vec<Self> {
        let mut lookups = Lookups::default();
        let hashes = sha3_256_each(lines).into_iter().zip(leaf_hashes(lines));
        let mut entries = Vec::with_capacity(lines.len());
        // Another core read this memory last. One sweep takes it back sooner than entry after entry.
        entries.spare_capacity_mut().fill_with(MaybeUninit::zeroed);
        for (line, (head, leaf)) in lines.iter().zip(hashes) {
            let head = ChainHash(head);
            let said = Said::parse(line, head, &mut lookups);
            entries.push(Self(said.map(|said| Read { head, leaf, said })));
        }
        add_digests(&mut entries, lines);
        entries
    }
}

/// Hashes the fingerprints and requests of all entries at once.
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
    fn parse(line: &[u8], head: ChainHash, lookups: &mut Lookups) -> Result<Self, EntryError> {
        Ok(match lookups.read(line) {
            Some(lookup) => Self::Lookup(lookup),
            None => Self::Other(Box::new((Entry::parse(line)?, Digests::of_chain(head)))),
        })
    }
}

impl Read {
    /// The tenant and fingerprint of a lookup.
    pub(super) fn asked(&self) -> Option<(&str, &Fingerprint)> {
        match &self.said {
            Said::Lookup(lookup) => Some((&lookup.asker.tenant, &lookup.fingerprint)),
            Said::Other(_) => None,
        }
    }

    /// Its position and the hash of the entry before, as it says.
    pub(super) fn place(&self) -> (Seq, ChainHash) {
        match &self.said {
            Said::Lookup(lookup) => (lookup.seq, lookup.prev),
            Said::Other(other) => (other.0.seq, other.0.prev),
        }
    }

    pub(super) fn entry(&self) -> Cow<'_, Entry> {
        match &self.said {
            Said::Lookup(lookup) => Cow::Owned(lookup.to_entry()),
            Said::Other(other) => Cow::Borrowed(&other.0),
        }
    }
}
