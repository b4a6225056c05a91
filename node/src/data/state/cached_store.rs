//! The state store behind its cache and Bloom filter.

use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use candor_ledger::rules::{Key, ViewError};

use super::filter::{BitPositions, BloomFilter};
use super::store::{
    Change, OVERHEAD_BYTES, Pair, SharedBytes, StateStore, StateStoreError, add_checksum,
    verify_checksum,
};
use super::{Claim, MemoryLimits};
use crate::data::cache::Cache;

type RecordCache = Cache<SharedBytes, Option<SharedBytes>>;

/// One store, with the cache and Bloom filter that serve most reads.
///
/// The first error is permanent: every later read fails, because a record that is wrongly absent
/// would make this node decide differently from the others.
pub(super) struct CachedStore {
    store: Arc<dyn StateStore>,
    /// Records as the store holds them, and their absence. A key in the write buffer is never read
    /// from here.
    cache: Mutex<RecordCache>,
    /// Every subject in the store or in the write buffer.
    subjects: BloomFilter,
    /// The claim of the store's contents; `None` before the first flush.
    flushed_claim: Mutex<Option<Claim>>,
    failed: Mutex<Option<StateStoreError>>,
}

impl CachedStore {
    pub(super) fn new(store: Arc<dyn StateStore>, limits: &MemoryLimits) -> Self {
        Self {
            store,
            cache: Mutex::new(Cache::new(limits.cache_bytes)),
            subjects: BloomFilter::new(limits.filter_bytes),
            flushed_claim: Mutex::new(None),
            failed: Mutex::new(None),
        }
    }

    /// Reads a record, from memory if possible.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, ViewError> {
        if Key::is_subject(key) && !self.subjects.may_contain(key) {
            return Ok(None);
        }
        if let Some(record) = lock(&self.cache).get(key) {
            return Ok(record);
        }
        let record = self.guarded(|store| {
            let stored = store.get(key)?;
            let record = stored.as_deref().map(|stored| verify_checksum(key, stored));
            Ok(record.transpose()?.map(Arc::from))
        })?;
        cache_record(&mut lock(&self.cache), &Arc::from(key), record.clone());
        Ok(record)
    }

    /// Reads up to `limit` records, starting at `from`.
    pub(super) fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<Vec<Pair>, ViewError> {
        self.guarded(|store| {
            let pairs = store.range(from, limit)?.into_iter();
            pairs
                .map(|(key, stored)| {
                    let record = Arc::from(verify_checksum(&key, &stored)?);
                    Ok((Arc::from(key), record))
                })
                .collect()
        })
    }

    /// Adds a key to the Bloom filter if it is a subject.
    pub(super) fn add_subject(&self, key: &[u8]) {
        if Key::is_subject(key) {
            self.subjects.add(key);
        }
    }

    /// Returns a key's Bloom filter positions if it is a subject.
    pub(super) fn positions(&self, key: &[u8]) -> Option<BitPositions> {
        Key::is_subject(key).then(|| self.subjects.positions(key))
    }

    /// Adds subjects to the Bloom filter by their positions.
    pub(super) fn add_subjects(&self, keys: &[BitPositions]) {
        self.subjects.add_all(keys);
    }

    /// Writes a flush batch, which must directly follow the previous one.
    pub(super) fn flush(
        &self,
        from: Option<Claim>,
        changes: &[Change],
        to: &Claim,
    ) -> Result<(), StateStoreError> {
        let result = self.guarded(|store| {
            if *lock(&self.flushed_claim) != from {
                return Err(StateStoreError(
                    "the previous flush batch is missing".to_owned(),
                ));
            }
            let checksummed: Vec<Change> = changes
                .iter()
                .map(|(key, record)| {
                    let stored = record.as_ref().map(|record| add_checksum(key, record));
                    (Arc::clone(key), stored.map(Arc::from))
                })
                .collect();
            store.keep(&checksummed, to)
        });
        result.map_err(|error| StateStoreError(error.0))?;
        *lock(&self.flushed_claim) = Some(*to);
        Ok(())
    }

    /// Updates the cache with changes that the store now holds.
    pub(super) fn update_cache(&self, changes: &[Change]) {
        let mut cache = lock(&self.cache);
        // Indexes are read by range, which bypasses the cache.
        let changes = changes.iter();
        for (key, record) in changes.filter(|(key, _)| Key::indexed_entry(key).is_none()) {
            cache_record(&mut cache, key, record.clone());
        }
    }

    pub(super) fn start_from(&self, claim: Claim) {
        *lock(&self.flushed_claim) = Some(claim);
    }

    pub(super) fn cache_bytes(&self) -> usize {
        lock(&self.cache).weight()
    }

    pub(super) fn failed(&self) -> Option<StateStoreError> {
        lock(&self.failed).clone()
    }

    /// Marks the store as permanently failed.
    pub(super) fn fail(&self, error: StateStoreError) -> StateStoreError {
        lock(&self.failed).get_or_insert_with(|| error.clone());
        error
    }

    fn guarded<T>(
        &self,
        operation: impl FnOnce(&dyn StateStore) -> Result<T, StateStoreError>,
    ) -> Result<T, ViewError> {
        let result = match self.failed() {
            Some(error) => return Err(ViewError(error.0)),
            None => operation(self.store.as_ref()),
        };
        result.map_err(|error| ViewError(self.fail(error).0))
    }
}

fn cache_record(cache: &mut RecordCache, key: &SharedBytes, record: Option<SharedBytes>) {
    let bytes = key.len() + record.as_ref().map_or(0, |record| record.len()) + OVERHEAD_BYTES;
    cache.insert(key, record, bytes);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
