//! Purges the part of the Raft log that a snapshot covers.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::cluster::members::Cluster;
use crate::cluster::snapshot::erased::rewrite_markers;
use crate::cluster::snapshot::erased::{self, ErasurePurge};
use crate::commit::manifest::FILE;
use crate::config::RaftSection;
use crate::env::Env;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The size of the log that a directory may keep while it is closed.
const CLOSED_BYTES_MAX: u64 = 512 << 10;
const SHORTEN_TIMEOUT: Duration = Duration::from_secs(3);
const SHORTEN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Has the [`Purger`] empty the log of a directory's node before that stops, if the log is long or
/// has erased values. No other node needs it, and the next start may be months away.
pub(crate) async fn shorten<E: Env>(cluster: &Cluster<E>) {
    let wal = &cluster.log.wal;
    let applied = *cluster.ledger.applying.borrow();
    let is_long = wal.size_bytes().is_ok_and(|bytes| bytes > CLOSED_BYTES_MAX);
    let has_erased = erased::is_pending(cluster.env.disk());
    // Only a new checkpoint gives a snapshot of the whole log.
    if applied.checkpoints == 0 || !(is_long || has_erased) {
        return;
    }

    let purge = async {
        if wal.retire_segment(u64::MAX).await.is_err()
            || cluster.settle(applied.index).await.is_err()
        {
            return;
        }
        rewrite_markers(cluster).await;
        while wal.retired_index().is_some() {
            tokio::time::sleep(SHORTEN_POLL_INTERVAL).await;
        }
    };
    // The next run tries again.
    let _ = tokio::time::timeout(SHORTEN_TIMEOUT, purge).await;
}

/// The background task that purges the Raft log.
pub(crate) struct Purger<E: Env> {
    /// Provides Raft, which alone may drop entries, its log, and the available snapshots.
    pub cluster: Arc<Cluster<E>>,
    /// The purge interval and the catch-up retention limit.
    pub limits: RaftSection,
    /// Stops the task.
    pub stopping: watch::Receiver<bool>,
}

/// Decides when and how far to purge. Each time the log has grown by a fixed number of bytes, it is
/// purged up to the snapshot that was newest at the previous purge. A member that is behind by less
/// than that can catch up from the log, whose size stays between one and two times that number,
/// plus a segment.
#[derive(Debug)]
pub struct Schedule {
    interval_bytes: u64,
    /// The number of bytes written since startup at which the next purge is due.
    due_at_bytes: u64,
    /// The index of the snapshot that was newest at the previous purge.
    previous_snapshot: Option<u64>,
}

impl Schedule {
    /// Creates a schedule for a log that holds `log_bytes` bytes at startup.
    pub fn new(interval_bytes: u64, log_bytes: u64) -> Self {
        // A log that is already this large contains entries old enough to purge.
        let previous_snapshot = (log_bytes >= interval_bytes.saturating_mul(2)).then_some(u64::MAX);
        let due_at_bytes = interval_bytes.saturating_sub(log_bytes);
        Self {
            interval_bytes,
            due_at_bytes,
            previous_snapshot,
        }
    }

    /// Returns the index to purge up to, if a purge is due. `written` counts the bytes since
    /// startup, and `newest` is the index of the newest snapshot.
    pub fn due(&mut self, written: u64, newest: u64) -> Option<u64> {
        if written < self.due_at_bytes {
            return None;
        }
        self.due_at_bytes = written.saturating_add(self.interval_bytes);
        let upto = self.previous_snapshot.replace(newest)?;
        Some(upto.min(newest))
    }
}

impl<E: Env> Purger<E> {
    /// Runs on its own lane until the node drains.
    pub(crate) async fn run(mut self) {
        let log_bytes = self.cluster.log.wal.size_bytes().unwrap_or_default();
        let mut schedule = Schedule::new(self.limits.purge_bytes, log_bytes);
        let mut erased = ErasurePurge::default();
        loop {
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                _ = self.stopping.changed() => {}
            }
            if *self.stopping.borrow() {
                return;
            }

            erased.advance(&self.cluster).await;
            let Some(newest) = self.cluster.log.shelf.newest_manifest() else {
                continue;
            };

            let written = self.cluster.log.wal.counters().bytes;
            // Segments that were retired, for damage or an erasure, go as soon as a snapshot
            // covers them.
            let retired = self
                .cluster
                .log
                .wal
                .retired_index()
                .filter(|last| *last <= newest.at.index);
            let due = schedule
                .due(written, newest.at.index)
                .map(|upto| self.limit_for_catch_up(upto));
            let Some(upto) = retired.max(due) else {
                continue;
            };

            // Store the manifest first: a purged log can only be opened with a snapshot at or after
            // its start.
            if let Err(error) = newest.store(self.cluster.env.disk(), FILE) {
                tracing::error!(problem = %error, "cannot write the snapshot manifest; skipping the purge");
                continue;
            }
            if self.cluster.consensus.purge(upto).await.is_err() {
                return;
            }
            tracing::info!(upto, size = %newest.size, "the raft log may be purged");
            self.remove_retired().await;
        }
    }

    /// Deletes retired segments whose entries are all purged, because Raft does not purge the same
    /// range twice.
    async fn remove_retired(&self) {
        let purged = self.cluster.consensus.status().purged.map(|at| at.index);
        if let Some(last) = self.cluster.log.wal.retired_index()
            && purged.is_some_and(|purged| last <= purged)
        {
            // An error means that the log is closed because the node is stopping.
            let _ = self.cluster.log.wal.purge(last).await;
        }
    }

    /// Lowers the purge index to keep the entries that a member needs after the snapshot it is
    /// receiving, up to the retention limit.
    fn limit_for_catch_up(&self, upto: u64) -> u64 {
        let Some(held) = self
            .cluster
            .log
            .shelf
            .retain_after()
            .filter(|held| *held < upto)
        else {
            return upto;
        };
        if self.cluster.log.wal.size_bytes().unwrap_or_default() > self.limits.hold_bytes {
            tracing::warn!(
                held,
                "the Raft log exceeds `raft.catch_up_retention_bytes`; purging entries that \
                     a member still needs"
            );
            return upto;
        }
        held
    }
}
