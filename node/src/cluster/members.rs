//! Membership changes and other operator actions.
//!
//! The ledger adds a member before Raft gives it a vote, and removes it after Raft has taken the
//! vote away. So the members whose cosignatures count always include all voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::canonical::Value;
use candor_ledger::entry::{Genesis, MemberChange, Params, ParamsChange, RulesChange};
use candor_ledger::ids::{NodeId, Seq};
use candor_ledger::rules::{
    self, Admin, Change, Item, LogState, Outcome, RULES_NEWEST, RULES_V1, Stamp, ViewError,
};
use candor_ledger::succession::leave_id;
use candor_proto::error_metadata;
use candor_proto::tls::Tls;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::cluster::genesis::StoredGenesis;
use crate::cluster::invitation::Invitation;
use crate::cluster::keys::store::KeyStore;
use crate::cluster::keys::{COSIGNER_KEY_PATH, Keys, LOG_KEY_PATH};
pub use crate::cluster::new_member::NewMember;
use crate::cluster::peers::{HandshakeState, Peers, Settled, address_text, addresses};
use crate::commit::applied::Replica;
use crate::commit::applied::cosigners;
use crate::commit::apply::LedgerMachine;
use crate::commit::clock_step::{Reading, StepGuard};
use crate::commit::command::{Batch, Command};
use crate::commit::consensus::{ChangeError, Consensus, Leadership, Peer, Status};
use crate::commit::markers::MarkerRequest;
use crate::commit::outcome;
use crate::commit::proposer::Proposer;
use crate::commit::snapshots::SnapshotRegistry;
use crate::data::wal::Wal;
use crate::env::{Disk, Env};
use crate::error::{ApiError, ErrorCode};
use crate::metrics::Metrics;

/// How long a node that is to lead may leave a query unanswered.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Timeout for a node to write its marker.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often settling starts over because entries were appended meanwhile.
const SETTLE_RETRIES: u32 = 3;
/// How long a request waits for a new leader to apply the entries of earlier terms.
const LEADER_READY_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's view of the cluster, shared by its servers and background tasks.
pub struct Cluster<E: Env> {
    /// The node's environment.
    pub env: E,
    /// This node's identity.
    pub own: OwnNode<E>,
    /// The other nodes.
    pub peers: Peers<E>,
    /// Raft.
    pub consensus: Consensus<LedgerMachine<E>>,
    /// The Raft log on disk.
    pub log: RaftLog<E::Disk>,
    /// Submits operations to the ledger.
    pub proposer: Proposer,
    /// This node's replica of the ledger.
    pub ledger: Replica<E::Disk>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Detects steps of the wall clock.
    pub step_guard: Mutex<StepGuard>,
    /// True until the erasures and revocations from a restore have been applied.
    pub is_restoring: AtomicBool,
}

/// This node's identity and keys.
pub struct OwnNode<E: Env> {
    /// The node ID.
    pub node: NodeId,
    /// The advertised peer address and client address.
    pub addresses: (String, String),
    /// The node's certificate and trusted CAs. `None` is allowed only on loopback.
    pub tls: Option<Arc<Tls>>,
    /// Secret keys.
    pub keys: Keys,
    /// The stored genesis body.
    pub genesis: watch::Sender<Option<Arc<Genesis>>>,
    /// The node's identity and its record of its peers.
    pub introductions: Arc<HandshakeState<E>>,
    /// The members that the operator listed when this node joined.
    pub invitation: Invitation,
}

impl<E: Env> OwnNode<E> {
    /// Returns the log keys that this node holds now.
    pub(crate) fn key_store(&self) -> &Arc<KeyStore> {
        &self.introductions.key_store
    }
}

/// The Raft log on disk, and the snapshots that replace its purged part.
pub struct RaftLog<D: Disk> {
    /// The write-ahead log.
    pub wal: Wal<D>,
    /// Snapshots offered and received.
    pub shelf: SnapshotRegistry,
    /// Sends requests to the marker lane.
    pub markers: mpsc::Sender<MarkerRequest>,
}

