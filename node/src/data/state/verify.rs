//! Scrubs the state store in the background, a few records at a time.

use std::ops::Bound;
use std::sync::Arc;

use candor_ledger::rules::ViewError;

use super::cached_store::CachedStore;
use super::store::{CHECK_RECORDS, SharedBytes};

/// A scan of the store's records that runs concurrently with flushes.
///
/// It verifies each record's checksum. Only the digest check at startup detects missing records,
/// because a scan never sees a consistent snapshot of a changing store.
pub struct StoreScan {
    store: Arc<CachedStore>,
    after: Option<SharedBytes>,
}

impl StoreScan {
    pub(super) fn new(store: Arc<CachedStore>) -> Self {
        Self { store, after: None }
    }

    /// Reads the next records and returns their length in bytes; `None` after the last.
    ///
    /// # Errors
    /// [`ViewError`] if a record is unreadable or damaged. The state has then failed.
    pub fn step(&mut self) -> Result<Option<usize>, ViewError> {
        let after = self.after.as_deref();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let pairs = self.store.range(from, CHECK_RECORDS)?;
        let bytes = pairs
            .iter()
            .map(|(key, record)| key.len() + record.len())
            .sum();
        let last = pairs.into_iter().next_back();
        Ok(last.map(|(key, _)| {
            self.after = Some(key);
            bytes
        }))
    }
}
