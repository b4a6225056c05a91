//! Follows the ledger, for programs that derive data from it.
//!
//! A program remembers how many entries it has passed. In each round it gets a checkpoint that
//! covers them with [`Follower::latest`], reads what is new with [`Follower::pages`], and lets a
//! [`Poller`] time the next round. The client accepts only checkpoints that extend one another, so
//! stored data needs [`Follower::is_prefix`] only once after a start.
//!
//! Only the first round makes the cluster seal its newest entries. Later ones take the checkpoints as
//! they come, by default at most eight seconds after an entry.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::Frontier;
use candor_macros::compiled_once;
use candor_runtime::{Backoff, locked};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::config::ConfigError;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::range::RangeReader;

/// An idle ledger seals every minute by default. A node whose checkpoint is older than this may be
/// cut off from the others.
const STALE_AFTER_MS: u64 = 120_000;

/// A node gets five seconds to catch up with the follower.
const LAG_PAUSE: Duration = Duration::from_millis(100);
const LAG_ATTEMPTS: u32 = 50;

/// How long a person counts as present after looking at a follower's data.
const ATTENTION: Duration = Duration::from_mins(1);

/// Reads the ledger from where a program has stopped.
pub struct Follower {
    client: Client,
    /// When all nodes were last asked for a recent checkpoint.
    last_probe: Mutex<Option<Instant>>,
    /// Whether a node has confirmed that the token is not limited to a period.
    is_unlimited: AtomicBool,
    /// Whether a round has got a checkpoint.
    has_started: AtomicBool,
    /// When a person last looked at the derived data.
    last_look: Mutex<Option<Instant>>,
}

/// The ledger does not continue what a follower has read: it was restored or rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diverged {
    /// The number of entries that the ledger has sealed.
    pub sealed: TreeSize,
}

/// Times the rounds of a follower: an interval after a success, and backoff after a failure.
#[derive(Debug)]
pub struct Poller {
    interval: Duration,
    backoff: Backoff,
    is_failing: bool,
}

