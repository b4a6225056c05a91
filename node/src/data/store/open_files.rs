//! A bounded cache of open files, because a ledger has more files than a process may open.

use std::hash::Hash;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::data::cache::Cache;

/// A least-recently-used cache of open files.
pub(super) struct OpenFiles<K, F>(Mutex<Cache<K, Arc<F>>>);

impl<K: Eq + Hash, F> OpenFiles<K, F> {
    /// Creates a cache of `capacity` files. An evicted file stays open while a reader uses it.
    pub(super) fn new(capacity: usize) -> Self {
        Self(Mutex::new(Cache::new(capacity)))
    }

    /// Returns the file for `key`, calling `open` if it is not cached.
    pub(super) fn file(&self, key: K, open: impl FnOnce() -> io::Result<F>) -> io::Result<Arc<F>> {
        if let Some(file) = self.0.lock().get(&key) {
            return Ok(file);
        }

        // Open outside the lock. If two readers race, one handle is dropped.
        let file = Arc::new(open()?);
        self.0.lock().insert(key, Arc::clone(&file), 1);
        Ok(file)
    }

    /// Closes a file once no reader uses it.
    pub(super) fn close(&self, key: &K) {
        self.0.lock().remove(key);
    }
}
