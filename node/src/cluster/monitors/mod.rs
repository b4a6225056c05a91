//! Background monitors. They keep a node from leading if its files or keys ([`integrity`]), its
//! disk ([`disk`]) or its clock ([`clock`]) are unhealthy, or if it has been removed ([`removal`]).
//! They also complete single-node recovery ([`recovery`]) and delete expired outputs
//! ([`retention`]), the traces of expired entries, and retired keys.

pub mod clock;
pub mod disk;
pub(crate) mod forgetting;
pub mod integrity;
mod orphans;
pub mod recovery;
pub mod removal;
pub mod retention;
pub(crate) mod retired_keys;

use std::time::Duration;

use crate::cluster::members::Cluster;
use crate::commit::consensus::Leadership;
use crate::env::Env;

/// Timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// The target of a transfer that leaves the choice to the leader.
const ANY_VOTER: u64 = 0;

/// Transfers leadership to an eligible voter, if this node is the leader and another voter exists.
/// Returns `false` if a needed transfer failed.
pub async fn transfer_leadership<E: Env>(cluster: &Cluster<E>) -> bool {
    if !is_leader(cluster) || !has_other_voters(cluster) {
        return true;
    }

    let deadline = cluster.env.monotonic() + TRANSFER_TIMEOUT;
    match cluster.transfer(ANY_VOTER, deadline).await {
        Ok((leader, _)) => tracing::info!(leader, "transferred leadership"),
        Err(ref error) => {
            tracing::warn!(problem = %error, "cannot transfer leadership");
            return false;
        }
    }
    true
}

fn is_leader<E: Env>(cluster: &Cluster<E>) -> bool {
    let leadership = cluster.consensus.leadership();
    matches!(*leadership.borrow(), Leadership::Leader { .. })
}

fn has_other_voters<E: Env>(cluster: &Cluster<E>) -> bool {
    cluster.consensus.status().voters.len() > 1
}
