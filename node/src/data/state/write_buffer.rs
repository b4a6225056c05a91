//! The write buffer: state changes that are not in the store yet.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use super::store::{Change, Changed, Lookup, OVERHEAD_BYTES, SharedBytes};

/// The changes since the last flush batch, and those of earlier batches that are still being
/// flushed.
///
/// Every key whose stored record may differ from the live one is here, and stays until the store is
/// known to hold it. So a reader that checks the buffer first never sees a partial flush.
#[derive(Default)]
pub(super) struct WriteBuffer {
    /// The newest change of each key, and the batch that it belongs to.
    newest: BTreeMap<SharedBytes, Newest>,
    /// The changes since the last batch.
    pending: Changed,
    pending_bytes: usize,
    /// The size in bytes of each batch being flushed, oldest first.
    flushing: VecDeque<usize>,
    /// The number of the batch that `pending` will become.
    next_batch: u64,
}

struct Newest {
    batch: u64,
    record: Option<SharedBytes>,
}

impl WriteBuffer {
    pub(super) fn put(&mut self, key: SharedBytes, record: Option<SharedBytes>) {
        self.pending_bytes += cost(&key, record.as_deref());
        let before = self.pending.insert(Arc::clone(&key), record.clone());
        if let Some(before) = before {
            self.pending_bytes -= cost(&key, before.as_deref());
        }
        let batch = self.next_batch;
        self.newest.insert(key, Newest { batch, record });
    }

    /// Looks up a key; `Unknown` if it has no buffered change.
    pub(super) fn get(&self, key: &[u8]) -> Lookup {
        let newest = self.newest.get(key);
        newest.map_or(Lookup::Unknown, |newest| Lookup::from(&newest.record))
    }

    /// Iterates over the buffered changes starting at `from`, in ascending order.
    pub(super) fn range<'a>(
        &'a self,
        from: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a SharedBytes, Option<&'a SharedBytes>)> {
        let range = self.newest.range::<[u8], _>((from, Bound::Unbounded));
        range.map(|(key, newest)| (key, newest.record.as_ref()))
    }

    /// Returns the buffer's memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.pending_bytes + self.flushing.iter().sum::<usize>()
    }

    /// Returns the size of the next batch in bytes.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Takes the changes since the last batch. Their keys stay readable until they are released.
    pub(super) fn take_batch(&mut self) -> (u64, Changed) {
        let number = self.next_batch;
        self.next_batch += 1;
        let bytes = std::mem::take(&mut self.pending_bytes);
        self.flushing.push_back(bytes);
        (number, std::mem::take(&mut self.pending))
    }

    /// Removes the keys of a flushed batch, except those that have changed again since.
    pub(super) fn release(&mut self, batch: u64, changes: &[Change]) {
        for (key, _) in changes {
            if self
                .newest
                .get(key)
                .is_some_and(|newest| newest.batch <= batch)
            {
                self.newest.remove(key);
            }
        }
    }

    /// Records that the oldest batch has been flushed.
    pub(super) fn finish_flush(&mut self) {
        self.flushing.pop_front();
    }
}

/// Returns a change's memory use. Each key is in two maps, which share its bytes.
fn cost(key: &[u8], record: Option<&[u8]>) -> usize {
    key.len() + record.map_or(0, <[u8]>::len) + 2 * OVERHEAD_BYTES
}
