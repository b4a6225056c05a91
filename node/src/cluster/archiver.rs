//! The background task that moves old entry files and packs to the archive, and verifies the objects
//! there.
//!
//! Each node decides for itself, and nothing waits for this task. Nodes that have the same location
//! share the objects of entries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use tokio::time::Instant;

use crate::cluster::members::Cluster;
use crate::cluster::value_archiver::ValueArchiver;
use crate::config::ArchiveSection;
use crate::data::store::{ArchivedPack, LedgerReader, Mover, StoreError, ledger_damage};
use crate::env::Env;

/// Bounds of the pause between two rounds, which is a tenth of the age at which files move.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest time between two attempts that each download or upload a complete object.
const RETRY_DELAY_MAX: Duration = Duration::from_hours(1);

/// Connects a ledger to the configured archive, if any, without accessing it. Doing so again has no
/// effect.
pub(crate) fn attach<E: Env>(
    env: &E,
    config: &ArchiveSection,
    reader: &LedgerReader<E::Disk>,
) -> std::io::Result<()> {
    if let Some(location) = &config.location
        && reader.archive_location().is_none()
    {
        reader.attach_archive(env.archive(location)?, config.cache_bytes);
        reader.set_moves_values(config.values_after_s.is_some());
    }
    Ok(())
}

pub(crate) struct Archiver<E: Env> {
    cluster: Arc<Cluster<E>>,
    mover: Mover<E::Disk>,
    values: ValueArchiver<E>,
    config: ArchiveSection,
    /// Whether a damaged index is rebuilt.
    repairs: bool,
    /// The wall clock up to which the regular verifications were scheduled, in seconds.
    scheduled_until: u64,
    /// The files whose regular verification is due, by their first entry.
    due: BTreeSet<u64>,
    due_packs: BTreeSet<ArchivedPack>,
    moves: Backoff,
    rechecks: Backoff,
}

/// Spaces out the attempts of an expensive operation while it fails.
#[derive(Default)]
struct Backoff {
    /// The time of the last attempt, if it failed.
    failed_at: Option<Instant>,
    delay: Duration,
}

impl<E: Env> Archiver<E> {
    pub(crate) fn new(cluster: Arc<Cluster<E>>, config: ArchiveSection, repairs: bool) -> Self {
        Self {
            mover: Mover::new(cluster.ledger.reader.clone()),
            scheduled_until: cluster.env.wall().0 / 1_000_000,
            values: ValueArchiver::new(Arc::clone(&cluster)),
            due: BTreeSet::new(),
            due_packs: BTreeSet::new(),
            moves: Backoff::default(),
            rechecks: Backoff::default(),
            cluster,
            config,
            repairs,
        }
    }

    /// Runs forever, on a lane. Cancel-safe.
    pub(crate) async fn run(mut self) {
        for first in self.mover.files() {
            // This completes the status, and reports a damaged index.
            drop(self.cluster.ledger.reader.archived_outputs(Seq(first)));
            tokio::task::yield_now().await;
        }

        let values_after_s = self.config.values_after_s.unwrap_or(u64::MAX);
        let after_s = self.config.after_s.min(values_after_s);
        let pause = Duration::from_secs(after_s / 10).clamp(PAUSE_MIN, PAUSE_MAX);

        let mut was_failing = false;
        loop {
            let round = self.round().await;
            match &round {
                Err(error) if !was_failing => tracing::error!(problem = %error, "archiving paused"),
                Ok(()) if was_failing => tracing::info!("archiving resumed"),
                _ => {}
            }
            was_failing = round.is_err();
            tokio::time::sleep(pause).await;
        }
    }

