//! Handles requests from peers.

use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::tree::NodeHash;
use candor_proto::raft_v1::{ForwardRequest, MemberAddress};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::api::grpc::Api;
use crate::cluster::peers::{ClaimedMember, PeerHandler, Settled};
use crate::commit::consensus::RaftCall;
use crate::commit::sealer::{CosignOutcome, handle_cosign};
use crate::data::storage::DiskSpace;
use crate::env::Env;
use crate::error::ApiError;

/// The adapter that serves peer requests from [`Api`].
pub(crate) struct PeerRequestHandler<E: Env>(pub Arc<Api<E>>);

impl<E: Env> PeerHandler for PeerRequestHandler<E> {
    async fn raft(&self, kind: RaftCall, from: u64, body: Bytes) -> Result<Bytes, Status> {
        // Reject appends, so that the leader does not count them as stored. Storing them until the
        // disk is full would crash the process, and the next start too.
        if kind == RaftCall::Append
            && self.0.readiness.storage.borrow().room == DiskSpace::Exhausted
        {
            return Err(Status::resource_exhausted("the disk is nearly full"));
        }

        let handled = self.0.cluster.consensus.handle(kind, from, body).await;
        handled.map_err(|error| Status::aborted(error.to_string()))
    }

    fn is_removed(&self, node: u64) -> Result<bool, Status> {
        let removed = self.0.cluster.has_removed(NodeId(node));
        removed.map_err(|error| ApiError::from(error).into())
    }

    fn claimed(&self, node: u64) -> ClaimedMember {
        let cluster = &self.0.cluster;
        let status = cluster.consensus.status();
        let own = cluster.own.node.0;
        let mut invited = cluster.own.invitation.members();
        let is_joining_uninvited = invited.is_empty() && !status.peers.contains_key(&own);

        let mut addresses = Vec::new();
        addresses.extend(cluster.peers.address_override(node).map(ToOwned::to_owned));
        addresses.extend(cluster.address(node).map(|(peer, _)| peer));
        // The invitation counts only until this node is a voter.
        if !status.voters.contains(&own) {
            addresses.extend(invited.remove(&node));
        }
        addresses.extend(cluster.peers.reports().addresses_of(node));

        ClaimedMember {
            addresses,
            is_joining_uninvited,
        }
    }

    fn members(&self) -> Vec<MemberAddress> {
        self.0
            .cluster
            .addresses()
            .into_iter()
            .map(|(node_id, (peer_address, _))| MemberAddress {
                node_id,
                peer_address,
            })
            .collect()
    }

    fn tokens_digest(&self) -> [u8; 32] {
        self.0.tokens.digest()
    }

    fn cosign(&self, size: TreeSize, root: NodeHash) -> Result<CosignOutcome, Status> {
        let cluster = &self.0.cluster;
        let key = cluster
            .own
            .keys
            .cosigner
            .as_ref()
            .ok_or_else(|| Status::failed_precondition("this node has no cosigner key"))?;
        handle_cosign(&cluster.env, &cluster.ledger.reader, key, size, &root)
            .map_err(|error| Status::data_loss(error.to_string()))
    }

    async fn forwarded(
        &self,
        call: ForwardRequest,
        metadata: MetadataMap,
    ) -> Result<Bytes, Status> {
        self.0.forwarded(call, &metadata).await
    }

    fn can_lead(&self) -> bool {
        self.0.can_lead()
    }

    fn applied_index(&self) -> u64 {
        self.0.applied_index()
    }

    async fn settle(&self, index: u64) -> Result<Settled, Status> {
        self.0.cluster.settle(index).await.map_err(Status::from)
    }
}
