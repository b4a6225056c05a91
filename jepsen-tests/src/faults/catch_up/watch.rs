//! Watches a node catch up by verified snapshot, and kills leaders while it does.

use std::time::Duration;

use anyhow::{bail, ensure};
use candor_client::operator::messages::{CatchUp, GetStatusResponse};
use candor_node::env::offline::line_bytes;
use tokio::time::Instant;

use super::forgeries::FORGERS;
use crate::sustained::{Run, folder_bytes};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The first leader is killed at this progress, once every forgery has been rejected.
const FIRST_KILL_PERCENT: u64 = 20;
/// The next is killed this much later, if the previous one is back or the progress has reached
/// `LAST_KILL_PERCENT`.
const APART_PERCENT: u64 = 20;
const LAST_KILL_PERCENT: u64 = 80;
/// Beyond this progress, a kill would no longer be in the middle of the fetch.
const TOO_LATE_PERCENT: u64 = 95;

/// Measurements of one node's catch-up.
#[derive(Clone, Debug, Default)]
pub struct CaughtUp {
    /// The node.
    pub node: u64,
    /// Its ledger size before the catch-up.
    pub base: u64,
    /// The ledger size that it fetched up to. The rest came from the Raft log.
    pub total: u64,
    /// Its ledger size when it was current and ready.
    pub size: u64,
    /// Bytes of entries and notes that it fetched.
    pub fetched_bytes: u64,
    /// Bytes by which its entries and notes grew.
    pub needed_bytes: u64,
    /// The time until everything was fetched and verified.
    pub fetched: Duration,
    /// The time until the snapshot was installed and the node was running on it.
    pub installed: Duration,
    /// The time until it was current and ready.
    pub ready: Duration,
    /// How often it rejected a peer's data and switched to another.
    pub refused: u64,
    /// The leaders killed during the catch-up.
    pub kills: Vec<Kill>,
    /// The entry at which it resumed after each snapshot offer.
    pub begun_at: Vec<u64>,
}

/// A leader that was killed.
#[derive(Clone, Copy, Debug)]
pub struct Kill {
    /// The leader's ID.
    pub leader: u64,
    /// The entries that the fetching node reported having.
    pub done: u64,
    /// The entries that it needed.
    pub total: u64,
}

/// Log messages that the test looks for.
const OFFERED: &str = "a snapshot is offered; fetching";
pub(crate) const INSTALLED: &str = "a snapshot is installed";

