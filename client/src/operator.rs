//! Cluster administration: the requests that an operator sends to a single node.
//!
//! The responses are the node's own statements. They are not verified and are of no use as audit
//! evidence.

use std::time::Duration;

use candor_ledger::policy::Policy;
use candor_ledger::succession::PolicyFollower;
use candor_macros::compiled_once;
use candor_proto::audit_v1::{ListEntriesRequest, ListEntriesResponse};
use candor_proto::cluster_v1 as wire;
use candor_proto::cluster_v1::cluster_service_client::ClusterServiceClient;
use candor_proto::unary::UnaryChannel;
use tonic::{Response, Status};

use crate::client::Client;
use crate::environment::Environment;
use crate::error::Error;
use crate::transport::endpoint::{Endpoints, NodeChannel};
use crate::transport::trust::follow;

mod alarms;
mod keys;
mod policy;
pub(crate) mod removals;

pub use alarms::{Alarm, NodeStatus};
pub use candor_proto::AlarmCode;
pub use policy::PolicyUpdate;

/// The protobuf messages of `candor.cluster.v1`.
pub use candor_proto::cluster_v1 as messages;

impl Client {
    /// Returns the status that one of the nodes reports. It is not verified.
    ///
    /// # Errors
    /// [`Error::Rejected`] without the right `audit`, `audit-all` or `operate`, or
    /// [`Error::Unavailable`].
    pub async fn node_status(&self) -> Result<wire::GetStatusResponse, Error> {
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::GetStatusRequest {});
            async move { channel.cluster().get_status(request).await }
        };
        let accept = |_, _, status| async move { Ok(status) };
        self.inner.read(None, send, accept).await
    }
}

/// An administrative connection to one node.
pub struct Operator {
    endpoints: Endpoints,
    timeout: Duration,
}

impl Operator {
    /// Creates a connection that is opened on first use. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// [`Error::Config`] for an invalid address or token.
    pub fn new(uri: &str, token: Option<&str>, timeout: Duration) -> Result<Self, Error> {
        Self::with_environment(Environment::real(), uri, token, timeout)
    }

    /// Like [`Operator::new`], but with a custom environment, such as TLS settings or a simulated
    /// network.
    ///
    /// # Errors
    /// See [`Operator::new`].
    pub fn with_environment(
        environment: Environment,
        uri: &str,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let endpoints = Endpoints::new(&[uri.to_owned()], token, environment)?;
        Ok(Self { endpoints, timeout })
    }

    /// Returns the node's view of the cluster.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the node rejects the request, or [`Error::Unavailable`] if it is
    /// unreachable. The same holds for all other methods.
    #[compiled_once]
    pub async fn status(&self) -> Result<wire::GetStatusResponse, Error> {
        let request = wire::GetStatusRequest {};
        self.call(request, async |mut client, request| {
            client.get_status(request).await
        })
        .await
    }

