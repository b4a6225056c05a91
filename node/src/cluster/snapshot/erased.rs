//! Removes erased values from the Raft log.
//!
//! The commands that carried the values are still in the log. So the log switches to a new segment,
//! and the old segments are purged as soon as a snapshot allows it, regardless of the log's size.

use tokio::sync::oneshot;

use crate::cluster::members::Cluster;
use crate::commit::markers::MarkerRequest;
use crate::data::store::ERASED;
use crate::env::gate::WriteGate;
use crate::env::{Disk, Env};

/// The name of the marker file after the log has switched segments. A later erasure creates a new
/// marker under the original name.
const ROTATED_FILE: &str = "erased-left";

/// Returns whether the log may have erased values.
pub(super) fn is_pending(disk: &impl Disk) -> bool {
    [ERASED, ROTATED_FILE]
        .iter()
        .any(|path| !matches!(disk.stat(path), Ok(None)))
}

/// The progress of removing erased values.
#[derive(Debug, Default)]
pub(super) struct ErasurePurge {
    /// Whether this process has switched the log to a new segment.
    has_rotated: bool,
}

impl ErasurePurge {
    /// Performs the next step, if one is due.
    pub(super) async fn advance<E: Env>(&mut self, cluster: &Cluster<E>) {
        if let Err(error) = self.step(cluster).await {
            tracing::warn!(problem = %error, "the Raft log may still contain erased values");
        }
    }

    async fn step<E: Env>(&mut self, cluster: &Cluster<E>) -> std::io::Result<()> {
        let disk = cluster.env.disk();
        let wal = &cluster.log.wal;
        let exists = |path| disk.stat(path).map(|stat| stat.is_some());

        // An idle directory would take half an hour for the seal and the markers of a snapshot.
        let must_hurry = cluster.env.gate().is_some_and(WriteGate::is_open);

        if self.has_rotated {
            // The log reports the retired segments until the last of them is purged.
            if wal.retired_index().is_none() {
                disk.remove_file(ROTATED_FILE)?;
                self.has_rotated = false;
            } else if must_hurry {
                rewrite_markers(cluster).await;
            }
            return Ok(());
        }

        if exists(ERASED)? {
            disk.rename(ERASED, ROTATED_FILE)?;
        } else if !exists(ROTATED_FILE)? {
            return Ok(());
        }

        wal.retire_segment(u64::MAX).await?;
        self.has_rotated = true;
        if must_hurry {
            cluster.proposer.queue_seal();
        }
        Ok(())
    }
}

/// Brings the older marker up to the newer one, for which an idle cluster takes a minute.
pub(in crate::cluster) async fn rewrite_markers<E: Env>(cluster: &Cluster<E>) {
    // Without a reply, the node is stopping or has postponed its markers.
    let (reply, written) = oneshot::channel();
    let request = MarkerRequest::Again { reply };
    if cluster.log.markers.send(request).await.is_ok() {
        let _ = written.await;
    }
}
