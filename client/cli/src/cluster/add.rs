//! `candor cluster add`: a new node joins, catches up and becomes a voter.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::operator::{AlarmCode, NodeStatus};
use candor_client::{Error, ErrorCode, Operator};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::escape::escaped;
use serde_json::json;
use tokio::time::Instant;

use super::{
    Cluster, POLL_INTERVAL, PROBE_TIMEOUT, fetch_identity, member_from_identity, start_deadline,
};
use crate::common::output::{Count, Output};

const REPORT_EVERY: Duration = Duration::from_secs(2);

/// Returns whether a promotion that failed may succeed later, as once the node has caught up.
fn may_promote_later(error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        _ => matches!(
            error.error_code(),
            Some(
                ErrorCode::MembershipBusy
                    | ErrorCode::MembershipRefused
                    | ErrorCode::NoLeader
                    | ErrorCode::NotSealed
            )
        ),
    }
}

/// A node that has become a voter.
pub(super) struct Joined {
    node_id: u64,
    seq: u64,
    pub(super) voters: Vec<u64>,
}

pub(super) async fn add(
    cluster: &Cluster,
    address: &str,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let Joined {
        node_id,
        seq,
        voters,
    } = join(cluster, address).await?;

    // Clients follow changes only when their policy fails, and one for a single node never does.
    if voters.len() == 2 {
        eprintln!(
            "note: a trust policy that was written for a single node still accepts its cosignature \
             alone: once all nodes are added, distribute the output of `candor cluster policy \
             --trust POLICY`"
        );
    }

    let fields = json!({ "node_id": node_id, "seq": seq, "voters": voters });
    output.print(fields, || {
        format!("node {node_id} is now a voter; voters {voters:?}")
    })
}

pub(super) async fn join(cluster: &Cluster, address: &str) -> anyhow::Result<Joined> {
    let leader = wait_for_checkpoint(cluster).await?;
    let joining = cluster.operator(address)?;
    let identity = fetch_identity(&joining, address, start_deadline(cluster)).await?;
    if !identity.has_log_keys {
        bail!("the new node has no log keys: run `candor ops keys install`, then restart it");
    }

    let in_force = leader.identity().await?.keyset_id;
    if identity.keyset_id != in_force {
        bail!(
            "the new node has key set {}, but {} is in force: give it those log keys, then \
             restart it",
            escaped(&identity.keyset_id),
            escaped(&in_force)
        );
    }

    let (genesis, agreed_digest) = agreed_genesis(cluster, &leader).await?;
    let members = leader
        .status()
        .await?
        .members
        .into_iter()
        .filter_map(|member| member.node)
        .collect();
    let stored_digest = joining.prepare_to_join(genesis, members).await?;
    if stored_digest != agreed_digest {
        bail!(
            "the new node stored a different genesis, with digest {}",
            escaped(&stored_digest)
        );
    }

    let node = member_from_identity(&identity)?;
    let node_id = node.node_id;
    let mut seq = leader.add_node(node.clone()).await?;
    eprintln!("added node {node_id} as a learner; waiting for it to catch up");

    let mut deadline = Instant::now() + cluster.timeout;
    let mut most_fetched = 0;
    let mut last_report = Instant::now();
    let voters = loop {
        // Its entry may wait until it has caught up. The promotion reports any lasting error.
        if seq == 0 {
            seq = leader.add_node(node.clone()).await.unwrap_or(0);
        }

        match leader.promote_node(node_id).await {
            Ok(voters) => break voters,
            Err(error) if may_promote_later(&error) && Instant::now() < deadline => {
                if last_report.elapsed() >= REPORT_EVERY {
                    last_report = Instant::now();
                    // A used ledger takes as long as it takes, so the timeout counts only a standstill.
                    let fetched = report_progress(&leader, &joining).await;
                    if fetched > most_fetched {
                        most_fetched = fetched;
                        deadline = Instant::now() + cluster.timeout;
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(error) => {
                return Err(error)
                    .context("the node was added as a learner, but is not a voter yet");
            }
        }
    };
    Ok(Joined {
        node_id,
        seq,
        voters,
    })
}

/// Returns whether a node has yet to sign its first checkpoint, or the first since a recovery.
pub(super) fn lacks_checkpoint(node: &NodeStatus) -> bool {
    let mut codes = node.alarms.iter().map(|alarm| alarm.code);
    codes.any(|code| matches!(code, Some(AlarmCode::Restoring | AlarmCode::NoCheckpoint)))
}

/// Returns the leader once it has a checkpoint. A node that joined earlier would have to cosign the
/// first one, and could not.
async fn wait_for_checkpoint(cluster: &Cluster) -> anyhow::Result<Operator> {
    let deadline = Instant::now() + cluster.timeout;
    loop {
        let leader = cluster.leader().await?;
        if !lacks_checkpoint(&leader.status_with_alarms().await?) {
            return Ok(leader);
        }

        if Instant::now() >= deadline {
            bail!(
                "no node was added, because the leader has no checkpoint yet: see its log, and \
                 raise `--timeout`"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the bytes of a snapshot that the node has fetched.
async fn report_progress(leader: &Operator, joining: &Operator) -> u64 {
    let (Ok(leader), Ok(joining)) = (leader.status().await, joining.status().await) else {
        return 0;
    };

    let fetched = joining.catch_up.unwrap_or_default();
    let done = joining.ledger_size.max(fetched.entries_done);
    let total = leader.ledger_size;
    eprintln!("catching up: {} of {} entries", Count(done), Count(total));
    fetched.bytes
}

/// Returns the genesis body that the members agree on, and its digest. It binds the new node to
/// this cluster.
///
/// The leader supplies the body. Each member is then queried directly: a majority must report the
/// same digest, and none may report a different one.
async fn agreed_genesis(cluster: &Cluster, leader: &Operator) -> anyhow::Result<(Vec<u8>, String)> {
    let genesis = leader.identity().await?.genesis;
    let digest = TaggedDigest::sha3(sha3_256(&genesis)).to_string();
    let members = leader.status().await?.members;

    let mut agreeing = 0;
    for node in members.iter().filter_map(|member| member.node.as_ref()) {
        let quick = cluster.with_timeout_at_most(PROBE_TIMEOUT);
        match quick.operator(&node.client_address)?.identity().await {
            Ok(identity) if identity.genesis_digest == digest => agreeing += 1,
            Ok(identity)
                if identity.node.as_ref().map(|reported| reported.node_id)
                    != Some(node.node_id) =>
            {
                bail!(
                    "a different node is running at `{}`, the address of node {lost}; if \
                         node {lost} is lost, first run `candor cluster remove {lost}`",
                    node.client_address,
                    lost = node.node_id,
                )
            }
            Ok(identity) => bail!(
                "genesis mismatch: the leader has digest {digest}, but node {} has {}",
                node.node_id,
                escaped(&identity.genesis_digest)
            ),
            Err(error) => eprintln!("node {}: {}", node.node_id, escaped(&error.to_string())),
        }
    }

    if agreeing * 2 <= members.len() {
        let total = members.len();
        bail!("only {agreeing} of {total} members confirmed the genesis; a majority is required");
    }
    Ok((genesis.to_vec(), digest))
}
