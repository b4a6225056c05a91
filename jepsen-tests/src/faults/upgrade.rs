//! Nodes get another release one after another, the leader last, while clients work.
//!
//! Checked: every answer is right, also about results of the other release; each acknowledged request has
//! its entry; all nodes hold the same bytes. On the way a node of each release leads nodes of the other.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, GetOptions, Lookup, SetOptions};
use candor_ledger::ids::RequestId;
use candor_local::load::{Load, Turn, Work};
use tokio::time::Instant;

use crate::harness::{Cluster, PATIENCE, Same};
use crate::sustained::{Counted, count, lead};
use crate::workload::{TTL, fields};

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What is done.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The program that all nodes are to run.
    pub to: PathBuf,
    /// Clients at work.
    pub workers: usize,
    /// How long these work between two steps.
    pub calm: Duration,
}

/// What was seen.
#[derive(Debug)]
pub struct Report {
    /// Each step, and the longest time without an answer to anybody that began or ended in it.
    pub steps: Vec<(String, Duration)>,
    /// Answers, each of them right.
    pub answers: usize,
    /// Calls without an answer: no leader, no connection, outcome unknown.
    pub unanswered: u64,
    /// The ledger against what was acknowledged.
    pub counted: Counted,
    /// The ledgers compared.
    pub same: Same,
}

/// Runs the plan on a cluster whose nodes run the program to be replaced.
///
/// # Errors
/// Says which of the promises was broken, or what the harness could not do.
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
        bail!("a cluster has more nodes than its leader")
    };

    let mut run = Run {
        load: Load::start(&clients, plan.workers, Results),
        cluster,
        plan,
        steps: Vec::new(),
    };
    run.step("before").await?;
    run.replace(*first).await?;
    for (node, whose) in [(*first, "new"), (leader, "old")] {
        lead(run.cluster, node).await?;
        run.step(&format!("node {node} leads, which has the {whose} program"))
            .await?;
    }
    for node in others {
        run.replace(*node).await?;
    }
    run.replace(leader).await?;
    run.step("after").await?;
    run.reckon().await
}

struct Run<'a> {
    load: Load<Results>,
    cluster: &'a mut Cluster,
    plan: &'a Plan,
    /// Each with its end; it begins where the one before ends.
    steps: Vec<(String, Instant)>,
}

impl Run<'_> {
    /// Lets the clients work for a while, and ends a step.
    async fn step(&mut self, name: &str) -> anyhow::Result<()> {
        tokio::time::sleep(self.plan.calm).await;
        self.load.wait_for(1).await?;
        println!("{name}: {} answers so far", self.load.answered());
        self.steps.push((name.to_owned(), Instant::now()));
        Ok(())
    }

    /// As `docs/operate/deploy.md` says: stop, replace, start, wait until it is ready.
    async fn replace(&mut self, node: u64) -> anyhow::Result<()> {
        self.cluster.stop(node).await?;
        self.cluster.replace_program(node, &self.plan.to);
        self.cluster.start(node).await?;
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = self.cluster.http_get(node, "/readyz")?;
            if answer.starts_with("HTTP/1.1 200") {
                break;
            }
            ensure!(Instant::now() < deadline, "node {node}: {answer}");
            self.load.check()?;
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.step(&format!("node {node} replaced")).await
    }

    async fn reckon(self) -> anyhow::Result<Report> {
        let unanswered = self.load.unanswered();
        let mut answers = self.load.finish().await?;
        answers.sort_unstable_by_key(|answer| answer.at);
        let ids = answers.iter().map(|answer| answer.id).collect();
        self.cluster.settle().await?;
        let same = self.cluster.same_ledgers()?;
        let node = self.cluster.nodes().next().context("a node")?;
        let counted = count(&self.cluster.folder(node).join("ledger"), ids)?;
        self.cluster.no_panics()?;
        Ok(Report {
            steps: longest_pauses(self.steps, &answers),
            answers: answers.len(),
            unanswered,
            counted,
            same,
        })
    }
}

fn longest_pauses(steps: Vec<(String, Instant)>, answers: &[Answer]) -> Vec<(String, Duration)> {
    let mut begin = answers.first().map(|answer| answer.at);
    let pauses = steps.into_iter().map(|(name, end)| {
        let from = begin.replace(end);
        let pauses = answers.windows(2).filter_map(|pair| match pair {
            [one, next] if Some(next.at) >= from && one.at <= end => Some(next.at - one.at),
            _ => None,
        });
        (name, pauses.max().unwrap_or_default())
    });
    pauses.collect()
}

/// New results in every round, and lookups of them and of older ones.
struct Results;

struct Answer {
    id: RequestId,
    at: Instant,
    /// What was set or found.
    name: String,
}

impl Work for Results {
    type Answer = Answer;

    async fn round(&self, turn: Turn<'_, Answer>) -> anyhow::Result<()> {
        let mut answered = |id: Option<RequestId>, name: String| {
            let (id, at) = (
                id.context("an answer without a request id")?,
                Instant::now(),
            );
            turn.answers.push(Answer { id, at, name });
            anyhow::Ok(())
        };
        let (client, name) = (turn.client, format!("{}/{}", turn.worker, turn.round));
        let options = SetOptions::default();
        let set = client.set(&fields(&name), &name, TTL, options).await?;
        answered(set.recorded.entry.request_id, name)?;
        // The newest, and one from half as long ago: perhaps of the other release.
        for at in [turn.answers.len() - 1, turn.answers.len() / 2] {
            let name = turn.answers.get(at).context("an answer")?.name.clone();
            let found = client.get(&fields(&name), GetOptions::default()).await?;
            let Lookup::Hit(found) = found else {
                bail!("the acknowledged result `{name}` is not found: {found:?}")
            };
            ensure!(
                found.value()[..] == *name.as_bytes(),
                "`{name}` has another value"
            );
            let (id, at) = (found.about().request_id, Instant::now());
            turn.answers.push(Answer { id, at, name });
        }
        Ok(())
    }
}
