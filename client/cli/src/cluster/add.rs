//! `candor cluster add`: a new node joins, catches up and gets its vote.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::{Error, Operator};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::shown::shown;
use serde_json::json;
use tokio::time::Instant;

use super::{Cluster, LOOK_EVERY, LOOK_TIMEOUT, member_of};
use crate::common::output::{Count, Output};

const REPORT_EVERY: Duration = Duration::from_secs(2);

/// Whether the node asks for patience rather than for another request.
fn is_passing(error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Rejected { code, .. } => {
            matches!(
                code.as_str(),
                "MEMBERSHIP_BUSY" | "MEMBERSHIP_REFUSED" | "NO_LEADER" | "NOT_SEALED"
            )
        }
        _ => false,
    }
}

pub(super) async fn add(cluster: &Cluster, new: &str, output: Output) -> anyhow::Result<ExitCode> {
    let leader = cluster.leader().await?;
    let joining = cluster.to(new)?;
    let identity = joining.identity().await?;
    if !identity.has_log_keys {
        bail!("the new node holds no log keys: `candor keys install`, then restart it");
    }
    let (genesis, agreed) = agreed_genesis(cluster, &leader).await?;
    let members = leader.status().await?.members.into_iter();
    let members = members.filter_map(|member| member.node).collect();
    let stored = joining.prepare_to_join(genesis, members).await?;
    if stored != agreed {
        bail!(
            "the new node stored a genesis with digest {}",
            shown(&stored)
        );
    }
    let node = member_of(&identity)?;
    let node_id = node.node_id;
    let seq = leader.add_node(node).await?;
    eprintln!("entry {seq} names node {node_id}; it catches up");
    let deadline = Instant::now() + cluster.timeout;
    let mut reported = Instant::now();
    let voters = loop {
        match leader.promote_node(node_id).await {
            Ok(voters) => break voters,
            Err(problem) if is_passing(&problem) && Instant::now() < deadline => {
                if reported.elapsed() >= REPORT_EVERY {
                    reported = Instant::now();
                    report_progress(&leader, &joining).await;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
            Err(problem) => return Err(problem).context("it is a learner, and does not vote yet"),
        }
    };
    let fields = json!({ "node_id": node_id, "seq": seq, "voters": voters });
    output.print(fields, || {
        format!("node {node_id} votes; voters {voters:?}")
    })
}

async fn report_progress(leader: &Operator, joining: &Operator) {
    let (Ok(leader), Ok(joining)) = (leader.status().await, joining.status().await) else {
        return;
    };
    let fetched = joining.catch_up.map_or(0, |catch_up| catch_up.entries_done);
    let (here, all) = (joining.ledger_size.max(fetched), leader.ledger_size);
    eprintln!("catching up: {} of {} entries", Count(here), Count(all));
}

/// The genesis body that the members agreed on, with its digest: the new node joins that cluster and
/// no other.
///
/// The leader tells the body; a majority of the members, asked each by itself, must name its digest
/// and none may name another.
async fn agreed_genesis(cluster: &Cluster, leader: &Operator) -> anyhow::Result<(Vec<u8>, String)> {
    let genesis = leader.identity().await?.genesis;
    let digest = TaggedDigest::sha3(sha3_256(&genesis)).to_string();
    let members = leader.status().await?.members;
    let mut agreeing = 0;
    for node in members.iter().filter_map(|member| member.node.as_ref()) {
        let quick = Cluster {
            timeout: cluster.timeout.min(LOOK_TIMEOUT),
            ..cluster.clone()
        };
        match quick.to(&node.client_address)?.identity().await {
            Ok(identity) if identity.genesis_digest == digest => agreeing += 1,
            Ok(identity) if identity.node.as_ref().map(|at| at.node_id) != Some(node.node_id) => {
                bail!(
                    "another node answers at `{}`, which is node {lost}'s address; if node {lost} is lost, \
                     begin with `candor cluster remove {lost}`",
                    node.client_address,
                    lost = node.node_id,
                )
            }
            Ok(identity) => bail!(
                "the leader tells a genesis with digest {digest}; node {} has {}",
                node.node_id,
                shown(&identity.genesis_digest)
            ),
            Err(problem) => eprintln!("node {}: {}", node.node_id, shown(&problem.to_string())),
        }
    }
    if agreeing * 2 <= members.len() {
        let all = members.len();
        bail!("{agreeing} of {all} members confirm the genesis; it takes a majority");
    }
    Ok((genesis.to_vec(), digest))
}
