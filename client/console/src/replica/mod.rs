//! A verified local replica of the ledger's sealed entries.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, anyhow};
use candor_client::{Client, Follower, RangeItem, VerifiedCheckpoint};
use candor_ledger::export::check::{ExpectedExport, ExportCheck};
use candor_ledger::export::{CHECKPOINT_FILE, Export, GENESIS_FILE, hidden_line};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use rustix::process::setpriority_process;
use tokio::task::block_in_place;

pub(crate) mod rows;
pub(crate) mod store;
#[cfg(test)]
mod tests;

use crate::replica::rows::{Row, first_of, schema, table};
use crate::replica::store::{Store, Stored};

/// The minimum interval between rewrites of the file with the newest entries.
const TAIL_INTERVAL: Duration = Duration::from_secs(10);

/// Each poll that finds entries adds a batch, and a query has a cost for each. More are merged.
const TAIL_BATCHES_MAX: usize = 8;

/// The nice value of the lowest thread priority.
const LOWEST_PRIORITY: i32 = 19;

/// Segments on disk, followed by the most recent entries in memory.
pub(crate) struct Replica {
    pub(crate) client: Client,
    follower: Follower,
    store: Store,
    tail: Mutex<Tail>,
    /// Serializes refreshes without blocking readers.
    refreshing: tokio::sync::Mutex<()>,
}

/// The entries that do not fill a segment yet.
#[derive(Clone)]
struct Tail {
    first: Seq,
    batches: Vec<RecordBatch>,
    checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// When the entries were last written to disk, and the first one that was not included.
    written: Option<(Instant, Seq)>,
}

/// A consistent view of the replica at one checkpoint.
pub(crate) struct Snapshot {
    /// The first entry. It is not 0 if older entries were pruned.
    pub(crate) first: Seq,
    /// The paths of the segments, which all have the same number of entries.
    pub(crate) segments: Vec<String>,
    pub(crate) tail: Vec<RecordBatch>,
    pub(crate) checkpoint: Arc<VerifiedCheckpoint>,
}

/// The result of verifying the replica, with a description.
#[derive(Clone)]
pub(crate) enum CheckResult {
    Valid(String),
    Invalid(String),
}

impl Replica {
    pub(crate) fn open(client: Client, folder: &Path, entries: u64) -> anyhow::Result<Self> {
        let store = Store::open(folder, &ledger(&client), entries)?;
        Ok(Self {
            tail: Mutex::new(Tail::at(store.end())),
            follower: Follower::new(client.clone()),
            client,
            store,
            refreshing: tokio::sync::Mutex::default(),
        })
    }

    /// Fetches all entries up to the latest checkpoint. If interrupted, it resumes after the last
    /// segment.
    pub(crate) async fn refresh(&self) -> anyhow::Result<()> {
        let _guard = self.refreshing.lock().await;
        let mut tail = lock_tail(&self.tail).clone();
        // A corrupt segment may have been deleted, or another process may have added segments.
        let end = self.store.end();
        if end != tail.first {
            tail = Tail::at(end);
        }
        let passed = TreeSize(tail.next().0);
        let latest = self
            .follower
            .latest(passed, |warning| eprintln!("warning: {warning}"));
        let checkpoint = latest.await?.map_err(|_| anyhow!(self.mismatch()))?;
        while checkpoint.size().covers(tail.next()) {
            let (next, end) = (tail.next(), tail.first.0 + self.store.entries);
            let mut pages = self.follower.pages(next, end - next.0, &checkpoint);
            let mut rows = Vec::new();
            while let Some(page) = pages.page().await? {
                for item in &page {
                    rows.push(Row::of(item)?);
                }
            }
            tail.batches.push(table(next, &rows)?);
            if tail.next().0 == end {
                self.store.add(tail.first, &tail.rows()?)?;
                tail = Tail::at(self.store.end());
                eprintln!("replicated {end} of {} entries", checkpoint.size());
            }
        }
        if tail.batches.len() > TAIL_BATCHES_MAX {
            tail.batches = vec![tail.rows()?];
        }
        tail.checkpoint = Some(checkpoint);
        let is_stale =
            |(at, end): (Instant, Seq)| end != tail.next() && at.elapsed() >= TAIL_INTERVAL;
        if tail.written.is_none_or(is_stale) {
            // Queries do not need the file, so they still work in a directory that is read-only.
            if let Err(error) = self.store.write_tail(tail.first, &tail.rows()?) {
                eprintln!("warning: {error:#}");
            }
            tail.written = Some((Instant::now(), tail.next()));
        }
        // Publish atomically, so that no result includes entries beyond the checkpoint it cites.
        *lock_tail(&self.tail) = tail;
        Ok(())
    }

