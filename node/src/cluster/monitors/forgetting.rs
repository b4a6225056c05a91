//! Removes the traces of expired entries from the outputs and from the state's files. Only then may
//! the ledger's files give up the lines, which name the outputs.
//!
//! A round copies the whole state, so it serves all removals that have been applied by then.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::internal::expiry::ExpiredSet;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::orphans;
use crate::cluster::bookmark::Bookmark;
use crate::cluster::members::Cluster;
use crate::data::state::{StateStoreError, stored_bytes};
use crate::data::storage::StorageHealth;
use crate::data::store::Repairer;
use crate::env::{Disk, Env};
use crate::error::ApiError;

/// The file with the position of the last declaration whose entries are forgotten.
const BOOKMARK: &str = "expiry-position";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A round begins once no removal has come for this long, or after so many of these periods.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const QUIET_PERIODS_MAX: u32 = 30;
/// Rounds take at most one part in so many of the time, however large the state is.
const TIME_SHARE: u32 = 20;
/// They may take the share of this much time in advance, so that a few short ones need no pause.
const ADVANCE: Duration = Duration::from_mins(20);
/// The least pause after a round that failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The background task that forgets expired entries.
pub(crate) struct Forgetting<E: Env> {
    pub(crate) cluster: Arc<Cluster<E>>,
    pub(crate) repairer: Repairer<E::Disk>,
    pub(crate) storage: watch::Receiver<StorageHealth>,
    /// The free space below which the node accepts no writes.
    pub(crate) reserve_bytes: u64,
}

/// Keeps rounds to their share of the time.
struct TimeBudget {
    /// The end of the time whose share they have taken.
    spent_until: Instant,
}

impl TimeBudget {
    /// Counts a round, and returns the pause after it.
    fn spend(&mut self, started: Instant, ended: Instant) -> Duration {
        let elapsed = ended.saturating_duration_since(started);
        self.spent_until = self.spent_until.max(started) + elapsed * TIME_SHARE;
        self.spent_until.saturating_duration_since(ended + ADVANCE)
    }
}

#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error("cannot delete their outputs: {0}")]
    Outputs(#[from] ApiError),
    #[error(transparent)]
    State(#[from] StateStoreError),
    #[error("the disk has no room for a copy of the state, or has stalled")]
    Storage,
    #[error(
        "a copy of the state needs {needed} free bytes with the reserve, but the disk has {free}"
    )]
    NoRoom { needed: u64, free: u64 },
    #[error("cannot measure the state or the free space: {0}")]
    Measure(std::io::Error),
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

        let mut budget = TimeBudget {
            spent_until: env.monotonic(),
        };
        loop {
            while self.removals() <= forgotten {
                sleep(POLL_INTERVAL).await;
            }
            self.wait_for_quiet().await;
            let expired = self.wait_for_flush().await;

            let started = env.monotonic();
            let round = self.round(&bookmark, expired, forgotten).await;
            let pause = budget.spend(started, env.monotonic());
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

    /// Returns what has expired so far, once the store has the removals.
    async fn wait_for_flush(&self) -> Arc<ExpiredSet> {
        let ledger = &self.cluster.ledger;
        let expired = ledger.reader.expired();
        if let Some(&(_, removal)) = ledger.reader.unreleased_expiries().last() {
            while !self.flushed_size().covers(removal) {
                sleep(POLL_INTERVAL).await;
            }
        }
        expired
    }

    /// Forgets the expiries after the first `forgotten`, and returns the number of all.
    async fn round(
        &self,
        bookmark: &Bookmark,
        expired: Arc<ExpiredSet>,
        forgotten: usize,
    ) -> Result<usize, RoundError> {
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
        require_room(self.cluster.env.disk(), self.reserve_bytes)?;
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

/// A copy that reached the reserve would stop the node's writes, at each attempt.
fn require_room<D: Disk>(disk: &D, reserve_bytes: u64) -> Result<(), RoundError> {
    let stored = stored_bytes(disk).map_err(RoundError::Measure)?;
    let needed = stored.saturating_add(reserve_bytes);
    let free = disk.free_bytes().map_err(RoundError::Measure)?;
    if free < needed {
        return Err(RoundError::NoRoom { needed, free });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::env::MODE_PUBLIC;
    use crate::env::sim::SimDisk;

    #[test]
    fn a_copy_begins_only_if_it_leaves_the_reserve_free() {
        let disk = SimDisk::new();
        disk.limit_space(Some(100));
        require_room(&disk, 100).unwrap();

        disk.limit_space(None);
        disk.create_dir_all("state/fjall.1/tables").unwrap();
        disk.write_durable("state/fjall.1/tables/1", &[1; 50], MODE_PUBLIC)
            .unwrap();
        for (free, has_room) in [(149, false), (150, true)] {
            disk.limit_space(Some(free));
            assert_eq!(require_room(&disk, 100).is_ok(), has_room, "{free}");
        }
    }

    #[test]
    fn rounds_take_a_twentieth_of_the_time_after_their_first_minute() {
        let mut now = Instant::now();
        let mut budget = TimeBudget { spent_until: now };
        let mut pauses = Vec::new();
        for minutes in [1, 30, 30] {
            let ended = now + Duration::from_mins(minutes);
            let pause = budget.spend(now, ended);
            pauses.push(pause.as_secs() / 60);
            now = ended + pause;
        }
        assert_eq!(pauses, [0, 569, 570]);
    }
}
