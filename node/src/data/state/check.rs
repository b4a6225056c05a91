//! Reads a whole store at startup, on all cores, if it is small or not atomic.
//!
//! The checksums are sums, so any reader may take any key range. The key distribution is unknown in
//! advance, so an idle reader is given half of another reader's remaining range.

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::cached_store::CachedStore;
use super::checksums::Checksums;
use super::filter::BitPositions;
use super::packing::unpack;
use super::store::CHECK_RECORDS;
use super::{StateStore, StateStoreError};
use crate::env::on_each_core;

/// The number of records or entries between two progress messages.
pub(super) const PROGRESS_INTERVAL: u64 = 1_000_000;

/// Returns the checksums of all records in a store, and fills the Bloom filter of `cached`.
pub(super) fn read_all(
    store: &dyn StateStore,
    cached: &CachedStore,
) -> Result<Checksums, StateStoreError> {
    let readers = ReaderPool::new(KeyRange::default());
    on_each_core(|| {
        while let Some(reader) = readers.next() {
            reader.read(store, cached);
        }
    });

    let shared = readers.shared.into_inner();
    match shared.failed {
        Some(error) => Err(error),
        None => Ok(shared.checksums),
    }
}

/// The parallel readers of one store.
struct ReaderPool {
    shared: Mutex<PoolState>,
    /// Signals that a range is available, or that no more will be.
    changed: Condvar,
}

struct PoolState {
    /// The ranges that no reader has taken yet.
    unassigned: Vec<KeyRange>,
    reading: usize,
    waiting: usize,
    records: u64,
    /// The checksums of the completed ranges.
    checksums: Checksums,
    failed: Option<StateStoreError>,
}

/// A contiguous range of keys; by default, all keys.
#[derive(Default)]
struct KeyRange {
    from: Vec<u8>,
    /// The exclusive upper bound; `None` if unbounded.
    until: Option<Vec<u8>>,
}

/// The reader of one key range.
struct RangeReader<'a> {
    readers: &'a ReaderPool,
    range: KeyRange,
    /// The last key read; empty before the first.
    last: Vec<u8>,
    checksums: Checksums,
    /// Records read since this reader last checked for idle readers.
    records: usize,
    /// The positions of those records' keys in the Bloom filter.
    positions: Vec<BitPositions>,
}

impl ReaderPool {
    fn new(all: KeyRange) -> Self {
        let shared = PoolState {
            unassigned: vec![all],
            reading: 0,
            waiting: 0,
            records: 0,
            checksums: Checksums::default(),
            failed: None,
        };
        Self {
            shared: Mutex::new(shared),
            changed: Condvar::new(),
        }
    }

    /// Waits for a range; `None` once all are read or one has failed.
    fn next(&self) -> Option<RangeReader<'_>> {
        let mut shared = self.shared();
        loop {
            if shared.failed.is_some() {
                return None;
            }
            if let Some(range) = shared.unassigned.pop() {
                shared.reading += 1;
                return Some(RangeReader {
                    readers: self,
                    range,
                    last: Vec::new(),
                    checksums: Checksums::default(),
                    records: 0,
                    positions: Vec::with_capacity(CHECK_RECORDS),
                });
            }

            // Only an active reader can give away a new range.
            if shared.reading == 0 {
                return None;
            }

            shared.waiting += 1;
            self.changed.wait(&mut shared);
            shared.waiting -= 1;
        }
    }

    fn shared(&self) -> MutexGuard<'_, PoolState> {
        self.shared.lock()
    }
}

impl RangeReader<'_> {
    /// Reads the range, and adds its checksums or its error to the pool's result.
    fn read(mut self, store: &dyn StateStore, cached: &CachedStore) {
        let from = std::mem::take(&mut self.range.from);
        let mut visited = Ok(true);
        let read = store.each(&from, &mut |key, stored| {
            visited = self.visit(key, stored, cached);
            matches!(visited, Ok(true))
        });
        cached.add_keys(&self.positions);

        let mut shared = self.readers.shared();
        match read.and(visited) {
            Ok(_) => shared.checksums.add_all(self.checksums),
            Err(error) => drop(shared.failed.get_or_insert(error)),
        }
    }

    /// Hashes a record; returns `false` if it is past the end of the range.
    fn visit(
        &mut self,
        key: &[u8],
        stored: &[u8],
        cached: &CachedStore,
    ) -> Result<bool, StateStoreError> {
        if let Some(until) = self.range.until.as_deref()
            && key >= until
        {
            return Ok(false);
        }
        if key <= &self.last[..] {
            return Err(StateStoreError("keys are out of order".to_owned()));
        }

        unpack(key, stored, |key, record| self.checksums.add(key, record))?;
        if let Some(positions) = CachedStore::positions(key) {
            self.positions.push(positions);
        }
        self.last.clear();
        self.last.extend_from_slice(key);

        self.records += 1;
        if self.records == CHECK_RECORDS {
            cached.add_keys(&self.positions);
            self.positions.clear();
            self.share_range();
        }
        Ok(true)
    }

    /// Gives half of the remaining range to an idle reader, if there is one.
    fn share_range(&mut self) {
        let mut shared = self.readers.shared();
        let before = shared.records;
        shared.records += u64::try_from(std::mem::take(&mut self.records)).unwrap_or_default();
        if before / PROGRESS_INTERVAL != shared.records / PROGRESS_INTERVAL {
            tracing::info!(records = shared.records, "verifying the state store");
        }

        if shared.waiting > shared.unassigned.len()
            && let Some(half) = self.range.split(&self.last)
        {
            shared.unassigned.push(half);
            self.readers.changed.notify_one();
        }
    }
}

impl Drop for RangeReader<'_> {
    fn drop(&mut self) {
        self.readers.shared().reading -= 1;
        self.readers.changed.notify_all();
    }
}

impl KeyRange {
    /// Splits off the upper half of the range after `last`.
    fn split(&mut self, last: &[u8]) -> Option<Self> {
        let from = middle(last, self.until.as_deref())?;
        let until = self.until.replace(from.clone());
        Some(Self { from, until })
    }
}

/// Returns a key between `low` and `high`: the midpoint of the eight bytes after their common
/// prefix, or `None` if those bytes leave no key in between.
fn middle(low: &[u8], high: Option<&[u8]>) -> Option<Vec<u8>> {
    let common_len = low
        .iter()
        .zip(high.unwrap_or_default())
        .take_while(|(low, high)| low == high)
        .count();
    let number = |key: &[u8]| {
        let mut bytes = [0; 8];
        for (to, from) in bytes.iter_mut().zip(key.iter().skip(common_len)) {
            *to = *from;
        }
        u64::from_be_bytes(bytes)
    };

    let low_number = number(low);
    let middle = low_number.midpoint(high.map_or(u64::MAX, number));
    let common = low.get(..common_len).unwrap_or_default();
    (middle > low_number).then(|| [common, &middle.to_be_bytes()].concat())
}
