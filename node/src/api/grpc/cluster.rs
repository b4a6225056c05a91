//! `candor.cluster.v1`: status, membership and other operator calls.
#![allow(clippy::unused_async, reason = "`methods!` awaits every handler")]

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::checkpoint::majority;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::ids::{NodeId, Seq};
use candor_ledger::rules;
use candor_proto::cluster_v1::cluster_service_server::ClusterService;
use candor_proto::cluster_v1::{
    self as wire, AcceptClockRequest, AcceptClockResponse, AddNodeRequest, AddNodeResponse,
    GetIdentityRequest, GetIdentityResponse, GetPolicyRequest, GetPolicyResponse, GetStatusRequest,
    GetStatusResponse, InitializeRequest, InitializeResponse, MemberStatus, MoveNodeRequest,
    MoveNodeResponse, Node, NodeRole, PrepareGenesisRequest, PrepareGenesisResponse,
    PromoteNodeRequest, PromoteNodeResponse, RemoveNodeRequest, RemoveNodeResponse,
    RevokeTokenRequest, RevokeTokenResponse, SettleRequest, SettleResponse, SettledNode,
    TransferLeadershipRequest, TransferLeadershipResponse, UpgradeRulesRequest,
    UpgradeRulesResponse,
};
use candor_proto::header;
use tonic::{Request, Response, Status};

use super::call::Call;
use super::{Api, convert};
use crate::cluster::members::NewMember;
use crate::cluster::peers::addresses;
use crate::commit::applied::cosigners;
use crate::commit::consensus::Role;
use crate::commit::snapshots::Stage;
use crate::data::store::DamageKind;
use crate::env::{Disk as _, Env};
use crate::error::{ApiError, ErrorCode};

/// How often a wait for a seal checks that sealing is still possible.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long adding a node waits for the seal of its entry.
const JOIN_SEAL_WAIT: Duration = Duration::from_secs(2);

impl<E: Env> Api<E> {
    fn status(&self, alarms: Vec<String>) -> Result<GetStatusResponse, ApiError> {
        let status = self.cluster.consensus.status();
        let clock = self.readiness.clock.borrow().clone();
        let applying = *self.ledger.applying.borrow();
        let identity = self.cluster.own.introductions.identity();
        let log = rules::log(&*self.ledger.state.read())?;
        let cosigners = log.as_ref().map(cosigners).unwrap_or_default();

        let members = status.peers.iter().map(|(id, peer)| {
            let (peer_address, client_address) = addresses(&peer.address);
            let cosigner = cosigners.iter().find(|cosigner| cosigner.node.0 == *id);
            let key = cosigner.map(|cosigner| Bytes::copy_from_slice(&cosigner.key));
            MemberStatus {
                node: Some(Node {
                    node_id: *id,
                    peer_address: peer_address.to_owned(),
                    client_address: client_address.to_owned(),
                    incarnation: String::new(),
                    cosigner_key: key.unwrap_or_default(),
                }),
                voter: status.voters.contains(id),
                cosigner: cosigner.is_some(),
                matched_index: peer.matched.map(|position| position.index),
                silent_ms: peer
                    .silent
                    .and_then(|silent| silent.as_millis().try_into().ok()),
                clock_offset_ms: clock.offsets_ms.get(id).copied(),
            }
        });
        let members: Vec<_> = members.collect();

        let role = match status.role {
            Role::Leader => NodeRole::Leader,
            Role::Follower => NodeRole::Follower,
            Role::Candidate => NodeRole::Candidate,
            Role::Stopped => NodeRole::Stopped,
            Role::Learner if members.is_empty() => NodeRole::Uninitialized,
            Role::Learner => NodeRole::Learner,
        };

        let leader = status.leader.and_then(|id| status.peers.get(&id));
        let sealed = applying.sealed.0;
        Ok(GetStatusResponse {
            node_id: self.cluster.own.node.0,
            role: role.into(),
            leader_id: status.leader,
            leader_address: leader
                .map(|leader| addresses(&leader.address).1.to_owned())
                .unwrap_or_default(),
            term: status.term,
            last_log_index: status.last_log.unwrap_or_default(),
            committed_index: status.committed.map_or(0, |position| position.index),
            applied_index: status.applied.map_or(0, |position| position.index),
            origin: identity.origin.unwrap_or_default(),
            ledger_size: applying.size.0,
            head: Bytes::copy_from_slice(&self.ledger.reader.head().0),
            sealed_size: sealed,
            sealed_time: (sealed > 0).then(|| convert::timestamp(applying.sealed_time)),
            ledger_time: (applying.size.0 > 0).then(|| convert::timestamp(applying.time)),
            members,
            queued: u64::try_from(self.cluster.proposer.waiting()).unwrap_or(u64::MAX),
            log_syncs: self.cluster.env.disk().syncs().files,
            entries_appended: applying.appended,
            checkpoints_applied: applying.checkpoints,
            uptime_s: self.started.elapsed().as_secs(),
            software_version: env!("CARGO_PKG_VERSION").to_owned(),
            trouble: alarms,
            damages: self.damages(),
            catch_up: self.catch_up_status(),
            rules: applying.rules,
            storage: Some(self.storage_status()),
            health: Some(self.measurements()),
            raft_log_bytes: self.cluster.log.wal.size_bytes().unwrap_or_default(),
            purged_index: status.purged.map_or(0, |position| position.index),
        })
    }

