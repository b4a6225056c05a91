//! Polls every node for its leadership status and its current checkpoint.

use std::sync::Arc;
use std::time::Duration;

use candor_client::Operator;
use candor_local::load::{StopSignal, Workers};

use crate::harness::{Cluster, http};
use crate::recording::{Leaders, Recorder, served_checkpoint};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout for one poll of a node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The polling tasks and their observations.
pub(super) struct Observer {
    pollers: Workers<()>,
    leaders: Arc<Leaders>,
    recorder: Arc<Recorder>,
}

/// The polling task for one node.
struct Poller {
    node: u64,
    operator: Operator,
    http_address: String,
    recorder: Arc<Recorder>,
    leaders: Arc<Leaders>,
    stop: StopSignal,
}

impl Observer {
    pub(super) fn start(cluster: &Cluster, recorder: &Arc<Recorder>) -> anyhow::Result<Self> {
        let mut observer = Self {
            pollers: Workers::default(),
            leaders: Arc::default(),
            recorder: Arc::clone(recorder),
        };
        for node in cluster.nodes() {
            observer.watch(cluster, node)?;
        }
        Ok(observer)
    }

    /// Starts polling another node.
    pub(super) fn watch(&mut self, cluster: &Cluster, node: u64) -> anyhow::Result<()> {
        let (uri, token) = cluster.operator_credentials(node)?;
        let poller = Poller {
            node,
            operator: Operator::new(&uri, Some(&token), PROBE_TIMEOUT)?,
            http_address: cluster.http_address(node).to_owned(),
            recorder: Arc::clone(&self.recorder),
            leaders: Arc::clone(&self.leaders),
            stop: self.pollers.stop(),
        };
        self.pollers.spawn(poller.run());
        Ok(())
    }

    /// Returns the node that claimed leadership in the highest term.
    pub(super) fn leader(&self) -> Option<u64> {
        self.leaders.last()
    }

    /// Stops polling and returns the number of leader changes observed.
    pub(super) async fn finish(self) -> anyhow::Result<usize> {
        self.pollers.finish().await?;
        Ok(self.leaders.changes())
    }
}

impl Poller {
    async fn run(self) -> anyhow::Result<()> {
        while !self.stop.is_set() {
            if let Ok(status) = self.operator.status().await
                && status.leader_id == Some(self.node)
            {
                self.leaders.saw(status.term, self.node);
            }

            // A node that is down or paused serves no checkpoint.
            let note = tokio::time::timeout(PROBE_TIMEOUT, self.note()).await;
            if let Ok(Ok(note)) = note {
                self.recorder.saw(self.node, note);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn note(&self) -> anyhow::Result<String> {
        let address = self.http_address.clone();
        let fetch = move || http::get(&address, served_checkpoint::PATH, PROBE_TIMEOUT);
        tokio::task::spawn_blocking(fetch).await?
    }
}
