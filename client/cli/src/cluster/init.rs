//! Founding a cluster of nodes that run.

use std::path::Path;

use anyhow::{Context as _, bail};
use candor_client::operator::messages::GetIdentityResponse;
use candor_client::{Error, Operator};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::{ClusterId, Former};
use candor_ledger::note::Note;
use candor_ledger::signature::{KeySet, SUITE_1};
use candor_local::{found_after, node_of};
use tokio::time::Instant;

use super::{Cluster, LOOK_EVERY};
use crate::common::session::text_of;
use crate::keys::fill_random;

/// Founds a cluster of these nodes and returns its trust policy. Founding again what was founded
/// half is refused by the nodes only where another genesis is stored already.
pub(super) async fn init(cluster: &Cluster, former: Option<Former>) -> anyhow::Result<String> {
    let deadline = Instant::now() + cluster.timeout;
    let mut operators = Vec::new();
    let mut identities = Vec::new();
    for address in &cluster.nodes {
        let operator = cluster.to(address)?;
        identities.push(identity(&operator, address, deadline).await?);
        operators.push(operator);
    }
    let mut id = [0; 16];
    fill_random(&mut id);
    let id = ClusterId(id);
    let keys = common_keys(&identities)?;
    if former
        .as_ref()
        .is_some_and(|former| former.origin == keys.origin())
    {
        bail!("a ledger that replaces another needs a new origin: `candor keys generate --origin`");
    }
    found_after(&operators, &keys, id, former).await?;
    eprintln!("founded cluster {id} with {} nodes", operators.len());
    let first = operators.first().context("a cluster needs a node")?;
    first_checkpoint(first, deadline).await?;
    Ok(first.policy().await?)
}

/// The ledger of the checkpoint in this file, as its successor names it.
pub(super) fn former(note: &Path, cause: String) -> anyhow::Result<Former> {
    let no_checkpoint = || format!("`{}` is not a checkpoint", note.display());
    let signed = Note::parse(text_of(note)?.as_bytes()).with_context(no_checkpoint)?;
    let checkpoint = Checkpoint::parse(&signed.text).with_context(no_checkpoint)?;
    Ok(Former {
        origin: checkpoint.origin,
        size: checkpoint.size,
        root: checkpoint.root.0,
        cause,
    })
}

/// What a node says of itself; one that was started a moment ago is waited for.
async fn identity(
    operator: &Operator,
    address: &str,
    deadline: Instant,
) -> anyhow::Result<GetIdentityResponse> {
    loop {
        match operator.identity().await {
            Err(Error::Unavailable { .. }) if Instant::now() + LOOK_EVERY < deadline => {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            answer => return answer.with_context(|| format!("node at `{address}`")),
        }
    }
}

/// The cluster works once a majority has recomputed and cosigned its first checkpoint.
async fn first_checkpoint(node: &Operator, deadline: Instant) -> anyhow::Result<()> {
    loop {
        let status = node.status().await?;
        if status.sealed_size > 0 {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!("the cluster is founded, but no checkpoint came in time; see `cluster status`");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The log's keys, which all nodes must hold.
fn common_keys(identities: &[GetIdentityResponse]) -> anyhow::Result<KeySet> {
    let first = identities.first().context("a cluster needs a node")?;
    for identity in identities {
        let node = node_of(identity.clone())?;
        if identity.keyset_id != first.keyset_id {
            bail!("node {} holds other log keys", node.node_id);
        }
    }
    let [a, b, c] = first.log_keys.as_slice() else {
        bail!("a key set has three keys")
    };
    Ok(KeySet::from_vkeys(&first.origin, SUITE_1, [a, b, c])?)
}
