//! The key sets that a ledger has named, read from its entries.
//!
//! The state knows only the set in force. Earlier ones are found through the *handover*
//! checkpoints: the first checkpoint that covers a `ledger.keys` entry is the last that the previous
//! set signs, and thinning never drops it.

use std::collections::BTreeMap;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::LogState;
use candor_ledger::signature::KeySet;

use super::{LedgerReader, StoreError};
use crate::env::Disk;

/// A key set, and the part of the ledger that it signs.
#[derive(Clone)]
pub(crate) struct NamedKeySet {
    pub(crate) keys: KeySet,
    /// Its `ledger.genesis` or `ledger.keys` entry.
    pub(crate) seq: Seq,
    /// The size of its handover checkpoint, once the set is retired.
    pub(crate) last_size: Option<TreeSize>,
}

/// A seal that ends a key set's use and still waits for its checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handover {
    pub(crate) size: TreeSize,
    /// The ID of the outgoing set, which must sign it.
    pub(crate) keyset: [u8; 32],
}

impl<D: Disk> LedgerReader<D> {
    /// Returns the key sets up to the state `log`, oldest first. The last may not be in force yet.
    pub(crate) fn key_history(&self, log: &LogState) -> Result<Vec<NamedKeySet>, StoreError> {
        let newest = log.keyset_next.unwrap_or(log.keyset).seq;

        // Maps each set's entry to the size of the checkpoint that handed over to that set.
        let mut handovers =
            BTreeMap::from([(Seq(0), None), (log.keyset.seq, None), (newest, None)]);
        if newest > Seq(0) {
            for size in self.checkpoints_of_changes() {
                for change in self.changes_first_covered(size)? {
                    if matches!(change.body, Body::Keys(_)) && change.seq <= newest {
                        handovers.insert(change.seq, Some(size));
                    }
                }
            }
        }

        // A set's last checkpoint is the handover to the next set.
        let last_sizes = handovers.values().skip(1).copied().chain([None]);
        let sets = handovers.keys().zip(last_sizes).map(|(seq, last_size)| {
            Ok(NamedKeySet {
                keys: self.key_set_at(&log.origin, *seq)?,
                seq: *seq,
                last_size,
            })
        });
        sets.collect()
    }

    /// Returns the handover to the set in force, if it has no checkpoint yet.
    pub(crate) fn pending_handover(&self, log: &LogState) -> Result<Option<Handover>, StoreError> {
        let rotation = log.keyset.seq;
        let sealed = self.newest_checkpoint().unwrap_or_default();
        if rotation == Seq(0) || sealed.covers(rotation) {
            return Ok(None);
        }

        // The handover is the earliest seal after the rotation, and seals link backwards.
        let mut handover = None;
        let mut next = log.last_seal;
        while let Some(seq) = next.filter(|seq| *seq > rotation) {
            let Body::Seal(seal) = self.parsed_entry(seq)?.body else {
                break;
            };
            let keyset = seal.keyset;
            handover = seq.size_including().map(|size| Handover { size, keyset });
            next = seal.prev_seal;
        }
        Ok(handover)
    }

    /// Returns the sizes of the checkpoints that may be the first to cover a change of members or
    /// keys, ascending.
    pub(crate) fn checkpoints_of_changes(&self) -> Vec<TreeSize> {
        // A handover is marked as permanent only when the next checkpoint arrives. Reading the
        // newest size first cannot miss it in between.
        let newest = self.newest_checkpoint();
        let mut sizes = self.permanent_checkpoints();
        sizes.extend(newest);
        sizes.sort_unstable();
        sizes.dedup();
        sizes
    }

    /// Returns the `ledger.member` and `ledger.keys` entries that the seal ending at `size` was the
    /// first to cover, ascending.
    pub(crate) fn changes_first_covered(&self, size: TreeSize) -> Result<Vec<Entry>, StoreError> {
        match self.changes_before_seal(size) {
            // An archived file's index holds each change, and the seals before and after it.
            Err(StoreError::Archive(_)) => Ok(Vec::new()),
            changes => changes,
        }
    }

    fn changes_before_seal(&self, size: TreeSize) -> Result<Vec<Entry>, StoreError> {
        let Some(seal) = size.last() else {
            return Ok(Vec::new());
        };

        let mut changes = Vec::new();
        let mut next = self.parsed_entry(seal)?.subject_prev;
        while let Some(seq) = next {
            let entry = self.parsed_entry(seq)?;
            next = entry.subject_prev;
            match entry.body {
                Body::Seal(_) => break,
                Body::Member(_) | Body::Keys(_) => changes.push(entry),
                _ => {}
            }
        }

        changes.reverse();
        Ok(changes)
    }

    fn key_set_at(&self, origin: &str, seq: Seq) -> Result<KeySet, StoreError> {
        let keys = match self.parsed_entry(seq)?.body {
            Body::Genesis(genesis) => genesis.keys,
            Body::Keys(change) => change.keys,
            _ => return Err(unexpected(seq, "log keys", "another operation")),
        };
        keys.key_set(origin)
            .map_err(|error| unexpected(seq, "log keys", &error.to_string()))
    }

    fn parsed_entry(&self, seq: Seq) -> Result<Entry, StoreError> {
        Entry::parse(&self.entry(seq)?)
            .map_err(|error| unexpected(seq, "a valid entry", &error.to_string()))
    }
}

fn unexpected(seq: Seq, expected: &str, found: &str) -> StoreError {
    StoreError::damaged("ledger", seq.0, expected, found)
}