    /// Returns the state as of the last refresh. Segment digests are checked first, so that no
    /// result comes from a corrupt file.
    pub(crate) fn snapshot(&self) -> anyhow::Result<Snapshot> {
        let (tail, checkpoint) = self.refreshed()?;
        // This may read entire files.
        block_in_place(|| self.store.check_digests(tail.first))?;
        Ok(Snapshot {
            first: self.store.start(),
            segments: self.store.files(tail.first),
            tail: tail.batches,
            checkpoint,
        })
    }

    /// Verifies that the segments match the ledger's signed checkpoint.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable.
    pub(crate) async fn check(&self) -> anyhow::Result<CheckResult> {
        let (Tail { first: end, .. }, checkpoint) = self.refreshed()?;
        let tree = loop {
            let start = self.store.start();
            let tree = at_low_priority(|| {
                self.store.recheck_digests(end)?;
                self.store.tree(end)
            });
            match tree {
                Ok(tree) => break tree,
                // Another process pruned old segments in the meantime.
                Err(_) if self.store.start() != start => {}
                Err(corruption) => return Ok(CheckResult::Invalid(format!("{corruption:#}"))),
            }
        };
        Ok(if self.follower.is_prefix(&tree, &checkpoint).await? {
            let as_of = as_of(&checkpoint, self.store.start());
            CheckResult::Valid(match end.0 {
                0 => format!("there is no segment to recheck yet, {as_of}"),
                _ => format!("the {end} stored entries match the ledger, {as_of}"),
            })
        } else {
            CheckResult::Invalid(self.mismatch())
        })
    }

    fn mismatch(&self) -> String {
        let folder = self.store.folder().display();
        format!("the files in `{folder}` do not match the ledger: delete them to fetch them again")
    }

    /// Returns the tail and the checkpoint of the last refresh.
    fn refreshed(&self) -> anyhow::Result<(Tail, Arc<VerifiedCheckpoint>)> {
        let tail = lock_tail(&self.tail).clone();
        let checkpoint = tail.checkpoint.clone();
        Ok((
            tail,
            checkpoint.context("the replica has not been refreshed yet")?,
        ))
    }

    /// Audits the stored entries against the ledger's rules: hash chain, lifecycles, timestamps and
    /// signatures. This takes seconds per million entries.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable.
    pub(crate) async fn audit(&self) -> anyhow::Result<CheckResult> {
        let (Tail { first: end, .. }, checkpoint) = self.refreshed()?;
        let (client, removed) = (&self.client, self.store.removed());
        let Some(last) = end
            .0
            .checked_sub(1)
            .filter(|last| *last >= removed.size().0)
        else {
            return Ok(CheckResult::Valid(
                "no stored entries to audit yet".to_owned(),
            ));
        };
        let genesis = client.receipt_under(Seq(0), &checkpoint).await?;
        let genesis = genesis.receipt().context("the first entry is not sealed")?;
        let mut range = self.follower.pages(Seq(last), 1, &checkpoint);
        while range.page().await?.is_some() {}
        let path = range.path().to_vec();
        let policy = client.current_policy();
        let report = at_low_priority(|| {
            let mut has_hidden = false;
            self.store.each(end, |row| {
                has_hidden = matches!(row, Stored::Hidden(_));
                !has_hidden
            })?;
            let export = Export {
                origin: client.origin().to_owned(),
                tenant: if has_hidden {
                    client.tenant().to_owned()
                } else {
                    String::new()
                },
                from: Seq(removed.size().0),
                to: Seq(last),
                size: checkpoint.size(),
                frontier: removed.nodes().to_vec(),
                path,
                files: BTreeMap::new(),
            };
            let mut check = ExportCheck::new(export, &policy);
            check.push_file(CHECKPOINT_FILE, checkpoint.note().encode().as_bytes());
            check.push_file(GENESIS_FILE, &genesis.encode());
            self.store.each(end, |row| match row {
                Stored::Line(line) => check.push_line(line.as_bytes()),
                Stored::Hidden(leaf) => check.push_line(hidden_line(leaf).as_bytes()),
            })?;
            anyhow::Ok(check.finish(&ExpectedExport::default()))
        })?;
        Ok(match report.findings.first() {
            None => CheckResult::Valid("they follow the ledger's rules".to_owned()),
            Some(finding) => {
                CheckResult::Invalid(format!("the ledger violates its rules: {finding}"))
            }
        })
    }

