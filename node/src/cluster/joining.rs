//! Adds a node: as a learner, as a member of the ledger, and as a voter.
//!
//! A member counts towards the majority that must cosign each seal. So if the others are too few
//! for the larger majority, the ledger records the new one only once it has caught up.

use std::collections::BTreeSet;
use std::time::Duration;

use candor_ledger::checkpoint::majority;
use candor_ledger::entry::{Member, MemberChange};
use candor_ledger::ids::{NodeId, Seq};
use candor_ledger::rules;
use tokio::sync::oneshot;

use super::members::{Cluster, NewMember, peer, unknown_node_error};
use super::new_member::Joining;
use crate::commit::markers::MarkerRequest;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// A node has caught up when it lacks at most this many log entries.
const LAG_MAX: u64 = 64;
/// A member that has not responded for this long is not counted on for a cosignature.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long the call that adds a node waits for it to catch up, as it does with a small ledger.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<E: Env> Cluster<E> {
    /// Adds a node as a learner. Returns its entry, unless that exists already or has to wait for
    /// a repetition of this call, or for the promotion.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED`, or any submission error.
    pub async fn add(&self, actor: &str, member: NewMember) -> Result<Option<Seq>, ApiError> {
        self.require_leader()?;
        self.require_unused_id(&member)?;
        self.require_no_other_learner(member.node)?;
        if self.was_assigned(member.node)? || self.seals_without_new_member()? {
            let seq = self.join(actor, &member).await?;
            self.add_learner(&member).await?;
            return Ok(seq);
        }

        self.add_learner(&member).await?;
        *self.own.introductions.joining.lock() = Some(Joining {
            actor: actor.to_owned(),
            member: member.clone(),
        });

        let deadline = self.env.monotonic() + CATCH_UP_WAIT;
        while self.require_caught_up(member.node.0).is_err() {
            if self.env.monotonic() >= deadline {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.join(actor, &member).await
    }

    /// Records a new member in the ledger, unless it is already there.
    pub(super) async fn join(
        &self,
        actor: &str,
        member: &NewMember,
    ) -> Result<Option<Seq>, ApiError> {
        self.require_leader()?;
        self.require_unused_id(member)?;
        self.record_member_change(actor, MemberChange::Join(in_ledger(member)))
            .await
    }

    /// Promotes a learner that has caught up to a voter.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED` while it lags.
    pub async fn promote(&self, node: u64) -> Result<BTreeSet<u64>, ApiError> {
        self.require_leader()?;
        self.require_caught_up(node)?;

        if !self.was_assigned(NodeId(node))? {
            let joining = self.own.introductions.joining.lock().clone();
            let Some(joining) = joining.filter(|joining| joining.member.node.0 == node) else {
                return Err(refused(format!(
                    "another leader added node {node}: add it again"
                )));
            };
            self.join(&joining.actor, &joining.member).await?;
        }

        self.consensus
            .promote(BTreeSet::from([node]))
            .await
            .map_err(|error| self.change_error(&error))?;
        Ok(self.consensus.status().voters)
    }

    async fn add_learner(&self, member: &NewMember) -> Result<(), ApiError> {
        let added = self
            .consensus
            .add_learner(member.node.0, peer(member))
            .await;
        added.map(drop).map_err(|error| self.change_error(&error))
    }

    fn require_unused_id(&self, member: &NewMember) -> Result<(), ApiError> {
        if let Some(log) = rules::log(&*self.ledger.state.read())?
            && member.node <= log.node_max
            && !log.members.contains(&in_ledger(member))
        {
            return Err(refused(format!(
                "node ID {} has been used before and cannot be reused: start the new node \
                 with an empty data directory and an ID above {}",
                member.node, log.node_max
            )));
        }
        Ok(())
    }

    /// IDs enter the ledger in ascending order, so a learner that is overtaken could never follow.
    fn require_no_other_learner(&self, node: NodeId) -> Result<(), ApiError> {
        for other in self.consensus.status().learners {
            if other != node.0 && !self.was_assigned(NodeId(other))? {
                return Err(refused(format!(
                    "node {other} is still joining: finish adding it, or remove it"
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the members that can cosign now stay a majority if there is one more.
    fn seals_without_new_member(&self) -> Result<bool, ApiError> {
        let Some(log) = rules::log(&*self.ledger.state.read())? else {
            return Ok(true);
        };

        let present = log
            .members
            .iter()
            .filter(|member| self.can_cosign(member.node));
        Ok(present.count() >= majority(log.members.len() + 1))
    }

    /// Refuses a removal that too few members could sign. Clients follow it only if those that remain
    /// are a majority of the earlier ones, which a cluster of two never has.
    pub(super) fn require_signers_without(&self, leaving: NodeId) -> Result<(), ApiError> {
        let Some(log) = rules::log(&*self.ledger.state.read())? else {
            return Ok(());
        };
        let nodes: Vec<_> = log.members.iter().map(|member| member.node).collect();
        // The removal of a member that is down may be the only way to seal again.
        if nodes.len() <= 2 || !nodes.contains(&leaving) || !self.responds(leaving) {
            return Ok(());
        }

        let absent: Vec<_> = nodes
            .iter()
            .filter(|node| !self.responds(**node))
            .map(NodeId::to_string)
            .collect();
        if nodes.len() - absent.len() > majority(nodes.len()) {
            return Ok(());
        }
        Err(refused(format!(
            "clients could not follow this change, because too few of the other members can sign \
             it: first start or remove node {}",
            absent.join(" and ")
        )))
    }

    fn can_cosign(&self, node: NodeId) -> bool {
        node == self.own.node || (self.responds(node) && self.require_caught_up(node.0).is_ok())
    }

    fn responds(&self, node: NodeId) -> bool {
        let peers = self.consensus.status().peers;
        let silent = peers.get(&node.0).and_then(|peer| peer.silent);
        node == self.own.node || silent.is_some_and(|silent| silent < SILENCE_MAX)
    }

    fn require_caught_up(&self, node: u64) -> Result<(), ApiError> {
        let status = self.consensus.status();
        let Some(peer) = status.peers.get(&node) else {
            return Err(unknown_node_error(node));
        };

        let matched = peer.matched.map_or(0, |at| at.index);
        let lag = status.last_log.unwrap_or(0).saturating_sub(matched);
        // After a restore the log is short however large the ledger is. A voter that still needs a
        // snapshot would stop the commits that produce one.
        if peer.matched.is_some() && lag <= LAG_MAX {
            return Ok(());
        }

        if self.log.shelf.newest_manifest().is_none() {
            // A snapshot needs both markers past it, which takes an idle cluster minutes.
            let reply = oneshot::channel().0;
            drop(self.log.markers.try_send(MarkerRequest::Again { reply }));
        }
        let message =
            format!("node {node} is still {lag} log entries behind: retry when it has caught up");
        Err(refused(message).with("lag", lag))
    }
}

fn in_ledger(member: &NewMember) -> Member {
    Member {
        node: member.node,
        cosigner: member.cosigner,
    }
}

fn refused(message: String) -> ApiError {
    ApiError::new(ErrorCode::MembershipRefused, message)
}
