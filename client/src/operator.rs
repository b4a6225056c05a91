//! Running a cluster: what operators ask of one node.
//!
//! These answers are the node's own statements about itself; none of them is verified, and none of
//! them is what an auditor needs.

use std::time::Duration;

use candor_ledger::policy::Policy;
use candor_ledger::succession::Succession;
use candor_proto::audit_v1::{ListEntriesRequest, ListEntriesResponse};
use candor_proto::cluster_v1 as wire;
use candor_proto::cluster_v1::cluster_service_client::ClusterServiceClient;
use candor_proto::whole::Whole;
use tonic::{Response, Status};

use crate::environment::Surroundings;
use crate::error::Error;
use crate::transport::endpoint::Endpoints;
use crate::transport::trust::follow;

/// The messages of `candor.cluster.v1`, as they travel.
pub use candor_proto::cluster_v1 as messages;

/// A connection to one node for its operator.
pub struct Operator {
    endpoints: Endpoints,
    timeout: Duration,
}

impl Operator {
    /// Connects when first used. Call it within a Tokio runtime.
    ///
    /// # Errors
    /// [`Error::Config`] for an address that is not `http://host:port`, or an unusable token.
    pub fn new(uri: &str, token: Option<&str>, timeout: Duration) -> Result<Self, Error> {
        Self::within(Surroundings::real(), uri, token, timeout)
    }

    /// The same with another network; for simulators and tests.
    ///
    /// # Errors
    /// As [`Operator::new`].
    pub fn within(
        surroundings: Surroundings,
        uri: &str,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let endpoints = Endpoints::new(&[uri.to_owned()], token, surroundings)?;
        Ok(Self { endpoints, timeout })
    }

    /// The node's view of the cluster.
    ///
    /// # Errors
    /// [`Error::Rejected`] by the node, [`Error::Unavailable`] when it does not answer; so with all
    /// methods here.
    pub async fn status(&self) -> Result<wire::GetStatusResponse, Error> {
        let request = wire::GetStatusRequest {};
        self.ask(request, async |mut c, r| c.get_status(r).await)
            .await
    }