    /// Returns the identity of the replicated ledger: its origin and tenant.
    pub(crate) fn ledger(&self) -> String {
        ledger(&self.client)
    }

    /// Returns the first entry that is not in a segment, as of the last refresh.
    pub(crate) fn end(&self) -> Seq {
        lock_tail(&self.tail).first
    }

    /// Returns the entries after the last segment, and the position of the first.
    pub(crate) fn tail(&self) -> anyhow::Result<(Seq, RecordBatch)> {
        let tail = lock_tail(&self.tail).clone();
        Ok((tail.first, tail.rows()?))
    }

    /// Returns whether the client's tenant has any entry. Until it does, read access cannot be
    /// tested.
    pub(crate) fn has_entries_of(&self, client: &Client) -> bool {
        let tail = lock_tail(&self.tail).first_entry_of(client.tenant());
        tail.is_some() || matches!(self.store.first_entry_of(client.tenant()), Ok(Some(_)))
    }

    /// Returns the end of the last segment that has only entries before `seq`.
    pub(crate) fn segment_end_before(&self, seq: Seq) -> Option<Seq> {
        self.store.segment_end_before(seq)
    }

    /// Removes the segments with the entries before `until`.
    pub(crate) fn remove(&self, until: Seq) -> anyhow::Result<()> {
        block_in_place(|| self.store.remove(until))
    }

    /// Returns whether the client may read this replica's data, by fetching one entry of its
    /// tenant.
    pub(crate) async fn is_readable_by(&self, client: &Client) -> anyhow::Result<bool> {
        let (tail, checkpoint) = self.refreshed()?;
        let seq = match tail.first_entry_of(client.tenant()) {
            Some(seq) => seq,
            None => self
                .store
                .first_entry_of(client.tenant())?
                .unwrap_or_default(),
        };
        let mut range = client.range(seq, seq, checkpoint)?;
        let page = range.page().await?.unwrap_or_default();
        Ok(matches!(page.first(), Some(RangeItem::Entry(_))))
    }
}

impl Tail {
    fn at(first: Seq) -> Self {
        Self {
            first,
            batches: Vec::new(),
            checkpoint: None,
            written: None,
        }
    }

    /// Returns the tenant's first entry, if any.
    fn first_entry_of(&self, tenant: &str) -> Option<Seq> {
        self.batches
            .iter()
            .find_map(|batch| first_of(batch, tenant))
    }

    fn rows(&self) -> anyhow::Result<RecordBatch> {
        Ok(concat_batches(&schema(), &self.batches)?)
    }

    /// Returns the next entry to fetch.
    fn next(&self) -> Seq {
        let rows: usize = self.batches.iter().map(RecordBatch::num_rows).sum();
        Seq(self.first.0 + u64::try_from(rows).unwrap_or(u64::MAX))
    }
}

impl Snapshot {
    /// Describes the checkpoint that query results are based on.
    pub(crate) fn as_of(&self) -> String {
        as_of(&self.checkpoint, self.first)
    }
}

fn ledger(client: &Client) -> String {
    format!("{} of {}", client.origin(), client.tenant())
}

fn lock_tail(tail: &Mutex<Tail>) -> MutexGuard<'_, Tail> {
    tail.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs long, blocking work on a thread of the lowest priority.
fn at_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let run = || {
        // At normal priority, the work would slow down queries.
        let _ = setpriority_process(None, LOWEST_PRIORITY);
        work()
    };
    block_in_place(|| {
        let result = thread::scope(|scope| scope.spawn(run).join());
        result.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Returns the local time.
pub(crate) fn now() -> Micros {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// Formats a time for display, to the second.
pub(crate) fn format_time(time: Micros) -> String {
    let text = time.to_string().replace('T', " ");
    format!("{} UTC", text.get(..19).unwrap_or(&text))
}

/// Describes a checkpoint, noting if the entries before `first` were pruned.
pub(crate) fn as_of(checkpoint: &VerifiedCheckpoint, first: Seq) -> String {
    let (size, sealed) = (checkpoint.size(), format_time(checkpoint.sealed()));
    let removed = match first {
        Seq(0) => String::new(),
        first => format!(", excluding the first {first}, which were pruned from this replica"),
    };
    format!("as of the checkpoint of {size} entries, sealed {sealed}{removed}")
}
