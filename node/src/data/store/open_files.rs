//! A bounded cache of open files, because a ledger has more files than a process may open.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

/// A least-recently-used cache of open files.
pub(super) struct OpenFiles<K, F> {
    capacity: usize,
    open: Mutex<LruFiles<K, F>>,
}

struct LruFiles<K, F> {
    /// Each file with the tick of its last use.
    files: BTreeMap<K, (u64, Arc<F>)>,
    tick: u64,
}

impl<K: Ord + Clone, F> OpenFiles<K, F> {
    /// Creates a cache of `capacity` files. An evicted file stays open while a reader uses it.
    pub(super) fn new(capacity: usize) -> Self {
        let open = Mutex::new(LruFiles {
            files: BTreeMap::new(),
            tick: 0,
        });
        Self { capacity, open }
    }

    /// Returns the file for `key`, calling `open` if it is not cached.
    pub(super) fn file(&self, key: K, open: impl FnOnce() -> io::Result<F>) -> io::Result<Arc<F>> {
        if let Some(file) = self.open.lock().touch(&key) {
            return Ok(file);
        }

        // Open outside the lock. If two readers race, one handle is dropped.
        let file = Arc::new(open()?);
        self.open.lock().insert(self.capacity, key, &file);
        Ok(file)
    }

    /// Closes a file once no reader uses it.
    pub(super) fn close(&self, key: &K) {
        self.open.lock().files.remove(key);
    }
}

impl<K: Ord + Clone, F> LruFiles<K, F> {
    /// Returns a cached file, and marks it as recently used.
    fn touch(&mut self, key: &K) -> Option<Arc<F>> {
        self.tick += 1;
        let (last_used, file) = self.files.get_mut(key)?;
        *last_used = self.tick;
        Some(Arc::clone(file))
    }

    fn insert(&mut self, capacity: usize, key: K, file: &Arc<F>) {
        if self.files.len() >= capacity {
            let oldest = self
                .files
                .iter()
                .min_by_key(|(_, (last_used, _))| *last_used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.files.remove(&oldest);
            }
        }
        self.files.insert(key, (self.tick, Arc::clone(file)));
    }
}
