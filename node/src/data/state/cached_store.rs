//! The state store behind its cache and Bloom filter.

use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use candor_ledger::ids::Seq;
use candor_ledger::rules::{Index, Key, Prefix, ViewError};
use parking_lot::{Mutex, RwLock};

use super::checksums::{Checksums, IndexChecksum};
use super::copy::PartialCopy;
use super::filter::{BitPositions, BloomFilter};
use super::index_buffer::{IndexBuffer, IndexKeys};
use super::packing::{PRESENT, index_key, pack, unpack};
use super::store::{
    CHECK_RECORDS, Change, Delta, OVERHEAD_BYTES, Pair, SharedBytes, StateStore, StateStoreError,
    add_checksum, lower_bound, verify_checksum,
};
use super::{Claim, MemoryLimits};
use crate::data::cache::Cache;

type RecordCache = Cache<SharedBytes, Option<SharedBytes>>;

/// One store, with the cache and Bloom filter that serve most reads.
///
/// The first error is permanent: every later read fails, because a record that is wrongly absent
/// would make this node decide differently from the others.
pub(super) struct CachedStore {
    /// Written only when a complete copy takes its place. Locked after `flushed`.
    store: RwLock<Arc<dyn StateStore>>,
    /// The copy that is being made. Held throughout a flush, and locked before all others.
    copy: Mutex<Option<PartialCopy>>,
    /// The index keys that the next flushes add.
    pub(super) index: IndexBuffer,
    /// Records as the store holds them, and their absence. A key in the write buffer is never read
    /// from here.
    cache: Mutex<RecordCache>,
    /// The keys that were written or scanned since the start; see [`filter_key`].
    filter: BloomFilter,
    /// Whether all records were compared with the digest, which also completes the filter.
    is_verified: AtomicBool,
    /// Whether the filter has all erased digests, even if it lacks other keys.
    has_all_erased: AtomicBool,
    flushed: Mutex<FlushState>,
    failed: Mutex<Option<StateStoreError>>,
}

/// The store's position, and the scans that each flush must correct.
#[derive(Default)]
struct FlushState {
    /// The claim of the store's contents; `None` before the first flush.
    claim: Option<Claim>,
    /// The checksum of the store's indexes; `None` before the first flush.
    index: Option<IndexChecksum>,
    /// Set while the store may be ahead of `claim`. Scans then pause.
    is_writing: bool,
    scans: Vec<Weak<Mutex<ScanProgress>>>,
}

/// The part of the store that a scan has read.
#[derive(Default)]
pub(super) struct ScanProgress {
    last: Option<SharedBytes>,
    /// The checksums of the records up to `last`, as of the latest flush.
    checksums: Checksums,
}

impl CachedStore {
    /// Wraps an empty store.
    pub(super) fn new(store: Arc<dyn StateStore>, limits: &MemoryLimits) -> Self {
        Self {
            store: RwLock::new(store),
            copy: Mutex::default(),
            index: IndexBuffer::default(),
            cache: Mutex::new(Cache::new(limits.cache_bytes)),
            filter: BloomFilter::new(limits.filter_bytes),
            is_verified: AtomicBool::new(true),
            has_all_erased: AtomicBool::new(false),
            flushed: Mutex::default(),
            failed: Mutex::new(None),
        }
    }

    /// Continues from a store that has contents, which are not verified yet.
    pub(super) fn start_from(&self, claim: Claim) -> Result<(), ViewError> {
        let index = self.guarded(IndexChecksum::read)?;
        let mut flushed = self.flushed.lock();
        flushed.claim = Some(claim);
        flushed.index = index;
        drop(flushed);
        self.is_verified.store(false, Ordering::Release);

        // Every content is looked up among these, and many ledgers have few.
        let prefix = Prefix::erased();
        let prefix = prefix.as_bytes();
        let mut erased = self.range(prefix, lower_bound(prefix, None), CHECK_RECORDS)?;
        erased.retain(|(key, _)| key.starts_with(prefix));
        for (key, _) in &erased {
            self.add_key(key);
        }

        let has_all = erased.len() < CHECK_RECORDS;
        self.has_all_erased.store(has_all, Ordering::Release);
        Ok(())
    }

    /// Reads a record, from memory if possible.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, ViewError> {
        if self.filter_covers(key) && !self.filter.may_contain(key) {
            return Ok(None);
        }