    fn catch_up_status(&self) -> Option<wire::CatchUp> {
        let progress = self.cluster.log.shelf.progress();
        (progress.stage != Stage::Idle).then(|| wire::CatchUp {
            source_id: progress.source,
            entries_done: progress.done,
            entries_total: progress.total,
            bytes: progress.bytes,
            since: progress
                .since
                .map(|since| convert::timestamp(candor_ledger::time::Micros(since))),
            installing: progress.stage == Stage::Installing,
            refused: progress.refused,
        })
    }

    fn damages(&self) -> Vec<wire::Damage> {
        let damages = self.ledger.reader.damages();
        let damages = damages.borrow();
        damages
            .iter()
            .map(|damage| wire::Damage {
                kind: match damage.kind {
                    DamageKind::RaftLog => wire::DamageKind::RaftLog.into(),
                    DamageKind::Ledger => wire::DamageKind::Ledger.into(),
                    DamageKind::Value => wire::DamageKind::Value.into(),
                },
                file: damage.file.clone(),
                place: damage.place,
                problem: damage.problem.clone(),
            })
            .collect()
    }

    async fn get_identity(
        &self,
        _call: &Call,
        _request: GetIdentityRequest,
    ) -> Result<GetIdentityResponse, ApiError> {
        let identity = self.cluster.own.introductions.identity();
        let keys = &self.cluster.own.keys;
        let (peer_address, client_address) = self.cluster.own.addresses.clone();
        let cosigner = keys.cosigner.as_ref().map(|key| key.public().key);

        // After a rotation, the keys in force differ from those that the node started with.
        let in_force = self
            .log_state()
            .ok()
            .and_then(|log| self.cluster.held_keys(&log.keyset.id).ok());
        let key_set = in_force
            .as_ref()
            .or(keys.log.as_ref())
            .map(|keys| keys.key_set());

        let digest = self.cluster.own.introductions.genesis_digest();
        Ok(GetIdentityResponse {
            node: Some(Node {
                node_id: identity.node_id,
                peer_address,
                client_address,
                incarnation: identity.incarnation,
                cosigner_key: cosigner
                    .map(|key| Bytes::copy_from_slice(&key))
                    .unwrap_or_default(),
            }),
            origin: key_set
                .map(|set| set.origin().to_owned())
                .unwrap_or_default(),
            cluster_id: identity.cluster_id.unwrap_or_default(),
            genesis_digest: digest
                .map(|digest| TaggedDigest::sha3(digest).to_string())
                .unwrap_or_default(),
            initialized: !self.cluster.consensus.status().voters.is_empty(),
            has_log_keys: key_set.is_some(),
            keyset_id: key_set
                .map(|set| TaggedDigest::sha3(set.id()).to_string())
                .unwrap_or_default(),
            log_keys: key_set.map(|set| set.vkeys().to_vec()).unwrap_or_default(),
            software_version: env!("CARGO_PKG_VERSION").to_owned(),
            genesis: self.cluster.genesis_bytes(),
        })
    }

    async fn get_policy(
        &self,
        _call: &Call,
        request: GetPolicyRequest,
    ) -> Result<GetPolicyResponse, ApiError> {
        let policy = self.policy_text()?;
        let (changes, more_changes) = match request.changes_from {
            Some(from) => self.signed_changes(Seq(from))?,
            None => (Vec::new(), false),
        };
        Ok(GetPolicyResponse {
            policy,
            changes,
            more_changes,
        })
    }

    async fn prepare_genesis(
        &self,
        _call: &Call,
        request: PrepareGenesisRequest,
    ) -> Result<PrepareGenesisResponse, ApiError> {
        let digest = self.cluster.prepare_genesis(&request.genesis)?;
        if !request.members.is_empty() {
            let invited = request
                .members
                .iter()
                .map(|member| (member.node_id, member.peer_address.clone()))
                .collect();
            self.cluster
                .own
                .invitation
                .replace(self.cluster.env.disk(), invited)
                .map_err(|error| ApiError::new(ErrorCode::BootstrapRefused, error.to_string()))?;
        }

        Ok(PrepareGenesisResponse {
            genesis_digest: TaggedDigest::sha3(digest).to_string(),
        })
    }