    /// Who the node is.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn identity(&self) -> Result<wire::GetIdentityResponse, Error> {
        let request = wire::GetIdentityRequest {};
        self.ask(request, async |mut c, r| c.get_identity(r).await)
            .await
    }

    /// The cluster's public keys as a trust policy: trust on first use, so compare the text with
    /// one that came another way.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn policy(&self) -> Result<String, Error> {
        let request = wire::GetPolicyRequest::default();
        Ok(self
            .ask(request, async |mut c, r| c.get_policy(r).await)
            .await?
            .policy)
    }

    /// The present trust policy as it follows from one that is trusted already, by changes of members
    /// that the members before them signed; `None` when it does not follow.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn policy_from(&self, trusted: &Policy) -> Result<Option<Policy>, Error> {
        self.follow(trusted, |followed| followed.policy().clone())
            .await
    }

    /// As [`Operator::policy_from`], with a `former` line for the members before each change. Such
    /// a policy verifies old and new evidence alike.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn policy_with_former(&self, trusted: &Policy) -> Result<Option<Policy>, Error> {
        self.follow(trusted, Succession::policy_with_former).await
    }

    async fn follow(
        &self,
        trusted: &Policy,
        policy_of: impl Fn(&Succession) -> Policy,
    ) -> Result<Option<Policy>, Error> {
        let present = Policy::parse(&self.policy().await?).ok();
        let Some(members) = present.and_then(|present| present.members()) else {
            return Ok(None);
        };
        let followed = if trusted.members().as_ref() == Some(&members) {
            Some(trusted.clone())
        } else {
            let line = self.endpoints.line(0, self.timeout);
            follow(&line, trusted).await.as_ref().map(policy_of)
        };
        Ok(followed.filter(|policy| policy.members() == Some(members)))
    }

    /// As [`Operator::prepare_to_join`] without members: until the node has been added, it accepts
    /// consensus messages from any node certificate.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn prepare_genesis(&self, genesis: Vec<u8>) -> Result<String, Error> {
        self.prepare_to_join(genesis, Vec::new()).await
    }

    /// Has the node store the genesis body and the members that may call it; returns the body's
    /// digest.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn prepare_to_join(
        &self,
        genesis: Vec<u8>,
        members: Vec<wire::Node>,
    ) -> Result<String, Error> {
        let request = wire::PrepareGenesisRequest {
            genesis: genesis.into(),
            members,
        };
        Ok(self
            .ask(request, async |mut c, r| c.prepare_genesis(r).await)
            .await?
            .genesis_digest)
    }

    /// Accepts a large step of this node's clock; returns it in milliseconds, if there was one.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn accept_clock(&self) -> Result<Option<i64>, Error> {
        let request = wire::AcceptClockRequest {};
        let accepted = self.ask(request, async |mut c, r| c.accept_clock(r).await);
        Ok(accepted.await?.step_ms)
    }

    /// Revokes tokens on every node.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn revoke_token(
        &self,
        request: wire::RevokeTokenRequest,
    ) -> Result<wire::RevokeTokenResponse, Error> {
        self.ask(request, async |mut c, r| c.revoke_token(r).await)
            .await
    }

    /// Starts the consensus; returns the cluster's id.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn initialize(&self, request: wire::InitializeRequest) -> Result<String, Error> {
        Ok(self
            .ask(request, async |mut c, r| c.initialize(r).await)
            .await?
            .cluster_id)
    }

    /// Adds a node as a learner; returns its `ledger.member` entry's place.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn add_node(&self, node: wire::Node) -> Result<u64, Error> {
        let request = wire::AddNodeRequest { node: Some(node) };
        Ok(self
            .ask(request, async |mut c, r| c.add_node(r).await)
            .await?
            .seq)
    }

    /// Has all members reach one of them at the addresses that it names here.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn move_node(&self, node: wire::Node) -> Result<(), Error> {
        let request = wire::MoveNodeRequest { node: Some(node) };
        self.ask(request, async |mut c, r| c.move_node(r).await)
            .await?;
        Ok(())
    }

    /// Makes a learner a voter; returns the voters.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn promote_node(&self, node_id: u64) -> Result<Vec<u64>, Error> {
        let request = wire::PromoteNodeRequest { node_id };
        Ok(self
            .ask(request, async |mut c, r| c.promote_node(r).await)
            .await?
            .voters)
    }

    /// Removes a node for ever.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn remove_node(&self, node_id: u64) -> Result<wire::RemoveNodeResponse, Error> {
        let request = wire::RemoveNodeRequest { node_id };
        self.ask(request, async |mut c, r| c.remove_node(r).await)
            .await
    }

    /// Hands leadership over, to the voter that is furthest when none is named.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn transfer_leadership(
        &self,
        to: Option<u64>,
    ) -> Result<wire::TransferLeadershipResponse, Error> {
        let to = to.unwrap_or(0);
        let request = wire::TransferLeadershipRequest { to };
        self.ask(request, async |mut c, r| c.transfer_leadership(r).await)
            .await
    }

    /// Puts the newest rules of the ledger in force that all members know.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn upgrade_rules(&self) -> Result<wire::UpgradeRulesResponse, Error> {
        let request = wire::UpgradeRulesRequest {};
        self.ask(request, async |mut c, r| c.upgrade_rules(r).await)
            .await
    }

    /// Brings all nodes to one place.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn settle(&self) -> Result<Vec<wire::SettledNode>, Error> {
        let request = wire::SettleRequest {};
        Ok(self
            .ask(request, async |mut c, r| c.settle(r).await)
            .await?
            .nodes)
    }

    /// A page of the whole ledger, entries of all tenants, as this node holds them; it ends at
    /// 2 MiB, and is empty at the end of the ledger. It needs the right `audit-all`.
    ///
    /// # Errors
    /// As [`Operator::status`].
    pub async fn list_entries(&self, start: u64) -> Result<ListEntriesResponse, Error> {
        let line = self.endpoints.line(0, self.timeout);
        let page_size = 0;
        let request = line.request(ListEntriesRequest { start, page_size });
        line.answer(line.audit().list_entries(request)).await
    }

    async fn ask<M, R>(
        &self,
        message: M,
        send: impl AsyncFnOnce(
            ClusterServiceClient<Whole>,
            tonic::Request<M>,
        ) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        let line = self.endpoints.line(0, self.timeout);
        let request = line.request(message);
        line.answer(send(line.cluster(), request)).await
    }
}

/// Whether all nodes are at one place, by their own word, and nothing waits for its checkpoint
/// there: until someone asks for something, or the ledger has been silent for `max_silence`, no
/// file of a ledger changes then.
pub fn is_settled(nodes: &[wire::SettledNode]) -> bool {
    let Some(first) = nodes.first() else {
        return false;
    };
    nodes.iter().all(|node| {
        node.trouble.is_empty()
            && node.sealed_size == node.ledger_size
            && node.applied_index == first.applied_index
            && node.ledger_size == first.ledger_size
            && node.head == first.head
    })
}
