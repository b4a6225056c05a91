//! Removes the traces of expired entries from the outputs and from the state's files. Only then may
//! the ledger's files give up the lines, which name the outputs.
//!
//! A round copies the whole state, so it serves all removals that have been applied by then.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::expiry::ExpiredSet;
use candor_ledger::ids::TreeSize;
use tokio::sync::watch;
use tokio::time::sleep;

use super::orphans;
use crate::cluster::bookmark::Bookmark;
use crate::cluster::members::Cluster;
use crate::data::state::StateStoreError;
use crate::data::storage::StorageHealth;
use crate::data::store::Repairer;
use crate::env::Env;
use crate::error::ApiError;

/// The file with the position of the last declaration whose entries are forgotten.
const BOOKMARK: &str = "expiry-position";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A round begins once no removal has come for this long, or after so many of these periods.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const QUIET_PERIODS_MAX: u32 = 30;
/// The pause after a round, as a multiple of its duration, and its limit.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// The least pause after a round that failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The background task that forgets expired entries.
pub(crate) struct Forgetting<E: Env> {
    pub(crate) cluster: Arc<Cluster<E>>,
    pub(crate) repairer: Repairer<E::Disk>,
    pub(crate) storage: watch::Receiver<StorageHealth>,
}

#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error("cannot delete their outputs: {0}")]
    Outputs(#[from] ApiError),
    #[error(transparent)]
    State(#[from] StateStoreError),
    #[error("the disk has no room for a copy of the state, or has stalled")]
    Storage,
    #[error("cannot write `{BOOKMARK}`: {0}")]
    Bookmark(#[from] std::io::Error),
}

impl<E: Env> Forgetting<E> {
    /// Runs forever, on a lane. Cancel-safe.
    pub(crate) async fn run(self) {
        let env = &self.cluster.env;
        let bookmark = Bookmark::new(BOOKMARK, 0, env.monotonic());
        let mut forgotten = self.load(&bookmark);
        self.release(forgotten);

        loop {
            while self.removals() <= forgotten {
                sleep(POLL_INTERVAL).await;
            }
            self.wait_for_quiet().await;

            let started = env.monotonic();
            let round = self.round(&bookmark, forgotten).await;
            let elapsed = env.monotonic().saturating_duration_since(started);
            let pause = elapsed.saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX);
            match round {
                Ok(count) => {
                    forgotten = count;
                    self.release(forgotten);
                    sleep(pause).await;
                }
                Err(error) => {
                    tracing::error!(problem = %error, "cannot forget expired entries yet");
                    sleep(pause.max(RETRY_DELAY)).await;
                }
            }
        }
    }

    /// Returns the number of expiries that earlier processes have forgotten.
    fn load(&self, bookmark: &Bookmark) -> usize {
        let reader = &self.cluster.ledger.reader;
        let saved = bookmark.load(self.cluster.env.disk(), reader.size());
        let expired = reader.expired();
        let mut declarations = expired.declarations().iter();
        let last = declarations.position(|declaration| Some(TreeSize(declaration.0)) == saved);
        last.map_or(0, |index| index + 1)
    }

    fn removals(&self) -> usize {
        self.cluster.ledger.reader.expired().declarations().len()
    }

    async fn wait_for_quiet(&self) {
        for _ in 0..QUIET_PERIODS_MAX {
            let before = self.removals();
            sleep(QUIET_PERIOD).await;
            if self.removals() == before {
                return;
            }
        }
    }

    /// Forgets the expiries after the first `forgotten`, and returns the number of all.
    async fn round(&self, bookmark: &Bookmark, forgotten: usize) -> Result<usize, RoundError> {
        let ledger = &self.cluster.ledger;
        let expired = ledger.reader.expired();
        if let Some(&(_, removal)) = ledger.reader.unreleased_expiries().last() {
            while !self.flushed_size().covers(removal) {
                sleep(POLL_INTERVAL).await;
            }
        }

        let declarations = expired.declarations();
        let new = declarations.get(forgotten..).unwrap_or_default();
        let outputs = orphans::delete(&self.cluster, &self.repairer, &expired, new).await?;
        self.rewrite_state(Arc::clone(&expired)).await?;

        if let Some(last) = declarations.last() {
            bookmark.save(self.cluster.env.disk(), TreeSize(last.0))?;
        }
        tracing::info!(expiries = new.len(), outputs, "forgot expired entries");
        Ok(declarations.len())
    }

    fn flushed_size(&self) -> TreeSize {
        self.cluster.ledger.state.read().flushed_size()
    }

    async fn rewrite_state(&self, expired: Arc<ExpiredSet>) -> Result<(), RoundError> {
        let mut rewrite = self.cluster.ledger.state.rewrite_store(expired)?;
        loop {
            // The copy must not take the space that the ledger needs.
            if !self.storage.borrow().accepts_writes() {
                return Err(RoundError::Storage);
            }
            if !rewrite.step()? {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Lets the ledger's files give up the lines of the first `forgotten` expiries.
    fn release(&self, forgotten: usize) {
        let ledger = &self.cluster.ledger;
        ledger.state.set_forgotten_expiries(forgotten);

        let expired = ledger.reader.expired();
        let done = expired.declarations().get(..forgotten).unwrap_or_default();
        let unreleased = ledger.reader.unreleased_expiries().into_iter();
        let releasable = unreleased.take_while(|(declaration, _)| done.contains(declaration));
        if let Some((_, removal)) = releasable.last() {
            ledger.reader.release_expiries(TreeSize(removal.0 + 1));
        }
    }
}
