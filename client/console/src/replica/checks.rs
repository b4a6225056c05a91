//! Verifies the stored segments again: all at once on request, or slowly while serving.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use candor_ledger::export::check::{ExpectedExport, ExportCheck};
use candor_ledger::export::{CHECKPOINT_FILE, Export, GENESIS_FILE, hidden_line};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, NodeHash};
use candor_runtime::now;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use super::rows::{RawEntry, raw_entries};
use super::segment::Segment;
use super::{Replica, Snapshot, lifecycles};

/// The entries that are audited together. An audit keeps each of their subjects in memory.
const WINDOW_ENTRIES: u64 = 1 << 19;

/// The pause before each window.
const WINDOW_PAUSE: Duration = Duration::from_mins(1);

/// The pause after the last window, in milliseconds.
const AUDIT_PAUSE_MS: u64 = 24 * 3_600_000;

const PROGRESS_FILE: &str = "rechecked";

/// The result of verifying the replica, with a description.
#[derive(Clone)]
pub(crate) enum CheckResult {
    Valid(String),
    Invalid(String),
}

/// Rechecks the replica in small steps, and goes on where the last process has stopped.
pub(crate) struct Rechecker {
    progress: RecheckPosition,
    /// When the last window was audited, or else when this process started rechecking.
    audited: Instant,
    /// The result of the last window, if it failed. That window is repeated.
    violation: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
struct RecheckPosition {
    /// The entry at which the next file starts.
    file: u64,
    /// The entry at which the next window starts.
    window: u64,
    /// The time from which it is due, in microseconds.
    window_due: u64,
}

impl Replica {
    /// Reads all segments, and verifies that they match the ledger's signed checkpoint. It relies
    /// on no derived file.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable.
    pub(crate) async fn check(&self) -> anyhow::Result<CheckResult> {
        let (snapshot, tree) = loop {
            let snapshot = self.unchecked_snapshot()?;
            let generation = block_in_place(|| self.store.settled_generation())?;
            match at_low_priority(|| self.verify_segments_until(snapshot.tail.seqs.start)) {
                Ok(tree) => break (snapshot, tree),
                // Another process pruned old segments in the meantime.
                Err(_) if self.store.start() != snapshot.first => {}
                // Or it removed expired entries.
                Err(_) if self.store.generation() != generation => {}
                Err(corruption) => return Ok(CheckResult::Invalid(format!("{corruption:#}"))),
            }
        };

        let is_prefix = self.follower.is_prefix(&tree, &snapshot.checkpoint).await?;
        Ok(if is_prefix {
            valid_result(&snapshot)
        } else {
            CheckResult::Invalid(self.mismatch_error().0)
        })
    }

    /// Verifies each file before the entry `end`, and returns the tree of their entries.
    fn verify_segments_until(&self, end: u64) -> anyhow::Result<Frontier> {
        let mut tree = self.store.removed();
        while tree.size().0 < end {
            let nodes = self.store.verify(&tree)?.tree.into_iter().map(NodeHash);
            let size = TreeSize(tree.size().0 + self.store.entries);
            tree = Frontier::from_nodes(size, nodes.collect())?;
        }
        Ok(tree)
    }

    /// Audits all stored entries against the ledger's rules: hash chain, lifecycles, timestamps and
    /// signatures. This takes seconds per million entries.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable.
    pub(crate) async fn audit(&self) -> anyhow::Result<CheckResult> {
        self.audit_in_windows(WINDOW_ENTRIES).await
    }

    pub(super) async fn audit_in_windows(&self, entries: u64) -> anyhow::Result<CheckResult> {
        let snapshot = self.unchecked_snapshot()?;
        let (mut result, mut next) = self.audit_window(&snapshot, 0, entries).await?;
        if next.is_none() {
            return Ok(result);
        }

        while let (CheckResult::Valid(_), Some(start)) = (&result, next) {
            (result, next) = self.audit_window(&snapshot, start, entries).await?;
        }
        if let CheckResult::Invalid(_) = result {
            return Ok(result);
        }

        // No window sees a lifecycle go from one window into another.
        let violation =
            at_low_priority(|| lifecycles::find_violation(&snapshot.segments, entries))?;
        Ok(violation.map_or(result, |violation| violation_result(&violation)))
    }

    /// Audits the segments from the entry `start` on that have about this many entries. Returns the
    /// start of the next window too, if there is one.
    async fn audit_window(
        &self,
        snapshot: &Snapshot,
        start: u64,
        entries: u64,
    ) -> anyhow::Result<(CheckResult, Option<u64>)> {
        let segments = &snapshot.segments;
        let skipped = segments.partition_point(|segment| segment.seqs.start < start);
        let (earlier, rest) = segments.split_at(skipped);
        let len = usize::try_from(entries / self.store.entries)?.max(2);
        let (window, later) = rest.split_at(len.min(rest.len()));

        let before = self.store.tree_after(earlier);
        let result = self.audit_segments(snapshot, &before, window).await?;

        // Windows overlap, so that every entry is compared with its predecessor.
        let next = match window.last() {
            Some(last) if !later.is_empty() => Some(last.seqs.start),
            _ => None,
        };
        Ok((result, next))
    }