impl Run<'_> {
    /// Watches a newly started node until it is current and ready.
    pub(super) async fn catches_up(
        &mut self,
        node: u64,
        base: u64,
        kills: usize,
    ) -> anyhow::Result<CaughtUp> {
        let started_at = Instant::now();
        let log_offset = self.cluster.log_text(node).len();
        let bytes_before = self.ledger_bytes(node);
        let mut caught = CaughtUp {
            node,
            base,
            ..CaughtUp::default()
        };
        let mut tip = None;
        let mut printed_at = Instant::now();

        loop {
            ensure!(
                started_at.elapsed() < self.load_plan.timeout,
                "node {node} did not catch up: {caught:?}"
            );
            self.poll()?;

            let status = self.cluster.status(node).await.ok();
            if let Some(progress) = status.as_ref().and_then(|status| status.catch_up.as_ref()) {
                caught.record_progress(progress, started_at);
                self.kill_leaders(&mut caught, progress, kills).await?;
                if printed_at.elapsed() > Duration::from_secs(5) {
                    printed_at = Instant::now();
                    println!(
                        "  node {node}: {} of {} entries, {} refused, {:.0?}",
                        progress.entries_done,
                        progress.entries_total,
                        progress.refused,
                        started_at.elapsed()
                    );
                }
            } else if let Some(status) = &status
                && caught.fetched > Duration::ZERO
            {
                if caught.installed == Duration::ZERO {
                    caught.installed = started_at.elapsed();
                    println!(
                        "  node {node} installed the snapshot after {:.0?}",
                        caught.installed
                    );
                }
                if tip.is_some_and(|tip| status.ledger_size >= tip) && self.is_ready(node) {
                    caught.size = status.ledger_size;
                    break;
                }
            }

            tip = self.tip(status.as_ref()).await.or(tip);
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        caught.ready = started_at.elapsed();
        caught.needed_bytes = self.ledger_bytes(node).saturating_sub(bytes_before);
        let text = self.cluster.log_text(node);
        caught.verify(text.get(log_offset..).unwrap_or_default(), kills)?;
        Ok(caught)
    }

    /// Kills the leader in the middle of the fetch and restarts it immediately.
    async fn kill_leaders(
        &mut self,
        caught: &mut CaughtUp,
        progress: &CatchUp,
        kills: usize,
    ) -> anyhow::Result<()> {
        let percent = percent(progress, caught.base);
        let due = match caught.kills.last() {
            _ if caught.kills.len() >= kills => false,
            None => {
                let all_rejected = progress.refused >= u64::try_from(FORGERS.len())?;
                all_rejected && percent >= FIRST_KILL_PERCENT
            }
            Some(last) => {
                let since = (progress.entries_done - last.done) * 100 / last.total.max(1);
                let is_back = self.cluster.status(last.leader).await;
                let is_back = is_back.is_ok_and(|status| status.leader_id.is_some());
                since >= APART_PERCENT && (is_back || percent >= LAST_KILL_PERCENT)
            }
        };
        if !due || percent >= TOO_LATE_PERCENT {
            return Ok(());
        }

        let leader = self.cluster.leader().await?;
        let Ok(status) = self.cluster.status(caught.node).await else {
            return Ok(());
        };
        let Some(progress) = status.catch_up.filter(|progress| !progress.installing) else {
            return Ok(());
        };

        self.cluster.kill(leader)?;
        self.cluster.spawn(leader)?;

        let done = progress.entries_done;
        let total = progress.entries_total;
        println!(
            "  killed and restarted the leader, node {leader}: node {} has {done} of {total}",
            caught.node
        );
        caught.kills.push(Kill {
            leader,
            done,
            total,
        });
        Ok(())
    }

    fn is_ready(&self, node: u64) -> bool {
        let response = self.cluster.http_get(node, "/readyz");
        response.is_ok()
    }

    /// Returns the leader's ledger size.
    async fn tip(&self, seen: Option<&GetStatusResponse>) -> Option<u64> {
        let leader = seen?.leader_id?;
        let status = self.cluster.status(leader).await.ok()?;
        Some(status.ledger_size)
    }

    /// Returns the size of a node's entries and notes in bytes, without compression.
    fn ledger_bytes(&self, node: u64) -> u64 {
        let ledger = self.cluster.folder(node).join("ledger");
        let lines = line_bytes(&ledger).unwrap_or(0);
        lines + folder_bytes(&ledger.join("checkpoints"))
    }
}

impl CaughtUp {
    fn record_progress(&mut self, progress: &CatchUp, started_at: Instant) {
        self.total = progress.entries_total;
        self.fetched_bytes = progress.bytes;
        self.refused = progress.refused;
        // Updated on every poll, while notes are fetched and until the node restarts to install.
        if progress.installing || progress.entries_done == progress.entries_total {
            self.fetched = started_at.elapsed();
        }
    }

    /// Checks the measurements against the guarantees.
    fn verify(&mut self, log: &str, kills: usize) -> anyhow::Result<()> {
        let node = self.node;
        let offers = log.lines().filter(|line| line.contains(OFFERED));
        let from = |line: &str| {
            let at = line.split("from=").nth(1)?;
            at.split_whitespace().next()?.parse().ok()
        };
        self.begun_at = offers.filter_map(from).collect();

        ensure!(
            log.contains(INSTALLED),
            "node {node} did not install a snapshot: {self:?}"
        );
        ensure!(
            self.kills.len() == kills,
            "only {} leaders could be killed in the middle of the fetch of node {node}: {self:?}",
            self.kills.len()
        );

        let resumed_at = self.begun_at.iter().skip(1);
        if let Some(from) = resumed_at.min()
            && self.kills.first().is_some_and(|kill| *from < kill.done)
        {
            bail!("node {node} restarted its fetch at {from}: {self:?}");
        }

        // Nothing may be fetched twice. Allow a page per forgery and leader, and for data that the
        // peers have dropped.
        let max = self.needed_bytes + self.needed_bytes / 50 + (8 << 20);
        ensure!(
            self.fetched_bytes <= max,
            "node {node} fetched more than it needed: {self:?}"
        );
        Ok(())
    }
}

fn percent(progress: &CatchUp, base: u64) -> u64 {
    let needed = progress.entries_total.saturating_sub(base).max(1);
    progress.entries_done.saturating_sub(base) * 100 / needed
}
