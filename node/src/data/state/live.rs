//! The live state, which apply changes and the rules read: a write buffer over the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Subject;
use candor_ledger::entry::tenant::Register;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::ChangesExt as _;
use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::rules::{
    self, Changes, Key, Prefix, Record, StateDigest, StateView, ViewError, register,
};
use parking_lot::Mutex;

use super::cached_store::CachedStore;
use super::check::read_all;
use super::index_buffer::UnindexedEntries;
use super::packing::PRESENT;
use super::store::{Change, Delta, Lookup, lower_bound};
use super::windows::{WindowLookup, Windows};
use super::write_buffer::WriteBuffer;
use super::{
    Claim, Engine, FlushBatch, MemoryLimits, Pair, SharedBytes, StateStore, StateStoreError,
    StoreRewrite, StoreScan,
};

/// The number of records per store read when extending a window.
const WINDOW_READ_RECORDS: usize = 256;
/// The minimum number of records per store read, since some may be deleted in the write buffer.
const READ_RECORDS_MIN: usize = 4;

/// All state records at one ledger size. Only apply changes them.
pub struct LiveState {
    store: Arc<CachedStore>,
    buffer: WriteBuffer,
    windows: Mutex<Windows>,
    /// The registers that were read since their last change, by tenant.
    registers: Mutex<BTreeMap<String, Arc<Register>>>,
    limits: MemoryLimits,
    /// The claim of the last flush batch taken; `None` before the first.
    last_batch: Option<Claim>,
    /// The last entry that went into the index buffer.
    last_indexed: Option<Seq>,
    /// The number of entries that did since the last flush batch.
    indexed: usize,
    /// Whether expired entries were removed since then.
    pub(super) has_removal: bool,
    pub(super) size: TreeSize,
    head: ChainHash,
    digest: StateDigest,
}

impl LiveState {
    /// Creates the state of an empty ledger, over an empty store.
    pub(super) fn empty(store: Arc<dyn StateStore>, limits: MemoryLimits) -> Self {
        Self {
            store: Arc::new(CachedStore::new(store, &limits)),
            buffer: WriteBuffer::default(),
            windows: Mutex::new(Windows::new(limits.windows)),
            registers: Mutex::default(),
            limits,
            last_batch: None,
            last_indexed: None,
            indexed: 0,
            has_removal: false,
            size: TreeSize(0),
            head: ChainHash::EMPTY,
            digest: StateDigest::default(),
        }
    }

    /// Loads the state from a store. If the store is large and atomic, a later [`StoreScan`]
    /// compares its records with the claim's digest; otherwise this does.
    pub(super) fn load(
        store: &Arc<dyn StateStore>,
        claim: Claim,
        limits: MemoryLimits,
    ) -> Result<Self, StateStoreError> {
        let mut state = Self::empty(Arc::clone(store), limits);
        let unreadable = |error: ViewError| StateStoreError(error.0);
        state.store.start_from(claim).map_err(unreadable)?;
        if !store.is_atomic() || claim.size.0 <= limits.checked_entries_max {
            let checksums = read_all(store.as_ref(), &state.store)?;
            state.store.verify(checksums)?;
        }

        let log = rules::log(&state).map_err(unreadable)?;
        let (size, head) = match log {
            Some(log) => (log.size, log.head),
            None => (state.size, state.head),
        };
        if size != claim.size || head != claim.head {
            return Err(StateStoreError(format!(
                "the store claims {claim} but its records end at size `{size}`"
            )));
        }

        state.last_batch = Some(claim);
        state.size = claim.size;
        state.head = claim.head;
        state.digest = claim.digest;
        Ok(state)
    }