    /// Audits the segments that follow a tree.
    async fn audit_segments(
        &self,
        snapshot: &Snapshot,
        before: &Frontier,
        segments: &[Arc<Segment>],
    ) -> anyhow::Result<CheckResult> {
        if let Some(violation) = &snapshot.expiries.violation {
            return Ok(violation_result(violation));
        }

        let client = &self.client;
        let checkpoint = &snapshot.checkpoint;
        let Some(last) = segments.last().map(|last| Seq(last.seqs.end - 1)) else {
            let summary = "no stored entries to audit yet";
            return Ok(CheckResult::Valid(summary.to_owned()));
        };

        let genesis = client
            .receipt_under(Seq(0), checkpoint)
            .await?
            .receipt()
            .context("the first entry is not sealed")?;
        // Fetch the last entry only for its inclusion path.
        let mut range = self.follower.pages(last, 1, checkpoint);
        while range.page().await?.is_some() {}

        let has_hidden = |segment: &Arc<Segment>| segment.outline.may_have("hidden", |_| true);
        let tenant = segments.iter().any(has_hidden).then(|| client.tenant());
        let export = Export {
            origin: client.origin().to_owned(),
            tenant: tenant.unwrap_or_default().to_owned(),
            from: Seq(before.size().0),
            to: last,
            size: checkpoint.size(),
            frontier: before.nodes().to_vec(),
            path: range.path().to_vec(),
            files: BTreeMap::new(),
        };

        let policy = client.current_policy();
        let report = at_low_priority(|| {
            let mut check = ExportCheck::new(export, &policy);
            check.push_file(CHECKPOINT_FILE, checkpoint.note().encode().as_bytes());
            check.push_file(GENESIS_FILE, &genesis.encode());
            for segment in segments {
                for row in raw_entries(&segment.all_rows()?)? {
                    match row {
                        RawEntry::Line(line) => check.push_line(line.as_bytes()),
                        RawEntry::Hidden(leaf) => check.push_line(hidden_line(leaf).as_bytes()),
                    };
                }
            }
            anyhow::Ok(check.finish(&ExpectedExport::default()))
        })?;

        // With expired entries, the replica of a reader of all tenants passes for one tenant's.
        let has_expired = !snapshot.expiries.removed.is_empty();
        let mut findings = report.findings.iter();
        let finding = findings.find(|finding| !has_expired || finding.code != "entry-foreign");
        Ok(match finding {
            None => CheckResult::Valid("they follow the ledger's rules".to_owned()),
            Some(finding) => violation_result(&finding.to_string()),
        })
    }
}

impl Rechecker {
    pub(crate) fn new(replica: &Replica) -> Self {
        let progress = replica.store.derived.read(PROGRESS_FILE, &());
        Self {
            progress: progress.unwrap_or_default(),
            audited: Instant::now(),
            violation: None,
        }
    }

    /// Reads one file again, and audits a window if one is due.
    pub(crate) async fn step(&mut self, replica: &Replica) -> anyhow::Result<CheckResult> {
        let snapshot = replica.unchecked_snapshot()?;
        let mut later = snapshot.segments.iter();
        let next = later.find(|segment| segment.seqs.start >= self.progress.file);
        if let Some(segment) = next.or(snapshot.segments.first()) {
            // A failure marks the segment, which the snapshot below reports.
            let _ = at_low_priority(|| replica.store.recheck(segment));
            self.progress.file = segment.seqs.end;
        }

        if self.audited.elapsed() >= WINDOW_PAUSE && now().0 >= self.progress.window_due {
            // An unreachable cluster is reported by the refresh, and the window is repeated.
            let _ = self.audit_window(replica, WINDOW_ENTRIES).await;
            self.audited = Instant::now();
        }

        snapshot.derived.write(PROGRESS_FILE, &(), &self.progress);
        Ok(match (replica.snapshot(), &self.violation) {
            (Err(corruption), _) => CheckResult::Invalid(format!("{corruption:#}")),
            (_, Some(violation)) => CheckResult::Invalid(violation.clone()),
            (Ok(snapshot), None) => valid_result(&snapshot),
        })
    }

    /// Audits the next entries. Returns whether they were the last.
    pub(super) async fn audit_window(
        &mut self,
        replica: &Replica,
        entries: u64,
    ) -> anyhow::Result<bool> {
        let snapshot = replica.snapshot()?;
        let start = self.progress.window;
        let (result, next) = replica.audit_window(&snapshot, start, entries).await?;
        if let CheckResult::Invalid(error) = result {
            self.violation = Some(error);
            return Ok(false);
        }

        self.violation = None;
        if let Some(next) = next {
            self.progress.window = next;
            return Ok(false);
        }

        self.progress.window = 0;
        self.progress.window_due = now().plus_millis(AUDIT_PAUSE_MS).0;
        Ok(true)
    }
}

fn violation_result(violation: &str) -> CheckResult {
    CheckResult::Invalid(format!("the ledger violates its rules: {violation}"))
}

fn valid_result(snapshot: &Snapshot) -> CheckResult {
    let as_of = snapshot.as_of();
    CheckResult::Valid(match snapshot.tail.seqs.start {
        0 => format!("there is no segment to recheck yet, {as_of}"),
        end => format!("the {end} stored entries match the ledger, {as_of}"),
    })
}

/// Runs long, blocking work on a thread of its own, which has the lowest priority on Linux.
fn at_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let run = || {
        // At normal priority, the work would slow down queries.
        lower_thread_priority();
        work()
    };
    block_in_place(|| {
        thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[cfg(target_os = "linux")]
fn lower_thread_priority() {
    const HIGHEST_NICE_VALUE: i32 = 19;

    let _ = rustix::process::setpriority_process(None, HIGHEST_NICE_VALUE);
}

/// Only Linux has a nice value for each thread. Elsewhere it would slow down the whole console.
#[cfg(not(target_os = "linux"))]
fn lower_thread_priority() {}
