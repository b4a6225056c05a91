//! After a node was made the only member offline, the ledger has to say so too: nothing is sealed before,
//! because a majority of those that it names would have to sign.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use candor_ledger::ids::NodeId;
use tokio::sync::watch;

use super::leads;
use crate::cluster::members::{Cluster, NewMember};
use crate::cluster::redo::{ACTOR, Redo};
use crate::env::{Disk, Env, MODE_PUBLIC};
use crate::error::ApiError;

/// There until a checkpoint says that this node is alone.
pub(crate) const FILE: &str = "alone";
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The members that were left behind.
pub(crate) struct Left(pub(crate) Vec<NodeId>);

impl Left {
    /// Writes them down, durable on return: a number a line.
    pub(crate) fn store<D: Disk>(&self, disk: &D) -> std::io::Result<()> {
        let lines = self.0.iter().map(|node| format!("{node}\n"));
        let lines = lines.collect::<String>();
        disk.write_durable(FILE, lines.as_bytes(), MODE_PUBLIC)
    }

    fn load<D: Disk>(disk: &D) -> std::io::Result<Option<Self>> {
        let Some(bytes) = disk.read(FILE)? else {
            return Ok(None);
        };
        let text = String::from_utf8_lossy(&bytes);
        let nodes = text.lines().map(|line| line.parse().map(NodeId));
        let nodes = nodes.collect::<Result<_, _>>();
        nodes.map(Self).map(Some).map_err(std::io::Error::other)
    }
}

/// Records who left and what a restore brought along, once this node leads; ends when that is
/// done, or the node drains.
pub async fn end_alone<E: Env>(
    cluster: Arc<Cluster<E>>,
    redo: Option<Redo>,
    mut stopping: watch::Receiver<bool>,
) {
    let left = match Left::load(cluster.env.disk()) {
        Ok(None) if redo.is_none() => return,
        Ok(left) => left.unwrap_or(Left(Vec::new())),
        Err(problem) => {
            tracing::error!(%problem, "`{FILE}`: remove the lost nodes with `candor cluster remove`");
            return;
        }
    };
    let done = async {
        while !leads(&cluster) || !is_recorded(&cluster, &left.0).await {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        if let Some(redo) = &redo {
            finish_restore(&cluster, redo).await;
        }
        let size = cluster.ledger.reader.size();
        let mut applying = cluster.ledger.applying.clone();
        // It fails when the node ends, and there is nothing to wait for.
        let _ = applying.wait_for(|now| now.sealed >= size).await;
    };
    tokio::select! {
        () = done => {}
        _ = stopping.wait_for(|stopping| *stopping) => return,
    }
    tracing::info!("the ledger names this node alone: add others with `candor cluster add`");
    if let Err(problem) = cluster.env.disk().remove_file(FILE) {
        tracing::warn!(%problem, "`{FILE}` stays");
    }
}

async fn finish_restore<E: Env>(cluster: &Cluster<E>, redo: &Redo) {
    while let Err(problem) = redo.apply(cluster).await {
        tracing::warn!(problem = problem.message, "the restore is not finished yet");
        tokio::time::sleep(LOOK_EVERY).await;
    }
    // Left behind, the file would undo later changes at the next start.
    while let Err(problem) = Redo::remove(cluster.env.disk()) {
        tracing::error!(%problem, "the restore is not finished yet");
        tokio::time::sleep(LOOK_EVERY).await;
    }
    cluster.is_restoring.store(false, Ordering::Release);
}

async fn is_recorded<E: Env>(cluster: &Cluster<E>, left: &[NodeId]) -> bool {
    let recorded = record(cluster, left).await;
    if let Err(problem) = &recorded {
        tracing::warn!(problem = problem.message, "not alone yet");
    }
    recorded.is_ok()
}

/// One of the others leaves last: some member there must always be, and more than a number of them there
/// cannot be.
async fn record<E: Env>(cluster: &Cluster<E>, left: &[NodeId]) -> Result<(), ApiError> {
    let (last, first) = left
        .split_last()
        .map_or((None, left), |(last, first)| (Some(last), first));
    for node in first {
        cluster.remove(ACTOR, node.0).await?;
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
        cluster.join(ACTOR, &member).await?;
    }
    if let Some(node) = last {
        cluster.remove(ACTOR, node.0).await?;
    }
    Ok(())
}
