//! Looks at every node all the time: who leads, which checkpoint it shows.

use std::sync::Arc;
use std::time::Duration;

use candor_client::Operator;
use candor_local::load::{Stop, Workers};

use crate::harness::{Cluster, http};
use crate::recording::{Leaders, Recorder, served_checkpoint};

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A node that does not answer by then is not seen this time.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks until it is finished.
pub(super) struct Observer {
    looks: Workers<()>,
    leaders: Arc<Leaders>,
    recorder: Arc<Recorder>,
}

/// One node as it is looked at.
struct Look {
    node: u64,
    operator: Operator,
    http_address: String,
    recorder: Arc<Recorder>,
    leaders: Arc<Leaders>,
    stop: Stop,
}

impl Observer {
    pub(super) fn start(cluster: &Cluster, recorder: &Arc<Recorder>) -> anyhow::Result<Self> {
        let mut observer = Self {
            looks: Workers::default(),
            leaders: Arc::default(),
            recorder: Arc::clone(recorder),
        };
        for node in cluster.nodes() {
            observer.look_at(cluster, node)?;
        }
        Ok(observer)
    }

    /// Looks at one more node from now on.
    pub(super) fn look_at(&mut self, cluster: &Cluster, node: u64) -> anyhow::Result<()> {
        let (uri, token) = cluster.operator_of(node)?;
        let look = Look {
            node,
            operator: Operator::new(&uri, Some(&token), LOOK_TIMEOUT)?,
            http_address: cluster.http_address(node).to_owned(),
            recorder: Arc::clone(&self.recorder),
            leaders: Arc::clone(&self.leaders),
            stop: self.looks.stop(),
        };
        self.looks.spawn(look.run());
        Ok(())
    }

    /// Who said last, by terms, that it leads.
    pub(super) fn leader(&self) -> Option<u64> {
        self.leaders.last()
    }

    /// Ends the looking; how often another leader was seen than before.
    pub(super) async fn finish(self) -> anyhow::Result<usize> {
        self.looks.finish().await?;
        Ok(self.leaders.changes())
    }
}

impl Look {
    async fn run(self) -> anyhow::Result<()> {
        while !self.stop.is_asked() {
            if let Ok(status) = self.operator.status().await
                && status.leader_id == Some(self.node)
            {
                self.leaders.saw(status.term, self.node);
            }
            // A node that is down, or stands still, shows nothing.
            let note = tokio::time::timeout(LOOK_TIMEOUT, self.note()).await;
            if let Ok(Ok(note)) = note {
                self.recorder.saw(self.node, note);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    async fn note(&self) -> anyhow::Result<String> {
        let address = self.http_address.clone();
        let asked = move || http::get(&address, served_checkpoint::PATH, LOOK_TIMEOUT);
        served_checkpoint::note_of(&tokio::task::spawn_blocking(asked).await??)
    }
}
