//! The live state behind a lock: apply writes it, and the rest of the node reads it.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use candor_ledger::ids::TreeSize;
use candor_ledger::internal::ChangesExt as _;
use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::rules::{Changes, ViewError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::data::holds::{HoldError, HoldIndex, MovedCall, Protection};
use crate::data::state::{
    Engine, FlushBatch, LiveState, Rebuild, StateError, StateStoreError, StoreRewrite,
    UnindexedEntries,
};
use crate::data::store::LedgerReader;
use crate::env::Disk;

/// A handle to the node's single [`LiveState`]. Never hold a guard across an await.
#[derive(Clone)]
pub struct SharedState(Arc<SharedStateInner>);

struct SharedStateInner {
    /// Written by apply. The marker thread releases the changes that it has flushed.
    ///
    /// A standard lock, because [`SharedState::read`] returns its guard.
    state: RwLock<LiveState>,
    /// Locked before `state`, if both are needed.
    holds: Mutex<HoldIndex>,
    /// Batches that the durable ledger covers, and that wait to be written together with later ones.
    deferred_batches: Mutex<Vec<FlushBatch>>,
    /// Recreates the store after a failure.
    engine: Box<dyn Engine>,
    /// The ledger size of the newest durable marker reported so far.
    durable: AtomicU64,
    /// Set when the flushing thread has ended, because the node is stopping.
    ended: AtomicBool,
    /// Notified when a batch is flushed, or flushing has ended.
    flushed: Notify,
    /// See [`SharedState::lock_writes`].
    writes: Mutex<()>,
    /// See [`SharedState::lock_marks`].
    marks: tokio::sync::Mutex<()>,
    /// See [`SharedState::forgotten_expiries`].
    forgotten_expiries: AtomicUsize,
}

impl SharedState {
    /// Shares a state whose store `engine` created. The ledger must be durable up to the state's
    /// size.
    pub fn new(state: LiveState, engine: Box<dyn Engine>) -> Self {
        Self(Arc::new(SharedStateInner {
            engine,
            durable: AtomicU64::new(state.claim().size.0),
            state: RwLock::new(state),
            holds: Mutex::default(),
            deferred_batches: Mutex::default(),
            ended: AtomicBool::new(false),
            flushed: Notify::new(),
            writes: Mutex::default(),
            marks: tokio::sync::Mutex::default(),
            forgotten_expiries: AtomicUsize::new(0),
        }))
    }

    /// Returns the state as of the last applied command.
    pub fn read(&self) -> RwLockReadGuard<'_, LiveState> {
        self.0.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies changes atomically, and adds nothing to the secondary indexes.
    pub fn apply(&self, changes: &Changes) -> Result<(), ViewError> {
        self.apply_entries(changes, UnindexedEntries::default())
    }

    /// Applies a command's changes and queues its entries for the indexes: all of them, or on error
    /// none. Only apply calls this.
    pub(crate) fn apply_entries(
        &self,
        changes: &Changes,
        entries: UnindexedEntries,
    ) -> Result<(), ViewError> {
        let calls: Vec<_> = entries.iter().filter_map(MovedCall::of).collect();
        self.write().apply_entries(changes, entries)?;

        let mut holds = self.0.holds.lock();
        for fact in changes.hold_facts() {
            holds.observe(fact);
        }
        for call in calls {
            holds.observe_call(call);
        }
        for positions in changes.expired() {
            holds.forget(positions);
        }
        Ok(())
    }

    /// Apply holds this lock from storing a command's values until the state has its entries.
    pub(crate) fn lock_writes(&self) -> MutexGuard<'_, ()> {
        self.0.writes.lock()
    }

    /// A task holds this lock from marking values until it has swept them, because all tasks share
    /// one set of marks.
    pub(crate) async fn lock_marks(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.marks.lock().await
    }

    /// Returns how many of the ledger's expiries, from the first on, have left no trace in the
    /// state's files or among the outputs.
    pub(crate) fn forgotten_expiries(&self) -> usize {
        self.0.forgotten_expiries.load(Ordering::Acquire)
    }

    pub(crate) fn set_forgotten_expiries(&self, count: usize) {
        self.0.forgotten_expiries.store(count, Ordering::Release);
    }

    /// Begins to replace the store with a copy that names none of these entries.
    pub(crate) fn rewrite_store(
        &self,
        expired: Arc<ExpiredSet>,
    ) -> Result<StoreRewrite<'_>, StateStoreError> {
        let begin = self.read().prepare_rewrite(self.0.engine.as_ref(), expired);
        begin()
    }

    /// Returns whether a value is under a legal hold. Do not call it while holding a guard.
    pub(crate) fn protection<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        tenant: &str,
        digest: &[u8; 32],
    ) -> Result<Protection, HoldError> {
        let mut holds = self.0.holds.lock();
        holds.lookup(&self.read(), ledger, tenant, digest)
    }

    /// Returns a tenant's values under a legal hold, once [`Self::protection`] has loaded them.
    pub(crate) fn protected(&self, tenant: &str) -> Vec<[u8; 32]> {
        Vec::from_iter(self.0.holds.lock().protected(tenant))
    }

    /// Takes the changes since the last batch, for the marker thread to flush.
    pub fn take_batch(&self) -> FlushBatch {
        self.write().take_batch()
    }

    /// Rebuilds the state from the first `until` ledger entries and replaces the current one, whose
    /// store is deleted immediately.
    ///
    /// # Errors
    /// [`StateError`] if the ledger cannot be replayed or a new store cannot be created.
    pub(crate) async fn rebuild<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        until: TreeSize,
    ) -> Result<(), StateError> {
        let limits = self.read().limits();
        let durable = TreeSize(self.0.durable.load(Ordering::Acquire));
        let engine = self.0.engine.as_ref();

        let mut rebuild = Rebuild::start(engine, limits, ledger, durable, until)?;
        while rebuild.step_fetching().await? {
            tokio::task::yield_now().await;
        }

        self.replace(rebuild.finish());
        Ok(())
    }

    /// Replaces the state. Batches of the old state are no longer flushed.
    pub(crate) fn replace(&self, state: LiveState) {
        // The old state is dropped after the lock is released.
        let old = std::mem::replace(&mut *self.write(), state);
        drop(old);

        *self.0.holds.lock() = HoldIndex::default();
        self.0.flushed.notify_waiters();
    }

    /// Waits until the write buffer has space again, or can no longer be flushed.
    pub(crate) async fn wait_for_space(&self) {
        loop {
            // Created before the check, so that a flush in between is not missed.
            let flushed = self.0.flushed.notified();
            {
                let state = self.read();
                let ended = self.0.ended.load(Ordering::Acquire);
                if !state.is_full() || state.failed().is_some() || ended {
                    return;
                }
            }
            flushed.await;
        }
    }

    /// Writes the deferred batches, records that nothing more will be flushed, and wakes all waiters.
    pub(crate) fn end_flushing(&self) {
        let durable = TreeSize(self.0.durable.load(Ordering::Acquire));
        let written = self.write_batches(&self.take_deferred(), durable);
        if let Err(error) = written.and_then(|()| self.read().prepare_to_close()) {
            tracing::warn!(problem = %error, "the state was not stored; the next start replays the ledger");
        }

        self.0.ended.store(true, Ordering::Release);
        self.0.flushed.notify_waiters();
    }

    /// Flushes a batch to the store. Flush batches in order, each once the ledger is durable up to
    /// it.
    ///
    /// # Errors
    /// [`StateStoreError`], after which this state is unreadable and must be rebuilt.
    pub fn flush(&self, batch: &FlushBatch, durable: TreeSize) -> Result<(), StateStoreError> {
        self.write_batches(&self.take_deferred(), durable)?;
        self.write_batches(std::slice::from_ref(batch), durable)
    }

    /// Like [`SharedState::flush`] for the batches of one marker, but at a high write rate it holds
    /// them back for a larger write.
    pub(crate) fn flush_or_hold(
        &self,
        batches: Vec<FlushBatch>,
        durable: TreeSize,
    ) -> Result<(), StateStoreError> {
        self.0.durable.fetch_max(durable.0, Ordering::AcqRel);

        let mut deferred = self.take_deferred();
        let first_new = deferred.len();
        deferred.extend(batches);
        if self.read().can_hold_more() && FlushBatch::should_wait(&deferred, first_new) {
            if let Some(newest) = deferred.last() {
                newest.derive_index_keys();
            }
            *self.0.deferred_batches.lock() = deferred;
            return Ok(());
        }
        self.write_batches(&deferred, durable)
    }

    /// Writes batches without holding a lock, and then releases their keys from the write buffer.
    fn write_batches(
        &self,
        batches: &[FlushBatch],
        durable: TreeSize,
    ) -> Result<(), StateStoreError> {
        self.0.durable.fetch_max(durable.0, Ordering::AcqRel);

        // The state may be replaced at any time, which makes its batches irrelevant.
        let replaced = batches.iter().take_while(|batch| !self.read().owns(batch));
        let batches = batches.get(replaced.count()..).unwrap_or_default();
        let Some(last) = batches.last() else {
            return Ok(());
        };

        let written = FlushBatch::write_all(batches, durable);
        if !self.read().owns(last) {
            return Ok(());
        }

        let released = if written.is_ok() {
            self.write().release(last)
        } else {
            None
        };
        self.0.flushed.notify_waiters();
        // Freeing the old buffer takes long, so the waiters go first.
        drop(released);
        written
    }

    fn take_deferred(&self) -> Vec<FlushBatch> {
        std::mem::take(&mut self.0.deferred_batches.lock())
    }

    fn write(&self) -> RwLockWriteGuard<'_, LiveState> {
        self.0.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}
