//! Performs membership changes and leadership transfers as an operator would.

use std::collections::{BTreeSet, VecDeque};

use anyhow::ensure;
use candor_client::Operator;
use candor_client::operator::messages::MemberStatus;
use candor_local::member_from_identity;
use candor_proto::ErrorCode;
use parking_lot::{Mutex, MutexGuard};

/// A requested change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Add an empty node as a learner, and promote it after catching up if it is to be a voter.
    Join(u64, JoinRole),
    /// Remove a member permanently.
    Leave(u64),
    /// Transfer leadership to another node.
    TransferLeadership,
}

/// The role that a node joins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinRole {
    /// It replicates the log without voting.
    Learner,
    /// It votes.
    Voter,
}

/// The current members and the queue of pending changes.
#[derive(Debug, Default)]
pub struct Membership(Mutex<Roster>);

#[derive(Debug, Default)]
struct Roster {
    members: BTreeSet<u64>,
    pending: VecDeque<MembershipChange>,
    lost: BTreeSet<u64>,
    done: u64,
}

impl Membership {
    /// Registers the initial members.
    pub fn set_initial_members(&self, nodes: &[u64]) {
        self.roster().members.extend(nodes);
    }

    /// Queues a change. Pending leadership transfers are merged, because running them back to back
    /// after an outage would leave the cluster without a leader.
    pub fn request(&self, change: MembershipChange) {
        let mut roster = self.roster();
        if change != MembershipChange::TransferLeadership || !roster.pending.contains(&change) {
            roster.pending.push_back(change);
        }
    }

    /// Queues the removal of a node that will never run again, even if it has not finished joining.
    pub fn lose(&self, node: u64) {
        self.roster().lost.insert(node);
        self.request(MembershipChange::Leave(node));
    }

    /// Returns the next pending change.
    pub fn next(&self) -> Option<MembershipChange> {
        self.roster().pending.front().copied()
    }

    /// Returns the members according to the completed changes.
    pub fn members(&self) -> BTreeSet<u64> {
        self.roster().members.clone()
    }

    /// Returns the number of completed changes.
    pub fn done(&self) -> u64 {
        self.roster().done
    }

    fn is_lost(&self, node: u64) -> bool {
        self.roster().lost.contains(&node)
    }

    fn complete(&self, change: MembershipChange) {
        let mut roster = self.roster();
        match change {
            MembershipChange::Join(node, _) => _ = roster.members.insert(node),
            MembershipChange::Leave(node) => _ = roster.members.remove(&node),
            MembershipChange::TransferLeadership => {}
        }
        roster.pending.pop_front();
        roster.done += 1;
    }

    fn roster(&self) -> MutexGuard<'_, Roster> {
        self.0.lock()
    }
}

/// Makes one attempt at a change. The next attempt picks up wherever a failed one stopped.
///
/// # Errors
/// Returns the reason why the change is not complete yet.
pub async fn execute_change(
    membership: &Membership,
    change: MembershipChange,
    operator: impl Fn(u64) -> anyhow::Result<Operator>,
) -> anyhow::Result<()> {
    let mut nodes = membership.members();
    if let MembershipChange::Join(node, _) = change {
        // An earlier attempt may have got far enough for the new node to be the leader.
        nodes.insert(node);
    }

    let leader = leader(nodes, &operator).await?;
    match change {
        MembershipChange::Join(node, _) if membership.is_lost(node) => {}
        MembershipChange::Join(node, role) => join(&leader, node, &operator(node)?, role).await?,
        MembershipChange::Leave(node) => {
            // A leader cannot remove itself.
            if leader.status().await?.node_id == node {
                leader.transfer_leadership(None).await?;
            }
            if let Err(error) = leader.remove_node(node).await {
                // A lost node may never have been added. Any other refusal is temporary.
                let is_refused = error.error_code() == Some(ErrorCode::MembershipRefused);
                let members = leader.status().await?.members;
                ensure!(
                    membership.is_lost(node) && is_refused && !is_member(&members, node),
                    error
                );
            }
        }
        MembershipChange::TransferLeadership => _ = leader.transfer_leadership(None).await?,
    }
    membership.complete(change);
    Ok(())
}

fn is_member(members: &[MemberStatus], node: u64) -> bool {
    let mut members = members.iter().filter_map(|member| member.node.as_ref());
    members.any(|member| member.node_id == node)
}

async fn join(
    leader: &Operator,
    node: u64,
    joining: &Operator,
    role: JoinRole,
) -> anyhow::Result<()> {
    let leader_identity = leader.identity().await?;
    let identity = member_from_identity(joining.identity().await?)?;
    joining
        .prepare_genesis(leader_identity.genesis.to_vec())
        .await?;
    // A learner is in the ledger only once seals do not have to wait for it.
    let mut cosigners = leader.status().await?.members;
    cosigners.retain(|member| member.cosigner);
    if !is_member(&cosigners, node) {
        ensure!(
            leader.add_node(identity).await? > 0,
            "the node has not caught up yet"
        );
    }

    if role == JoinRole::Voter {
        let voters = leader.promote_node(node).await?;
        ensure!(voters.contains(&node), "the node is not a voter yet");
    }
    Ok(())
}

/// Finds the node that reports itself as leader.
async fn leader(
    nodes: BTreeSet<u64>,
    operator: impl Fn(u64) -> anyhow::Result<Operator>,
) -> anyhow::Result<Operator> {
    for node in nodes {
        let operator = operator(node)?;
        if operator
            .status()
            .await
            .is_ok_and(|status| status.leader_id == Some(node))
        {
            return Ok(operator);
        }
    }
    anyhow::bail!("there is no leader")
}
