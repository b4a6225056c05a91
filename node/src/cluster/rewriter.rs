//! The background work that removes expired lines from this node: from its entry files, its archive,
//! its Raft log, and a snapshot that it no longer needs (`data/store/expiry`).
//!
//! Each node decides for itself, and nothing waits for it. It runs on the compactor's lane.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::Stub;
use tokio::time::{Instant, sleep};

use crate::cluster::members::Cluster;
use crate::cluster::peers::{FETCH_TIMEOUT, Source};
use crate::cluster::restore::DRILL_FILE;
use crate::cluster::snapshot::erased::rewrite_markers;
use crate::cluster::snapshot::incoming;
use crate::commit::manifest::{self, Manifest};
use crate::data::store::{ArchiveError, LedgerReader, Mover, PendingFile, StoreError};
use crate::data::wal::EXIT_DISK;
use crate::env::{Disk, Env};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// Files are rewritten once no expiry has been released for this long.
const QUIET: Duration = Duration::from_secs(2);
/// The longest that files wait for that, and the longest pause after a failure.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// After rewriting, the pause is this many times as long, so that later removals gather.
const PAUSE_FACTOR: u32 = 10;

/// Does all of the work except for the local files, forever. Cancel-safe.
pub(super) async fn run<E: Env>(cluster: &Cluster<E>) {
    tokio::join!(release(cluster), rewrite_objects(cluster), finish(cluster));
}

/// Decides when files are rewritten, so that many removals in a row share the work.
pub(super) struct Schedule {
    /// The pending files at the last look, and since when there have been any and exactly these.
    files: Vec<PendingFile>,
    pending_since: Instant,
    unchanged_since: Instant,
    not_before: Instant,
    retry_delay: Duration,
}

impl Schedule {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            files: Vec::new(),
            pending_since: now,
            unchanged_since: now,
            not_before: now,
            retry_delay: PAUSE,
        }
    }

    /// Returns the pending files if their time has come. `expects_more` says whether another expiry
    /// is about to be released.
    fn due(&mut self, files: Vec<PendingFile>, expects_more: bool) -> Vec<PendingFile> {
        let now = Instant::now();
        if self.files.is_empty() {
            self.pending_since = now;
        }
        if files != self.files {
            self.files = files;
            self.unchanged_since = now;
        }

        let is_quiet = !expects_more && now - self.unchanged_since >= QUIET;
        let is_overdue = now - self.pending_since >= WAIT_MAX;
        if now < self.not_before || !(is_quiet || is_overdue) {
            return Vec::new();
        }
        self.files.clone()
    }

    /// Like [`Schedule::due`], for a ledger's archived files or its local ones.
    fn due_in<D: Disk>(&mut self, reader: &LedgerReader<D>, is_archived: bool) -> Vec<PendingFile> {
        let archived = reader.archived_size();
        let mut files = reader.files_to_rewrite();
        files.retain(|file| archived.covers(Seq(file.first)) == is_archived);
        self.due(files, !reader.unreleased_expiries().is_empty())
    }

    fn record(&mut self, started: Instant, has_failed: bool) {
        let mut pause = started.elapsed() * PAUSE_FACTOR;
        if has_failed {
            pause = pause.max(self.retry_delay);
            self.retry_delay = (self.retry_delay * 2).min(WAIT_MAX);
        } else {
            self.retry_delay = PAUSE;
        }

        let now = Instant::now();
        self.not_before = now + pause.min(WAIT_MAX);
        self.pending_since = now;
    }
}

/// Rewrites the local files that are due. No compression may run meanwhile.
pub(super) async fn rewrite_local_files<E: Env>(cluster: &Cluster<E>, schedule: &mut Schedule) {
    let reader = &cluster.ledger.reader;
    let files = schedule.due_in(reader, false);
    if files.is_empty() {
        return;
    }

    let started = Instant::now();
    let mut has_failed = false;
    for file in files {
        match reader.rewrite_local_file(file).await {
            Ok(()) => {}
            Err(error @ StoreError::NotRepaired { .. }) => {
                cluster.env.exit(EXIT_DISK, &error.to_string())
            }
            Err(error) => {
                report(reader, file, &error.to_string());
                has_failed = true;
            }
        }
    }
    schedule.record(started, has_failed);
}

fn report<D: Disk>(reader: &LedgerReader<D>, file: PendingFile, problem: &str) {
    let first = file.first;
    tracing::warn!(
        first,
        problem,
        "cannot remove expired entries from a file yet"
    );
    reader.report_obstacle(file, problem);
}

async fn release<E: Env>(cluster: &Cluster<E>) {
    let mut retry_delay = PAUSE;
    loop {
        sleep(retry_delay).await;
        match cluster.ledger.reader.release_due_expiries().await {
            Ok(waiting) => {
                retry_delay = PAUSE;
                let sealed = cluster.ledger.applying.borrow().sealed;
                if waiting.is_some_and(|removal| sealed.covers(removal)) {
                    rewrite_markers(cluster).await;
                }
            }
            Err(error) => {
                retry_delay = (retry_delay * 2).min(WAIT_MAX);
                tracing::error!(problem = %error, "cannot release an expiry");
            }
        }
    }
}

