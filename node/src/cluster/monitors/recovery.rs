//! Completes single-node recovery by recording the new membership in the ledger. Until then nothing
//! can be sealed, because a majority of the old members would have to cosign.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use candor_ledger::ids::NodeId;
use tokio::sync::watch;

use super::is_leader;
use crate::cluster::members::{Cluster, NewMember};
use crate::cluster::redo::Redo;
use crate::env::{Disk, Env, MODE_PUBLIC};
use crate::error::{ApiError, ErrorCode};

/// The file that exists until a checkpoint covers the new single-node membership.
pub(crate) const FILE: &str = "alone";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The members that the recovery removed.
pub(crate) struct RemovedMembers(pub(crate) Vec<NodeId>);

impl RemovedMembers {
    /// Durably writes the node IDs, one per line.
    pub(crate) fn store<D: Disk>(&self, disk: &D) -> std::io::Result<()> {
        let lines = self
            .0
            .iter()
            .map(|node| node.to_string() + "\n")
            .collect::<String>();
        disk.write_durable(FILE, lines.as_bytes(), MODE_PUBLIC)
    }

    fn load<D: Disk>(disk: &D) -> std::io::Result<Option<Self>> {
        let Some(bytes) = disk.read(FILE)? else {
            return Ok(None);
        };
        let text = String::from_utf8_lossy(&bytes);
        let nodes = text
            .lines()
            .map(|line| line.parse().map(NodeId))
            .collect::<Result<_, _>>()
            .map_err(std::io::Error::other)?;
        Ok(Some(Self(nodes)))
    }
}

/// Once this node leads, records the removed members and applies the remaining steps of a restore.
/// Returns when that is done or the node drains.
pub(crate) async fn finish_recovery<E: Env>(
    cluster: Arc<Cluster<E>>,
    redo: Option<Redo>,
    mut stopping: watch::Receiver<bool>,
) {
    let removed = match RemovedMembers::load(cluster.env.disk()) {
        Ok(None) if redo.is_none() => return,
        Ok(removed) => removed.unwrap_or(RemovedMembers(Vec::new())),
        Err(error) => {
            tracing::error!(problem = %error, "cannot read `{FILE}`: remove the lost nodes with `candor cluster remove`");
            return;
        }
    };

    let recovery = async {
        while !is_leader(&cluster) || !try_record(&cluster, &removed.0).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if let Some(redo) = &redo {
            finish_restore(&cluster, redo).await;
        }

        let size = cluster.ledger.reader.size();
        let mut applying = cluster.ledger.applying.clone();
        // This fails only if the node is stopping.
        let _ = applying.wait_for(|applied| applied.sealed >= size).await;
    };
    tokio::select! {
        () = recovery => {}
        _ = stopping.wait_for(|stopping| *stopping) => return,
    }

    tracing::info!("single-node recovery is complete: add members with `candor cluster add`");
    if let Err(error) = cluster.env.disk().remove_file(FILE) {
        tracing::warn!(problem = %error, "cannot delete `{FILE}`");
    }
}

async fn finish_restore<E: Env>(cluster: &Cluster<E>, redo: &Redo) {
    while let Err(error) = redo.apply(cluster).await {
        tracing::warn!(problem = error.message, "the restore is not finished yet");
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    // If the file remained, the next start would undo later changes.
    while let Err(error) = Redo::remove(cluster.env.disk()) {
        tracing::error!(problem = %error, "the restore is not finished yet");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    cluster.is_restoring.store(false, Ordering::Release);
}

async fn try_record<E: Env>(cluster: &Cluster<E>, removed: &[NodeId]) -> bool {
    let recorded = record_membership(cluster, removed).await;
    if let Err(error) = &recorded {
        tracing::warn!(
            problem = error.message,
            "cannot record the single-node membership yet; retrying"
        );
    }
    recorded.is_ok()
}

/// Records the membership changes. One old member leaves last, after this node has joined, because
/// the ledger requires at least one member and limits their number.
async fn record_membership<E: Env>(
    cluster: &Cluster<E>,
    removed: &[NodeId],
) -> Result<(), ApiError> {
    let actor = Redo::members_actor(cluster.env.disk())
        .map_err(|error| ApiError::new(ErrorCode::StorageDamaged, error.to_string()))?;
    for node in removed.iter().take(removed.len().saturating_sub(1)) {
        cluster.remove(actor, node.0).await?;
    }

    let own = &cluster.own;
    if let Some(key) = &own.keys.cosigner {
        let (peer_address, client_address) = own.addresses.clone();
        let member = NewMember {
            node: own.node,
            peer_address,
            client_address,
            cosigner: key.public().key,
        };
        cluster.join(actor, &member).await?;
    }

    if let Some(node) = removed.last() {
        cluster.remove(actor, node.0).await?;
    }
    Ok(())
}