    /// Applies changes atomically: all of them, or on error none. The secondary indexes follow from
    /// entries and erasures, so their keys among the changes are ignored.
    ///
    /// # Errors
    /// [`ViewError`] if a key's previous record cannot be read.
    pub fn apply(&mut self, changes: &Changes) -> Result<(), ViewError> {
        let mut deltas = Vec::with_capacity(changes.len());
        for (key, record) in changes.by_bytes() {
            if Key::is_secondary(key) {
                continue;
            }

            let before = if record.is_some() {
                self.find(key)?
            } else {
                self.find_deleted(key)?
            };
            let after = record.map(|record| match record {
                Record::Present => Arc::clone(&PRESENT),
                other => Arc::from(other.to_bytes()),
            });

            if before != after {
                let key = Arc::from(key);
                deltas.push(Delta { key, before, after });
            }
        }

        if let Some(Some(Record::Log(log))) = changes.get(&Key::Log) {
            self.size = log.size;
            self.head = log.head;
        }
        self.has_removal |= !changes.expired().is_empty();
        self.digest.change_all(deltas.iter().map(Delta::parts));

        let registers = self.registers.get_mut();
        for (tenant, _) in changes
            .iter()
            .filter_map(|(key, _)| register::change_in(key))
        {
            registers.remove(tenant);
        }

        let windows = self.windows.get_mut();
        for delta in deltas {
            windows.change(&delta.key, delta.after.as_ref());
            self.store.add_key(&delta.key);
            self.buffer.put(delta);
        }
        Ok(())
    }

    /// Like [`LiveState::apply`], and queues the entries that made the changes for the indexes.
    pub(crate) fn apply_entries(
        &mut self,
        changes: &Changes,
        entries: UnindexedEntries,
    ) -> Result<(), ViewError> {
        self.apply(changes)?;
        self.last_indexed = self.last_indexed.max(entries.last_seq());
        self.indexed += entries.count();
        self.buffer.charge(entries.bytes);
        self.store.index.enqueue(entries);
        Ok(())
    }

    /// Returns the size, chain head and digest of the state.
    pub fn claim(&self) -> Claim {
        Claim {
            size: self.size,
            head: self.head,
            digest: self.digest,
        }
    }

    /// Returns the digest of the records that the rules read, which is equal on all nodes at the
    /// same size.
    pub fn digest(&self) -> StateDigest {
        self.digest
    }

    /// Returns the error that made the state unreadable, if any. The state must then be rebuilt.
    pub fn failed(&self) -> Option<StateStoreError> {
        self.store.failed()
    }

    /// Returns whether the unflushed changes exceed their memory limit.
    pub fn is_full(&self) -> bool {
        self.buffer.bytes() > self.limits.unkept_bytes
    }

    /// Returns whether a batch should be flushed soon, so that apply never has to wait.
    pub fn needs_flush(&self) -> bool {
        self.buffer.pending_bytes() > self.limits.unkept_bytes / 2 || self.is_full()
    }

    /// Returns whether more changes fit into the write buffer while the present ones are flushed.
    pub(crate) fn can_hold_more(&self) -> bool {
        self.buffer.bytes() < self.limits.unkept_bytes / 2
    }

    /// Returns whether the store's records were compared with its digest since it was opened.
    pub(crate) fn is_verified(&self) -> bool {
        self.store.is_verified()
    }

    /// Returns whether a subject has entries that have not expired.
    ///
    /// # Errors
    /// [`ViewError`] if the store cannot be read.
    pub(crate) fn has_subject(&self, tenant: &str, subject: &Subject) -> Result<bool, ViewError> {
        let tenant = tenant.to_owned();
        let key = match subject {
            Subject::Fingerprint(fingerprint) => Key::Result {
                tenant,
                fingerprint: *fingerprint,
            },
            Subject::Ledger => Key::Log,
            Subject::Decision(_) | Subject::Model(_) => Key::Subject {
                tenant,
                subject: subject.clone(),
            },
        };
        Ok(self.find(&key.to_bytes())?.is_some())
    }

    /// Returns the first `limit` keys with a prefix after `after`, or fewer if there are no more.
    ///
    /// # Errors
    /// [`ViewError`] if the store cannot be read.
    pub fn keys(
        &self,
        within: &Prefix,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<Vec<Key>, ViewError> {
        let after = after.map(Key::to_bytes);
        let (pairs, _) = self.read_merged(within.as_bytes(), after.as_deref(), limit)?;
        let keys = pairs.iter().map(|(key, _)| Key::from_bytes(key));
        Ok(keys.collect::<Result<_, _>>()?)
    }

    /// Starts a scan of the store's records from the first one.
    pub(crate) fn scan_store(&self) -> StoreScan {
        StoreScan::new(Arc::clone(&self.store))
    }

    /// Returns the ledger size that the store has reached.
    pub(crate) fn flushed_size(&self) -> TreeSize {
        let claim = self.store.flushed_claim();
        claim.map_or(TreeSize(0), |claim| claim.size)
    }

    /// Returns a function that begins a [`StoreRewrite`]. It opens a store, so call it without a lock.
    pub(crate) fn prepare_rewrite<'a>(
        &self,
        engine: &'a dyn Engine,
        expired: Arc<ExpiredSet>,
    ) -> impl FnOnce() -> Result<StoreRewrite<'a>, StateStoreError> + use<'a> {
        let store = Arc::clone(&self.store);
        move || StoreRewrite::begin(store, engine, expired)
    }

