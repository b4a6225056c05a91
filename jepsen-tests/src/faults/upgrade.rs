//! The rolling-upgrade test: upgrades one node after another under load, the leader last.
//!
//! It checks that every response is correct, including for results written by the other release;
//! that each acknowledged request has its entry; and that all ledgers are identical. During the
//! upgrade, a node of each release leads nodes of the other, and sends one of them a snapshot.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, GetOptions, Lookup, SetOptions};
use candor_ledger::ids::RequestId;
use candor_local::load::{Load, RoundContext, Workload};
use tokio::time::Instant;

use super::catch_up::INSTALLED;
use crate::harness::{Cluster, DirectorySize, WAIT_TIMEOUT};
use crate::sustained::{Reconciliation, count, lead};
use crate::workload::{TTL, fields};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The `[raft]` settings of the cluster, with which a stopped node soon needs a snapshot.
pub const RAFT_SETTINGS: &str = "purge_bytes = 65536";

/// The parameters of the test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The program to upgrade to.
    pub to: PathBuf,
    /// The number of concurrent clients.
    pub workers: usize,
    /// The time between two steps.
    pub quiet: Duration,
}

/// The measurements of a completed run.
#[derive(Debug)]
pub struct Report {
    /// Each step, with the longest gap between responses that began or ended in it.
    pub steps: Vec<(String, Duration)>,
    /// The number of responses, all of them correct.
    pub responses: usize,
    /// Calls that failed with a transient error: no leader, no connection or an unknown outcome.
    pub failed: u64,
    /// The ledger reconciled with the acknowledged requests.
    pub reconciliation: Reconciliation,
    /// The size of the identical ledgers.
    pub ledgers: DirectorySize,
}

/// Runs the plan on a cluster whose nodes run the old program with [`RAFT_SETTINGS`].
///
/// # Errors
/// Reports the violated guarantee, or a failure of the harness.
pub async fn run(cluster: &mut Cluster, plan: &Plan) -> anyhow::Result<Report> {
    let clients = cluster.nodes().map(|first| {
        let client = cluster.client_builder("service-a", first)?;
        Ok(client.build()?)
    });
    let clients: Vec<Client> = clients.collect::<anyhow::Result<_>>()?;

    let leader = cluster.leader().await?;
    let followers = cluster.nodes().filter(|node| *node != leader);
    let followers: Vec<u64> = followers.collect();
    let [first, others @ ..] = followers.as_slice() else {
        bail!("the cluster has no follower")
    };

    let mut run = Run {
        load: Load::start(&clients, plan.workers, Results),
        cluster,
        plan,
        steps: Vec::new(),
    };
    run.step("before").await?;
    run.replace(*first).await?;
    for (node, release, behind) in [(*first, "new", leader), (leader, "old", *first)] {
        lead(run.cluster, node).await?;
        run.step(&format!("node {node} leads with the {release} program"))
            .await?;
        run.catch_up_by_snapshot(behind, node).await?;
    }

    for node in others {
        run.replace(*node).await?;
    }
    run.replace(leader).await?;
    run.step("after").await?;
    run.reconcile().await
}

struct Run<'a> {
    load: Load<Results>,
    cluster: &'a mut Cluster,
    plan: &'a Plan,
    /// Each step's name and end time. It starts when the previous one ends.
    steps: Vec<(String, Instant)>,
}

