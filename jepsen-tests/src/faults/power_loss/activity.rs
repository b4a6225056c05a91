//! The activities that a power cut interrupts, and how the harness detects them from the nodes'
//! files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

use crate::harness::loop_disk::{DiskScan, nanoseconds};
use crate::harness::{Cluster, Setup, WAIT_TIMEOUT, directories};
use crate::workload::{Load, Task};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The longest wait for the activity. After it, the cut happens anyway and does not count as an
/// interruption.
const TRIGGER_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum that a node accepts, so the log is purged after about 100 requests.
const PURGE: &str = "purge_bytes = 65536";
/// Also stops holding the log for a member that has just installed a snapshot (normally for a
/// minute), so that the next member can be left behind.
const INSTALL: &str = "purge_bytes = 65536\nhold_bytes = 262144";
/// The minimum that a node accepts, so 2 MiB tables are written after a few seconds of load.
const STATE: &str = "[state]\nmemory_bytes = 16777216\n\n";
/// An output size that quickly fills the Raft log's 64 MiB segments.
const OUTPUT_BYTES: usize = 1 << 20;

/// An activity that takes several steps on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Purging the Raft log.
    Purge,
    /// Receiving and installing a snapshot after downtime.
    Install,
    /// Rolling over to new entry, offset and tree files.
    Roll,
    /// Writing the state to its store.
    State,
}

/// The activity that one cut waits for.
pub(super) struct Activity {
    trigger: Trigger,
    folders: Vec<PathBuf>,
    before: Vec<FileScan>,
}

/// A change on disk that shows that the activity is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// The snapshot manifest is written, which the log depends on after a purge.
    Manifest,
    /// A segment of the log is removed.
    Segment,
    /// The first entry arrives.
    Fetching,
    /// Everything has arrived, and the node restarts to install it.
    Fetched,
    /// The snapshot is installed, and the fetched files are removed.
    Installed,
    /// The next entry file is created.
    Rolled,
    /// A file of the state store is written.
    Written,
    /// A file of the state store is created.
    Table,
}

/// The path, length and modification time of the watched files in a node's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FileScan(Vec<(PathBuf, u64, i128)>);

impl Kind {
    /// Adds settings that make the activity frequent.
    pub(super) fn settings(self, setup: Setup) -> Setup {
        match self {
            Self::Purge => setup.raft(PURGE),
            Self::Install => setup.raft(INSTALL),
            Self::Roll => setup,
            Self::State => setup.sections(STATE),
        }
    }

    /// Whether the activity writes this file, given relative to the disk's root.
    pub(super) fn is_about(self, name: &Path) -> bool {
        let name = name.to_string_lossy();
        let Some((_, name)) = name.split_once('/') else {
            return false;
        };

        match self {
            Self::Purge => name.starts_with("raft/") || name == "snapshot",
            Self::Install => ["incoming/", "ledger/", "raft/", "marker"]
                .iter()
                .any(|start| name.starts_with(start)),
            Self::Roll => name.starts_with("ledger/") && name.contains("000000065536"),
            Self::State => name.starts_with("state/"),
        }
    }

    fn triggers(self) -> &'static [Trigger] {
        match self {
            Self::Purge => &[
                Trigger::Manifest,
                Trigger::Manifest,
                Trigger::Manifest,
                Trigger::Segment,
            ],
            Self::Install => &[Trigger::Fetching, Trigger::Fetched, Trigger::Installed],
            Self::Roll => &[Trigger::Rolled],
            Self::State => &[
                Trigger::Written,
                Trigger::Written,
                Trigger::Written,
                Trigger::Table,
            ],
        }
    }
}

impl Activity {
    /// Chooses the trigger to wait for.
    pub(super) fn choose(kind: Kind, rng: &mut Rng) -> Self {
        let triggers = kind.triggers();
        let at = rng.random_range(0..triggers.len());
        Self {
            trigger: triggers.get(at).copied().unwrap_or(Trigger::Written),
            folders: Vec::new(),
            before: Vec::new(),
        }
    }

    /// Returns any extra load needed to cause the activity: workers per client, and their task.
    pub(super) fn other_work(&self) -> Option<(usize, Task)> {
        match self.trigger {
            Trigger::Segment => Some((2, Task::Output(Arc::from(vec![0x5a; OUTPUT_BYTES])))),
            Trigger::Table => Some((1, Task::Misses(256))),
            Trigger::Fetching | Trigger::Fetched | Trigger::Installed => {
                Some((1, Task::Misses(16)))
            }
            Trigger::Manifest | Trigger::Rolled | Trigger::Written => None,
        }
    }

    /// Brings the cluster to the point where the activity is imminent.
    pub(super) async fn prepare(
        &mut self,
        cluster: &mut Cluster,
        rng: &mut Rng,
        loads: &mut [Load],
    ) -> anyhow::Result<()> {
        let mut watched: Vec<u64> = cluster.nodes().collect();
        if matches!(
            self.trigger,
            Trigger::Fetching | Trigger::Fetched | Trigger::Installed
        ) {
            let leader = cluster.leader().await?;
            watched.retain(|node| *node != leader);
            let at = rng.random_range(0..watched.len());
            let absent = *watched.get(at).context("the cluster has no follower")?;
            watched = vec![absent];
            leave_behind(cluster, absent, loads).await?;
            cluster.spawn(absent)?;
        }

        self.folders = watched.iter().map(|node| cluster.folder(*node)).collect();
        self.before = self.scan_all();
        Ok(())
    }