    /// Returns the memory limits.
    pub fn limits(&self) -> MemoryLimits {
        self.limits
    }

    /// Returns the memory that grows with use, in bytes: the write buffer and the cache.
    pub fn memory_bytes(&self) -> (usize, usize) {
        (self.buffer.bytes(), self.store.cache_bytes())
    }

    /// Takes the changes since the last batch. Call it at the log position where a marker is
    /// drafted, and flush every batch, in order.
    pub fn take_batch(&mut self) -> FlushBatch {
        let to = self.claim();
        let (number, changes) = self.buffer.take_batch();
        FlushBatch {
            store: Arc::clone(&self.store),
            number,
            from: self.last_batch.replace(to),
            to,
            changes,
            last_indexed: self.last_indexed,
            indexed: std::mem::take(&mut self.indexed),
            has_removal: std::mem::take(&mut self.has_removal),
        }
    }

    /// Returns whether the batch belongs to this state, and not to one that it replaced.
    pub(crate) fn owns(&self, batch: &FlushBatch) -> bool {
        Arc::ptr_eq(&self.store, &batch.store)
    }

    /// Releases all batches up to this flushed one from both buffers. Drop the result without
    /// holding a lock, because freeing it takes long.
    pub(crate) fn release(&mut self, batch: &FlushBatch) -> Option<impl Sized + use<>> {
        if !self.owns(batch) {
            return None;
        }

        let changes = self.buffer.release(batch.number);
        let index_keys = self.store.index.release(batch.last_indexed);
        Some((changes, index_keys))
    }

    /// See [`StateStore::prepare_to_close`].
    pub(crate) fn prepare_to_close(&self) -> Result<(), StateStoreError> {
        self.store.prepare_to_close()
    }

    fn find(&self, key: &[u8]) -> Result<Option<SharedBytes>, ViewError> {
        let buffered = if !Key::is_secondary(key) {
            self.buffer.get(key)
        } else if self.is_erased_content(key)? {
            Lookup::Nothing
        } else if self.store.index.keys().contains(key) {
            Lookup::Record(Arc::clone(&PRESENT))
        } else {
            Lookup::Unknown
        };

        match buffered {
            Lookup::Nothing => Ok(None),
            Lookup::Record(record) => Ok(Some(record)),
            Lookup::Unknown => self.store.get(key),
        }
    }

    /// Returns whether the key is that of an erased content, which only a flush removes.
    fn is_erased_content(&self, key: &[u8]) -> Result<bool, ViewError> {
        match Key::erasure_of(key) {
            Some(erasure) => Ok(self.find(&erasure)?.is_some()),
            None => Ok(false),
        }
    }

    /// Returns the first change with a prefix after `after` that the store may lack.
    fn next_buffered(&self, prefix: &[u8], after: Option<&[u8]>) -> Option<Change> {
        if Key::is_secondary(prefix) {
            self.store.index.keys().next(prefix, after)
        } else {
            self.buffer.next(prefix, after)
        }
    }

    /// Like `find` for a key that is being deleted, which usually was just read from a window.
    fn find_deleted(&self, key: &[u8]) -> Result<Option<SharedBytes>, ViewError> {
        let windows = self.windows.lock();
        match windows.get(key) {
            Lookup::Record(record) => Ok(Some(record)),
            Lookup::Nothing | Lookup::Unknown => self.find(key),
        }
    }