    /// Returns the node's identity.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn identity(&self) -> Result<wire::GetIdentityResponse, Error> {
        let request = wire::GetIdentityRequest {};
        self.call(request, async |mut client, request| {
            client.get_identity(request).await
        })
        .await
    }

    /// Returns the cluster's public keys as a trust policy. This is trust on first use, so compare
    /// the text with a copy obtained out of band.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn policy(&self) -> Result<String, Error> {
        let request = wire::GetPolicyRequest::default();
        Ok(self
            .call(request, async |mut client, request| {
                client.get_policy(request).await
            })
            .await?
            .policy)
    }

    /// Derives the current trust policy from an already trusted one, through changes that the
    /// preceding members and keys signed. Returns `None` if no such chain exists. A policy that
    /// requires witnesses does not follow a key rotation here, because no head is read:
    /// [`Client::update_policy`] does that.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn policy_from(&self, trusted: &Policy) -> Result<Option<Policy>, Error> {
        self.follow(trusted, |followed| followed.policy().clone())
            .await
    }

    /// Like [`Operator::policy_from`], but adds a `former` line for the members before each change.
    /// Such a policy verifies both old and new evidence.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn policy_with_former(&self, trusted: &Policy) -> Result<Option<Policy>, Error> {
        self.follow(trusted, PolicyFollower::policy_with_former)
            .await
    }

    async fn follow(
        &self,
        trusted: &Policy,
        to_policy: impl Fn(&PolicyFollower) -> Policy,
    ) -> Result<Option<Policy>, Error> {
        let current = Policy::parse(&self.policy().await?).ok();
        let Some(current) = current.filter(|current| current.members().is_some()) else {
            return Ok(None);
        };

        let is_current = |policy: &Policy| {
            let in_force = current.keysets().last();
            policy.members() == current.members()
                && in_force.is_some_and(|keys| policy.keysets().contains(keys))
        };
        if is_current(trusted) {
            return Ok(Some(trusted.clone()));
        }

        let channel = self.endpoints.channel(0, self.timeout);
        let followed = follow(&channel, trusted).await.as_ref().map(to_policy);
        Ok(followed.filter(is_current))
    }

    /// Like [`Operator::prepare_to_join`], but without members: until the node has been added, it
    /// accepts consensus messages from any node certificate.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn prepare_genesis(&self, genesis: Vec<u8>) -> Result<String, Error> {
        self.prepare_to_join(genesis, Vec::new()).await
    }

    /// Stores the genesis body on the node, with the members that may connect to it. Returns the
    /// body's digest.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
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
            .call(request, async |mut client, request| {
                client.prepare_genesis(request).await
            })
            .await?
            .genesis_digest)
    }

    /// Accepts a large jump of this node's clock. Returns the jump in milliseconds, if there was
    /// one.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn accept_clock(&self) -> Result<Option<i64>, Error> {
        let request = wire::AcceptClockRequest {};
        let accepted = self.call(request, async |mut client, request| {
            client.accept_clock(request).await
        });
        Ok(accepted.await?.step_ms)
    }

    /// Revokes tokens on every node.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn revoke_token(
        &self,
        request: wire::RevokeTokenRequest,
    ) -> Result<wire::RevokeTokenResponse, Error> {
        self.call(request, async |mut client, request| {
            client.revoke_token(request).await
        })
        .await
    }

    /// Initializes the cluster and starts consensus. Returns the cluster id.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn initialize(&self, request: wire::InitializeRequest) -> Result<String, Error> {
        Ok(self
            .call(request, async |mut client, request| {
                client.initialize(request).await
            })
            .await?
            .cluster_id)
    }

    /// Adds a node as a learner. Returns the sequence number of its `ledger.member` entry, or 0 if
    /// that exists already, or waits until the node has caught up.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn add_node(&self, node: wire::Node) -> Result<u64, Error> {
        let request = wire::AddNodeRequest { node: Some(node) };
        Ok(self
            .call(request, async |mut client, request| {
                client.add_node(request).await
            })
            .await?
            .seq)
    }

    /// Changes the addresses at which the other members reach a node.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn move_node(&self, node: wire::Node) -> Result<(), Error> {
        let request = wire::MoveNodeRequest { node: Some(node) };
        self.call(request, async |mut client, request| {
            client.move_node(request).await
        })
        .await?;
        Ok(())
    }

    /// Promotes a learner to a voter. Returns the voters.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn promote_node(&self, node_id: u64) -> Result<Vec<u64>, Error> {
        let request = wire::PromoteNodeRequest { node_id };
        Ok(self
            .call(request, async |mut client, request| {
                client.promote_node(request).await
            })
            .await?
            .voters)
    }

    /// Removes a node permanently.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn remove_node(&self, node_id: u64) -> Result<wire::RemoveNodeResponse, Error> {
        let request = wire::RemoveNodeRequest { node_id };
        self.call(request, async |mut client, request| {
            client.remove_node(request).await
        })
        .await
    }

    /// Transfers leadership to the given node, or else to the most up-to-date voter.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn transfer_leadership(
        &self,
        to: Option<u64>,
    ) -> Result<wire::TransferLeadershipResponse, Error> {
        // Zero leaves the choice to the leader.
        let to = to.unwrap_or(0);
        let request = wire::TransferLeadershipRequest { to };
        self.call(request, async |mut client, request| {
            client.transfer_leadership(request).await
        })
        .await
    }

    /// Activates the latest version of the ledger rules that all members support.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn upgrade_rules(&self) -> Result<wire::UpgradeRulesResponse, Error> {
        let request = wire::UpgradeRulesRequest {};
        self.call(request, async |mut client, request| {
            client.upgrade_rules(request).await
        })
        .await
    }

    /// Brings all nodes to the same position in the log.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn settle(&self) -> Result<Vec<wire::SettledNode>, Error> {
        let request = wire::SettleRequest {};
        Ok(self
            .call(request, async |mut client, request| {
                client.settle(request).await
            })
            .await?
            .nodes)
    }

    /// Reads a page of this node's ledger, with the entries of all tenants. A page is limited to 2
    /// MiB and is empty at the end of the ledger. Requires the `audit-all` right.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn list_entries(&self, start: u64) -> Result<ListEntriesResponse, Error> {
        let channel = self.endpoints.channel(0, self.timeout);
        let page_size = 0;
        let request = channel.request(ListEntriesRequest { start, page_size });
        channel
            .response(channel.audit().list_entries(request))
            .await
    }

    async fn call<M, R>(
        &self,
        message: M,
        send: impl AsyncFnOnce(
            ClusterServiceClient<UnaryChannel>,
            tonic::Request<M>,
        ) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        let channel = self.endpoints.channel(0, self.timeout);
        let request = channel.request(message);
        channel.response(send(channel.cluster(), request)).await
    }
}

/// Whether all nodes report the same position and every entry is sealed. If so, no ledger file
/// changes until the next request, or until the ledger has been idle for `max_silence`.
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