    async fn initialize(
        &self,
        _call: &Call,
        request: InitializeRequest,
    ) -> Result<InitializeResponse, ApiError> {
        let digest = TaggedDigest::parse(&request.genesis_digest)
            .map_err(|error| ApiError::field("genesis_digest", error.to_string()))?;
        let members: Vec<_> = request
            .members
            .iter()
            .map(parse_member)
            .collect::<Result<_, _>>()?;
        let cluster_id = self.cluster.initialize(&members, digest.bytes).await?;
        Ok(InitializeResponse { cluster_id })
    }

    async fn add_node(
        &self,
        call: &Call,
        request: AddNodeRequest,
    ) -> Result<AddNodeResponse, ApiError> {
        let node = request
            .node
            .ok_or_else(|| ApiError::field("node", "missing"))?;
        let seq = self
            .cluster
            .add(&call.principal.members_actor(), parse_member(&node)?)
            .await?;

        // If a member fails now, the seal needs the new node. Promotion waits for that.
        let seal_deadline = self.cluster.env.monotonic() + JOIN_SEAL_WAIT;
        self.wait_for_seal(seq, None, call.deadline.min(seal_deadline))
            .await;
        Ok(AddNodeResponse {
            seq: seq.map_or(0, |seq| seq.0),
        })
    }

    async fn move_node(
        &self,
        _call: &Call,
        request: MoveNodeRequest,
    ) -> Result<MoveNodeResponse, ApiError> {
        let node = request
            .node
            .ok_or_else(|| ApiError::field("node", "missing"))?;
        self.cluster.relocate(parse_member(&node)?).await?;
        Ok(MoveNodeResponse {})
    }

    async fn promote_node(
        &self,
        call: &Call,
        request: PromoteNodeRequest,
    ) -> Result<PromoteNodeResponse, ApiError> {
        let voters = self.cluster.promote(request.node_id).await?;
        self.wait_for_changes_sealed(call).await?;
        Ok(PromoteNodeResponse {
            voters: voters.into_iter().collect(),
        })
    }

    async fn remove_node(
        &self,
        call: &Call,
        request: RemoveNodeRequest,
    ) -> Result<RemoveNodeResponse, ApiError> {
        let (seq, voters) = self
            .cluster
            .remove(&call.principal.members_actor(), request.node_id)
            .await?;
        self.wait_for_changes_sealed(call).await?;
        Ok(RemoveNodeResponse {
            seq: seq.map_or(0, |seq| seq.0),
            voters: voters.into_iter().collect(),
        })
    }

    /// Waits until the latest membership change is sealed. Clients follow a change by its receipt,
    /// which the previous members must have signed, so each change needs a checkpoint before the
    /// next is made.
    async fn wait_for_changes_sealed(&self, call: &Call) -> Result<(), ApiError> {
        let env = &self.cluster.env;
        let last = self.ledger.reader.size().last();
        while env.monotonic() < call.deadline {
            let until = call.deadline.min(env.monotonic() + POLL_INTERVAL);
            if self.wait_for_seal(last, None, until).await {
                return Ok(());
            }

            // A node that is stopping applies nothing more, so every further wait would end at once.
            let is_stopping = self.ledger.applying.has_changed().is_err();
            if is_stopping {
                break;
            }

            // Do not block: the operator's next change may be the one that restores the quorum.
            if self.lacks_cosigners()? {
                tracing::warn!(
                    "too few members are reachable to seal the membership change; clients \
                     cannot follow it"
                );
                return Ok(());
            }
        }

        let message = "the membership change is committed but not sealed, so clients cannot follow it \
                 yet: retry the call";
        Err(ApiError::new(ErrorCode::NotSealed, message))
    }

    fn lacks_cosigners(&self) -> Result<bool, ApiError> {
        let members = self.log_state()?.members;
        let clock = self.readiness.clock.borrow();
        let reachable = members
            .iter()
            .filter(|member| !clock.silent.contains(&member.node.0));
        Ok(reachable.count() < majority(members.len()))
    }

    async fn accept_clock(
        &self,
        call: &Call,
        _request: AcceptClockRequest,
    ) -> Result<AcceptClockResponse, ApiError> {
        let step_ms = self.cluster.accept_clock();

        // A directory's server accepts a step by itself, which no person has then looked at.
        let is_automatic = step_ms.is_some() && self.cluster.env.gate().is_some();
        if !is_automatic || self.start_check.doubt().is_none() {
            self.confirm_clock()?;
        }
        if let Some(step_ms) = step_ms {
            tracing::warn!(step_ms, "a step of the wall clock was accepted");
            let now = self.cluster.env.wall();
            self.trail
                .count("clock_accepted", Some(&call.principal), "accept_clock", now);
        }
        Ok(AcceptClockResponse { step_ms })
    }

