//! Grows three nodes to many subjects under sustained load, and measures memory, Raft log size,
//! restart time and latency.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, GetOptions, Lookup};
use candor_ledger::ids::RequestId;
use candor_local::load::percentile;
use tokio::time::Instant;

use crate::benchmarks::scatter;
use crate::harness::{Cluster, DirectorySize};
use crate::sustained::{Counts, LoadPlan, Reconciliation, Run, Summary, count, lead, new_name};
use crate::workload::fields;

/// The size of the cluster.
pub(super) const GROWING_NODES: u64 = 3;
/// The node that leads and serves the latency measurements.
const FIRST: u64 = 1;
/// The node that is killed and restarted after the load.
const KILLED: u64 = 3;
/// The baseline is the peak memory up to this percentage of the entries.
const MARK_PERCENT: u64 = 30;
/// The memory limit after that, as a percentage of the baseline.
const FLAT_PERCENT: u64 = 110;
/// Sequential gets per latency measurement.
const LOOKUPS: u64 = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The measurements of a completed run.
#[derive(Debug)]
pub(super) struct Report {
    /// The duration of the sustained load.
    pub(super) sustained: Duration,
    /// Ledger entries at the end of the load.
    pub(super) entries: u64,
    /// Subjects created by one get each.
    pub(super) subjects: u64,
    /// Requests acknowledged during the load.
    pub(super) counts: Counts,
    /// Per node: its ID, Raft log size and resident memory.
    pub(super) nodes: Vec<(u64, Summary, Summary)>,
    /// Per node: its ID, and its peak resident memory in the first 30% of the entries and
    /// afterwards.
    pub(super) flat: Vec<(u64, u64, u64)>,
    /// The number of Raft log purges on the leader.
    pub(super) purges: usize,
    /// The time from restarting a killed node until it was ready.
    pub(super) started: Duration,
    /// Latencies of sequential gets by one client.
    pub(super) latencies: [Latency; 3],
    /// The ledger reconciled with the acknowledged requests.
    pub(super) reconciliation: Reconciliation,
    /// The size of the identical ledgers.
    pub(super) ledgers: DirectorySize,
}

/// Latency percentiles of gets.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Latency {
    pub(super) p50: Duration,
    pub(super) p99: Duration,
}

/// Grows a new cluster of [`GROWING_NODES`] nodes, and stops it afterwards.
///
/// # Errors
/// Reports the violated guarantee, or a failure of the harness.
pub(super) async fn grow(cluster: &mut Cluster, load_plan: &LoadPlan) -> anyhow::Result<Report> {
    let clients: Vec<_> = (1..=GROWING_NODES)
        .map(|node| {
            cluster
                .client_builder("service-a", node)?
                .build()
                .context("there is no client")
        })
        .collect::<anyhow::Result<_>>()?;
    lead(cluster, FIRST).await?;

    let mut run = Run::begin(cluster, load_plan, &clients, FIRST).await?;

    // 1. Run the load until the ledger is large enough.
    let baseline_entries = load_plan.entries * MARK_PERCENT / 100;
    run.grow(Duration::ZERO, baseline_entries).await?;
    let sample_count = run.samples.count();
    let before = run.usage(0, |_| true);

    run.grow(load_plan.duration, load_plan.entries).await?;
    let sustained = run.samples.elapsed();
    let counts = run.load.work().counts();
    let nodes = run.usage(0, |_| true);
    let later = run.usage(sample_count, |_| true);
    let purges = run.check_log(&nodes, 0).await?;
    let flat = before
        .iter()
        .zip(&later)
        .map(|((node, _, before), (_, _, after))| (*node, before.max, after.max))
        .collect();
    let subjects = run.load.work().new_names_used();

    let Run {
        cluster,
        load,
        mut acknowledged,
        ..
    } = run;
    acknowledged.extend(load.finish().await?);

    let entries = cluster.status(FIRST).await?.ledger_size;

    // 2. Kill and restart a node, then measure single gets.
    let started = measure_restart(cluster, load_plan.timeout).await?;
    lead(cluster, FIRST).await?;
    let client = clients.first().context("there is no client")?;
    let spread = |at: u64| scatter(at) % subjects.max(1);
    let latencies = [
        lookups(client, &mut acknowledged, |at| new_name(spread(at))).await?,
        lookups(client, &mut acknowledged, |at| new_name(spread(at % 10))).await?,
        lookups(client, &mut acknowledged, |at| format!("never/{at}")).await?,
    ];

    // 3. Check that every acknowledged request has its entry.
    cluster.settle().await?;
    cluster.stop_all().await?;
    let ledgers = cluster.compare_ledgers()?;
    let reconciliation = count(&cluster.folder(KILLED).join("ledger"), acknowledged)?;

    Ok(Report {
        sustained,
        entries,
        subjects,
        counts,
        nodes,
        flat,
        purges,
        started,
        latencies,
        reconciliation,
        ledgers,
    })
}

impl Report {
    /// Checks that memory use stayed flat after the first 30% of the entries.
    ///
    /// # Errors
    /// Reports the node whose memory grew.
    pub(super) fn check_flat(&self) -> anyhow::Result<()> {
        for (node, before, max) in &self.flat {
            ensure!(
                max * 100 <= before * FLAT_PERCENT,
                "the memory of node {node} grew from {before} to {max} bytes"
            );
        }
        Ok(())
    }
}

async fn measure_restart(cluster: &mut Cluster, timeout: Duration) -> anyhow::Result<Duration> {
    cluster.kill(KILLED)?;
    let started_at = Instant::now();
    cluster.spawn(KILLED)?;
    loop {
        let response = cluster.http_get(KILLED, "/readyz");
        if response.is_ok() {
            return Ok(started_at.elapsed());
        }
        ensure!(
            started_at.elapsed() < timeout,
            "node {KILLED} did not become ready"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn lookups(
    client: &Client,
    acknowledged: &mut Vec<RequestId>,
    name: impl Fn(u64) -> String,
) -> anyhow::Result<Latency> {
    let mut latencies = Vec::new();
    for at in 0..LOOKUPS {
        let request = fields(&name(at));
        let started_at = Instant::now();
        let result = client.get(&request, GetOptions::default()).await?;
        latencies.push(started_at.elapsed());
        let Lookup::Miss(missed) = result else {
            bail!("unexpected hit for a result that was never set");
        };
        acknowledged.extend(missed.entry.request_id);
    }

    latencies.sort_unstable();
    Ok(Latency {
        p50: percentile(&latencies, 50),
        p99: percentile(&latencies, 99),
    })
}
