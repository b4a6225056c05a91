//! Verifies the state store in the background, a few records at a time.

use std::sync::Arc;

use candor_ledger::rules::ViewError;
use parking_lot::Mutex;

use super::cached_store::{CachedStore, ScanProgress};

/// A scan of the store's records that runs concurrently with flushes.
///
/// It verifies each record's checksum, and at the end the digest of all records, which detects
/// missing and outdated ones. It needs no snapshot, which would keep the engine from freeing space:
/// each flush corrects the digest of the part that is already read.
pub(crate) struct StoreScan {
    store: Arc<CachedStore>,
    progress: Arc<Mutex<ScanProgress>>,
}

impl StoreScan {
    pub(super) fn new(store: Arc<CachedStore>) -> Self {
        let progress = store.start_scan();
        Self { store, progress }
    }

    /// Reads the next records and returns their length in bytes; `None` after the last. While a
    /// flush is being written, it reads nothing and returns 0.
    ///
    /// # Errors
    /// [`ViewError`] if a record is unreadable or damaged, or the digest differs. The state has
    /// then failed.
    pub(crate) fn step(&mut self) -> Result<Option<usize>, ViewError> {
        self.store.scan(&self.progress)
    }
}
