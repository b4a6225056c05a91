//! A verified local replica of the ledger's sealed entries.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use candor_client::internal::{ClientExt as _, FollowerExt as _};
use candor_client::{Client, Follower, RangeItem, VerifiedCheckpoint};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::recovery::Recovery;
use candor_ledger::time::Micros;
use candor_ledger::tree::Frontier;
use candor_records::judge::settings::Settings;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use parking_lot::Mutex;
use tokio::task::block_in_place;

mod blocks;
mod checks;
mod columns;
mod copies;
pub(crate) mod derived;
pub(crate) mod expired_cases;
pub(crate) mod expiries;
mod expiry_follower;
mod files;
pub(crate) mod filter;
mod generation;
pub(crate) mod hide;
pub(crate) mod key_index;
mod lifecycles;
pub(crate) mod outline;
pub(crate) mod partitions;
mod recovery;
mod removal;
mod repeats;
mod retractions;
pub(crate) mod rows;
pub(crate) mod segment;
pub(crate) mod seq_set;
mod settings;
pub(crate) mod snapshot;
pub(crate) mod store;
#[cfg(test)]
mod tests;

pub(crate) use checks::{CheckResult, Rechecker};
use copies::Copies;
use derived::Key;
use expiry_follower::ExpiryFollower;
use generation::Generation;
use recovery::KnownRecoveries;
use removal::{Delay, Files};
use retractions::Retractions;
use rows::{EntryRow, schema, table};
use segment::Segment;
use settings::SettingsFollower;
pub(crate) use snapshot::Snapshot;
use store::{ReplicaMismatch, SegmentStore};

/// The minimum interval between rewrites of the file with the newest entries.
const TAIL_INTERVAL: Duration = Duration::from_secs(10);

/// How long the first page after a pause waits for the newest entries.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Segments on disk, followed by the most recent entries in memory.
pub(crate) struct Replica {
    pub(crate) client: Client,
    follower: Follower,
    store: SegmentStore,
    /// The result of the last refresh.
    published: Mutex<Option<Snapshot>>,
    /// Serializes refreshes without blocking readers.
    refreshing: tokio::sync::Mutex<RefreshState>,
}

/// What refreshes have achieved, including one that failed.
struct RefreshState {
    segments: Vec<Arc<Segment>>,
    /// The entries that do not fill a segment yet.
    tail: Arc<Segment>,
    /// The last tree of the segments that is known to be the ledger's.
    proved: Frontier,
    /// When the tail was last written to disk, and the first entry that was not included.
    written: Option<(Instant, u64)>,
    retractions: Retractions,
    copies: Copies,
    settings: SettingsFollower,
    recoveries: KnownRecoveries,
    expiries: ExpiryFollower,
    /// That of the files from which `segments` were loaded.
    generation: Generation,
    /// The newest removal that `segments` and `tail` are known to reflect.
    removal: u64,
    delay: Option<Delay>,
}

impl RefreshState {
    /// Drops whatever rests on the files of an earlier generation.
    fn start_generation(&mut self, generation: Generation, store: &SegmentStore) {
        self.generation = generation;
        self.segments.clear();
        self.proved = Frontier::new();
        self.written = None;
        self.retractions = Retractions::default();
        self.copies = Copies::default();
        self.tail = Arc::new(self.tail.with_derived(&store.derived));
    }
}

impl Replica {
    pub(crate) fn open(
        client: Client,
        key: &Key,
        folder: &Path,
        entries: u64,
    ) -> anyhow::Result<Self> {
        let store = SegmentStore::open(folder, (client.origin(), client.tenant()), key, entries)?;
        let progress = RefreshState {
            segments: Vec::new(),
            tail: empty_tail(&store, 0),
            proved: Frontier::new(),
            written: None,
            retractions: Retractions::default(),
            copies: Copies::default(),
            settings: SettingsFollower::default(),
            recoveries: KnownRecoveries::default(),
            expiries: ExpiryFollower::default(),
            generation: Generation::default(),
            removal: 0,
            delay: None,
        };

        // Whoever starts the console is about to look at it.
        let follower = Follower::new(client.clone());
        follower.keep_fresh();
        Ok(Self {
            follower,
            client,
            store,
            published: Mutex::default(),
            refreshing: tokio::sync::Mutex::new(progress),
        })
    }

