//! Founding: one genesis body, on every first member's disk before consensus starts.

use anyhow::{Context as _, ensure};
use candor_client::Operator;
use candor_client::operator::messages::{GetIdentityResponse, InitializeRequest, Node};
use candor_ledger::canonical::Value;
use candor_ledger::entry::{ClusterId, Former, Genesis, LogKeys, Member, Params};
use candor_ledger::ids::NodeId;
use candor_ledger::rules::RULES_V2;
use candor_ledger::signature::KeySet;

/// Has every node store one genesis body, then starts consensus on the first.
///
/// # Errors
/// What a node refused.
pub async fn found(
    operators: &[Operator],
    keys: &KeySet,
    cluster_id: ClusterId,
) -> anyhow::Result<()> {
    found_after(operators, keys, cluster_id, None).await
}

/// As [`found`], of a ledger that may name the one that it replaces.
///
/// # Errors
/// What a node refused.
pub async fn found_after(
    operators: &[Operator],
    keys: &KeySet,
    cluster_id: ClusterId,
    former: Option<Former>,
) -> anyhow::Result<()> {
    let mut members = Vec::new();
    for operator in operators {
        members.push(node_of(operator.identity().await?)?);
    }
    let genesis = genesis(&members, keys, cluster_id, former)?;
    let mut genesis_digest = String::new();
    for operator in operators {
        genesis_digest = operator
            .prepare_to_join(genesis.clone(), members.clone())
            .await?;
    }
    let first = operators.first().context("a cluster needs a node")?;
    let request = InitializeRequest {
        members,
        genesis_digest,
    };
    first.initialize(request).await?;
    Ok(())
}

/// What a node says of itself, if it can be a member.
///
/// # Errors
/// What it lacks.
pub fn node_of(identity: GetIdentityResponse) -> anyhow::Result<Node> {
    let node = identity.node.filter(|node| node.node_id > 0);
    let node = node.context("a node does not say its number")?;
    ensure!(
        identity.has_log_keys,
        "node {} holds no log keys: `candor keys install`, then restart it",
        node.node_id
    );
    Ok(node)
}

fn genesis(
    members: &[Node],
    keys: &KeySet,
    cluster_id: ClusterId,
    former: Option<Former>,
) -> anyhow::Result<Vec<u8>> {
    let member = |node: &Node| {
        let cosigner = <[u8; 32]>::try_from(&node.cosigner_key[..])
            .with_context(|| format!("node {} shows no cosigner key", node.node_id))?;
        anyhow::Ok(Member {
            node: NodeId(node.node_id),
            cosigner,
        })
    };
    let mut members = members.iter().map(member).collect::<Result<Vec<_>, _>>()?;
    members.sort_by_key(|member| member.node);
    let genesis = Genesis {
        origin: keys.origin().to_owned(),
        cluster_id,
        keys: LogKeys::of(keys),
        members,
        rules: RULES_V2,
        params: Params::DEFAULT,
        former,
    };
    Ok(Value::Object(genesis.to_object()).to_bytes())
}