    /// Returns the first key with a prefix after `after`, using the prefix's window if it has one.
    fn find_next(&self, prefix: &Prefix, after: Option<&[u8]>) -> Result<Option<Pair>, ViewError> {
        let bytes = prefix.as_bytes();
        if !prefix.is_queue() {
            return Ok(self.read_merged(bytes, after, 1)?.0.pop());
        }

        loop {
            let lookup = self.windows.lock().next(bytes, after);
            match lookup {
                WindowLookup::Next(next) => return Ok(next),
                WindowLookup::Unknown => return Ok(self.read_merged(bytes, after, 1)?.0.pop()),
                WindowLookup::Continue(from) => {
                    // Read without the lock: the state cannot change while it is borrowed, and
                    // another reader that extends the same window adds the same keys.
                    let (pairs, exhausted) =
                        self.read_merged(bytes, from.as_deref(), WINDOW_READ_RECORDS)?;
                    self.windows
                        .lock()
                        .extend(bytes, from.as_deref(), &pairs, exhausted);
                }
            }
        }
    }

    /// Merges the buffers and the store: returns up to `limit` records with a prefix after
    /// `after`, and whether the range is exhausted.
    fn read_merged(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<(Vec<Pair>, bool), ViewError> {
        let mut pairs = Vec::new();
        let first = self.next_buffered(prefix, after);
        let following = |(key, _): &Change| self.next_buffered(prefix, Some(key));
        let mut buffer = std::iter::successors(first, following).peekable();
        let mut from: Option<SharedBytes> = after.map(Arc::from);
        loop {
            let page_len = limit.max(READ_RECORDS_MIN);
            let stored =
                self.store
                    .range(prefix, lower_bound(prefix, from.as_deref()), page_len)?;
            let short_read = stored.len() < page_len;
            let in_range = |key: &[u8]| key.starts_with(prefix);
            let is_past_prefix = stored.last().is_none_or(|(key, _)| !in_range(key));
            let is_last_page = short_read || is_past_prefix;

            for (key, record) in stored.into_iter().filter(|(key, _)| in_range(key)) {
                // Buffered keys before this one come first, and a buffered change to this key
                // overrides it.
                let mut is_overridden = false;
                while let Some((buffered_key, record)) =
                    buffer.next_if(|(buffered_key, _)| *buffered_key <= key)
                {
                    is_overridden |= buffered_key == key;
                    if self.push_until_full(&mut pairs, limit, &buffered_key, record.as_ref())? {
                        return Ok((pairs, false));
                    }
                }

                if !is_overridden && self.push_until_full(&mut pairs, limit, &key, Some(&record))? {
                    return Ok((pairs, false));
                }
                from = Some(key);
            }

            if is_last_page {
                for (buffered_key, record) in buffer {
                    if self.push_until_full(&mut pairs, limit, &buffered_key, record.as_ref())? {
                        return Ok((pairs, false));
                    }
                }
                return Ok((pairs, true));
            }
        }
    }

    /// Adds a key unless it is deleted or erased, and returns whether `limit` is reached.
    fn push_until_full(
        &self,
        pairs: &mut Vec<Pair>,
        limit: usize,
        key: &SharedBytes,
        record: Option<&SharedBytes>,
    ) -> Result<bool, ViewError> {
        if let Some(record) = record
            && !self.is_erased_content(key)?
        {
            pairs.push((Arc::clone(key), Arc::clone(record)));
        }
        Ok(pairs.len() >= limit)
    }
}

impl StateView for LiveState {
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError> {
        let Some(bytes) = self.find(&key.to_bytes())? else {
            return Ok(None);
        };
        Ok(Some(Record::from_bytes(&bytes)?))
    }

    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        let after = after.map(Key::to_bytes);
        match self.find_next(within, after.as_deref())? {
            None => Ok(None),
            Some((key, record)) => Ok(Some((Key::from_bytes(&key)?, Record::from_bytes(&record)?))),
        }
    }

    /// The index buffer derives the index keys, off the path of apply.
    fn finds_again(&self) -> bool {
        false
    }

    fn register(&self, tenant: &str) -> Result<Arc<Register>, ViewError> {
        if let Some(register) = self.registers.lock().get(tenant) {
            return Ok(Arc::clone(register));
        }

        // Read without the lock: the state cannot change while it is borrowed.
        let register = Arc::new(register::read(self, tenant)?);
        self.registers
            .lock()
            .insert(tenant.to_owned(), Arc::clone(&register));
        Ok(register)
    }
}