    /// Fetches all entries up to the latest checkpoint. If interrupted, it resumes after the last
    /// segment.
    pub(crate) async fn refresh(&self) -> anyhow::Result<()> {
        let progress = &mut *self.refreshing.lock().await;
        loop {
            let generation = block_in_place(|| self.store.settled_generation())?;
            if generation != progress.generation {
                progress.start_generation(generation.clone(), &self.store);
            }

            match Box::pin(self.refresh_generation(progress)).await {
                Ok(Files::Current | Files::Delayed) => return Ok(()),
                Ok(Files::Replaced) => {}
                // Another process has rewritten the files in the meantime.
                Err(error)
                    if error.is::<ReplicaMismatch>() && self.store.generation() != generation => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Publishes a snapshot, unless the files show expired entries.
    async fn refresh_generation(&self, progress: &mut RefreshState) -> anyhow::Result<Files> {
        let checkpoint = self.catch_up(progress).await?;
        let tail = &progress.tail;
        let first = progress.segments.first().unwrap_or(tail).seqs.start;
        let mut snapshot = Snapshot {
            first: Seq(first),
            segments: progress.segments.as_slice().into(),
            tail: Arc::clone(tail),
            retracted: Arc::default(),
            copies: Arc::default(),
            settings: Arc::default(),
            expiries: Arc::default(),
            recoveries: progress.recoveries.up_to(&self.client, &checkpoint).await?,
            checkpoint,
            derived: Arc::clone(&self.store.derived),
        };
        progress.settings.apply(&mut snapshot, &self.client).await?;
        let pruned = self.store.removed();
        progress
            .expiries
            .apply(&mut snapshot, &pruned, &self.follower)
            .await?;

        let may_delay = self.published.lock().is_some();
        let files = block_in_place(|| progress.follow_removals(&self.store, &snapshot, may_delay))?;
        if !matches!(files, Files::Current) {
            return Ok(files);
        }

        self.write_tail(progress);
        block_in_place(|| progress.retractions.apply(&mut snapshot))?;
        block_in_place(|| progress.copies.apply(&mut snapshot))?;
        progress.segments = snapshot.segments.to_vec();
        progress.tail = Arc::clone(&snapshot.tail);

        // Publish atomically, so that no result includes entries beyond the checkpoint it cites.
        *self.published.lock() = Some(snapshot);
        Ok(files)
    }

    /// Loads the stored segments, and fetches the entries up to the checkpoint that it returns.
    async fn catch_up(
        &self,
        progress: &mut RefreshState,
    ) -> anyhow::Result<Arc<VerifiedCheckpoint>> {
        block_in_place(|| self.store.sync(&mut progress.segments))?;
        if self.store.tree_after(&progress.segments) != progress.proved {
            recovery::discard_lost(&self.client, &self.store, &mut progress.segments).await?;
        }

        let tree = self.store.tree_after(&progress.segments);
        if tree.size().0 != progress.tail.seqs.start {
            progress.tail = empty_tail(&self.store, tree.size().0);
        }

        let replicated_size = TreeSize(progress.tail.seqs.end);
        let latest = self
            .follower
            .latest(replicated_size, |warning| tracing::warn!("{warning}"));
        let checkpoint = latest.await?.map_err(|_| self.mismatch_error())?;
        if tree != progress.proved {
            if !self.follower.is_prefix(&tree, &checkpoint).await? {
                // The operator may replace the files.
                progress.segments.clear();
                return Err(self.mismatch_error().into());
            }
            progress.proved = tree;
        }

        while checkpoint.size().covers(Seq(progress.tail.seqs.end)) {
            self.fetch(progress, &checkpoint).await?;
        }
        Ok(checkpoint)
    }

    fn write_tail(&self, progress: &mut RefreshState) {
        let tail = &progress.tail;
        let is_stale = |(written_at, end): (Instant, u64)| {
            end != tail.seqs.end && written_at.elapsed() >= TAIL_INTERVAL
        };
        if progress.written.is_none_or(is_stale) {
            // Queries do not need the file, so they still work in a directory that is read-only.
            if let Err(error) = self.store.write_tail(tail) {
                tracing::warn!("{error:#}");
            }
            progress.written = Some((Instant::now(), tail.seqs.end));
        }
    }

    /// Notes that a person is looking, so that refreshes also get entries that nobody had sealed.
    pub(crate) async fn keep_fresh(&self) {
        if !self.follower.keep_fresh() {
            // The regular refresh reports a failure.
            drop(tokio::time::timeout(CATCH_UP_TIMEOUT, Box::pin(self.refresh())).await);
        }
    }

    /// Extends the tail up to the checkpoint, or until it fills a segment.
    async fn fetch(
        &self,
        progress: &mut RefreshState,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> anyhow::Result<()> {
        let first = progress.tail.seqs.start;
        let next = progress.tail.seqs.end;
        let end = first + self.store.entries;

        let mut pages = self.follower.pages(Seq(next), end - next, checkpoint);
        let mut rows = Vec::new();
        while let Some(page) = pages.page().await? {
            for item in &page {
                rows.push(EntryRow::from_item(item)?);
            }
        }

        let batches = [progress.tail.all_rows()?, table(Seq(next), &rows)?];
        let tail_rows = concat_batches(&schema(), &batches)?;
        if next + u64::try_from(rows.len())? < end {
            progress.tail = Arc::new(Segment::tail(first, tail_rows, &self.store.derived));
            return Ok(());
        }

        let segment = self.store.add(&progress.proved, &tail_rows)?;
        progress.segments.push(Arc::new(segment));
        progress.proved = self.store.tree_after(&progress.segments);
        progress.tail = empty_tail(&self.store, end);
        progress.written = None;
        tracing::info!("replicated {end} of {} entries", checkpoint.size());
        Ok(())
    }

    /// Returns the state as of the last refresh. It fails while a segment is known to be corrupt.
    /// The other files are checked when they are read.
    pub(crate) fn snapshot(&self) -> anyhow::Result<Snapshot> {
        let snapshot = self.unchecked_snapshot()?;
        for segment in snapshot
            .segments
            .iter()
            .filter(|segment| segment.is_corrupt())
        {
            block_in_place(|| segment.check())?;
        }
        Ok(snapshot)
    }

    /// Like [`Self::snapshot`], but also succeeds while a segment is known to be corrupt.
    fn unchecked_snapshot(&self) -> anyhow::Result<Snapshot> {
        let mut snapshot = self
            .published
            .lock()
            .clone()
            .context("the replica has not been refreshed yet")?;

        // Any process may have pruned the replica since the refresh.
        let start = self.store.start();
        if start > snapshot.first {
            snapshot.segments = snapshot
                .segments
                .iter()
                .filter(|segment| segment.seqs.start >= start.0)
                .cloned()
                .collect();
            let first = snapshot.segments.first().unwrap_or(&snapshot.tail);
            snapshot.first = Seq(first.seqs.start);
        }
        Ok(snapshot)
    }

    /// Returns the tenant's settings as of the last refresh.
    pub(crate) fn settings(&self) -> anyhow::Result<Arc<Settings>> {
        Ok(self.unchecked_snapshot()?.settings)
    }

    /// Returns the times that the ledger was restored or recovered, as of the last refresh.
    pub(crate) fn recoveries(&self) -> Arc<[Recovery]> {
        let published = self.published.lock();
        let snapshot = published.as_ref();
        snapshot.map_or_else(Arc::default, |snapshot| Arc::clone(&snapshot.recoveries))
    }

    fn mismatch_error(&self) -> ReplicaMismatch {
        let folder = self.store.folder().display();
        ReplicaMismatch(format!(
            "the files in `{folder}` do not match the ledger: delete them to fetch them again"
        ))
    }

    /// Returns the identity of the replicated ledger: its origin and tenant.
    pub(crate) fn ledger(&self) -> String {
        store::ledger(self.client.origin(), self.client.tenant())
    }

    /// Returns whether the replica's directory is still there. Queries would not notice its loss for
    /// as long as their entries are in memory.
    pub(crate) fn has_directory(&self) -> bool {
        let segments = self.store.folder();
        segments.is_dir() && segments.with_file_name("ledger").is_file()
    }

    /// Returns whether the tenant has any entry. Until it does, read access cannot be tested.
    pub(crate) fn has_own_entries(&self) -> bool {
        self.unchecked_snapshot()
            .is_ok_and(|snapshot| own_entry(&snapshot).is_some())
    }

    /// Returns the number of entries in a segment.
    pub(crate) fn segment_entries(&self) -> u64 {
        self.store.entries
    }

    /// Returns the end of the last segment that has only entries before `seq`.
    pub(crate) fn segment_end_before(&self, seq: Seq) -> Option<Seq> {
        let segments = self.unchecked_snapshot().ok()?.segments;
        segments
            .iter()
            .map(|segment| Seq(segment.seqs.end))
            .rfind(|end| *end <= seq)
    }

    /// Removes the segments with the entries before `until`, and what was derived from them.
    pub(crate) fn remove(&self, until: Seq) -> anyhow::Result<()> {
        let segments = self.unchecked_snapshot()?.segments;
        let last = segments.iter().find(|segment| segment.seqs.end == until.0);
        match last.and_then(|last| last.tree()) {
            Some(tree) => block_in_place(|| {
                let before = self.store.removed();
                expiry_follower::keep_pruned(&self.store.derived, &before, tree, &segments)?;
                self.store.remove(tree)
            }),
            // Another process has removed them.
            None => Ok(()),
        }
    }

    /// Returns whether the client may read this replica's data, by fetching one entry of its
    /// tenant. The replica has all periods, so a token that is limited to one may not.
    pub(crate) async fn is_readable_by(&self, client: &Client) -> anyhow::Result<bool> {
        if client.whoami().await?.period.is_some() {
            return Ok(false);
        }

        let snapshot = self.unchecked_snapshot()?;
        let seq = own_entry(&snapshot).unwrap_or_default();
        let mut range = client.range(seq, seq, snapshot.checkpoint)?;
        let page = range.page().await?.unwrap_or_default();
        Ok(matches!(page.first(), Some(RangeItem::Entry(_))))
    }
}

fn empty_tail(store: &SegmentStore, first: u64) -> Arc<Segment> {
    let rows = RecordBatch::new_empty(schema());
    Arc::new(Segment::tail(first, rows, &store.derived))
}

/// Returns a recent entry of the replica's tenant.
fn own_entry(snapshot: &Snapshot) -> Option<Seq> {
    snapshot
        .parts()
        .rev()
        .find_map(|part| part.outline.own_first.map(Seq))
}

/// Formats a time in UTC, for commands and for texts that all users share.
pub(crate) fn format_time(time: Micros) -> String {
    candor_records::value::zone::Zone::default().format(time)
}

/// Describes a checkpoint, noting if the entries before `first` were pruned.
pub(crate) fn as_of(checkpoint: &VerifiedCheckpoint, first: Seq) -> String {
    let size = checkpoint.size();
    let sealed = format_time(checkpoint.sealed());
    let removed = match first {
        Seq(0) => String::new(),
        first => format!(", excluding the first {first}, which were pruned from this replica"),
    };
    format!("as of the checkpoint of {size} entries, sealed {sealed}{removed}")
}
