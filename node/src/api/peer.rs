//! What this node answers to its peers.

use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::tree::NodeHash;
use candor_proto::raft_v1::{ForwardRequest, MemberAddress};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::api::grpc::Api;
use crate::cluster::peers::{Claimed, Handle, Settled};
use crate::commit::consensus::RaftCall;
use crate::commit::sealer::{CosignAnswer, answer_cosign};
use crate::data::storage::Room;
use crate::env::Env;
use crate::error::ApiError;

/// The face of [`Api`] towards the other nodes.
pub struct PeerFace<E: Env>(pub Arc<Api<E>>);

impl<E: Env> Handle for PeerFace<E> {
    async fn raft(&self, kind: RaftCall, from: u64, body: Bytes) -> Result<Bytes, Status> {
        // Refused here, an entry is not on this disk, and nobody believes it is. Stored until the
        // disk is full it would end the process, and the next start too.
        if kind == RaftCall::Append && self.0.readiness.storage.borrow().room == Room::Exhausted {
            return Err(Status::resource_exhausted("the disk is nearly full"));
        }
        let handled = self.0.cluster.consensus.handle(kind, from, body).await;
        handled.map_err(|problem| Status::aborted(problem.to_string()))
    }

    fn is_removed(&self, node: u64) -> Result<bool, Status> {
        let removed = self.0.cluster.has_removed(NodeId(node));
        removed.map_err(|problem| ApiError::from(problem).into())
    }

    fn claimed(&self, node: u64) -> Claimed {
        let cluster = &self.0.cluster;
        let (status, own) = (cluster.consensus.status(), cluster.own.node.0);
        let mut invited = cluster.own.invitation.members();
        let joins_blindly = invited.is_empty() && !status.peers.contains_key(&own);
        let mut addresses = Vec::new();
        addresses.extend(cluster.peers.moved_to(node).map(ToOwned::to_owned));
        addresses.extend(cluster.address(node).map(|(peer, _)| peer));
        addresses.extend(
            invited
                .remove(&node)
                .filter(|_| !status.voters.contains(&own)),
        );
        addresses.extend(cluster.peers.reports().addresses_of(node));
        Claimed {
            addresses,
            joins_blindly,
        }
    }

    fn members(&self) -> Vec<MemberAddress> {
        let addresses = self.0.cluster.addresses().into_iter();
        let members = addresses.map(|(node_id, (peer_address, _))| MemberAddress {
            node_id,
            peer_address,
        });
        members.collect()
    }

    fn tokens_digest(&self) -> [u8; 32] {
        self.0.tokens.digest()
    }

    fn cosign(&self, size: TreeSize, root: NodeHash) -> Result<CosignAnswer, Status> {
        let cluster = &self.0.cluster;
        let key = cluster.own.keys.cosigner.as_ref();
        let key = key.ok_or_else(|| Status::failed_precondition("no cosigner key here"))?;
        answer_cosign(&cluster.env, &cluster.ledger.reader, key, size, &root)
            .map_err(|problem| Status::data_loss(problem.to_string()))
    }

    async fn forwarded(
        &self,
        call: ForwardRequest,
        metadata: MetadataMap,
    ) -> Result<Bytes, Status> {
        self.0.forwarded(call, &metadata).await
    }

    fn can_lead(&self) -> bool {
        let (cluster, readiness) = (&self.0.cluster, &self.0.readiness);
        !readiness.clock.borrow().is_refuted()
            && readiness.storage.borrow().is_fit_to_lead()
            && !*readiness.stopping.borrow()
            && !cluster.consensus.abstains()
    }

    async fn settle(&self, index: u64) -> Result<Settled, Status> {
        self.0.cluster.settle(index).await.map_err(Status::from)
    }
}
