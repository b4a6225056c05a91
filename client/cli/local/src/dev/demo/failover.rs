//! Kills the leader under load, and checks that nothing is lost.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context as _, bail, ensure};
use candor_client::operator::messages::SettledNode;
use candor_ledger::ids::RequestId;
use candor_services::human::{Count, HumanDuration};
use tokio::time::Instant;

use super::context::Demo;
use super::load::{self, Ack, TraceWorkload};
use crate::DirectorySize;
use crate::dev::WORKERS;
use crate::dev::supervisor::with_log_tail;
use crate::load::Load;
use crate::replay::trace;

/// Numbers of acknowledged requests to wait for before and after the leader is killed.
const LOAD_BEFORE: u64 = 200;
const LOAD_AFTER: u64 = 200;
/// Maximum number of comparisons. The idle checkpoint of each minute rarely disturbs two in a row,
/// so more failures have another cause.
const COMPARISONS: usize = 5;

impl Demo<'_> {
    pub(super) async fn kill_leader(&mut self) -> anyhow::Result<()> {
        self.settle_and_compare("before").await?;

        let client = self.client()?;
        let workload = TraceWorkload::new(trace::embedded()?);
        let mut load = Load::start(&[client], WORKERS.get(), workload);
        load.wait_for(LOAD_BEFORE).await?;

        let victim = self.cluster.leader().await?;
        let term = self.cluster.status(victim).await?.term;
        let killed_at = Instant::now();
        self.cluster.kill(victim)?;
        load.wait_for(LOAD_AFTER).await?;

        let mut acks = load.finish().await?;
        acks.sort_by_key(|ack| ack.at);
        let leader = self.cluster.leader().await?;
        let new_term = self.cluster.status(leader).await?.term;
        self.detail(format!(
            "  load       {WORKERS} clients running sets and gets; killed node {victim}, the leader in term {term}"
        ))?;
        self.detail(format!(
            "  election   node {leader} is the leader in term {new_term}"
        ))?;
        self.line(
            "failover",
            format!(
                "node {leader} took over from node {victim}; requests paused for {}",
                HumanDuration(load::longest_pause(&acks, killed_at))
            ),
        )?;

        let restart_time = self.cluster.start(victim).await.map_err(with_log_tail)?;
        let recorded = self.count_in_ledger(&acks).await?;
        let sets = acks.iter().filter(|ack| ack.is_set).count();
        self.detail(format!(
            "  requests   acknowledged {} ({sets} sets, {} gets), found in the ledger {}",
            Count(u64::try_from(acks.len())?),
            acks.len() - sets,
            Count(u64::try_from(recorded)?)
        ))?;
        ensure!(
            recorded == acks.len(),
            "{} acknowledged requests are not in the ledger",
            acks.len() - recorded
        );

        self.detail(format!(
            "  restart    node {victim} is back after {}",
            HumanDuration(restart_time)
        ))?;
        self.settle_and_compare("after").await?;
        self.line("no loss", format!("all {recorded} acknowledged requests are in the ledger, which is identical on every node"))
    }

    /// Settles the cluster and compares the nodes' ledger files.
    ///
    /// An idle cluster still seals a checkpoint every minute, which can happen between settling and
    /// comparing. A difference is therefore retried, but only if settling again shows that the
    /// ledger grew. Otherwise the difference is an error.
    async fn settle_and_compare(&self, label: &str) -> anyhow::Result<()> {
        let nodes = self.cluster.nodes().count();
        let mut position = self.settle().await?;
        for _ in 0..COMPARISONS {
            match self.cluster.compare_ledgers() {
                Ok(size) => return self.report_comparison(label, &position, nodes, size),
                Err(difference) => {
                    let now = self.settle().await?;
                    position = require_growth(&difference, &position, now)?;
                }
            }
        }
        bail!("cannot compare the nodes: the ledger grew during each of {COMPARISONS} attempts")
    }

    /// Settles the cluster and returns the position that all nodes reached.
    async fn settle(&self) -> anyhow::Result<LogPosition> {
        let nodes = self.cluster.settle().await?;
        LogPosition::from_settled(&nodes).context("the cluster has no nodes")
    }

    /// Counts the acknowledged requests that have an entry in the leader's ledger.
    async fn count_in_ledger(&self, acks: &[Ack]) -> anyhow::Result<usize> {
        let entries = self.cluster.entries(self.cluster.leader().await?)?;
        let recorded: BTreeSet<RequestId> = entries
            .iter()
            .filter_map(|entry| entry.request_id)
            .collect();
        Ok(acks.iter().filter(|ack| recorded.contains(&ack.id)).count())
    }

    fn report_comparison(
        &self,
        label: &str,
        position: &LogPosition,
        node_count: usize,
        size: DirectorySize,
    ) -> anyhow::Result<()> {
        self.detail(format!(
        "  {label:<10} settled at {} entries; the ledger/ directories of all {node_count} nodes are identical: {} files, {} bytes",
        Count(position.size),
        size.files,
        Count(size.bytes)
    ))
    }
}

/// The position of all nodes after settling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LogPosition {
    index: u64,
    /// Number of entries, all sealed.
    size: u64,
}

impl LogPosition {
    fn from_settled(nodes: &[SettledNode]) -> Option<Self> {
        nodes.first().map(|node| Self {
            index: node.applied_index,
            size: node.ledger_size,
        })
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} entries at log index {}", self.size, self.index)
    }
}

/// Accepts a difference between the nodes' directories only if the ledger grew during the
/// comparison. Settling itself advances the log index but adds no entry.
fn require_growth(
    difference: &anyhow::Error,
    before: &LogPosition,
    now: LogPosition,
) -> anyhow::Result<LogPosition> {
    ensure!(
        now.size > before.size && now.index > before.index,
        "the ledger/ directories differ although the ledger did not grow: {difference:#}; \
             settled at {before} before the comparison and at {now} after it"
    );
    Ok(now)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_difference_is_accepted_only_if_the_ledger_grew() {
        let difference = anyhow::anyhow!("`checkpoints/0000000000000042` is in one of two only");
        let position = |index, size| LogPosition { index, size };
        let before = position(90, 42);
        let grown = position(93, 43);
        assert_eq!(require_growth(&difference, &before, grown).unwrap(), grown);

        // Settling again advances the log index, and an election may advance it further.
        for unchanged in [position(91, 42), position(95, 42)] {
            let error = require_growth(&difference, &before, unchanged).unwrap_err();
            let text = error.to_string();
            for word in [
                "0000000000000042",
                &before.to_string(),
                &unchanged.to_string(),
            ] {
                assert!(text.contains(word), "{word}: {text}");
            }
        }
    }
}
