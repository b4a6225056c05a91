//! Runs sustained load on a cluster and samples the nodes' resource use.

use std::time::Duration;

use anyhow::ensure;
use candor_client::Client;
use candor_ledger::ids::RequestId;
use candor_local::load::Load;
use tokio::time::Instant;

use super::load::{self, Counts, Intensity, SustainedWorkload};
use super::samples::{Samples, Summary};
use crate::harness::{Cluster, WAIT_TIMEOUT};

/// The size of a write-ahead log segment.
const SEGMENT_BYTES: u64 = 64 << 20;
/// The amount that a node may write in the half second between two checks of its log's size.
const CHECK_INTERVAL_BYTES: u64 = 4 << 20;

const SAMPLE_EVERY: Duration = Duration::from_secs(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The parameters of sustained load.
#[derive(Clone, Debug)]
pub struct LoadPlan {
    /// The minimum duration.
    pub duration: Duration,
    /// The minimum ledger size to reach.
    pub entries: u64,
    /// The number of concurrent workers.
    pub workers: usize,
    /// Their intensity.
    pub pace: Intensity,
    /// `raft.purge_bytes` of every node.
    pub purge_bytes: u64,
    /// The timeout for every wait.
    pub timeout: Duration,
}

impl LoadPlan {
    /// Returns the bound on a node's Raft log size: two purge sizes, one segment, and the writes
    /// between two checks by the purger.
    pub fn log_bound(&self) -> u64 {
        2 * self.purge_bytes + SEGMENT_BYTES + CHECK_INTERVAL_BYTES
    }
}

/// Sustained load in progress.
pub(crate) struct Run<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) load_plan: &'a LoadPlan,
    /// The initial leader, whose status is used to track the ledger's size.
    pub(crate) first: u64,
    pub(crate) load: Load<SustainedWorkload>,
    /// Requests acknowledged before the load started.
    pub(crate) acknowledged: Vec<RequestId>,
    pub(crate) samples: Samples,
}

impl<'a> Run<'a> {
    /// Starts the load.
    pub(crate) async fn begin(
        cluster: &'a mut Cluster,
        load_plan: &'a LoadPlan,
        clients: &[Client],
        first: u64,
    ) -> anyhow::Result<Self> {
        let (load, acknowledged) = load::start(clients, load_plan.workers, load_plan.pace).await?;
        Ok(Self {
            cluster,
            load_plan,
            first,
            load,
            acknowledged,
            samples: Samples::new(SAMPLE_EVERY),
        })
    }

    /// Runs the load for at least `duration`, and until the ledger has `entries` entries.
    pub(crate) async fn grow(&mut self, duration: Duration, entries: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.load_plan.timeout + duration;
        let mut printed_at = Instant::now();
        loop {
            self.poll()?;
            let status = self.cluster.status(self.first).await;
            let size = status.map_or(0, |status| status.ledger_size);
            if size >= entries && self.samples.elapsed() >= duration {
                return Ok(());
            }

            if printed_at.elapsed() >= PROGRESS_INTERVAL {
                printed_at = Instant::now();
                self.print_progress(size);
            }
            ensure!(Instant::now() < deadline, "timed out at {size} entries");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes a sample if one is due, and checks the workers.
    pub(crate) fn poll(&mut self) -> anyhow::Result<()> {
        self.samples.poll(self.cluster);
        self.load.check()
    }

    fn print_progress(&self, size: u64) {
        let Counts {
            gets,
            misses,
            sets,
            failed,
        } = self.load.work().counts();
        let nodes: String = self
            .cluster
            .nodes()
            .filter_map(|node| {
                let last = self.samples.last(node)?;
                let log = super::mib(last.log_bytes);
                let rss = super::mib(last.rss_bytes);
                Some(format!("; node {node}: log {log}, memory {rss}"))
            })
            .collect();

        println!(
            "{:>5} s: {size} entries; {gets} hits, {misses} misses, {sets} sets, \
                 {failed} failed{nodes} MiB",
            self.samples.elapsed().as_secs()
        );
    }

    /// Returns each selected node's Raft log size and memory use, starting at sample `from`.
    pub(crate) fn usage(
        &self,
        from: usize,
        is_selected: impl Fn(u64) -> bool,
    ) -> Vec<(u64, Summary, Summary)> {
        let nodes = self.cluster.nodes().filter(|node| is_selected(*node));
        let summarize = |node| {
            (
                node,
                self.samples.log(node, from),
                self.samples.rss(node, from),
            )
        };
        nodes.map(summarize).collect()
    }

    /// Checks that each Raft log stayed within its bound and was purged beyond the index `away`.
    /// Returns the number of purges on the first node.
    pub(crate) async fn check_log(
        &self,
        nodes: &[(u64, Summary, Summary)],
        away: u64,
    ) -> anyhow::Result<usize> {
        let bound = self.load_plan.log_bound();
        for (node, log, _) in nodes {
            ensure!(
                log.max <= bound,
                "the log of node {node} reached {} bytes; the bound is {bound}",
                log.max
            );
            let purged = self.cluster.status(*node).await?.purged_index;
            ensure!(
                purged > away,
                "node {node} has only purged to {purged}, below the absent node's {away}: \
                     use a longer run or a smaller purge size"
            );
        }

        let log = self.cluster.log_text(self.first);
        Ok(log.matches("the raft log may be purged").count())
    }
}

/// Transfers leadership to a node.
pub(crate) async fn lead(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while cluster.leader().await? != node {
        ensure!(
            Instant::now() < deadline,
            "node {node} did not become leader"
        );
        let leader = cluster.operator(cluster.leader().await?)?;
        // The transfer is refused while the node lags, so retry.
        let _ = leader.transfer_leadership(Some(node)).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