    /// Waits for the activity and returns the time when it was observed.
    pub(super) async fn wait_for_trigger(&mut self) -> Option<Instant> {
        let deadline = Instant::now() + TRIGGER_TIMEOUT;
        while Instant::now() < deadline {
            let now = self.scan_all();
            let mut pairs = self.before.iter().zip(&now);
            if pairs.any(|(before, now)| self.trigger.occurred(before, now)) {
                return Some(Instant::now());
            }
            self.before = now;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Chooses the delay between the trigger and the cut.
    pub(super) fn wait(&self, rng: &mut Rng) -> Duration {
        let max = match self.trigger {
            Trigger::Manifest | Trigger::Segment | Trigger::Written | Trigger::Table => 15_000,
            Trigger::Fetching | Trigger::Fetched | Trigger::Installed => 80_000,
            // A marker covers the new files half a second later.
            Trigger::Rolled => 500_000,
        };
        // One in four cuts is immediate.
        let max = if rng.random_range(0..4) == 0 { 1 } else { max };
        Duration::from_micros(rng.random_range(0..max))
    }

    /// Describes the activity's progress, based on the nodes' files while they were frozen.
    pub(super) fn stage(&self, disk: &Path, live: &DiskScan) -> &'static str {
        let nodes_with = |name: &str| {
            let folders = self.folders.iter();
            folders
                .filter_map(|folder| folder.strip_prefix(disk).ok())
                .filter(|folder| {
                    live.0
                        .keys()
                        .any(|file| file.starts_with(folder.join(name)))
                })
                .count()
        };

        match self.trigger {
            Trigger::Manifest => "a manifest was just written",
            Trigger::Segment => "a segment was just removed",
            Trigger::Written => "the store was just written to",
            Trigger::Table => "a file of the store was just created",
            Trigger::Rolled => match nodes_with("ledger/entries/000000065536.jsonl") {
                1 => "one node had rolled",
                2 => "two nodes had rolled",
                _ => "all nodes had rolled",
            },
            _ if nodes_with("incoming/install") > 0 => "fetched, not completely installed",
            _ if nodes_with("incoming") > 0 => "fetching",
            _ if nodes_with("values-wanted") > 0 => "installed, values still missing",
            _ => "installed",
        }
    }

    fn scan_all(&self) -> Vec<FileScan> {
        let folders = self.folders.iter();
        folders.map(|folder| self.trigger.scan(folder)).collect()
    }
}

impl Trigger {
    /// Whether the trigger occurred between two scans.
    fn occurred(self, before: &FileScan, now: &FileScan) -> bool {
        let has_removed_file = || {
            before
                .names()
                .any(|name| !now.names().any(|current| current == name))
        };
        let has_new_file = || {
            now.names()
                .any(|name| !before.names().any(|earlier| earlier == name))
        };

        match self {
            Self::Manifest | Self::Written => before != now && !before.0.is_empty(),
            Self::Segment | Self::Installed => has_removed_file(),
            Self::Fetching | Self::Fetched | Self::Rolled | Self::Table => has_new_file(),
        }
    }

    fn scan(self, folder: &Path) -> FileScan {
        let single_file = |name: &str| FileScan::from_files(vec![folder.join(name)]);
        match self {
            Self::Manifest => single_file("snapshot"),
            Self::Fetching => single_file("incoming"),
            Self::Fetched | Self::Installed => single_file("incoming/install"),
            Self::Rolled => single_file("ledger/entries/000000065536.jsonl"),
            Self::Segment => FileScan::below(&folder.join("raft")),
            Self::Written | Self::Table => FileScan::below(&folder.join("state")),
        }
    }
}

impl FileScan {
    fn from_files(files: Vec<PathBuf>) -> Self {
        let states = files.into_iter().filter_map(|file| {
            // The file may be renamed or removed at any moment.
            let meta = fs::metadata(&file).ok()?;
            Some((file, meta.len(), nanoseconds(&meta)))
        });
        Self(states.collect())
    }

    fn below(folder: &Path) -> Self {
        // Directories may be created or removed during the scan.
        let Ok(names) = directories::list_files(folder) else {
            return Self::default();
        };
        let mut files: Vec<PathBuf> = names.into_iter().map(|name| folder.join(name)).collect();
        files.sort();
        Self::from_files(files)
    }

    fn names(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().map(|(file, _, _)| file.as_path())
    }
}

/// Kills a node and waits until the others have purged their logs beyond its last index.
async fn leave_behind(
    cluster: &mut Cluster,
    absent: u64,
    loads: &mut [Load],
) -> anyhow::Result<()> {
    let last = cluster.status(absent).await?.last_log_index;
    cluster.kill(absent)?;

    let deadline = Instant::now() + WAIT_TIMEOUT;
    for node in cluster.nodes().filter(|node| *node != absent) {
        loop {
            // The status request may fail during an election.
            let purged = cluster.status(node).await.map(|status| status.purged_index);
            if purged.is_ok_and(|index| index > last) {
                break;
            }

            ensure!(
                Instant::now() < deadline,
                "node {node} did not purge its log"
            );
            for load in &mut *loads {
                load.wait_for(5).await?;
            }
        }
    }
    Ok(())
}
