//! Detects that this running node has been removed, logs it once, and stops it from standing for
//! election.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::cluster::members::Cluster;
use crate::commit::consensus::Abstention;
use crate::env::Env;

/// How often the local ledger is checked. A peer's rejection is noticed immediately.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the local ledger or a peer reports that this node was removed, or until the node
/// drains.
///
/// A removal is permanent, so nothing is ever undone. After a restart, the node learns of it again
/// from the first peer that responds.
pub(crate) async fn watch_removal<E: Env>(
    cluster: Arc<Cluster<E>>,
    mut stopping: watch::Receiver<bool>,
) {
    let own = &cluster.own;
    let mut removed = own.introductions.removed();
    while !*removed.borrow_and_update() {
        if matches!(cluster.has_removed(own.node), Ok(true)) {
            own.introductions.mark_removed();
            continue;
        }
        tokio::select! {
            changed = removed.changed() => if changed.is_err() { return },
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }

    cluster.consensus.abstain(Abstention::Removal);
    let node = own.node;
    tracing::error!(%node, "this node was removed from this cluster and serves no requests: stop it");
}
