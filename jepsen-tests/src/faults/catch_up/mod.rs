//! The catch-up test. Sustained load purges the Raft log many times. Then a node that missed almost
//! all of it and a new node catch up by verified snapshot, while peers serve forged data and
//! leaders are killed.
//!
//! The cluster has five nodes: [`ABSENT`] is killed early, [`FORGERS`] serve forgeries, and
//! [`HONEST`] leads first. With one more killed, three remain as a majority. The verifier is paused
//! so that it does not repair the forgeries.

mod forgeries;
mod watch;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::Client;
use tokio::time::Instant;

pub use self::forgeries::FORGERS;
pub(crate) use self::watch::INSTALLED;
pub use self::watch::{CaughtUp, Kill};

use self::forgeries::{Forgeries, NAMED};
use crate::harness::{Cluster, DirectorySize};
use crate::sustained::{
    Counts, GetMix, Intensity, LoadPlan, Reconciliation, Run, Summary, count, lead,
};

/// The initial size of the cluster.
pub const NODES: u64 = 5;
const HONEST: u64 = 4;
const ABSENT: u64 = 5;
/// Configuration for every node, which keeps the verifier from repairing the forgeries.
pub const SECTIONS: &str = "\n[verifier]\npause_s = 86400\nheal = false\n";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum checkpoint age for hits. Nothing is sealed while there is no leader.
const MAX_AGE: Duration = Duration::from_mins(10);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(40);
/// The light load while nodes catch up.
const LIGHT_LOAD: Intensity = Intensity {
    mix: GetMix::Known,
    batch: 4,
    rest: Duration::from_millis(100),
};

/// The parameters of the test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The load before the nodes catch up.
    pub load_plan: LoadPlan,
    /// The ledger size at which one node is killed.
    pub absent_after: u64,
    /// Leaders killed during each fetch.
    pub kills: usize,
}

/// The measurements of a completed run.
#[derive(Debug)]
pub struct Report {
    /// The duration of the sustained load.
    pub sustained: Duration,
    /// Ledger entries at the end of the sustained load.
    pub entries: u64,
    /// Requests acknowledged during the sustained load.
    pub counts: Counts,
    /// Per running node: its ID, Raft log size and resident memory during the sustained load.
    pub nodes: Vec<(u64, Summary, Summary)>,
    /// The bound on the Raft log's size.
    pub bound_bytes: u64,
    /// The number of Raft log purges on the leader.
    pub purges: usize,
    /// The largest Raft log of any node during the catch-ups.
    pub log_max_later: u64,
    /// A description of each forgery.
    pub forgeries: [String; 3],
    /// The catch-ups of the absent node and of the new one.
    pub caught_up: [CaughtUp; 2],
    /// Requests acknowledged during the entire test.
    pub counts_in_all: Counts,
    /// The ledger reconciled with the acknowledged requests.
    pub reconciliation: Reconciliation,
    /// The size of the identical ledgers.
    pub ledgers: DirectorySize,
}

