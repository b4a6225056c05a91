//! Nodes that join and leave, and leaders that hand over, as an operator has it done.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, ensure};
use candor_client::Operator;
use candor_client::operator::messages::MemberStatus;
use candor_local::node_of;

/// What is refused to an operator for good.
const REFUSED: &str = "MEMBERSHIP_REFUSED";

/// What the operator is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// A node with an empty folder becomes a learner, and once it has caught up a voter if it is to be one.
    Join(u64, Rank),
    /// A member leaves for ever.
    Leave(u64),
    /// Whoever leads has another lead.
    HandOver,
}

/// What a node joins as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rank {
    /// It receives the log.
    Learner,
    /// It has a vote.
    Voter,
}

/// The members, and what is still to be done to them.
#[derive(Debug, Default)]
pub struct Membership(Mutex<Roster>);

#[derive(Debug, Default)]
struct Roster {
    members: BTreeSet<u64>,
    orders: VecDeque<Order>,
    lost: BTreeSet<u64>,
    done: u64,
}

impl Membership {
    /// The founders.
    pub fn found(&self, nodes: &[u64]) {
        self.roster().members.extend(nodes);
    }

    /// Something more that is to be done. Hand-overs that wait are one: carried out one after another, when the
    /// cluster can again, they would leave it no leader.
    pub fn order(&self, order: Order) {
        let mut roster = self.roster();
        if order != Order::HandOver || !roster.orders.contains(&order) {
            roster.orders.push_back(order);
        }
    }

    /// A node will never run again: it has to leave, and need not have joined first.
    pub fn lose(&self, node: u64) {
        self.roster().lost.insert(node);
        self.order(Order::Leave(node));
    }

    /// What is to be done next.
    pub fn next(&self) -> Option<Order> {
        self.roster().orders.front().copied()
    }

    /// Who is a member, as far as orders were carried out.
    pub fn members(&self) -> BTreeSet<u64> {
        self.roster().members.clone()
    }

    /// How many orders were carried out.
    pub fn done(&self) -> u64 {
        self.roster().done
    }

    fn is_lost(&self, node: u64) -> bool {
        self.roster().lost.contains(&node)
    }

    fn carried_out(&self, order: Order) {
        let mut roster = self.roster();
        match order {
            Order::Join(node, _) => _ = roster.members.insert(node),
            Order::Leave(node) => _ = roster.members.remove(&node),
            Order::HandOver => {}
        }
        roster.orders.pop_front();
        roster.done += 1;
    }

    fn roster(&self) -> MutexGuard<'_, Roster> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One try; whatever it leaves half done the next one finds so.
///
/// # Errors
/// Why it is not done yet.
pub async fn carry_out(
    membership: &Membership,
    order: Order,
    operator: impl Fn(u64) -> anyhow::Result<Operator>,
) -> anyhow::Result<()> {
    let mut nodes = membership.members();
    if let Order::Join(node, _) = order {
        // An earlier try may have come so far that it leads by now.
        nodes.insert(node);
    }
    let leader = leader(nodes, &operator).await?;
    match order {
        Order::Join(node, _) if membership.is_lost(node) => {}
        Order::Join(node, rank) => join(&leader, node, &operator(node)?, rank).await?,
        Order::Leave(node) => {
            // Nobody removes itself.
            if leader.status().await?.node_id == node {
                leader.transfer_leadership(None).await?;
            }
            if let Err(problem) = leader.remove_node(node).await {
                // What was lost may never have come so far as to be named. Any other refusal is for now.
                let is_refused = problem.to_string().contains(REFUSED);
                let members = leader.status().await?.members;
                ensure!(
                    membership.is_lost(node) && is_refused && !is_named(&members, node),
                    problem
                );
            }
        }
        Order::HandOver => _ = leader.transfer_leadership(None).await?,
    }
    membership.carried_out(order);
    Ok(())
}

fn is_named(members: &[MemberStatus], node: u64) -> bool {
    let mut members = members.iter().filter_map(|member| member.node.as_ref());
    members.any(|member| member.node_id == node)
}

async fn join(leader: &Operator, node: u64, joining: &Operator, rank: Rank) -> anyhow::Result<()> {
    let known = |members: &[MemberStatus]| {
        let mut members = members.iter();
        members
            .find(|member| member.node.as_ref().is_some_and(|it| it.node_id == node))
            .map(|member| member.voter)
    };
    let told = leader.identity().await?;
    let itself = node_of(joining.identity().await?)?;
    joining.prepare_genesis(told.genesis.to_vec()).await?;
    if known(&leader.status().await?.members).is_none() {
        leader.add_node(itself).await?;
    }
    if rank == Rank::Voter {
        let voters = leader.promote_node(node).await?;
        ensure!(voters.contains(&node), "it does not vote yet");
    }
    Ok(())
}

/// Whoever is said to lead by itself.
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
    None.context("nobody leads")
}