        if Key::indexed_entry(key).is_some() {
            // It may be packed under another key.
            let first = self.range(&[], Bound::Included(key), 1)?.pop();
            return Ok(match first {
                Some((found, record)) if *found == *key => Some(record),
                _ => None,
            });
        }

        if let Some(record) = self.cache.lock().get(key) {
            return Ok(record);
        }

        let record = self.guarded(|store| {
            let stored = store.get(key)?;
            let record = stored.as_deref().map(|stored| verify_checksum(key, stored));
            Ok(record.transpose()?.map(Arc::from))
        })?;
        cache_record(&mut self.cache.lock(), &Arc::from(key), record.clone());
        Ok(record)
    }

    /// Reads up to `limit` records, starting at `from`. It may stop at the end of a prefix.
    pub(super) fn range(
        &self,
        prefix: &[u8],
        from: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Pair>, ViewError> {
        // Searches for duplicates mostly name new cases.
        if is_of_a_decision(prefix) && self.is_verified() && !self.filter.may_contain(prefix) {
            return Ok(Vec::new());
        }

        self.guarded(|store| {
            let mut pairs = Vec::new();
            let mut unpacked = Ok(());
            let wanted = (from, Bound::Unbounded);
            store.visit_range(prefix, from, limit, &mut |key, stored| {
                unpacked = unpack(key, stored, |key, record| {
                    if pairs.len() < limit && RangeBounds::<[u8]>::contains(&wanted, key) {
                        pairs.push((Arc::from(key), Arc::from(record)));
                    }
                });
                unpacked.is_ok() && pairs.len() < limit
            })?;
            unpacked.map(|()| pairs)
        })
    }

    /// Adds a key to the Bloom filter if it belongs there.
    pub(super) fn add_key(&self, key: &[u8]) {
        if let Some(key) = filter_key(key) {
            self.filter.add(key);
        }
    }

    /// Returns a key's Bloom filter positions if it belongs there.
    pub(super) fn positions(key: &[u8]) -> Option<BitPositions> {
        filter_key(key).map(BitPositions::of)
    }

    /// Adds keys to the Bloom filter by their positions.
    pub(super) fn add_keys(&self, keys: &[BitPositions]) {
        self.filter.add_all(keys);
    }

    pub(super) fn flushed_claim(&self) -> Option<Claim> {
        self.flushed.lock().claim
    }

    /// Writes changes, which are sorted by key and lead from the flushed claim to `to`, together
    /// with the index keys of the entries up to `last_indexed`.
    pub(super) fn flush(
        &self,
        changes: &[Delta],
        last_indexed: Option<Seq>,
        to: &Claim,
    ) -> Result<(), StateStoreError> {
        let mut copy = self.copy.lock();
        let keys = self.index.keys().select(|seq| Some(seq) <= last_indexed);
        let contents = self
            .content_changes(&keys, changes)
            .map_err(|error| StateStoreError(error.0))?;
        let (mut stored, index) = self.index_changes(&keys, &contents);
        stored.extend(changes.iter().map(to_stored));
        stored.sort_by(|(left, _), (right, _)| left.cmp(right));

        let scans: Vec<_> = {
            let mut flushed = self.flushed.lock();
            flushed.is_writing = true;
            flushed.scans.iter().filter_map(Weak::upgrade).collect()
        };

        let written = self.guarded(|store| store.keep(&stored, to));
        for progress in scans {
            progress
                .lock()
                .correct(changes.iter().chain(&contents), &keys);
        }

        let mut flushed = self.flushed.lock();
        flushed.claim = Some(*to);
        flushed.index = Some(index);
        flushed.is_writing = false;
        drop(flushed);

        written.map_err(|error| StateStoreError(error.0))?;
        self.update_cache(changes);
        self.update_cache(&contents);

        if let Some(Err(error)) = copy.as_ref().map(|copy| copy.follow(&stored, to)) {
            tracing::warn!(problem = %error, "cannot write the copy of the state store");
            *copy = None;
        }
        Ok(())
    }

    /// Starts or gives up a copy.
    pub(super) fn set_copy(&self, copy: Option<PartialCopy>) {
        let earlier = std::mem::replace(&mut *self.copy.lock(), copy);
        drop(earlier);
    }

    /// Copies up to `limit` records, and returns whether more remain. If none does, the copy has
    /// taken the place of the store, which is closed.
    pub(super) fn extend_copy(&self, limit: usize) -> Result<bool, StateStoreError> {
        let mut guard = self.copy.lock();
        let (Some(copy), Some(claim)) = (guard.as_mut(), self.flushed_claim()) else {
            return Err(StateStoreError("the copy was given up".to_owned()));
        };

        let (changes, has_more) = self
            .guarded(|store| copy.read(store, limit))
            .map_err(|error| StateStoreError(error.0))?;
        copy.store.keep(&changes, &claim)?;
        if has_more {
            return Ok(true);
        }

        let index = self.flushed.lock().index.unwrap_or_default();
        let index = index.without(copy.dropped);
        copy.store.keep(&[index.to_change()], &claim)?;
        copy.store.sync()?;

        let mut flushed = self.flushed.lock();
        let original = std::mem::replace(&mut *self.store.write(), Arc::clone(&copy.store));
        flushed.index = Some(index);
        // Their sums include keys that are gone now.
        for progress in flushed.scans.iter().filter_map(Weak::upgrade) {
            *progress.lock() = ScanProgress::default();
        }
        drop(flushed);

        *guard = None;
        drop(guard);
        drop(original);
        Ok(false)
    }

    /// Returns the changes that leave a key for each content that is not erased.
    fn content_changes(
        &self,
        keys: &IndexKeys,
        changes: &[Delta],
    ) -> Result<Vec<Delta>, ViewError> {
        let mut deltas = Vec::new();
        for key in keys.contents.keys() {
            let erasure = Key::erasure_of(key).unwrap_or_default();
            let is_erased_now = changes
                .binary_search_by(|delta| delta.key[..].cmp(&erasure))
                .is_ok();
            if !is_erased_now && self.get(&erasure)?.is_none() && self.get(key)?.is_none() {
                deltas.push(Delta {
                    key: Arc::clone(key),
                    before: None,
                    after: Some(Arc::clone(&PRESENT)),
                });
            }
        }

        for key in changes
            .iter()
            .filter_map(|delta| Key::content_of(&delta.key))
        {
            if let Some(record) = self.get(&key)? {
                deltas.push(Delta {
                    key: Arc::from(key),
                    before: Some(record),
                    after: None,
                });
            }
        }
        Ok(deltas)
    }

    /// Returns the changes of the indexes as they are stored, and their checksum afterwards. It also
    /// adds the keys to the Bloom filter.
    fn index_changes(&self, keys: &IndexKeys, contents: &[Delta]) -> (Vec<Change>, IndexChecksum) {
        let before = self.flushed.lock().index;
        let mut checksum = before.unwrap_or_default();
        let mut stored = Vec::new();
        for delta in contents {
            checksum.change(delta);
            stored.push(to_stored(delta));
        }
        for (name, seqs) in &keys.lists {
            for seq in seqs {
                checksum.add(&index_key(name, *seq));
            }
            stored.extend(pack(name, seqs));
        }

        for (key, _) in &stored {
            self.add_key(key);
        }
        if before != Some(checksum) {
            stored.push(checksum.to_change());
        }
        (stored, checksum)
    }

    pub(super) fn prepare_to_close(&self) -> Result<(), StateStoreError> {
        self.guarded(StateStore::prepare_to_close)
            .map_err(|error| StateStoreError(error.0))
    }

    /// Registers a scan, which flushes correct until it is dropped.
    pub(super) fn start_scan(&self) -> Arc<Mutex<ScanProgress>> {
        let progress = Arc::default();
        let scans = &mut self.flushed.lock().scans;
        scans.retain(|scan| scan.strong_count() > 0);
        scans.push(Arc::downgrade(&progress));
        progress
    }

    /// Takes one step of a scan; see [`super::StoreScan::step`].
    pub(super) fn scan(&self, progress: &Mutex<ScanProgress>) -> Result<Option<usize>, ViewError> {
        // The lock keeps a flush from starting during the step.
        let flushed = self.flushed.lock();
        if flushed.is_writing {
            return Ok(Some(0));
        }

        let mut progress = progress.lock();
        let from = match progress.last.as_deref() {
            Some(last) => Bound::Excluded(last),
            None => Bound::Unbounded,
        };
        let mut bytes = 0;
        for (key, record) in self.range(&[], from, CHECK_RECORDS)? {
            bytes += key.len() + record.len();
            self.add_key(&key);
            progress.checksums.add(&key, &record);
            progress.last = Some(key);
        }

        if bytes > 0 {
            return Ok(Some(bytes));
        }

        self.compare(&flushed, progress.checksums)
            .map_err(|error| ViewError(error.0))?;
        Ok(None)
    }

    /// Compares the checksums of all records, whose keys are in the filter by now, with the stored
    /// ones.
    pub(super) fn verify(&self, actual: Checksums) -> Result<(), StateStoreError> {
        self.compare(&self.flushed.lock(), actual)
    }

    fn compare(&self, flushed: &FlushState, actual: Checksums) -> Result<(), StateStoreError> {
        let Some(claim) = flushed.claim else {
            return Ok(());
        };

        let Checksums { digest, index } = actual;
        if claim.digest != digest {
            let actual = Claim { digest, ..claim };
            let problem = format!("the store claims {claim} but contains {actual}");
            return Err(self.fail(StateStoreError(problem)));
        }
        if flushed.index != Some(index) {
            let problem = "the indexes do not match their checksum".to_owned();
            return Err(self.fail(StateStoreError(problem)));
        }

        self.is_verified.store(true, Ordering::Release);
        Ok(())
    }

    pub(super) fn is_verified(&self) -> bool {
        self.is_verified.load(Ordering::Acquire)
    }

    pub(super) fn cache_bytes(&self) -> usize {
        self.cache.lock().weight()
    }

    pub(super) fn failed(&self) -> Option<StateStoreError> {
        self.failed.lock().clone()
    }

    /// Marks the store as permanently failed.
    pub(super) fn fail(&self, error: StateStoreError) -> StateStoreError {
        self.failed.lock().get_or_insert_with(|| error.clone());
        // A damaged store may have kept keys out of the filter.
        self.is_verified.store(false, Ordering::Release);
        self.has_all_erased.store(false, Ordering::Release);
        error
    }

    /// Returns whether the key is in the filter if it is in the store.
    fn filter_covers(&self, key: &[u8]) -> bool {
        if self.is_verified() {
            return Key::is_often_absent(key);
        }
        Key::is_erasure(key) && self.has_all_erased.load(Ordering::Acquire)
    }

    /// Updates the cache with changes that the store now holds. Only subjects are added: the other
    /// keys are read by range, or seldom read again.
    fn update_cache(&self, changes: &[Delta]) {
        for Delta { key, after, .. } in changes {
            if Key::indexed_entry(key).is_some() {
                continue;
            }

            let mut cache = self.cache.lock();
            if Key::is_subject(key) || cache.get(key).is_some() {
                cache_record(&mut cache, key, after.clone());
            }
        }
    }

    /// Runs an operation unless the store has failed, and makes its error permanent.
    fn guarded<T>(
        &self,
        operation: impl FnOnce(&dyn StateStore) -> Result<T, StateStoreError>,
    ) -> Result<T, ViewError> {
        if let Some(error) = self.failed() {
            return Err(ViewError(error.0));
        }
        let store = self.store.read();
        operation(&**store).map_err(|error| ViewError(self.fail(error).0))
    }
}

