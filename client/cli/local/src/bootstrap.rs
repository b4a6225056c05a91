//! Cluster initialization: every initial member stores the same genesis body before Raft starts.

use anyhow::{Context as _, ensure};
use candor_client::Operator;
use candor_client::operator::messages::{GetIdentityResponse, InitializeRequest, Node};
use candor_ledger::canonical::Value;
use candor_ledger::entry::{ClusterId, Former, Genesis, LogKeys, Member, Params};
use candor_ledger::ids::NodeId;
use candor_ledger::rules::RULES_NEWEST;
use candor_ledger::signature::KeySet;
use candor_macros::compiled_once;

/// Stores the genesis body on every node, then starts Raft on the first.
///
/// # Errors
/// Fails if a node rejects a step.
pub async fn bootstrap(
    operators: &[Operator],
    keys: &KeySet,
    cluster_id: ClusterId,
) -> anyhow::Result<()> {
    bootstrap_replacing(operators, keys, cluster_id, None).await
}

/// Like [`bootstrap`], but the genesis body can reference the ledger that this one replaces.
///
/// # Errors
/// Fails if a node rejects a step.
#[compiled_once]
pub async fn bootstrap_replacing(
    operators: &[Operator],
    keys: &KeySet,
    cluster_id: ClusterId,
    former: Option<Former>,
) -> anyhow::Result<()> {
    bootstrap_with_rules(operators, keys, cluster_id, former, RULES_NEWEST).await
}

/// Like [`bootstrap_replacing`], with a given version of the rules.
pub(crate) async fn bootstrap_with_rules(
    operators: &[Operator],
    keys: &KeySet,
    cluster_id: ClusterId,
    former: Option<Former>,
    rules: u32,
) -> anyhow::Result<()> {
    bootstrap_with(
        operators,
        keys,
        cluster_id,
        former,
        rules,
        Params::RECOMMENDED,
    )
    .await
}

/// Like [`bootstrap_with_rules`], with given parameters.
pub(crate) async fn bootstrap_with(
    operators: &[Operator],
    keys: &KeySet,
    cluster_id: ClusterId,
    former: Option<Former>,
    rules: u32,
    params: Params,
) -> anyhow::Result<()> {
    let mut members = Vec::new();
    for operator in operators {
        members.push(member_from_identity(operator.identity().await?)?);
    }

    let genesis = encode_genesis(&members, keys, cluster_id, former, rules, params)?;
    let mut genesis_digest = String::new();
    for operator in operators {
        genesis_digest = operator
            .prepare_to_join(genesis.clone(), members.clone())
            .await?;
    }

    let first = operators
        .first()
        .context("a cluster needs at least one node")?;
    let request = InitializeRequest {
        members,
        genesis_digest,
    };
    first.initialize(request).await?;
    Ok(())
}

/// Extracts the node from its identity and checks that it can be a member.
///
/// # Errors
/// Fails if the node has no ID or no log keys.
pub fn member_from_identity(identity: GetIdentityResponse) -> anyhow::Result<Node> {
    let node = identity
        .node
        .filter(|node| node.node_id > 0)
        .context("a node did not report its ID")?;
    ensure!(
        identity.has_log_keys,
        "node {} has no log keys: run `candor ops keys install`, then restart it",
        node.node_id
    );
    Ok(node)
}

fn encode_genesis(
    members: &[Node],
    keys: &KeySet,
    cluster_id: ClusterId,
    former: Option<Former>,
    rules: u32,
    params: Params,
) -> anyhow::Result<Vec<u8>> {
    let member = |node: &Node| {
        let cosigner = <[u8; 32]>::try_from(&node.cosigner_key[..]).with_context(|| {
            format!("node {} did not report a valid cosigner key", node.node_id)
        })?;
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
        rules,
        params,
        former,
    };
    Ok(Value::Object(genesis.to_object()).to_bytes())
}
