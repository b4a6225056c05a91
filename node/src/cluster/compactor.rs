//! The background task that keeps a compact directory small: it compresses closed entry files, and
//! frees the space of erased values. Its lane also removes expired lines (`rewriter.rs`).
//!
//! Each node decides for itself, and nothing waits for this task.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::cluster::members::Cluster;
use crate::cluster::rewriter::{self, Schedule};
use crate::commit::markers::MarkerRequest;
use crate::data::store::{Compression, PackCompactor, SparsePack, StoreError, ledger_damage};
use crate::env::Env;

/// The pause between two rounds, and after a failed one.
const PAUSE: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// Runs forever, on a lane. Cancel-safe.
pub(crate) async fn run<E: Env>(cluster: Arc<Cluster<E>>) {
    let entries = async {
        let mut schedule = Schedule::new();
        loop {
            rewriter::rewrite_local_files(&cluster, &mut schedule).await;
            pause_after(compress_entries(&cluster).await, "compress an entry file").await;
        }
    };
    let values = async {
        let mut sparse = Vec::new();
        loop {
            pause_after(compact_packs(&cluster, &mut sparse).await, "compact a pack").await;
        }
    };
    tokio::join!(entries, values, Box::pin(rewriter::run(&cluster)));
}

async fn pause_after(round: Result<(), StoreError>, task: &str) {
    let mut pause = PAUSE;
    if let Err(error) = round {
        tracing::error!(problem = %error, "cannot {task}; it stays as it is");
        pause = RETRY_DELAY;
    }
    tokio::time::sleep(pause).await;
}

async fn compress_entries<E: Env>(cluster: &Cluster<E>) -> Result<(), StoreError> {
    let reader = &cluster.ledger.reader;
    let is_damaged = || ledger_damage(&reader.damages().borrow()).is_some();
    while !is_damaged()
        && let Some(mut compression) = Compression::begin(reader)?
    {
        while compression.step()? {
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// Compacts the sparse packs that have not changed since the last round, which found `earlier`.
/// The others are being erased, and what would be copied now might be erased next.
async fn compact_packs<E: Env>(
    cluster: &Cluster<E>,
    earlier: &mut Vec<SparsePack>,
) -> Result<(), StoreError> {
    let compactor = PackCompactor::new(cluster.ledger.reader.clone());
    let mut quiet = compactor.sparse_packs();
    let before = std::mem::replace(earlier, quiet.clone());
    quiet.retain(|pack| before.iter().any(|old| old.has_same_erasures(pack)));

    // A restart may have come between copying and deleting.
    delete_copied_packs(cluster, &compactor).await?;
    for pack in &quiet {
        compactor.copy_values(pack).await?;
        delete_copied_packs(cluster, &compactor).await?;
    }
    Ok(())
}

async fn delete_copied_packs<E: Env>(
    cluster: &Cluster<E>,
    compactor: &PackCompactor<E::Disk>,
) -> Result<(), StoreError> {
    if !compactor.needs_markers() {
        return Ok(());
    }

    // Without a reply, the node is stopping or has postponed its markers.
    let (reply, written) = oneshot::channel();
    let request = MarkerRequest::Again { reply };
    if cluster.log.markers.send(request).await.is_ok() && written.await.is_ok() {
        compactor.delete_copied_packs()?;
    }
    Ok(())
}