/// Runs the plan on a new cluster of [`NODES`] nodes configured with [`SECTIONS`].
///
/// # Errors
/// Reports the violated guarantee, or a failure of the harness.
pub async fn run(cluster: &mut Cluster, plan: &Plan) -> anyhow::Result<Report> {
    for forger in FORGERS {
        forgeries::block_compression(&cluster.folder(forger))?;
    }

    let clients = clients(cluster)?;
    lead(cluster, HONEST).await?;
    let load_plan = &plan.load_plan;
    let mut run = Run::begin(cluster, load_plan, &clients, HONEST).await?;

    // 1. Kill one node early. The others continue and purge their logs.
    run.grow(Duration::ZERO, plan.absent_after).await?;
    let (absent_size, absent_index) = run.kill_absent().await?;
    run.grow(load_plan.duration, load_plan.entries).await?;

    let sustained = run.samples.elapsed();
    let counts = run.load.work().counts();
    let others = |node: u64| node != ABSENT;
    let entries = run.cluster.status(HONEST).await?.ledger_size;
    let nodes = run.usage(0, others);
    let purges = run.check_log(&nodes, absent_index).await?;

    // 2. Restart it and add a new node. Both try the three forgers first.
    let first_sample = run.samples.count();
    let folder = |node| run.cluster.folder(node);
    let forgeries = Forgeries::plant(folder, absent_size, entries)?;
    run.load.work().set_pace(LIGHT_LOAD);
    run.elect_honest_node().await?;
    println!("restarting node {ABSENT}, down since entry {absent_size}");
    run.cluster.spawn(ABSENT)?;

    let returned = run.catches_up(ABSENT, absent_size, plan.kills).await?;
    run.check_forgeries_logged(ABSENT)?;
    run.wait_for_all_nodes().await?;
    run.elect_honest_node().await?;

    let joining = run.cluster.create_node()?;
    println!("node {joining} joins");
    run.cluster.start(joining).await?;
    run.cluster.add_learner(joining).await?;

    let joined = run.catches_up(joining, 0, plan.kills).await?;
    run.check_forgeries_logged(joining)?;
    run.wait_for_all_nodes().await?;
    run.cluster.promote(joining).await?;
    let later = run.usage(first_sample, others);
    let log_max_later = later.iter().map(|(_, log, _)| log.max).max();

    // 3. Undo the forgeries and check every acknowledged request.
    let Run {
        cluster,
        load,
        mut acknowledged,
        ..
    } = run;
    let counts_in_all = load.work().counts();
    acknowledged.extend(load.finish().await?);

    let descriptions = forgeries.descriptions.clone();
    forgeries.undo()?;
    for forger in FORGERS {
        cluster.stop(forger).await?;
        forgeries::allow_compression(&cluster.folder(forger))?;
        cluster.start_within(forger, load_plan.timeout).await?;
    }

    cluster.settle().await?;
    let ledgers = cluster.compare_ledgers()?;
    let ledger = cluster.folder(joining).join("ledger");
    let reconciliation = count(&ledger, acknowledged)?;

    Ok(Report {
        sustained,
        entries,
        counts,
        nodes,
        bound_bytes: load_plan.log_bound(),
        purges,
        log_max_later: log_max_later.unwrap_or_default(),
        forgeries: descriptions,
        caught_up: [returned, joined],
        counts_in_all,
        reconciliation,
        ledgers,
    })
}

impl Run<'_> {
    /// Kills the absent node. Returns its ledger size and last log index.
    async fn kill_absent(&mut self) -> anyhow::Result<(u64, u64)> {
        let status = self.cluster.status(ABSENT).await?;
        self.cluster.kill(ABSENT)?;
        println!("killing node {ABSENT} at {} entries", status.ledger_size);
        Ok((status.ledger_size, status.last_log_index))
    }

    /// Makes the honest node lead. A forger that led would be killed, and might detect its forgery
    /// on restart.
    async fn elect_honest_node(&mut self) -> anyhow::Result<()> {
        lead(self.cluster, HONEST).await
    }

    /// Waits until all killed nodes are back and know the leader.
    async fn wait_for_all_nodes(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.load_plan.timeout;
        for node in self.cluster.nodes() {
            let knows_leader = |status: &candor_client::operator::messages::GetStatusResponse| {
                status.leader_id.is_some()
            };
            while !self
                .cluster
                .status(node)
                .await
                .is_ok_and(|status| knows_leader(&status))
            {
                ensure!(Instant::now() < deadline, "node {node} did not come back");
                self.poll()?;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    fn check_forgeries_logged(&self, node: u64) -> anyhow::Result<()> {
        let log = self.cluster.log_text(node);
        for line in NAMED {
            ensure!(log.contains(line), "node {node} did not log: {line}");
        }
        Ok(())
    }
}

fn clients(cluster: &Cluster) -> anyhow::Result<Vec<Client>> {
    let nodes = cluster.nodes().filter(|node| *node != ABSENT);
    nodes
        .map(|first| {
            let builder = cluster.client_builder("service-a", first)?;
            let builder = builder.timeout(CLIENT_TIMEOUT).max_age(MAX_AGE);
            builder.build().context("there is no client")
        })
        .collect()
}
