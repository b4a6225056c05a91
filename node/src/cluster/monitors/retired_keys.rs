//! Deletes the secret keys that a rotation has retired.
//!
//! The old set is needed until its handover checkpoint is committed, and a restart goes back to the
//! marker. So it is deleted only when the marker covers a checkpoint that the new set has signed.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::Seq;
use candor_ledger::rules;

use crate::cluster::members::Cluster;
use crate::commit::keyring::KeySetId;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const MARKER_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The set in force and the sets held after the last deletion. Until either changes, there is
/// nothing more to delete.
struct LastCleanup {
    current: KeySetId,
    held: Vec<KeySetId>,
}

/// Checks for retired keys after each checkpoint and each installation. It is cancel-safe.
pub(crate) async fn delete_retired_keys<E: Env>(cluster: Arc<Cluster<E>>) {
    let mut applying = cluster.ledger.applying.clone();
    let mut installed = cluster.own.key_store().ring.changes();
    let mut last_cleanup = None;
    loop {
        let sealed = applying.borrow().sealed;
        if let Err(error) = delete_if_due(&cluster, &mut last_cleanup).await {
            tracing::error!(problem = error.message, "cannot delete retired log keys");
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }

        let checkpoint = async {
            applying
                .wait_for(|applied| applied.sealed != sealed)
                .await
                .is_ok()
        };
        tokio::select! {
            biased;
            is_running = checkpoint => if !is_running { return },
            _ = installed.changed() => {}
        }
    }
}

async fn delete_if_due<E: Env>(
    cluster: &Cluster<E>,
    last_cleanup: &mut Option<LastCleanup>,
) -> Result<(), ApiError> {
    let sealed = cluster.ledger.applying.borrow().sealed;
    let Some(log) = rules::log(&*cluster.ledger.state.read())? else {
        return Ok(());
    };

    let current = log.keyset.id;
    let mut held = cluster.own.key_store().ring.ids();
    let is_cleaned = last_cleanup
        .as_ref()
        .is_some_and(|last| last.current == current && last.held == held);
    if log.keyset.seq == Seq(0) || is_cleaned || !held.contains(&current) {
        return Ok(());
    }

    let mut earlier = cluster.ledger.reader.key_history(&log)?;
    earlier.retain(|keyset| keyset.seq < log.keyset.seq && keyset.keys.id() != current);
    let handover = earlier.last().and_then(|keyset| keyset.last_size);
    if handover.is_none_or(|handover| sealed <= handover) {
        return Ok(());
    }

    while cluster.log.shelf.durable_size() < sealed {
        tokio::time::sleep(MARKER_POLL_INTERVAL).await;
    }

    let retired: Vec<KeySetId> = earlier.iter().map(|keyset| keyset.keys.id()).collect();
    let before = held.len();
    held.retain(|id| !retired.contains(id));
    cluster
        .with_key_store(move |env, store| store.retire(env.disk(), &current, &retired))
        .await?
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;

    if held.len() < before {
        tracing::info!("deleted the retired log keys");
    }
    *last_cleanup = Some(LastCleanup { current, held });
    Ok(())
}
