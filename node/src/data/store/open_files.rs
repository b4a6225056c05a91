//! A bounded cache of open files, because a ledger has more files than a process may open.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use super::locks::locked;

/// A least-recently-used cache of open files.
pub(super) struct OpenFiles<K, F> {
    capacity: usize,
    open: Mutex<Open<K, F>>,
}

struct Open<K, F> {
    /// Each file with the tick of its last use.
    files: BTreeMap<K, (u64, Arc<F>)>,
    tick: u64,
}

impl<K: Ord + Clone, F> OpenFiles<K, F> {
    /// Creates a cache of `capacity` files. An evicted file stays open while a reader uses it.
    pub(super) fn new(capacity: usize) -> Self {
        let open = Mutex::new(Open {
            files: BTreeMap::new(),
            tick: 0,
        });
        Self { capacity, open }
    }

    /// Returns the file for `key`, calling `open` if it is not cached.
    pub(super) fn file(&self, key: K, open: impl FnOnce() -> io::Result<F>) -> io::Result<Arc<F>> {
        if let Some(file) = locked(&self.open).used(&key) {
            return Ok(file);
        }
        // Open outside the lock. If two readers race, one handle is dropped.
        let file = Arc::new(open()?);
        locked(&self.open).insert(self.capacity, key, &file);
        Ok(file)
    }

    /// Closes a file once no reader uses it.
    pub(super) fn close(&self, key: &K) {
        locked(&self.open).files.remove(key);
    }
}

impl<K: Ord + Clone, F> Open<K, F> {
    fn used(&mut self, key: &K) -> Option<Arc<F>> {
        self.tick += 1;
        let (used, file) = self.files.get_mut(key)?;
        *used = self.tick;
        Some(Arc::clone(file))
    }

    fn insert(&mut self, capacity: usize, key: K, file: &Arc<F>) {
        if self.files.len() >= capacity {
            let oldest = self.files.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.files.remove(&oldest);
            }
        }
        self.files.insert(key, (self.tick, Arc::clone(file)));
    }
}
