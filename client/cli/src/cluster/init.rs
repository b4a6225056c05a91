//! `candor cluster init`: initializes a cluster from running nodes.

use std::path::Path;

use anyhow::{Context as _, bail};
use candor_client::Operator;
use candor_client::operator::messages::GetIdentityResponse;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::{ClusterId, Former};
use candor_ledger::note::Note;
use candor_ledger::signature::{KeySet, SUITE_1};
use candor_local::{bootstrap_replacing, member_from_identity};
use tokio::time::Instant;

use super::{Cluster, POLL_INTERVAL, fetch_identity};
use crate::common::secrets::fill_random;
use crate::common::session::read_text;

/// Initializes a cluster and returns its trust policy. After a partial initialization, a node
/// rejects a retry only if it already stores a different genesis.
pub(super) async fn init(cluster: &Cluster, former: Option<Former>) -> anyhow::Result<String> {
    let deadline = Instant::now() + cluster.timeout;
    let mut operators = Vec::new();
    let mut identities = Vec::new();
    for address in &cluster.nodes {
        let operator = cluster.operator(address)?;
        identities.push(fetch_identity(&operator, address, deadline).await?);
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
        bail!(
            "a ledger that replaces another needs a new origin: run `candor ops keys generate \
             --origin`"
        );
    }

    bootstrap_replacing(&operators, &keys, id, former).await?;
    eprintln!("initialized cluster {id} with {} nodes", operators.len());

    let first = operators
        .first()
        .context("a cluster needs at least one node")?;
    wait_for_first_checkpoint(first, deadline).await?;
    Ok(first.policy().await?)
}

/// Reads the last checkpoint of a previous ledger, for the new genesis to refer to.
pub(super) fn read_former(note: &Path, cause: String) -> anyhow::Result<Former> {
    let invalid = || format!("`{}` is not a checkpoint", note.display());
    let signed = Note::parse(read_text(note)?.as_bytes()).with_context(invalid)?;
    let checkpoint = Checkpoint::parse(&signed.text).with_context(invalid)?;
    Ok(Former {
        origin: checkpoint.origin,
        size: checkpoint.size,
        root: checkpoint.root.0,
        cause,
    })
}

/// Waits until a majority has recomputed and cosigned the first checkpoint.
async fn wait_for_first_checkpoint(node: &Operator, deadline: Instant) -> anyhow::Result<()> {
    loop {
        let status = node.status().await?;
        if status.sealed_size > 0 {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!(
                "the cluster is initialized, but its first checkpoint timed out: check `candor \
                 cluster status`"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the log's key set, after checking that all nodes have the same one.
fn common_keys(identities: &[GetIdentityResponse]) -> anyhow::Result<KeySet> {
    let first = identities
        .first()
        .context("a cluster needs at least one node")?;
    for identity in identities {
        let node = member_from_identity(identity.clone())?;
        if identity.keyset_id != first.keyset_id {
            bail!(
                "node {} has different log keys than the first node",
                node.node_id
            );
        }
    }

    let [first_key, second_key, third_key] = first.log_keys.as_slice() else {
        bail!("expected three keys in the log's key set")
    };
    Ok(KeySet::from_vkeys(
        &first.origin,
        SUITE_1,
        [first_key, second_key, third_key],
    )?)
}