/// The reason why an object keeps its lines for now.
#[derive(Debug, thiserror::Error)]
enum Delay {
    #[error("node {0} may still need them, until it has caught up or is removed")]
    Member(u64),
    #[error(transparent)]
    Store(#[from] StoreError),
}

async fn rewrite_objects<E: Env>(cluster: &Cluster<E>) {
    let reader = &cluster.ledger.reader;
    let mut schedule = Schedule::new();
    let mut released = BTreeSet::new();
    loop {
        sleep(PAUSE).await;
        let files = schedule.due_in(reader, true);
        if files.is_empty() {
            continue;
        }

        let started = Instant::now();
        let mut has_failed = false;
        for file in files {
            let Err(delay) = rewrite_object(cluster, file, &mut released).await else {
                continue;
            };
            report(reader, file, &delay.to_string());
            has_failed = true;

            // Anything but damage to this object would stop the next one too.
            if !matches!(
                delay,
                Delay::Store(StoreError::Archive(ArchiveError::Damaged { .. }))
            ) {
                break;
            }
        }
        schedule.record(started, has_failed);
    }
}

async fn rewrite_object<E: Env>(
    cluster: &Cluster<E>,
    file: PendingFile,
    released: &mut BTreeSet<(u64, Seq)>,
) -> Result<(), Delay> {
    let mover = Mover::new(cluster.ledger.reader.clone());
    let replacement = mover.prepare_replacement(file).await?;

    // Its objects have the names of the real ledger's, where nothing has expired by this removal.
    let drill = cluster.env.disk().stat(DRILL_FILE);
    if drill.map_err(StoreError::from)?.is_some() {
        let has_lines = !replacement.expiries.is_empty();
        let refusal = has_lines.then_some("a drill changes no object");
        return Ok(mover.finish_replacing(file, refusal)?);
    }

    require_release_by_all(cluster, &replacement.expiries, released).await?;
    Ok(mover.replace(replacement).await?)
}

/// Checks that every other member serves stubs for these expiries. One that shares the archive needs
/// the lines until then. `released` has the members and declarations for which that is known.
async fn require_release_by_all<E: Env>(
    cluster: &Cluster<E>,
    expiries: &BTreeMap<Seq, Seq>,
    released: &mut BTreeSet<(u64, Seq)>,
) -> Result<(), Delay> {
    let status = cluster.consensus.status();
    let mut others: Vec<u64> = status.peers.keys().copied().collect();
    others.retain(|node| *node != status.node);

    for node in others {
        for (&declaration, &seq) in expiries {
            if !released.contains(&(node, declaration)) && !serves_stub(cluster, node, seq).await {
                return Err(Delay::Member(node));
            }
            released.insert((node, declaration));
        }
    }
    Ok(())
}

async fn serves_stub<E: Env>(cluster: &Cluster<E>, node: u64, seq: Seq) -> bool {
    let from = Source::member(node);
    let range = seq..Seq(seq.0 + 1);
    let request = cluster
        .peers
        .entries(from, range, TreeSize(0), FETCH_TIMEOUT);
    let entries = request.await.unwrap_or_default().entries;
    entries.iter().any(|line| Stub::parse(line).is_some())
}

/// Deletes the copies outside the store, and notes which expiries are finished.
async fn finish<E: Env>(cluster: &Cluster<E>) {
    // The Raft log has nothing of the removals below this size.
    let mut purged = TreeSize(0);
    loop {
        sleep(PAUSE).await;
        if let Some(removal) = cluster.ledger.reader.unfinished_removal()
            && let Err(error) = try_finish(cluster, removal, &mut purged).await
        {
            tracing::error!(problem = %error, "cannot finish an expiry");
        }
    }
}

async fn try_finish<E: Env>(
    cluster: &Cluster<E>,
    removal: Seq,
    purged: &mut TreeSize,
) -> Result<(), StoreError> {
    if !purged.covers(removal) {
        purge_log(cluster, removal).await?;
        *purged = TreeSize(removal.0 + 1);
    }

    // A snapshot that the log has overtaken stays staged. One that is on offer will be installed.
    let is_offered = cluster.log.shelf.offers().borrow().is_some();
    if is_offered {
        return Ok(());
    }
    incoming::clear(cluster.env.disk())?;

    cluster.ledger.reader.finish_expiries(*purged)
}

/// Returns once the Raft log has no segment with the command of an applied removal, or an earlier one.
async fn purge_log<E: Env>(cluster: &Cluster<E>, removal: Seq) -> std::io::Result<()> {
    let wal = &cluster.log.wal;
    if let Some(snapshot) = Manifest::load(cluster.env.disk(), manifest::FILE)?
        && snapshot.size.covers(removal)
        && wal
            .first_index()
            .is_none_or(|first| first > snapshot.at.index)
    {
        return Ok(());
    }

    wal.retire_segment(u64::MAX).await?;
    let Some(last) = wal.retired_index() else {
        return Ok(());
    };

    // The other nodes do the same, and can then use the same snapshot.
    sleep(QUIET).await;
    while wal.first_index().is_some_and(|first| first <= last) {
        // The purge needs a snapshot after those segments, which both markers have reached.
        if cluster.require_leader().is_ok() {
            let _ = cluster.proposer.request_seal().await;
        }
        sleep(PAUSE).await;
        rewrite_markers(cluster).await;
        sleep(PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn removals_in_a_row_share_one_rewrite_but_cannot_put_it_off_forever() {
        let pending = |epoch| vec![PendingFile { first: 0, epoch }];
        let mut schedule = Schedule::new();

        let mut rewrites = 0;
        for epoch in 0..WAIT_MAX.as_secs() + 10 {
            if !schedule.due(pending(epoch), false).is_empty() {
                schedule.record(Instant::now(), false);
                rewrites += 1;
            }
            sleep(PAUSE).await;
        }
        assert_eq!(rewrites, 1);

        assert_eq!(schedule.due(pending(0), false), []);
        sleep(QUIET).await;
        assert_eq!(schedule.due(pending(0), true), []);
        assert_eq!(schedule.due(pending(0), false), pending(0));
    }
}
