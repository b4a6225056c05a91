//! Periodic samples of the nodes' resource use.

use std::fs;
use std::time::Duration;

use tokio::time::Instant;

use crate::harness::Cluster;

/// The samples of all running nodes.
#[derive(Debug)]
pub(crate) struct Samples {
    began: Instant,
    due: Instant,
    every: Duration,
    history: Vec<Sample>,
}

/// One node at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// The node.
    pub(crate) node: u64,
    /// Bytes of its Raft log's files.
    pub(crate) log_bytes: u64,
    /// Resident memory.
    pub(crate) rss_bytes: u64,
}

/// The minimum, median and maximum of some samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The minimum.
    pub min: u64,
    /// The median.
    pub median: u64,
    /// The maximum.
    pub max: u64,
}

impl Samples {
    /// Samples at this interval, provided that [`Samples::poll`] is called often enough.
    pub(crate) fn new(every: Duration) -> Self {
        let now = Instant::now();
        Self {
            began: now,
            due: now,
            every,
            history: Vec::new(),
        }
    }

    /// Returns the time since sampling started.
    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the number of samples.
    pub(crate) fn count(&self) -> usize {
        self.history.len()
    }

    /// Takes a sample of each node if one is due.
    pub(crate) fn poll(&mut self, cluster: &Cluster) {
        let now = Instant::now();
        if now < self.due {
            return;
        }
        self.due = now + self.every;
        let seen = cluster.nodes().filter_map(|node| sample(cluster, node));
        self.history.extend(seen);
    }

    /// Summarizes a node's Raft log size, starting at sample `from`.
    pub(crate) fn log(&self, node: u64, from: usize) -> Summary {
        self.summarize(node, from, |sample| sample.log_bytes)
    }

    /// Summarizes a node's resident memory, starting at sample `from`.
    pub(crate) fn rss(&self, node: u64, from: usize) -> Summary {
        self.summarize(node, from, |sample| sample.rss_bytes)
    }

    /// Returns a node's latest sample.
    pub(crate) fn last(&self, node: u64) -> Option<Sample> {
        let mut newest = self.history.iter().rev();
        newest.find(|sample| sample.node == node).copied()
    }

    fn summarize(&self, node: u64, from: usize, measure: impl Fn(&Sample) -> u64) -> Summary {
        let history = self.history.get(from..).unwrap_or_default().iter();
        let mut values: Vec<u64> = history
            .filter(|sample| sample.node == node)
            .map(measure)
            .collect();
        values.sort_unstable();

        let at = |index: usize| values.get(index).copied().unwrap_or_default();
        Summary {
            min: at(0),
            median: at(values.len() / 2),
            max: at(values.len().saturating_sub(1)),
        }
    }
}

/// Sums the sizes of the files in a directory, ignoring any that are deleted meanwhile.
pub(crate) fn folder_bytes(folder: &std::path::Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else {
        return 0;
    };
    let sizes = entries.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    sizes.sum()
}

fn sample(cluster: &Cluster, node: u64) -> Option<Sample> {
    let pid = cluster.pid(node)?;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib: u64 = line?.split_whitespace().next()?.parse().ok()?;
    Some(Sample {
        node,
        log_bytes: folder_bytes(&cluster.folder(node).join("raft")),
        rss_bytes: kib * 1_024,
    })
}
