//! Replaces the state store with a copy that names no expired entry, while the node runs.

use std::sync::Arc;

use candor_ledger::internal::expiry::ExpiredSet;

use super::cached_store::CachedStore;
use super::copy::{PartialCopy, STEP_RECORDS};
use super::store::{Engine, StateStoreError};

/// A rewrite that is under way. Dropping it before its last step deletes the copy.
pub(crate) struct StoreRewrite<'a> {
    store: Arc<CachedStore>,
    engine: &'a dyn Engine,
    pub(super) step_records: usize,
    is_complete: bool,
}

impl<'a> StoreRewrite<'a> {
    /// The store must be flushed past the removals in `expired`. Only one rewrite may run at a time.
    pub(super) fn begin(
        store: Arc<CachedStore>,
        engine: &'a dyn Engine,
        expired: Arc<ExpiredSet>,
    ) -> Result<Self, StateStoreError> {
        let rewrite = Self {
            store,
            engine,
            step_records: STEP_RECORDS,
            is_complete: false,
        };
        let copy = PartialCopy::new(engine.begin_copy()?, expired);
        rewrite.store.set_copy(Some(copy));
        Ok(rewrite)
    }

    /// Copies some records, and returns whether more remain. The last step deletes the original.
    pub(crate) fn step(&mut self) -> Result<bool, StateStoreError> {
        if self.store.extend_copy(self.step_records)? {
            return Ok(true);
        }

        // Flushes go to the copy by now, so it cannot be given up without a rebuild.
        self.is_complete = true;
        let ended = self.engine.end_copy(self.is_complete);
        ended.map_err(|error| self.store.fail(error))?;
        Ok(false)
    }
}

impl Drop for StoreRewrite<'_> {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }

        self.store.set_copy(None);
        if let Err(error) = self.engine.end_copy(self.is_complete) {
            tracing::warn!(problem = %error, "cannot delete an incomplete copy of the state");
        }
    }
}
