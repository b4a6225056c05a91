//! When a node is fit to lead, and how it gives up leadership when it is not: by its files and keys
//! ([`guard`]), its disk ([`disk`]) and its clock ([`clock`]), or because it is no member any more
//! ([`removal`]). And what it has to say first where it is the only one left ([`alone`]), and
//! which outputs it keeps ([`retention`]).

pub mod alone;
pub mod clock;
pub mod disk;
pub mod guard;
pub mod removal;
pub mod retention;

use std::time::Duration;

use crate::cluster::members::Cluster;
use crate::commit::consensus::Leadership;
use crate::env::Env;

/// A hand-over may take this long.
const HAND_OVER: Duration = Duration::from_secs(3);

/// Hands leadership to a voter that can lead, if this node has it and there is another;
/// whether nothing of that is left to do.
pub async fn hand_over<E: Env>(cluster: &Cluster<E>) -> bool {
    if !leads(cluster) || !has_others(cluster) {
        return true;
    }
    let deadline = cluster.env.monotonic() + HAND_OVER;
    match cluster.transfer(0, deadline).await {
        Ok((leader, _)) => tracing::info!(leader, "leadership handed over"),
        Err(ref problem) => {
            tracing::warn!(%problem, "leadership was not handed over");
            return false;
        }
    }
    true
}

fn leads<E: Env>(cluster: &Cluster<E>) -> bool {
    let leadership = cluster.consensus.leadership();
    matches!(*leadership.borrow(), Leadership::Leader { .. })
}

fn has_others<E: Env>(cluster: &Cluster<E>) -> bool {
    cluster.consensus.status().voters.len() > 1
}
