//! The write buffer: state changes that are not in the store yet.
#![allow(
    clippy::disallowed_types,
    reason = "keys are sorted before anything reads them in order"
)]

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use candor_ledger::rules::Key;
use parking_lot::Mutex;

use super::store::{Change, Delta, Lookup, SharedBytes, lower_bound};

/// The memory that a change takes beside its bytes: two allocations, and its places in the hash
/// map, a batch and a [`KeyOrder`].
const CHANGE_OVERHEAD_BYTES: usize = 176;

/// The changes since the last flush batch, and those of earlier batches that are not stored yet.
///
/// Every key whose stored record may differ from the live one is here, and stays until the store is
/// known to hold it. So a reader that checks the buffer first never sees a partial flush.
#[derive(Default)]
pub(super) struct WriteBuffer {
    newest: HashMap<SharedBytes, LatestChange>,
    /// The keys of `newest`, by [`Key::family`].
    orders: Mutex<BTreeMap<Vec<u8>, KeyOrder>>,
    /// The changes since the last batch, one for each key.
    pending: Vec<Delta>,
    pending_bytes: usize,
    /// The size in bytes of each batch that is not stored yet, by its number.
    flushing: BTreeMap<u64, usize>,
    /// The number of the batch that `pending` will become.
    next_batch: u64,
}

/// The newest change of a key.
#[derive(Clone)]
struct LatestChange {
    batch: u64,
    /// The change's position in that batch.
    position: usize,
    record: Option<SharedBytes>,
}

/// Keys that are sorted only when a range of them is read. Most leave the buffer before that.
#[derive(Default)]
struct KeyOrder {
    sorted: BTreeSet<SharedBytes>,
    unsorted: Vec<SharedBytes>,
}

impl WriteBuffer {
    /// Buffers a change, merging it with an earlier change of the same key in the same batch.
    pub(super) fn put(&mut self, delta: Delta) {
        self.pending_bytes += memory_bytes(&delta);
        let newest = LatestChange {
            batch: self.next_batch,
            position: self.pending.len(),
            record: delta.after.clone(),
        };

        match self.newest.entry(Arc::clone(&delta.key)) {
            Entry::Vacant(entry) => {
                entry.insert(newest);
                self.add_to_order(&delta.key);
            }
            Entry::Occupied(mut entry) => {
                let earlier = entry.get_mut();
                if earlier.batch == self.next_batch
                    && let Some(pending) = self.pending.get_mut(earlier.position)
                {
                    self.pending_bytes -= memory_bytes(pending);
                    earlier.record = newest.record;
                    pending.after = delta.after;
                    return;
                }
                *earlier = newest;
            }
        }

        self.pending.push(delta);
    }

    /// Looks up a key; `Unknown` if it has no buffered change.
    pub(super) fn get(&self, key: &[u8]) -> Lookup {
        let newest = self.newest.get(key);
        newest.map_or(Lookup::Unknown, |newest| Lookup::from(&newest.record))
    }

    /// Returns the first buffered change with a prefix after `after`.
    pub(super) fn next(&self, prefix: &[u8], after: Option<&[u8]>) -> Option<Change> {
        let mut orders = self.orders.lock();
        let sorted = orders.get_mut(Key::family(prefix))?.sorted();
        let mut keys = sorted.range::<[u8], _>((lower_bound(prefix, after), Bound::Unbounded));
        let key = keys.next().filter(|key| key.starts_with(prefix))?;
        Some((Arc::clone(key), self.newest.get(key)?.record.clone()))
    }

    /// Counts memory elsewhere that is in use until the next batch is stored.
    pub(super) fn charge(&mut self, bytes: usize) {
        self.pending_bytes += bytes;
    }

    /// Returns the buffer's memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.pending_bytes + self.flushing.values().sum::<usize>()
    }

    /// Returns the size of the next batch in bytes.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Takes the changes since the last batch. Their keys stay readable until they are released.
    pub(super) fn take_batch(&mut self) -> (u64, Vec<Delta>) {
        let number = self.next_batch;
        self.next_batch += 1;
        let bytes = std::mem::take(&mut self.pending_bytes);
        self.flushing.insert(number, bytes);
        (number, std::mem::take(&mut self.pending))
    }

    /// Removes the keys of all batches up to this one, except those that have changed again since.
    ///
    /// Returns the former buffer. Freeing it takes long, so drop it without holding a lock.
    pub(super) fn release(&mut self, batch: u64) -> Self {
        let mut rest = Self {
            newest: HashMap::with_capacity(self.newest.len()),
            orders: Mutex::default(),
            pending: std::mem::take(&mut self.pending),
            pending_bytes: self.pending_bytes,
            flushing: self.flushing.split_off(&(batch + 1)),
            next_batch: self.next_batch,
        };
        for (key, newest) in &self.newest {
            if newest.batch > batch {
                rest.newest.insert(Arc::clone(key), newest.clone());
                rest.add_to_order(key);
            }
        }

        std::mem::replace(self, rest)
    }

    fn add_to_order(&mut self, key: &SharedBytes) {
        let orders = self.orders.get_mut();
        let family = Key::family(key);
        let order = match orders.get_mut(family) {
            Some(order) => order,
            None => orders.entry(family.to_owned()).or_default(),
        };
        order.unsorted.push(Arc::clone(key));
    }
}

impl KeyOrder {
    fn sorted(&mut self) -> &BTreeSet<SharedBytes> {
        // A large batch is cheaper to sort and merge than to insert key by key.
        if self.unsorted.len() > self.sorted.len() {
            self.sorted.append(&mut self.unsorted.drain(..).collect());
        }
        self.sorted.extend(self.unsorted.drain(..));
        &self.sorted
    }
}

/// Returns a change's memory use.
fn memory_bytes(delta: &Delta) -> usize {
    delta.key.len() + delta.after.as_deref().map_or(0, <[u8]>::len) + CHANGE_OVERHEAD_BYTES
}