impl Run<'_> {
    /// Lets the clients run for a while, then ends the step.
    async fn step(&mut self, name: &str) -> anyhow::Result<()> {
        tokio::time::sleep(self.plan.quiet).await;
        self.load.wait_for(1).await?;
        println!("{name}: {} responses so far", self.load.responses());
        self.steps.push((name.to_owned(), Instant::now()));
        Ok(())
    }

    /// Follows `docs/operate/upgrades.md`: stop, replace, start, wait until ready.
    async fn replace(&mut self, node: u64) -> anyhow::Result<()> {
        self.cluster.stop(node).await?;
        self.cluster.replace_program(node, &self.plan.to);
        self.cluster.start(node).await?;
        self.wait_until_ready(node).await?;
        self.step(&format!("node {node} replaced")).await
    }

    /// Stops a follower until the leader has purged what it lacks, and starts it again.
    async fn catch_up_by_snapshot(&mut self, node: u64, leader: u64) -> anyhow::Result<()> {
        self.cluster.stop(node).await?;
        let earlier_log = self.cluster.log_text(node).len();
        let missed = self.cluster.status(leader).await?.last_log_index + 1;

        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.cluster.status(leader).await?.purged_index < missed {
            ensure!(Instant::now() < deadline, "node {leader} purges nothing");
            self.load.check()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        self.cluster.start(node).await?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let log = self.cluster.log_text(node);
            let mut lines = log.get(earlier_log..).unwrap_or_default().lines();
            if lines.any(|line| line.contains(INSTALLED)) {
                break;
            }
            ensure!(Instant::now() < deadline, "node {node} got no snapshot");
            self.load.check()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        self.wait_until_ready(node).await?;
        ensure!(
            self.cluster.leader().await? == leader,
            "node {leader} lost its leadership, so another may have sent the snapshot"
        );
        self.step(&format!("node {node} has the snapshot of node {leader}"))
            .await
    }

    /// A node that has installed a snapshot restarts, and refuses connections meanwhile.
    async fn wait_until_ready(&mut self, node: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let response = self.cluster.http_get(node, "/readyz");
            if response.is_ok() {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "node {node}: {response:?}");
            self.load.check()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn reconcile(self) -> anyhow::Result<Report> {
        let failed = self.load.failed_rounds();
        let mut responses = self.load.finish().await?;
        responses.sort_unstable_by_key(|response| response.at);
        let ids = responses.iter().map(|response| response.id).collect();

        self.cluster.settle().await?;
        let ledgers = self.cluster.compare_ledgers()?;
        let node = self.cluster.nodes().next().context("a node")?;
        let reconciliation = count(&self.cluster.folder(node).join("ledger"), ids)?;
        self.cluster.check_no_panics()?;

        Ok(Report {
            steps: longest_pauses(self.steps, &responses),
            responses: responses.len(),
            failed,
            reconciliation,
            ledgers,
        })
    }
}

fn longest_pauses(
    steps: Vec<(String, Instant)>,
    responses: &[Response],
) -> Vec<(String, Duration)> {
    let mut begin = responses.first().map(|response| response.at);
    let pauses = steps.into_iter().map(|(name, end)| {
        let from = begin.replace(end);
        let pauses = responses.windows(2).filter_map(|pair| match pair {
            [previous, next] if Some(next.at) >= from && previous.at <= end => {
                Some(next.at - previous.at)
            }
            _ => None,
        });
        (name, pauses.max().unwrap_or_default())
    });
    pauses.collect()
}

/// Sets a new result in every round, and looks up that one and an older one.
struct Results;

struct Response {
    id: RequestId,
    at: Instant,
    /// The name of the result.
    name: String,
}

impl Workload for Results {
    type Answer = Response;

    async fn round(&self, context: RoundContext<'_, Response>) -> anyhow::Result<()> {
        let mut record = |id: Option<RequestId>, name: String| {
            let id = id.context("a response has no request ID")?;
            let at = Instant::now();
            context.answers.push(Response { id, at, name });
            anyhow::Ok(())
        };

        let client = context.client;
        let name = format!("{}/{}", context.worker, context.round);
        let options = SetOptions::default();
        let set = client.set(&fields(&name), &name, TTL, options).await?;
        record(set.recorded.entry.request_id, name)?;

        // Look up the latest result and one half as old, which the other release may have written.
        for at in [context.answers.len() - 1, context.answers.len() / 2] {
            let name = context.answers.get(at).context("an answer")?.name.clone();
            let result = client.get(&fields(&name), GetOptions::default()).await?;
            let Lookup::Hit(result) = result else {
                bail!("the acknowledged result `{name}` is not found: {result:?}")
            };

            ensure!(
                result.value()[..] == *name.as_bytes(),
                "wrong value for `{name}`"
            );
            let id = result.provenance().request_id;
            let at = Instant::now();
            context.answers.push(Response { id, at, name });
        }
        Ok(())
    }
}
