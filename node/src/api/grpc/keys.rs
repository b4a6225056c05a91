//! `candor.cluster.v1.KeyService`: rotation of the log keys.
#![allow(clippy::unused_async, reason = "`methods!` awaits every handler")]

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::checkpoint::majority;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::ids::Seq;
use candor_ledger::rules::RULES_V3;
use candor_ledger::signature::SigningKeys;
use candor_proto::cluster_v1::key_service_server::KeyService;
use candor_proto::cluster_v1::{
    GetKeysRequest, GetKeysResponse, InstallKeysRequest, InstallKeysResponse, LedgerKeySet,
    RotateKeysRequest, RotateKeysResponse, TestKeysRequest, TestKeysResponse,
};
use candor_proto::raft_v1::ForwardRequest;
use prost::Message as _;
use tonic::Code;
use zeroize::Zeroizing;

use super::Api;
use super::call::Call;
use crate::api::principal::Right;
use crate::cluster::rotation::{KeyAdmission, refused};
use crate::commit::keyring::KeySetId;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const TEST_KEYS: &str = "/candor.cluster.v1.KeyService/test_keys";
const ROTATE_KEYS: &str = "/candor.cluster.v1.KeyService/rotate_keys";
/// How long the leader waits for a member to test its keys.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);

impl<E: Env> Api<E> {
    async fn get_keys(
        &self,
        _call: &Call,
        _request: GetKeysRequest,
    ) -> Result<GetKeysResponse, ApiError> {
        let log = self.log_state()?;
        let store = self.cluster.own.key_store();
        let history = self.ledger.reader.key_history(&log)?;
        let keysets = history.iter().map(|keyset| LedgerKeySet {
            keyset_id: Bytes::copy_from_slice(&keyset.keys.id()),
            seq: keyset.seq.0,
            last_size: keyset.last_size.map(|size| size.0),
        });
        let held = store.ring.ids();

        Ok(GetKeysResponse {
            node_id: self.cluster.own.node.0,
            origin: log.origin,
            keysets: keysets.collect(),
            held: held.iter().map(|id| Bytes::copy_from_slice(id)).collect(),
            configured_keys_retired: store.is_configured_retired(),
        })
    }

    async fn install_keys(
        &self,
        call: &Call,
        request: InstallKeysRequest,
    ) -> Result<InstallKeysResponse, ApiError> {
        let keys = SigningKeys::parse_secret_text(&Zeroizing::new(request.secret_keys))
            .map_err(|error| ApiError::field("secret_keys", error.to_string()))?;
        let keyset = TaggedDigest::sha3(keys.key_set().id());
        self.cluster
            .install_keys(keys, &request.authorization)
            .await?;

        tracing::info!(%keyset, actor = call.principal.actor, "installed log keys");
        let now = self.cluster.env.wall();
        self.trail
            .count("keys_installed", Some(&call.principal), "install_keys", now);
        Ok(InstallKeysResponse {})
    }

    async fn test_keys(
        &self,
        _call: &Call,
        request: TestKeysRequest,
    ) -> Result<TestKeysResponse, ApiError> {
        let id = keyset_id(&request.keyset_id)?;
        self.cluster.test_keys(&id).await?;
        Ok(TestKeysResponse {})
    }

    async fn rotate_keys(
        &self,
        call: &Call,
        request: RotateKeysRequest,
    ) -> Result<RotateKeysResponse, ApiError> {
        let cluster = &self.cluster;
        let id = keyset_id(&request.keyset_id)?;
        cluster.require_ready_leader().await?;
        let node = cluster.own.node;
        if request.skipped_nodes.contains(&node.0) {
            return Err(refused(format!(
                "node {node} is the leader and cannot be skipped: transfer leadership first"
            )));
        }

        let keys = cluster.held_keys(&id)?;
        let seq = match cluster.admit_keys(keys.key_set(), &request.authorization)? {
            KeyAdmission::InLedger(Seq(0)) => {
                return Err(refused(
                    "these are the ledger's first keys: generate new ones",
                ));
            }
            KeyAdmission::InLedger(seq) => seq,
            KeyAdmission::Successor(current) => {
                self.test_members(call, &id, &request.skipped_nodes).await?;
                let actor = &call.principal.actor;
                cluster
                    .append_keys(actor, current, keys.key_set(), request.reason)
                    .await?
            }
        };

        let handover = cluster.finish_rotation(seq, call.deadline).await?;
        Ok(RotateKeysResponse {
            seq: seq.0,
            handover_size: handover.0,
        })
    }

