//! Copies a store into a new one, without the index keys of expired entries.
//!
//! Deleting a key does not remove its bytes. fjall keeps them in its journal until that has 64 MB,
//! whatever is compacted, and sled in segments that it may never reuse. A copy has only live keys.

use std::ops::Bound;
use std::sync::Arc;

use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::rules::Key;

use super::Claim;
use super::checksums::IndexChecksum;
use super::packing::{pack, unpack};
use super::store::{Change, StateStore, StateStoreError};

/// The number of records that one step copies, while flushes wait. fjall writes so many as a table.
pub(super) const STEP_RECORDS: usize = 32_768;

/// A new store that has the original's records up to some key.
pub(super) struct PartialCopy {
    pub(super) store: Arc<dyn StateStore>,
    expired: Arc<ExpiredSet>,
    /// The last key that was read.
    last: Option<Vec<u8>>,
    /// The checksum of the index keys that were left out.
    pub(super) dropped: IndexChecksum,
}

impl PartialCopy {
    pub(super) fn new(store: Arc<dyn StateStore>, expired: Arc<ExpiredSet>) -> Self {
        Self {
            store,
            expired,
            last: None,
            dropped: IndexChecksum::default(),
        }
    }

    /// Reads the original's next records. Returns what to write, and whether more may follow.
    pub(super) fn read(
        &mut self,
        original: &dyn StateStore,
        limit: usize,
    ) -> Result<(Vec<Change>, bool), StateStoreError> {
        let from = self
            .last
            .as_deref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let pairs = original.range(from, limit)?;
        let has_more = pairs.len() == limit;

        let mut changes = Vec::with_capacity(pairs.len());
        for (key, stored) in pairs {
            match key.split_last_chunk::<8>() {
                Some((name, _))
                    if Key::is_secondary(&key) && Key::indexed_entry(&key).is_some() =>
                {
                    self.copy_list(name, &key, &stored, &mut changes)?;
                }
                _ => changes.push((Arc::from(key.as_slice()), Some(Arc::from(stored)))),
            }
            self.last = Some(key);
        }
        Ok((changes, has_more))
    }

    /// Repeats a flush of the original for the keys that are already read.
    pub(super) fn follow(&self, changes: &[Change], to: &Claim) -> Result<(), StateStoreError> {
        let last = self.last.as_deref();
        let is_read = |(key, _): &&Change| Some(key.as_ref()) <= last;
        let changes: Vec<Change> = changes.iter().take_while(is_read).cloned().collect();
        self.store.keep(&changes, to)
    }

    /// Packs a stored list of entries again, without those that have expired.
    fn copy_list(
        &mut self,
        name: &[u8],
        key: &[u8],
        stored: &[u8],
        changes: &mut Vec<Change>,
    ) -> Result<(), StateStoreError> {
        let mut kept = Vec::new();
        unpack(key, stored, |key, _| match Key::indexed_entry(key) {
            Some(seq) if self.expired.expiry_of(seq).is_none() => kept.push(seq),
            _ => self.dropped.add(key),
        })?;

        kept.reverse();
        changes.extend(pack(name, &kept));
        Ok(())
    }
}