    async fn transfer_leadership(
        &self,
        call: &Call,
        request: TransferLeadershipRequest,
    ) -> Result<TransferLeadershipResponse, ApiError> {
        let (leader_id, term) = self.cluster.transfer(request.to, call.deadline).await?;
        Ok(TransferLeadershipResponse { leader_id, term })
    }

    async fn upgrade_rules(
        &self,
        call: &Call,
        _request: UpgradeRulesRequest,
    ) -> Result<UpgradeRulesResponse, ApiError> {
        let (rules, seq) = self.cluster.upgrade_rules(&call.principal.actor).await?;
        let seq = seq.map(|seq| seq.0);
        Ok(UpgradeRulesResponse { rules, seq })
    }

    async fn settle(
        &self,
        call: &Call,
        _request: SettleRequest,
    ) -> Result<SettleResponse, ApiError> {
        let nodes = self.cluster.settle_all(call.deadline).await?;
        let nodes = nodes.into_iter().map(|(node_id, result)| match result {
            Ok(settled) => SettledNode {
                node_id,
                applied_index: settled.applied_index,
                ledger_size: settled.ledger_size,
                head: Bytes::copy_from_slice(&settled.head),
                sealed_size: settled.sealed_size,
                trouble: String::new(),
            },
            Err(alarm) => SettledNode {
                node_id,
                trouble: alarm,
                ..SettledNode::default()
            },
        });
        Ok(SettleResponse {
            nodes: nodes.collect(),
        })
    }
}

fn parse_member(node: &Node) -> Result<NewMember, ApiError> {
    let cosigner = <[u8; 32]>::try_from(&node.cosigner_key[..])
        .map_err(|_| ApiError::field("node.cosigner_key", "expected 32 bytes"))?;
    if node.node_id == 0 {
        return Err(ApiError::field("node.node_id", "expected 1 or more"));
    }

    for (field, address) in [
        ("node.peer_address", &node.peer_address),
        ("node.client_address", &node.client_address),
    ] {
        let has_host_and_port = address
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !has_host_and_port || !address.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ApiError::field(field, "expected `host:port`"));
        }
    }

    Ok(NewMember {
        node: NodeId(node.node_id),
        peer_address: node.peer_address.clone(),
        client_address: node.client_address.clone(),
        cosigner,
    })
}

impl<E: Env> super::Service<E> {
    /// Handles `GetStatus`. The codes are in a header, because a new field would break programs
    /// that construct the released message.
    async fn status_with_alarm_codes(
        &self,
        request: Request<GetStatusRequest>,
    ) -> Result<Response<GetStatusResponse>, Status> {
        let method = "/candor.cluster.v1.ClusterService/get_status";
        let mut codes = Vec::new();
        let mut response = self
            .handle(request, method, async |api, _, _| {
                let mut messages = Vec::new();
                for alarm in api.alarms() {
                    codes.push(alarm.code.as_str());
                    messages.push(alarm.message);
                }
                api.status(messages)
            })
            .await?;

        if let Ok(codes) = codes.join(",").parse() {
            response.metadata_mut().insert(header::ALARM_CODES, codes);
        }
        self.0.add_expiry_headers(response.metadata_mut());
        Ok(response)
    }
}

// The leader rejects these calls when forwarded: they must be sent to it directly.
methods! {
    impl ClusterService in "candor.cluster.v1";
    get_identity(GetIdentityRequest) -> GetIdentityResponse;
    get_policy(GetPolicyRequest) -> GetPolicyResponse;
    prepare_genesis(PrepareGenesisRequest) -> PrepareGenesisResponse;
    initialize(InitializeRequest) -> InitializeResponse;
    add_node(AddNodeRequest) -> AddNodeResponse;
    move_node(MoveNodeRequest) -> MoveNodeResponse;
    promote_node(PromoteNodeRequest) -> PromoteNodeResponse;
    remove_node(RemoveNodeRequest) -> RemoveNodeResponse;
    transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipResponse;
    settle(SettleRequest) -> SettleResponse;
    upgrade_rules(UpgradeRulesRequest) -> UpgradeRulesResponse;
    accept_clock(AcceptClockRequest) -> AcceptClockResponse;
    revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
    {
        async fn get_status(
            &self,
            request: Request<GetStatusRequest>,
        ) -> Result<Response<GetStatusResponse>, Status> {
            self.status_with_alarm_codes(request).await
        }
    }
}
