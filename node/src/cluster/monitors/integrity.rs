//! Restricts a node whose files are damaged or whose keys do not match the ledger.
//!
//! If the ledger is damaged (entries, offsets, tree or checkpoints), the node stops leading,
//! proposing, sealing and cosigning, because each of these asserts the ledger's contents. It keeps
//! voting and following, which depend only on the Raft log, and it serves reads that do not touch
//! the damage. It resumes once the verifier has repaired everything.
//!
//! If a value is damaged, the node does not serve it (INV-9), and a leader transfers leadership
//! once, because the leader serves gets and the other nodes probably have the value. The node keeps
//! sealing and may lead again: no ledger hash depends on a stored value, and a cluster in which
//! every node has lost some value must still serve all the others.
//!
//! If the keys are missing or wrong, the node does not lead, because it could not seal. It still
//! replicates, votes and responds, and may lead again as soon as it has the keys.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{has_other_voters, is_leader, transfer_leadership};
use crate::cluster::members::Cluster;
use crate::commit::applied::ApplyStatus;
use crate::commit::consensus::Abstention;
use crate::data::store::{Damage, DamageKind, ledger_damage};
use crate::env::Env;

/// Delay between two attempts to transfer leadership.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Logs damage and key mismatches as they are found, and suspends the roles that they affect, until
/// the node drains.
pub(crate) async fn watch_integrity<E: Env>(
    cluster: Arc<Cluster<E>>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut damages = cluster.ledger.reader.damages();
    let mut leadership = cluster.consensus.leadership();
    let mut reported: Vec<Damage> = Vec::new();
    let mut could_sign = true;
    let mut applying = cluster.ledger.applying.clone();
    let mut installed = cluster.own.key_store().ring.changes();

    // The keys that sealing needs change only with a seal or a checkpoint.
    let seals = |status: &ApplyStatus| (status.last_seal, status.sealed);
    loop {
        // An election that was already running when this node became unfit may still be won. Any
        // change after this line triggers another iteration.
        leadership.borrow_and_update();
        let last_seals = seals(&applying.borrow());

        let current = damages.borrow_and_update().clone();
        let is_new = |damage: &&Damage| !reported.contains(damage);
        for damage in current.iter().filter(is_new) {
            let kind = damage.kind.as_str();
            cluster
                .metrics
                .damages
                .get_or_create(&[("kind", kind)])
                .inc();
            let file = &damage.file;
            let place = damage.place;
            let problem = &damage.problem;
            tracing::error!(kind, file, place, problem, "damage was found");
        }

        let is_ledger_damaged = ledger_damage(&current).is_some();
        if is_ledger_damaged {
            cluster.consensus.abstain(Abstention::Damage);
        } else if ledger_damage(&reported).is_some() {
            tracing::info!("the ledger's files are repaired; resuming normal operation");
            cluster.consensus.resume(Abstention::Damage);
        }

        let mismatched = cluster.mismatched_key();
        let can_sign = mismatched.is_none();
        if can_sign && !could_sign {
            tracing::info!("this node has the keys of the ledger again");
            cluster.consensus.resume(Abstention::Keys);
        } else if could_sign && let Some(file) = mismatched {
            tracing::error!(
                file,
                "the key does not match the ledger: this node cannot lead"
            );
            cluster.consensus.abstain(Abstention::Keys);
        }
        could_sign = can_sign;

        let has_new_value_damage = current
            .iter()
            .filter(is_new)
            .any(|damage| damage.kind == DamageKind::Value);
        reported.clone_from(&current);
        let is_unfit = is_ledger_damaged || !can_sign;
        if is_unfit || has_new_value_damage {
            transfer_leadership(&cluster).await;
        }

        let must_retry = is_unfit && is_leader(&cluster) && has_other_voters(&cluster);
        let sealed = async {
            applying
                .wait_for(|applied| seals(applied) != last_seals)
                .await
                .is_ok()
        };
        tokio::select! {
            is_running = sealed => if !is_running { return },
            _ = installed.changed() => {}
            changed = damages.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = tokio::time::sleep(RETRY_DELAY), if must_retry => {}
        }
    }
}