impl Follower {
    /// Creates a follower. It sends no request yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            last_probe: Mutex::new(None),
            is_unlimited: AtomicBool::new(false),
            has_started: AtomicBool::new(false),
            last_look: Mutex::new(None),
        }
    }

    /// Notes that a person looks at the derived data. For a while, each round then makes the cluster
    /// seal its newest entries. Returns whether the rounds before did so too.
    pub(crate) fn keep_fresh(&self) -> bool {
        let was_watched = self.is_watched();
        *locked(&self.last_look) = Some(Instant::now());
        was_watched
    }

    fn is_watched(&self) -> bool {
        locked(&self.last_look).is_some_and(|time| time.elapsed() < ATTENTION)
    }

    /// Refuses a token with a period. The entries outside it would pass for those of other tenants,
    /// so the derived data would have gaps that nobody notices.
    #[compiled_once]
    async fn require_all_periods(&self) -> Result<(), Error> {
        if self.is_unlimited.load(Ordering::Relaxed) {
            return Ok(());
        }

        let caller = self.client.whoami().await?;
        if caller.period.is_some() {
            let problem = "is limited to a period of records, so it cannot follow the ledger";
            return Err(ConfigError::setting("token", problem).into());
        }
        self.is_unlimited.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the latest checkpoint, unless the ledger has fewer than `passed` entries. `warn`
    /// gets a message if no node has a recent one.
    ///
    /// # Errors
    /// [`Error::Stale`] if only the responding node lacks entries. See [`Error`] for the rest.
    pub async fn latest(
        &self,
        passed: TreeSize,
        warn: impl FnOnce(String),
    ) -> Result<Result<Arc<VerifiedCheckpoint>, Diverged>, Error> {
        let mut latest = self.recent(warn).await?;
        self.require_all_periods().await?;

        for _ in 0..LAG_ATTEMPTS {
            if latest.size() >= passed {
                break;
            }
            sleep(LAG_PAUSE).await;
            latest = self.client.checkpoint(None).await?;
        }

        let sealed = latest.size();
        if passed <= sealed {
            return Ok(Ok(latest));
        }

        // A node that merely lags forwards this request to the leader.
        match self.client.consistency_path(sealed, passed).await {
            Err(Error::Rejected { field: Some(_), .. }) => Ok(Err(Diverged { sealed })),
            Err(error) => Err(error),
            Ok(_) => Err(Error::Stale {
                seen: sealed,
                problem: format!("{passed} entries are known"),
            }),
        }
    }

    /// Checks whether the checkpoint's first entries are those of `tree`.
    ///
    /// # Errors
    /// See [`RangeReader::page`].
    #[compiled_once]
    pub async fn is_prefix(
        &self,
        tree: &Frontier,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<bool, Error> {
        let next = Seq(tree.size().0);
        if !checkpoint.size().covers(next) {
            return Ok(tree.root() == checkpoint.checkpoint().root);
        }

        // The proof of a range includes the verified frontier of the tree before it.
        let mut range = self.pages(next, 1, checkpoint);
        range.page().await?;
        Ok(range.frontier() == tree.nodes())
    }

    /// Returns a reader of the checkpoint's entries from `first` on, up to `count_max` of them.
    /// There may be none.
    pub fn pages(
        &self,
        first: Seq,
        count_max: u64,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> RangeReader<'_> {
        let end = TreeSize(first.0.saturating_add(count_max)).min(checkpoint.size());
        self.client.range_until(first, end, Arc::clone(checkpoint))
    }

    /// Checks whether a later round may succeed. A failed verification must not be retried.
    pub fn is_transient(error: &Error) -> bool {
        error.is_transient()
    }

    /// Returns the latest checkpoint. If that is old, it tries the other nodes from time to time.
    async fn recent(&self, warn: impl FnOnce(String)) -> Result<Arc<VerifiedCheckpoint>, Error> {
        let latest = if self.is_watched() || !self.has_started.load(Ordering::Relaxed) {
            self.client.checkpoint(None).await?
        } else {
            self.client.existing_checkpoint().await?
        };
        self.has_started.store(true, Ordering::Relaxed);

        // A ledger on one machine has no other node, and would take the probe for a wish to write.
        if latest.vouched().len() == 1 {
            return Ok(latest);
        }

        let sealed = latest.sealed();
        if sealed.plus_millis(STALE_AFTER_MS) >= self.client.inner.env.now() || !self.may_probe() {
            return Ok(latest);
        }

        match self.client.checkpoint(Some(sealed.plus_millis(1))).await {
            Err(error) if error.is_transient() => {
                warn(format!(
                    "no node has a checkpoint that was sealed after {sealed}"
                ));
                Ok(latest)
            }
            newer => newer,
        }
    }

    fn may_probe(&self) -> bool {
        let mut last_probe = locked(&self.last_probe);
        let is_due =
            last_probe.is_none_or(|time| time.elapsed() >= Duration::from_millis(STALE_AFTER_MS));
        if is_due {
            *last_probe = Some(Instant::now());
        }
        is_due
    }
}

impl Poller {
    /// Creates a poller with this pause after a success.
    pub fn new(interval: Duration, backoff: Backoff) -> Self {
        Self {
            interval,
            backoff,
            is_failing: false,
        }
    }

    /// Notes the outcome of a round, and returns the pause before the next.
    pub fn pause(&mut self, has_failed: bool) -> Duration {
        self.is_failing = has_failed;
        if has_failed {
            return self.backoff.next_delay();
        }
        self.backoff.reset();
        self.interval
    }

    /// Waits for the next round. `report` gets only the first of consecutive errors.
    pub async fn wait<E>(&mut self, result: Result<(), E>, report: impl FnOnce(E)) {
        let has_failed = result.is_err();
        if !self.is_failing
            && let Err(error) = result
        {
            report(error);
        }
        sleep(self.pause(has_failed)).await;
    }
}

impl Default for Poller {
    /// Polls every second, and at least every five while that fails.
    fn default() -> Self {
        let interval = Duration::from_secs(1);
        Self::new(interval, Backoff::new(interval, 5 * interval))
    }
}
