//! Opens the state: loads the store if it matches the ledger, and otherwise replays the ledger.

use candor_ledger::entry::{Entry, EntryError};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::Stub;
use candor_ledger::internal::{Overlay, evolve_stub, evolve_with};
use candor_ledger::rules::{EvolveError, ViewError};

use super::check::PROGRESS_INTERVAL;
use super::replay::ReplayedExpiries;
use super::store::unreadable;

use super::{Engine, FlushBatch, LiveState, MemoryLimits, StateStoreError, UnindexedEntries};
use crate::data::store::{LedgerReader, Marker, StoreError};
use crate::env::Disk;

/// The bytes of entries read per replay step.
const REPLAY_BYTES: u64 = 4 * 1024 * 1024;
/// The number of entries whose changes are applied together.
const REPLAY_BATCH_ENTRIES: usize = 1_000;

/// An error opening or rebuilding the state.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// An entry breaks the rules, or follows a rules version that this program does not support.
    #[error(transparent)]
    Fold(#[from] EvolveError),
    /// An entry cannot be parsed.
    #[error("invalid ledger entry `{seq}`: {error}")]
    Entry {
        /// The entry's sequence number.
        seq: Seq,
        /// The parse error.
        error: EntryError,
    },
    /// The ledger could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store could not be deleted, created or written.
    #[error(transparent)]
    Keep(#[from] StateStoreError),
    /// The store could not be read during the replay.
    #[error(transparent)]
    View(#[from] ViewError),
}

/// The source of the state at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateOrigin {
    /// Loaded from the store at this size, with later entries replayed on top.
    Loaded {
        /// The ledger size at the store's last flush.
        size: TreeSize,
    },
    /// Rebuilt from the first entry.
    Rebuilt {
        /// The reason why the store was rejected.
        why: String,
    },
}

/// Returns the state of a newly opened ledger, at the size of its marker.
///
/// Cost: replays the entries that the store lacks, which are all if it is rejected. Only a small
/// store, or one that is not atomic, is read completely. Memory stays within the limits.
///
/// # Errors
/// [`StateError`] if the ledger cannot be replayed, regardless of the store's contents, or if a new
/// store cannot be created.
pub fn open<D: Disk>(
    engine: &dyn Engine,
    limits: MemoryLimits,
    ledger: &LedgerReader<D>,
    marker: &Marker,
) -> Result<(LiveState, StateOrigin), StateError> {
    let why = match load_if_valid(engine, limits, ledger, marker.size) {
        Ok(state) => {
            let size = state.size;
            let mut rebuild = Rebuild::resume(state, ledger, marker.size, marker.size);
            match rebuild.run_blocking() {
                Ok(()) => return Ok((rebuild.finish(), StateOrigin::Loaded { size })),
                // The store has a part of an expiry, and the rest is no longer as it was then.
                Err(StateError::Fold(error)) if rebuild.expiries.is_any() => {
                    format!("entries have expired since it was saved: {error}")
                }
                Err(error) => return Err(error),
            }
        }
        Err(why) => why.0,
    };

    // A new node has nothing to rebuild.
    if marker.size.0 > 0 {
        tracing::warn!(%why, entries = %marker.size, "rebuilding the state from the first entry");
    }
    let mut rebuild = Rebuild::start(engine, limits, ledger, marker.size, marker.size)?;
    rebuild.run_blocking()?;
    if marker.size.0 > 0 {
        // Flush now: if the node applied nothing more, the next start would repeat the rebuild.
        rebuild.flush()?;
    }
    Ok((rebuild.finish(), StateOrigin::Rebuilt { why }))
}

/// An incremental replay of the ledger into a state.
pub(crate) struct Rebuild<D: Disk> {
    state: LiveState,
    ledger: LedgerReader<D>,
    expiries: ReplayedExpiries,
    /// Nothing beyond this size is flushed.
    durable: TreeSize,
    until: TreeSize,
}

impl<D: Disk> Rebuild<D> {
    /// Deletes the store and starts a replay from the first entry up to size `until`. The ledger is
    /// durable up to `durable`.
    ///
    /// # Errors
    /// [`StateError`] if the store cannot be deleted or recreated.
    pub(crate) fn start(
        engine: &dyn Engine,
        limits: MemoryLimits,
        ledger: &LedgerReader<D>,
        durable: TreeSize,
        until: TreeSize,
    ) -> Result<Self, StateError> {
        engine.wipe()?;
        let state = LiveState::empty(engine.open()?, limits);
        Ok(Self::resume(state, ledger, durable, until))
    }

    fn resume(
        state: LiveState,
        ledger: &LedgerReader<D>,
        durable: TreeSize,
        until: TreeSize,
    ) -> Self {
        Self {
            expiries: ReplayedExpiries::new(ledger, state.size, durable.min(until)),
            state,
            ledger: ledger.clone(),
            durable,
            until,
        }
    }

    /// Replays a few megabytes of entries, and returns whether more remain. It waits for archived ones.
    pub(crate) async fn step_fetching(&mut self) -> Result<bool, StateError> {
        let range = Seq(self.state.size.0)..Seq(self.until.0);
        let lines = self.ledger.fetch_entries(range, REPLAY_BYTES).await?;
        self.replay_page(&lines)
    }

    /// Takes all steps, and blocks the thread for archived entries.
    fn run_blocking(&mut self) -> Result<(), StateError> {
        while self.replay_page(&self.ledger.blocking(|| self.next_page())?)? {}
        Ok(())
    }

    fn next_page(&self) -> Result<Vec<Vec<u8>>, StoreError> {
        let range = Seq(self.state.size.0)..Seq(self.until.0);
        self.ledger.entries(range, REPLAY_BYTES)
    }

    /// Replays entries, and returns whether more remain.
    fn replay_page(&mut self, lines: &[Vec<u8>]) -> Result<bool, StateError> {
        let size_before = self.state.size.0;
        for lines in lines.chunks(REPLAY_BATCH_ENTRIES) {
            self.replay(lines)?;
        }

        let size = self.state.size;
        if size_before / PROGRESS_INTERVAL != size.0 / PROGRESS_INTERVAL {
            tracing::info!(%size, until = %self.until, "replaying the ledger");
        }
        Ok(size < self.until)
    }

    /// Returns the state. Call it once no steps remain.
    pub(crate) fn finish(self) -> LiveState {
        self.state
    }

    fn replay<B: AsRef<[u8]>>(&mut self, lines: &[B]) -> Result<(), StateError> {
        let mut view = Overlay::new(&self.state);
        let mut unindexed = UnindexedEntries::default();
        for (seq, line) in (self.state.size.0..).zip(lines) {
            let seq = Seq(seq);
            let line = line.as_ref();
            if let Some(stub) = Stub::parse(line) {
                view.apply(evolve_stub(&view, &stub)?);
                continue;
            }

            let entry = Entry::parse(line).map_err(|error| StateError::Entry { seq, error })?;
            if let Some(stub) = self.expiries.stub_of(&entry, line) {
                view.apply(evolve_stub(&view, &stub)?);
            } else {
                let context = self.expiries.context(&self.ledger, &entry)?;
                view.apply(evolve_with(&view, &entry, line, &context)?);
                unindexed.push(entry, line);
            }
        }

        let changes = view.into_changes();
        self.state.apply_entries(&changes, unindexed)?;

        let is_due = self.state.needs_flush() || self.state.has_removal;
        if is_due && self.state.size <= self.durable {
            self.flush()?;
        }
        Ok(())
    }

    /// Flushes the changes replayed since the last flush.
    fn flush(&mut self) -> Result<(), StateStoreError> {
        let batch = self.state.take_batch();
        FlushBatch::write_all(std::slice::from_ref(&batch), self.durable)?;
        self.state.release(&batch);
        Ok(())
    }
}

/// Accepts the store only if its claim matches the ledger.
fn load_if_valid<D: Disk>(
    engine: &dyn Engine,
    limits: MemoryLimits,
    ledger: &LedgerReader<D>,
    durable: TreeSize,
) -> Result<LiveState, StateStoreError> {
    let refused = |problem: String| Err(StateStoreError(problem));
    let store = engine.open()?;
    let Some(claim) = store.claim()? else {
        return refused("no saved state".to_owned());
    };
    if claim.size > durable {
        return refused(format!(
            "size `{}` is ahead of the marker at `{durable}`",
            claim.size
        ));
    }

    let head = ledger
        .blocking(|| ledger.head_at(claim.size))
        .map_err(unreadable)?;
    if claim.head != head {
        let size = claim.size;
        let stored = claim.head;
        return refused(format!(
            "the chain head at size `{size}` is `{stored}`, but the ledger has `{head}`"
        ));
    }

    LiveState::load(&store, claim, limits)
}
