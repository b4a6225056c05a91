//! Opens the state: loads the store if it matches the ledger, and otherwise replays the ledger.

use candor_ledger::entry::{Entry, EntryError};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{EvolveError, ViewError, evolve_all};

use super::check::PROGRESS_INTERVAL;
use super::store::unreadable;
use super::upgrade::upgrade;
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
    let (mut rebuild, origin) = match load_if_valid(engine, limits, ledger, marker.size) {
        Ok(state) => {
            let origin = StateOrigin::Loaded { size: state.size };
            let rebuild = Rebuild {
                state,
                ledger: ledger.clone(),
                durable: marker.size,
                until: marker.size,
            };
            (rebuild, origin)
        }
        Err(why) => {
            let why = why.0;
            // A new node has nothing to rebuild.
            if marker.size.0 > 0 {
                tracing::warn!(%why, entries = %marker.size, "rebuilding the state from the first entry");
            }
            let rebuild = Rebuild::start(engine, limits, ledger, marker.size, marker.size)?;
            (rebuild, StateOrigin::Rebuilt { why })
        }
    };

    while rebuild.step_blocking()? {}
    if matches!(origin, StateOrigin::Rebuilt { .. }) && marker.size.0 > 0 {
        // Flush now: if the node applied nothing more, the next start would repeat the rebuild.
        rebuild.flush()?;
    }
    Ok((rebuild.finish(), origin))
}

/// An incremental replay of the ledger into a state.
pub struct Rebuild<D: Disk> {
    state: LiveState,
    ledger: LedgerReader<D>,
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
    pub fn start(
        engine: &dyn Engine,
        limits: MemoryLimits,
        ledger: &LedgerReader<D>,
        durable: TreeSize,
        until: TreeSize,
    ) -> Result<Self, StateError> {
        engine.wipe()?;
        Ok(Self {
            state: LiveState::empty(engine.open()?, limits),
            ledger: ledger.clone(),
            durable,
            until,
        })
    }

    /// Replays a few megabytes of entries, and returns whether more remain.
    ///
    /// # Errors
    /// [`StateError`], after which the rebuild has failed.
    pub fn step(&mut self) -> Result<bool, StateError> {
        self.replay_page(&self.next_page()?)
    }

    /// Like [`Rebuild::step`], but waits for archived entries.
    pub(crate) async fn step_fetching(&mut self) -> Result<bool, StateError> {
        let range = Seq(self.state.size.0)..Seq(self.until.0);
        let lines = self.ledger.fetch_entries(range, REPLAY_BYTES).await?;
        self.replay_page(&lines)
    }

    /// Like [`Rebuild::step`], but blocks the thread for archived entries.
    fn step_blocking(&mut self) -> Result<bool, StateError> {
        self.replay_page(&self.ledger.blocking(|| self.next_page())?)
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
    pub fn finish(self) -> LiveState {
        self.state
    }

    fn replay<B: AsRef<[u8]>>(&mut self, lines: &[B]) -> Result<(), StateError> {
        let mut entries = Vec::with_capacity(lines.len());
        for (seq, line) in (self.state.size.0..).zip(lines) {
            let seq = Seq(seq);
            let entry =
                Entry::parse(line.as_ref()).map_err(|error| StateError::Entry { seq, error })?;
            entries.push((entry, line.as_ref()));
        }

        let borrowed = entries.iter().map(|(entry, line)| (entry, *line));
        let changes = evolve_all(&self.state, borrowed)?;

        let mut unindexed = UnindexedEntries::default();
        for (entry, line) in entries {
            unindexed.push(entry, line);
        }
        self.state.apply_entries(&changes, unindexed)?;

        if self.state.needs_flush() && self.state.size <= self.durable {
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

    let claim = upgrade(store.as_ref(), claim)?;
    LiveState::load(&store, claim, limits)
}
