//! A cache of recently read records, bounded in bytes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::store::{Lookup, OVERHEAD_BYTES, SharedBytes};

/// Caches the store's records, including the absence of a record.
///
/// Eviction is second-chance: the oldest entry is evicted unless it was read since it was inserted
/// or last spared. Every step has the same cost, so no read waits for a sweep.
pub(super) struct Cache {
    entries: BTreeMap<SharedBytes, Entry>,
    /// Every key once, oldest first.
    queue: VecDeque<SharedBytes>,
    bytes: usize,
    bytes_max: usize,
}

struct Entry {
    record: Option<SharedBytes>,
    referenced: bool,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            queue: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Lookup {
        let Some(entry) = self.entries.get_mut(key) else {
            return Lookup::Unknown;
        };
        entry.referenced = true;
        Lookup::from(&entry.record)
    }

    /// Records the store's current value for a key.
    pub(super) fn put(&mut self, key: &SharedBytes, record: Option<SharedBytes>) {
        let entry = Entry {
            record,
            referenced: false,
        };
        self.bytes += cost(key, &entry);
        if let Some(before) = self.entries.insert(Arc::clone(key), entry) {
            self.bytes -= cost(key, &before);
        } else {
            self.queue.push_back(Arc::clone(key));
        }
        self.evict();
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(key) = self.queue.pop_front()
        {
            match self.entries.get_mut(&key) {
                Some(entry) if entry.referenced => {
                    entry.referenced = false;
                    self.queue.push_back(key);
                }
                _ => {
                    if let Some(entry) = self.entries.remove(&key) {
                        self.bytes -= cost(&key, &entry);
                    }
                }
            }
        }
    }
}

fn cost(key: &[u8], entry: &Entry) -> usize {
    key.len() + entry.record.as_ref().map_or(0, |record| record.len()) + OVERHEAD_BYTES
}