    async fn round(&mut self) -> Result<(), StoreError> {
        self.schedule_verifications();
        self.mover.probe().await?;
        self.recheck_damaged().await;
        self.values.mover.recheck_missing().await;

        if self.moves.is_over() {
            let mut moved = self.move_due_files().await;
            if let Some(after_s) = self.config.values_after_s {
                moved = moved.and(self.values.move_due_packs(after_s).await);
            }
            if let Err(error) = &moved {
                self.cluster.metrics.archive_failures.inc();
                tracing::error!(problem = %error, "cannot archive a file; it stays on this node");
            }
            self.mover.report_moves(moved.as_ref().copied());
            self.moves.record(moved.is_ok());
        }

        // During an outage, the remaining verifications stay due for the next round.
        while let Some(first) = self.due.first().copied() {
            if !self.verify(first).await && self.reader().archive_status().is_unreachable {
                break;
            }
            self.due.remove(&first);
        }

        while let Some(pack) = self.due_packs.first() {
            let is_intact = self.count_verification(self.values.mover.verify(pack).await);
            if !is_intact && self.reader().archive_status().is_unreachable {
                break;
            }
            self.due_packs.pop_first();
        }
        Ok(())
    }

    fn reader(&self) -> &LedgerReader<E::Disk> {
        &self.cluster.ledger.reader
    }

    async fn move_due_files(&self) -> Result<(), StoreError> {
        let age_us = self.config.after_s.saturating_mul(1_000_000);
        loop {
            let now = self.cluster.ledger.applying.borrow().time;
            let is_damaged = ledger_damage(&self.reader().damages().borrow()).is_some();
            if is_damaged || !self.mover.is_due(Micros(now.0.saturating_sub(age_us)))? {
                return Ok(());
            }

            let object = self.mover.move_next().await?;
            tracing::info!(object, "archived an entry file");
        }
    }

    /// Verifies the objects that were found damaged, in case they have been restored, and those
    /// whose local index is damaged.
    async fn recheck_damaged(&mut self) {
        let mut files: BTreeSet<u64> = self.reader().archive_status().damaged.into_keys().collect();
        if self.repairs {
            let damages = self.reader().damages().borrow().clone();
            let indexes = damages.iter().filter(|damage| damage.is_in_archive_index());
            files.extend(indexes.map(|damage| damage.place));
        }

        if files.is_empty() {
            self.rechecks.record(true);
        } else if self.rechecks.is_over() {
            for first in self.mover.files().filter(|first| files.contains(first)) {
                self.verify(first).await;
            }
            // Always back off. If the objects are intact again, the next round finds none and
            // resets the delay.
            self.rechecks.record(false);
        }
    }

    /// Returns whether the archived file that starts at entry `first` was found intact.
    async fn verify(&self, first: u64) -> bool {
        self.count_verification(self.mover.verify(first).await)
    }

    /// Reports the result of a verification, and returns whether it succeeded.
    fn count_verification(&self, verified: Result<(), StoreError>) -> bool {
        let Err(error) = verified else {
            self.cluster.metrics.archive_verified.inc();
            return true;
        };
        tracing::error!(problem = %error, "cannot verify an archived file");
        false
    }

    /// Finds the files whose turn has come. Each has a fixed second in the interval, so the
    /// downloads are spread out and a restart repeats none.
    fn schedule_verifications(&mut self) {
        let interval = self.config.verify_interval_s;
        let node = self.cluster.own.node.0;
        let now = self.cluster.env.wall().0 / 1_000_000;
        let before = std::mem::replace(&mut self.scheduled_until, now);
        if interval == 0 {
            return;
        }

        let is_due = |name: &[u8]| {
            let key = [name, &node.to_le_bytes()].concat();
            let offset = u64::from(crc32c::crc32c(&key)) % interval;
            (before + offset) / interval < (now + offset) / interval
        };

        let files = self.mover.files();
        self.due
            .extend(files.filter(|first| is_due(&first.to_le_bytes())));
        let packs = self.values.mover.archived_packs().into_iter();
        self.due_packs
            .extend(packs.filter(|pack| is_due(&pack.id.0)));
    }
}

impl Backoff {
    fn is_over(&self) -> bool {
        self.failed_at.is_none_or(|at| at.elapsed() >= self.delay)
    }

    fn record(&mut self, succeeded: bool) {
        if succeeded {
            self.failed_at = None;
            return;
        }

        self.delay = match self.failed_at {
            Some(_) => (self.delay * 2).min(RETRY_DELAY_MAX),
            None => PAUSE_MIN,
        };
        self.failed_at = Some(Instant::now());
    }
}