    /// Requires every member that is not skipped to sign with the new set. Those members must
    /// include a majority of the voters, or the next election might find no node that can seal.
    async fn test_members(
        &self,
        call: &Call,
        id: &KeySetId,
        skipped: &[u64],
    ) -> Result<(), ApiError> {
        let status = self.cluster.consensus.status();
        if let Some(node) = skipped.iter().find(|node| !status.peers.contains_key(node)) {
            return Err(refused(format!("this cluster has no node {node} to skip")));
        }

        let tested = status.voters.iter().filter(|node| !skipped.contains(node));
        if tested.count() < majority(status.voters.len()) {
            let message = "a majority of the voters must have the new keys: skip fewer nodes";
            return Err(refused(message));
        }

        // Earlier releases mishandle a handover checkpoint, and only these rules exclude them.
        if !skipped.is_empty() && self.log_state()?.rules < RULES_V3 {
            return Err(refused(
                "a skipped node might run a release that cannot follow a rotation: start or remove \
                 it, or run `candor cluster upgrade` first",
            ));
        }

        let members = status.peers.keys().filter(|node| !skipped.contains(node));
        let tests = members.map(|node| self.test_member(call, *node, id));
        futures::future::try_join_all(tests).await.map(drop)
    }

    async fn test_member(&self, call: &Call, node: u64, id: &KeySetId) -> Result<(), ApiError> {
        if node == self.cluster.own.node.0 {
            return self.cluster.test_keys(id).await;
        }

        let keyset_id = Bytes::copy_from_slice(id);
        let request = ForwardRequest {
            session: Bytes::new(),
            tenant: call.principal.tenant.clone(),
            actor: call.principal.actor.clone(),
            scopes: vec![Right::Operate.as_str().to_owned()],
            method: TEST_KEYS.to_owned(),
            message: TestKeysRequest { keyset_id }.encode_to_vec().into(),
        };

        let (address, _) = self.cluster.address(node).unwrap_or_default();
        let peers = &self.cluster.peers;
        let tested = peers.forward(node, &address, request, TEST_TIMEOUT).await;
        tested.map(drop).map_err(|status| match status.code() {
            Code::InvalidArgument => refused(format!(
                "node {node} runs an older release: upgrade it first"
            )),
            Code::FailedPrecondition => refused(status.message()),
            _ => ApiError::new(
                ErrorCode::MembershipBusy,
                format!("node {node} did not test the keys: {}", status.message()),
            ),
        })
    }

    /// Handles a request from another node. No request with secret keys is accepted this way.
    pub(super) async fn forwarded_keys(
        &self,
        method: &str,
        call: &Call,
        message: Bytes,
    ) -> Option<Result<Bytes, ApiError>> {
        Some(match method {
            TEST_KEYS => {
                let run = async |message| self.test_keys(call, message).await;
                super::relay(call, method, message, run).await
            }
            ROTATE_KEYS => {
                let run = async |message| self.rotate_keys(call, message).await;
                super::relay(call, method, message, run).await
            }
            _ => return None,
        })
    }
}

fn keyset_id(bytes: &[u8]) -> Result<KeySetId, ApiError> {
    KeySetId::try_from(bytes).map_err(|_| ApiError::field("keyset_id", "expected 32 bytes"))
}

methods! {
    impl KeyService in "candor.cluster.v1";
    get_keys(GetKeysRequest) -> GetKeysResponse;
    install_keys(InstallKeysRequest) -> InstallKeysResponse;
    test_keys(TestKeysRequest) -> TestKeysResponse;
    rotate_keys(RotateKeysRequest) -> RotateKeysResponse;
}