impl<E: Env> Cluster<E> {
    /// Checks whether this node ID has been permanently removed from the ledger's membership.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn has_removed(&self, node: NodeId) -> Result<bool, ViewError> {
        let log = rules::log(&*self.ledger.state.read())?;
        Ok(log.is_some_and(|log| node <= log.node_max && !is_member_of(&log, node)))
    }

    /// Returns the path of a key that does not match the ledger, which would keep this node from
    /// sealing. Returns `None` if there is no ledger yet or its state cannot be read.
    pub(crate) fn mismatched_key(&self) -> Option<&'static str> {
        let log = rules::log(&*self.ledger.state.read()).ok()??;
        if !self.own.key_store().can_seal(&self.ledger.reader, &log) {
            return Some(LOG_KEY_PATH);
        }

        let member = log
            .members
            .iter()
            .find(|member| member.node == self.own.node)?;
        let own_key = self.own.keys.cosigner.as_ref().map(|key| key.public().key);
        if own_key != Some(member.cosigner) {
            return Some(COSIGNER_KEY_PATH);
        }
        None
    }

    /// Returns the size of an unaccepted wall clock step in milliseconds, if there is one.
    pub fn check_clock(&self, now: Reading) -> Option<i64> {
        let applying = *self.ledger.applying.borrow();
        let ledger_time = (applying.size.0 > 0).then_some(applying.time);
        let mut guard = self
            .step_guard
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        guard.check(now, ledger_time)
    }

    /// Trusts the current wall clock. Returns the size of the accepted step in milliseconds.
    pub fn accept_clock(&self) -> Option<i64> {
        let mut guard = self
            .step_guard
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        guard.accept(Reading::now(&self.env))
    }

    /// Durably stores the genesis body and binds the data directory to the cluster.
    ///
    /// # Errors
    /// `BOOTSTRAP_REFUSED`; nothing was changed.
    pub fn prepare_genesis(&self, bytes: &[u8]) -> Result<[u8; 32], ApiError> {
        let bootstrap_error = |message: String| ApiError::new(ErrorCode::BootstrapRefused, message);
        let stored = StoredGenesis::prepare(&self.env, bytes, self.own.node, &self.own.keys)
            .map_err(|error| bootstrap_error(error.to_string()))?;

        self.own
            .introductions
            .bind(
                &stored.body.cluster_id.to_string(),
                &stored.body.origin,
                stored.digest,
            )
            .map_err(|error| bootstrap_error(error.to_string()))?;
        self.own
            .genesis
            .send_replace(Some(Arc::clone(&stored.body)));
        Ok(stored.digest)
    }

    /// Returns the stored genesis body in its hashed form, or empty bytes if there is none.
    pub(crate) fn genesis_bytes(&self) -> Bytes {
        let genesis = self.own.genesis.borrow();
        genesis.as_ref().map_or_else(Bytes::new, |body| {
            Value::Object(body.to_object()).to_bytes().into()
        })
    }

    /// Returns the rules version with which the ledger began, or 0 before genesis.
    pub(crate) fn genesis_rules(&self) -> u32 {
        let genesis = self.own.genesis.borrow();
        genesis.as_ref().map_or(0, |genesis| genesis.rules)
    }

    /// Starts Raft with the members listed in the genesis.
    pub async fn initialize(
        &self,
        members: &[NewMember],
        digest: [u8; 32],
    ) -> Result<String, ApiError> {
        let bootstrap_error = |message: String| ApiError::new(ErrorCode::BootstrapRefused, message);
        if self.own.introductions.genesis_digest() != Some(digest) {
            return Err(bootstrap_error(
                "this node has not stored that genesis".to_owned(),
            ));
        }

        let genesis = self
            .own
            .genesis
            .borrow()
            .clone()
            .ok_or_else(|| bootstrap_error("no genesis is stored".to_owned()))?;
        let listed: BTreeSet<NodeId> = genesis.members.iter().map(|member| member.node).collect();
        let requested: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
        if listed != requested {
            return Err(bootstrap_error(format!(
                "the genesis lists the members {listed:?}, not {requested:?}"
            )));
        }

        let peers: BTreeMap<u64, Peer> = members
            .iter()
            .map(|member| (member.node.0, peer(member)))
            .collect();
        match self.consensus.initialize(peers).await {
            // A repeated initialization succeeds.
            Ok(()) | Err(ChangeError::AlreadyInitialized) => Ok(genesis.cluster_id.to_string()),
            Err(error) => Err(bootstrap_error(error.to_string())),
        }
    }

    /// Changes a member's addresses. The handshake rejects any other node at the new address.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED` if the node is not a member.
    pub(crate) async fn relocate(&self, member: NewMember) -> Result<(), ApiError> {
        self.require_leader()?;
        let id = member.node.0;
        if !self.consensus.status().peers.contains_key(&id) {
            return Err(unknown_node_error(id));
        }

        let log = rules::log(&*self.ledger.state.read())?;
        let is_same = log.is_none_or(|log| {
            let known = log.members.iter().find(|known| known.node == member.node);
            known.is_none_or(|known| known.cosigner == member.cosigner)
        });
        if !is_same {
            let message = format!("the node at that address has ID {id} but different keys");
            return Err(ApiError::new(ErrorCode::MembershipRefused, message));
        }

        self.consensus
            .move_member(id, peer(&member))
            .await
            .map_err(|error| self.change_error(&error))?;
        Ok(())
    }

    /// Permanently removes a node, first from Raft and then from the ledger.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED`, or any submission error.
    pub async fn remove(
        &self,
        actor: &str,
        node: u64,
    ) -> Result<(Option<Seq>, BTreeSet<u64>), ApiError> {
        self.require_leader()?;
        if node == self.own.node.0 {
            let message = "this node is the leader: transfer leadership first";
            return Err(ApiError::new(ErrorCode::MembershipRefused, message));
        }

        let is_member = self.consensus.status().peers.contains_key(&node);
        if !is_member && !self.was_assigned(NodeId(node))? {
            return Err(unknown_node_error(node));
        }

        self.require_signers_without(NodeId(node))?;

        match self.consensus.remove(node).await {
            // A repeated removal continues with the ledger change.
            Ok(_) | Err(ChangeError::UnknownMember(_)) => {}
            Err(error) => return Err(self.change_error(&error)),
        }

        // A learner that never caught up may not be in the ledger.
        if !self.was_assigned(NodeId(node))? {
            return Ok((None, self.consensus.status().voters));
        }

        let seq = self
            .record_member_change(actor, MemberChange::Leave(NodeId(node)))
            .await?;
        Ok((seq, self.consensus.status().voters))
    }

    /// Switches to the newest rules that this program supports, if every member supports them.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED`, or any submission error.
    pub async fn upgrade_rules(&self, actor: &str) -> Result<(u32, Option<Seq>), ApiError> {
        self.require_leader()?;
        for node in self.consensus.status().peers.into_keys() {
            let supported = if node == self.own.node.0 {
                Some(RULES_NEWEST)
            } else {
                self.peers.rules(node).await
            };
            let message = match supported {
                Some(rules) if rules >= RULES_NEWEST => continue,
                Some(_) => format!("node {node} runs an older release: upgrade it first"),
                None => {
                    format!("node {node} is unreachable, so its supported rules version is unknown")
                }
            };
            return Err(ApiError::new(ErrorCode::MembershipRefused, message));
        }

        self.widen_dedup_window(actor).await?;
        let change = Change::Rules(RulesChange {
            rules: RULES_NEWEST,
        });
        Ok((RULES_NEWEST, self.change_log(actor, change).await?))
    }

    /// Gives a ledger that still has the deduplication window of 0.1.0 that of a new ledger.
    async fn widen_dedup_window(&self, actor: &str) -> Result<(), ApiError> {
        let params = rules::log(&*self.ledger.state.read())?.map(|log| log.params);
        if let Some(mut params) = params
            && params.dedup_window == Params::DEFAULT.dedup_window
        {
            params.dedup_window = Params::RECOMMENDED.dedup_window;
            let change = Change::Params(ParamsChange { params });
            self.change_log(actor, change).await?;
        }
        Ok(())
    }

    /// Transfers leadership to `to`, or if that is 0, to the most up-to-date eligible voter. Waits
    /// until another node leads.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED` if no node is eligible, or `NO_LEADER` if none took over before the
    /// deadline.
    pub async fn transfer(&self, to: u64, deadline: Instant) -> Result<(u64, u64), ApiError> {
        self.require_leader()?;
        let status = self.consensus.status();
        if to == self.own.node.0 {
            return Ok((to, status.term));
        }

        let to = match to {
            0 => self.successor(&status).await.ok_or_else(|| {
                let message = "no other voter can lead now";
                ApiError::new(ErrorCode::MembershipRefused, message)
            })?,
            to if status.voters.contains(&to) => {
                self.require_able_to_lead(to).await?;
                to
            }
            // Consensus refuses it.
            to => to,
        };
        self.consensus
            .transfer_leader(to)
            .await
            .map_err(|error| self.change_error(&error))?;

        let taken_over = self.wait_for_other_leader(self.own.node.0);
        if let Ok(Some(taken_over)) = tokio::time::timeout_at(deadline, taken_over).await {
            return Ok(taken_over);
        }
        Err(ApiError::new(
            ErrorCode::NoLeader,
            "no other node has taken over leadership yet",
        ))
    }

    async fn require_able_to_lead(&self, node: u64) -> Result<(), ApiError> {
        // A node that has just received a snapshot is restarting, and back within moments.
        let give_up_at = self.env.monotonic() + SILENCE_MAX;
        let mut can_lead = self.peers.can_lead(node).await;
        while can_lead.is_none() && self.env.monotonic() < give_up_at {
            tokio::time::sleep(SILENCE_MAX / 30).await;
            can_lead = self.peers.can_lead(node).await;
        }

        let message = match can_lead {
            Some(true) => return Ok(()),
            Some(false) => {
                format!("node {node} cannot lead now: see its alarms in `candor cluster status`")
            }
            None => format!("node {node} does not respond, so leadership stays where it is"),
        };
        Err(ApiError::new(ErrorCode::MembershipRefused, message))
    }

    /// Returns the most up-to-date voter that reports being able to lead.
    async fn successor(&self, status: &Status) -> Option<u64> {
        let mut others: Vec<u64> = status
            .voters
            .iter()
            .copied()
            .filter(|voter| *voter != self.own.node.0)
            .collect();
        let matched = |voter: &u64| status.peers.get(voter).and_then(|peer| peer.matched);
        others.sort_by_key(|voter| std::cmp::Reverse(matched(voter)));

        for voter in others {
            if self.peers.can_lead(voter).await == Some(true) {
                return Some(voter);
            }
        }
        None
    }

    /// Makes every member apply the log up to the same index and write its marker there.
    ///
    /// # Errors
    /// `NOT_LEADER`; `NOT_SEALED` when the last group is not sealed before the deadline.
    pub(crate) async fn settle_all(
        &self,
        deadline: Instant,
    ) -> Result<Vec<(u64, Result<Settled, String>)>, ApiError> {
        let mut nodes = self.settle_once(deadline).await?;

        // The seal that settling asks for can itself cause an entry, such as the anchor's head.
        for _ in 0..SETTLE_RETRIES {
            let size = self.ledger.applying.borrow().size.0;
            let is_behind = nodes
                .iter()
                .any(|(_, node)| node.as_ref().is_ok_and(|node| node.sealed_size < size));
            if !is_behind {
                break;
            }

            match tokio::time::timeout_at(deadline, self.settle_once(deadline)).await {
                Ok(Ok(again)) => nodes = again,
                _ => break,
            }
        }
        Ok(nodes)
    }

    async fn settle_once(
        &self,
        deadline: Instant,
    ) -> Result<Vec<(u64, Result<Settled, String>)>, ApiError> {
        self.require_leader()?;
        let mut applying = self.ledger.applying.clone();
        let idle = applying.wait_for(|applied| {
            if let Some(newest) = applied.size.last() {
                self.proposer.want_sealed(newest);
            }
            applied.waiting_seal().is_none() && !applied.unsealed_entries()
        });
        if !matches!(tokio::time::timeout_at(deadline, idle).await, Ok(Ok(_))) {
            let message = "entries were still being written and sealed at the deadline";
            return Err(ApiError::new(ErrorCode::NotSealed, message));
        }

        let index = self.propose_barrier().await?;
        let members: BTreeSet<u64> = self.consensus.status().peers.into_keys().collect();
        let remaining = deadline.saturating_duration_since(self.env.monotonic());
        let requests = members.into_iter().map(|member| async move {
            let result = if member == self.own.node.0 {
                self.settle(index).await.map_err(|error| error.to_string())
            } else {
                self.peers
                    .settle(member, index, remaining.min(SETTLE_TIMEOUT))
                    .await
                    .map_err(|status| status.message().to_owned())
                    .map(|reply| Settled {
                        applied_index: reply.applied_index,
                        ledger_size: reply.ledger_size,
                        head: <[u8; 32]>::try_from(&reply.head[..]).unwrap_or_default(),
                        sealed_size: reply.sealed_size,
                    })
            };
            (member, result)
        });
        Ok(futures::future::join_all(requests).await)
    }

    /// Proposes an empty command, which changes nothing but makes every node offer a marker at its
    /// index.
    async fn propose_barrier(&self) -> Result<u64, ApiError> {
        let Leadership::Leader { term, .. } = *self.consensus.leadership().borrow() else {
            return Err(ApiError::new(ErrorCode::NoLeader, "leadership is changing"));
        };

        let stamp = Stamp {
            time: self.env.wall(),
            seed: [0; 32],
            rules: RULES_V1,
        };
        let batch = Batch {
            stamp,
            closes: false,
            items: Vec::new(),
        };

        let proposed = self
            .consensus
            .propose(Command::Batch(batch).encode(), term)
            .await;
        proposed.map(|applied| applied.at.index).map_err(|error| {
            ApiError::new(
                ErrorCode::NoLeader,
                format!("cannot propose a command: {error}"),
            )
        })
    }

    /// Applies up to an index and writes the marker there.
    pub async fn settle(&self, index: u64) -> Result<Settled, ApiError> {
        let timed_out = || {
            ApiError::new(
                ErrorCode::DeadlinePassed,
                "the marker was not written in time",
            )
        };

        let work = async {
            let mut applying = self.ledger.applying.clone();
            applying
                .wait_for(|applied| applied.index >= index)
                .await
                .map_err(|_| timed_out())?;
            let (reply, written) = oneshot::channel();
            self.log
                .markers
                .send(MarkerRequest::At { index, reply })
                .await
                .map_err(|_| timed_out())?;
            written.await.map_err(|_| timed_out())
        };

        let applied_index = tokio::time::timeout(SETTLE_TIMEOUT, work)
            .await
            .map_err(|_| timed_out())??;
        Ok(Settled {
            applied_index,
            ledger_size: self.ledger.reader.size().0,
            head: self.ledger.reader.head().0,
            sealed_size: self.ledger.applying.borrow().sealed.0,
        })
    }

    /// Returns the peer address and client address of every member.
    pub fn addresses(&self) -> BTreeMap<u64, (String, String)> {
        let peers = self.consensus.status().peers;
        let split = |text: &str| {
            let (peer, client) = addresses(text);
            (peer.to_owned(), client.to_owned())
        };
        peers
            .into_iter()
            .map(|(id, peer)| (id, split(&peer.address)))
            .collect()
    }

    /// Passes the current membership's addresses to the peer client.
    pub(crate) fn refresh_peer_addresses(&self) {
        let peer_addresses = self
            .addresses()
            .into_iter()
            .map(|(id, (peer, _))| (id, peer))
            .collect();
        self.peers.set_addresses(peer_addresses);
    }

    /// Returns a member's peer address and client address, or `None` if this node does not know the
    /// member yet.
    pub fn address(&self, node: u64) -> Option<(String, String)> {
        self.addresses().remove(&node)
    }

    /// Waits until a node other than `previous` leads, and returns its ID and term. Returns `None`
    /// if consensus stops first.
    pub(crate) async fn wait_for_other_leader(&self, previous: u64) -> Option<(u64, u64)> {
        let mut leadership = self.consensus.leadership();
        loop {
            let current = match *leadership.borrow_and_update() {
                Leadership::None => None,
                Leadership::Follower { term, leader, .. } => Some((leader, term)),
                Leadership::Leader { term, .. } => Some((self.own.node.0, term)),
            };
            if let Some((leader, term)) = current
                && leader != previous
            {
                return Some((leader, term));
            }
            leadership.changed().await.ok()?;
        }
    }

    /// Checks whether this node ID has ever been assigned.
    pub(super) fn was_assigned(&self, node: NodeId) -> Result<bool, ViewError> {
        let log = rules::log(&*self.ledger.state.read())?;
        Ok(log.is_none_or(|log| node <= log.node_max))
    }

    /// Records a membership change in the ledger. Returns `None` if it was already in effect.
    pub(super) async fn record_member_change(
        &self,
        actor: &str,
        change: MemberChange,
    ) -> Result<Option<Seq>, ApiError> {
        self.change_log(actor, Change::Member(change)).await
    }

    /// Like [`Cluster::record_member_change`], for any administrative change.
    async fn change_log(&self, actor: &str, change: Change) -> Result<Option<Seq>, ApiError> {
        let mut request_id = None;
        if let Change::Member(MemberChange::Leave(node)) = &change
            && let Some(log) = rules::log(&*self.ledger.state.read())?
        {
            let mut remaining = cosigners(&log);
            remaining.retain(|member| member.node != *node);
            request_id = leave_id(&remaining);
        }

        let admin = Admin {
            actor: actor.to_owned(),
            request_id,
            change,
        };
        let applied = self
            .proposer
            .submit(Item::Admin(Box::new(admin)), None)
            .await?;
        match applied.outcome {
            Outcome::Done { seq } => Ok(seq),
            Outcome::ChangeRefused(error) => Err(ApiError::new(
                ErrorCode::MembershipRefused,
                error.to_string(),
            )),
            other => {
                let message = format!("unexpected outcome `{}`", outcome::name(&other));
                Err(ApiError::new(ErrorCode::MembershipRefused, message))
            }
        }
    }

    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER` if this node is not the leader.
    pub(crate) fn require_leader(&self) -> Result<(), ApiError> {
        let status = self.consensus.status();
        match status.leader {
            Some(leader) if leader == self.own.node.0 => Ok(()),
            Some(leader) => {
                let error = ApiError::new(ErrorCode::NotLeader, "this node is not the leader")
                    .with(error_metadata::LEADER_ID, leader);
                Err(match status.peers.get(&leader) {
                    Some(peer) => {
                        error.with(error_metadata::LEADER_ADDRESS, addresses(&peer.address).1)
                    }
                    None => error,
                })
            }
            None => Err(ApiError::new(ErrorCode::NoLeader, "no leader is known")),
        }
    }

    /// Ensures that a read reflects every acknowledged write. The leader has applied them all,
    /// while another node may lack the newest entries. If no leader is known, any node serves what
    /// it has, and its checkpoint shows how stale that is.
    ///
    /// # Errors
    /// `NOT_LEADER` if the read should go to the leader.
    pub(crate) async fn require_up_to_date(&self) -> Result<(), ApiError> {
        match self.require_ready_leader().await {
            Err(error) if error.code == ErrorCode::NotLeader => Err(error),
            _ => Ok(()),
        }
    }

    /// Succeeds only if this node is the leader and has applied all entries of earlier terms.
    ///
    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER`.
    pub(crate) async fn require_ready_leader(&self) -> Result<(), ApiError> {
        self.require_leader()?;
        // A newly elected leader first applies what its predecessor acknowledged.
        let mut leadership = self.consensus.leadership();
        let applied = leadership
            .wait_for(|leadership| !matches!(leadership, Leadership::Leader { since: None, .. }));

        // That never finishes if the majority is lost again.
        if tokio::time::timeout(LEADER_READY_TIMEOUT, applied)
            .await
            .is_err()
        {
            return Err(ApiError::new(ErrorCode::NoLeader, "leadership is changing"));
        }
        self.require_leader()
    }

    pub(super) fn change_error(&self, cause: &ChangeError) -> ApiError {
        match cause {
            ChangeError::NotLeader { .. } => match self.require_leader() {
                Err(error) => error,
                Ok(()) => ApiError::new(ErrorCode::NoLeader, "leadership is changing"),
            },
            ChangeError::NoQuorum => ApiError::new(ErrorCode::NoLeader, cause.to_string()),
            ChangeError::Unknown => ApiError::new(ErrorCode::OutcomeUnknown, cause.to_string()),
            ChangeError::Stopped => ApiError::new(ErrorCode::ShuttingDown, cause.to_string()),
            other => ApiError::new(ErrorCode::MembershipRefused, other.to_string()),
        }
    }
}

pub(super) fn unknown_node_error(node: u64) -> ApiError {
    let message = format!("this cluster has no node {node}");
    ApiError::new(ErrorCode::MembershipRefused, message)
}

fn is_member_of(log: &LogState, node: NodeId) -> bool {
    log.members.iter().any(|member| member.node == node)
}

pub(super) fn peer(member: &NewMember) -> Peer {
    Peer {
        address: address_text(&member.peer_address, &member.client_address),
    }
}