impl ScanProgress {
    /// Applies a flush to the keys that are already read.
    fn correct<'d>(&mut self, changes: impl Iterator<Item = &'d Delta>, keys: &IndexKeys) {
        let Some(last) = &self.last else {
            return;
        };

        for delta in changes.filter(|delta| delta.key <= *last) {
            self.checksums.change(delta);
        }
        for (name, seqs) in keys.lists.iter().filter(|(name, _)| *name <= last) {
            let added = seqs.iter().map(|seq| index_key(name, *seq));
            for key in added.filter(|key| key <= last) {
                self.checksums.index.add(&key);
            }
        }
    }
}

/// Returns what stands for a key in the Bloom filter: the key itself, or for an entry in the index of
/// decisions the prefix of its decision.
fn filter_key(key: &[u8]) -> Option<&[u8]> {
    if is_of_a_decision(key) {
        let (prefix, _) = key.split_last_chunk::<8>()?;
        return Some(prefix);
    }
    Key::is_often_absent(key).then_some(key)
}

fn is_of_a_decision(key_or_prefix: &[u8]) -> bool {
    Key::index_of(key_or_prefix) == Some(Index::Decision)
}

/// Returns a change as it is stored, with its checksum.
fn to_stored(Delta { key, after, .. }: &Delta) -> Change {
    let stored = after.as_ref().map(|record| add_checksum(key, record));
    (Arc::clone(key), stored)
}

fn cache_record(cache: &mut RecordCache, key: &SharedBytes, record: Option<SharedBytes>) {
    let bytes = key.len() + record.as_ref().map_or(0, |record| record.len()) + OVERHEAD_BYTES;
    cache.insert(Arc::clone(key), record, bytes);
}
