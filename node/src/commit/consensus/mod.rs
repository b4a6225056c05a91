//! Raft consensus. This is the only module that depends on the Raft library.
//!
//! The node supplies a write-ahead log, a [`Machine`] and a [`PeerTransport`], and gets a
//! [`Consensus`] with which to propose opaque commands, watch leadership, change the membership and
//! handle peers' calls. The state machine interprets the commands. On every node it sees every
//! committed entry in order, once per start.
//!
//! This module alone enforces these rules:
//!
//! - A command is appended only by the leader of the term it was proposed in, so a command prepared
//!   under one leadership cannot enter the log under another.
//! - A leader may propose only after it has applied its own blank entry ([`Leadership::Leader`]),
//!   because only then has it applied everything that was acknowledged before its term.
//! - A restarted leader must win a new election. A node that lost acknowledged entries is never
//!   caught up under its old id. A node that cannot win an election does not disrupt the others
//!   (pre-vote).
//! - A failure of the state machine or the log stops consensus on this node ([`Health`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::impls::OneshotResponder;
use openraft::raft::{AppendError, ClientWriteResponse, ClientWriteResult};
use openraft::{ChangeMembers, Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use self::codec::AppendResponse;
pub(crate) use self::codec::{
    ADDRESS_LEN_MAX, APPEND_ENTRIES_MAX, COMMAND_LEN_MAX, PEER_MESSAGE_LEN_MAX,
};
pub use self::codec::{CodecError, MEMBERS_MAX};
pub use self::error::{ChangeError, HandleError, ProposeError, StartError};
use self::error::{change_error, not_leader};
pub use self::inspector::{Inspection, Inspector};
use self::log_store::{LogStore, invalid_data};
use self::network::LinkFactory;
pub use self::network::{PeerError, PeerTransport, RaftCall};
use self::observer::{Observer, failure, status};
pub(crate) use self::single_member::force_single_member;
use self::state_machine::RaftMachine;
pub use self::types::{
    Failure, Health, Leadership, LogPos, Machine, MachineError, Payload, Peer, PeerStatus,
    Receiving, Role, Snapshot, Snapshots, Status,
};
use self::types::{LeaderId, RawCommand, TypeConfig};
use crate::data::wal::{Recovered, Wal};
use crate::env::{Disk, Env, Task};

mod codec;
mod error;
mod inspector;
mod log_store;
mod network;
mod observer;
mod single_member;
mod state_machine;
#[cfg(test)]
pub(crate) mod testing;
mod types;

/// The number of maximum election timeouts after which a silent leader is no longer reported.
const SILENT_ELECTIONS: u32 = 3;

/// openraft registers a snapshot asynchronously, so it is polled at this interval, this many times.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);
const SNAPSHOT_POLLS_MAX: u32 = 500;

/// The values of openraft's `retain`, which decides what becomes of a node that loses its vote.
const KEEP_AS_LEARNER: bool = true;
const DROP_FROM_CLUSTER: bool = false;

/// The identity and timing of one node's consensus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// This node's id. It is never reused once the node's log is lost.
    pub node: u64,
    /// The cluster name, used only in log messages.
    pub cluster: String,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The lower bound of the randomized election timeout.
    pub election_min: Duration,
    /// The upper bound of the election timeout, and the leader's lease: for this long after the
    /// leader's last message no node votes for another, and then the election timeout starts. A
    /// leader also stops accepting proposals after this long without hearing from a majority.
    pub election_max: Duration,
}

impl Settings {
    /// Returns the timing for nodes within one region: 100 ms heartbeats, and elections after 0.9
    /// to 1.2 s of silence.
    pub fn new(node: u64, cluster: impl Into<String>) -> Self {
        Self {
            node,
            cluster: cluster.into(),
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(600),
        }
    }
}

/// A reason for a node not to stand for election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Abstention {
    /// Its ledger files are damaged.
    Damage,
    /// It lacks the keys that sign checkpoints, so nothing would be sealed while it leads.
    Keys,
    /// It was removed from the cluster, so no node would vote for it.
    Removal,
}

/// A handle to this node's consensus. Clones share it.
pub struct Consensus<M: Machine> {
    inner: Arc<ConsensusInner<M>>,
}

struct ConsensusInner<M: Machine> {
    node: u64,
    raft: Raft<TypeConfig<M::Reply>, RaftMachine<M>>,
    leadership: watch::Receiver<Leadership>,
    health: watch::Receiver<Health>,
    /// Set before a shutdown, so that any other stop counts as a failure.
    stopping: Arc<AtomicBool>,
    /// The time of the last message from a leader; initially the start time.
    last_heard: Mutex<Instant>,
    /// A leader that is silent for longer than this is no longer reported.
    silence_max: Duration,
    /// This node does not stand for election while this set is not empty.
    abstains: Mutex<BTreeSet<Abstention>>,
    /// The observer task, until `shutdown` joins it.
    observer: Mutex<Option<Task>>,
    snapshots: Arc<dyn Snapshots>,
}

impl<M: Machine> Clone for Consensus<M> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<M: Machine> Consensus<M> {
    /// Starts consensus on this node, which may stand for election immediately.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the log and the state machine are inconsistent. Retrying does not help.
    pub async fn start<E: Env, T: PeerTransport>(
        env: &E,
        settings: &Settings,
        (wal, recovered): (Wal<E::Disk>, &Recovered),
        machine: M,
        peers: T,
        snapshots: Arc<dyn Snapshots>,
    ) -> Result<Self, StartError> {
        let node = settings.node;
        let config = Arc::new(raft_config(settings)?);
        let log = LogStore::open(wal, recovered)
            .await
            .map_err(StartError::Log)?;
        check_log(machine.applied().0, &log)?;

        let (applier, signals) =
            RaftMachine::new(node, machine, Arc::clone(&snapshots), log.clone())
                .map_err(StartError::Membership)?;
        let failed = signals.failed.clone();
        let links = LinkFactory {
            node,
            lease: settings.election_max,
            transport: peers,
            snapshots: Arc::clone(&snapshots),
        };
        let raft =
            Raft::new(node, config, links, log, applier)
                .await
                .map_err(|error| match error {
                    RaftError::APIError(error) => StartError::Settings(error.to_string()),
                    RaftError::Fatal(fatal) => StartError::Failed(failure(&fatal, &failed)),
                })?;

        let stopping = Arc::new(AtomicBool::new(false));
        let (leadership_tx, leadership) = watch::channel(Leadership::None);
        let (health_tx, health) = watch::channel(Health::Running);
        let observer = Observer::<M> {
            node,
            server: raft.server_metrics(),
            metrics: raft.metrics(),
            signals,
            stopping: Arc::clone(&stopping),
            leadership: leadership_tx,
            health: health_tx,
        };
        let observer = Mutex::new(Some(env.spawn("consensus observer", observer.run())));

        let inner = ConsensusInner {
            node,
            raft,
            leadership,
            health,
            stopping,
            last_heard: Mutex::new(Instant::now()),
            silence_max: settings.election_max.saturating_mul(SILENT_ELECTIONS),
            abstains: Mutex::default(),
            observer,
            snapshots,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Proposes a command as the leader of `term`, and waits until this node has applied it.
    ///
    /// On success the command is durable on a majority. The call waits indefinitely for a majority:
    /// a caller with a deadline drops the future, and the command may still take effect. Use
    /// [`submit`](Self::submit) to keep several commands in flight in a known order.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Unknown`] is the only error after which the command may take effect.
    pub(crate) async fn propose(
        &self,
        command: Bytes,
        term: u64,
    ) -> Result<AppliedAt<M::Reply>, ProposeError> {
        self.submit(command, term).await?.outcome().await
    }

    /// Submits a command without waiting for its result. Commands enter the log in call order.
    ///
    /// # Errors
    ///
    /// As [`propose`](Self::propose), but never `Unknown`.
    pub async fn submit(
        &self,
        command: Bytes,
        term: u64,
    ) -> Result<Proposal<M::Reply>, ProposeError> {
        if command.len() > COMMAND_LEN_MAX {
            return Err(ProposeError::TooLong(command.len()));
        }
        if *self.inner.health.borrow() != Health::Running {
            return Err(self.inner.stopped().await);
        }

        let (responder, outcome) = OneshotResponder::new_pair();
        let leader = LeaderId {
            term,
            node_id: self.inner.node,
        };
        let write = self
            .inner
            .raft
            .write(RawCommand(command))
            .with_leader(leader);
        match write.responder(responder).await {
            Ok(()) => Ok(Proposal { outcome }),
            Err(_) => Err(self.inner.stopped().await),
        }
    }

    /// Initializes a cluster with `members` as its voters, which must include this node.
    ///
    /// Call it on one node, or on several with the same members.
    ///
    /// # Errors
    ///
    /// [`ChangeError::AlreadyInitialized`] on a node that has a log or has voted.
    pub async fn initialize(&self, members: BTreeMap<u64, Peer>) -> Result<(), ChangeError> {
        check_member_limits(members.len(), members.values())?;
        if members.is_empty() {
            return Err(ChangeError::NoVoters);
        }

        self.inner
            .raft
            .initialize(members)
            .await
            .map_err(|error| match error {
                RaftError::APIError(InitializeError::NotAllowed(_)) => {
                    ChangeError::AlreadyInitialized
                }
                RaftError::APIError(InitializeError::NotInMembers(error)) => {
                    ChangeError::UnknownMember(error.node_id)
                }
                RaftError::APIError(InitializeError::InvalidMembership(_)) => ChangeError::NoVoters,
                RaftError::Fatal(_) => ChangeError::Stopped,
            })
    }

    /// Adds a learner, which receives the log but does not vote. Returns once the change is
    /// committed.
    ///
    /// [`Status::peers`] shows its replication progress.
    ///
    /// # Errors
    ///
    /// [`ChangeError::OtherAddress`] if the node is already a member at another address.
    pub async fn add_learner(&self, id: u64, peer: Peer) -> Result<LogPos, ChangeError> {
        let known = self.status().peers;
        let count = if known.contains_key(&id) {
            known.len()
        } else {
            known.len() + 1
        };
        check_member_limits(count, [&peer])?;
        if let Some(old) = known.get(&id)
            && old.address != peer.address
        {
            return Err(ChangeError::OtherAddress {
                node: id,
                address: old.address.clone(),
            });
        }

        let wait_for_catch_up = false;
        let added = self
            .inner
            .raft
            .add_learner(id, peer, wait_for_catch_up)
            .await;
        added.map(|done| done.log_id.into()).map_err(change_error)
    }

    /// Changes a member's address. The same node must already be listening at the new one.
    ///
    /// # Errors
    ///
    /// [`ChangeError::UnknownMember`] for a node that is not a member.
    pub(crate) async fn move_member(&self, id: u64, peer: Peer) -> Result<LogPos, ChangeError> {
        let known = self.status().peers;
        if !known.contains_key(&id) {
            return Err(ChangeError::UnknownMember(id));
        }

        check_member_limits(known.len(), [&peer])?;
        let moved = BTreeMap::from([(id, peer)]);
        self.change_membership(ChangeMembers::SetNodes(moved), KEEP_AS_LEARNER)
            .await
    }

    /// Promotes learners to voters through joint consensus. Returns once the joint phase has ended.
    ///
    /// # Errors
    ///
    /// [`ChangeError::UnknownMember`] for a node that is not a member.
    pub async fn promote(&self, ids: BTreeSet<u64>) -> Result<LogPos, ChangeError> {
        self.change_membership(ChangeMembers::AddVoterIds(ids), KEEP_AS_LEARNER)
            .await
    }

    /// Replaces the voters with `voters`, which must all be members. Other voters become learners.
    ///
    /// # Errors
    ///
    /// As [`promote`](Self::promote).
    #[cfg(test)]
    pub(crate) async fn change_voters(&self, voters: BTreeSet<u64>) -> Result<LogPos, ChangeError> {
        if voters.is_empty() {
            return Err(ChangeError::NoVoters);
        }
        self.change_membership(ChangeMembers::ReplaceAllVoters(voters), KEEP_AS_LEARNER)
            .await
    }

    /// Removes a voter or learner. A leader that removes itself steps down.
    ///
    /// # Errors
    ///
    /// [`ChangeError::UnknownMember`] for a node that is not a member.
    pub async fn remove(&self, id: u64) -> Result<LogPos, ChangeError> {
        let status = self.status();
        let ids = BTreeSet::from([id]);
        if status.voters.contains(&id) {
            self.change_membership(ChangeMembers::RemoveVoters(ids), DROP_FROM_CLUSTER)
                .await
        } else if status.learners.contains(&id) {
            // The flag affects only voters, so the learner is removed.
            self.change_membership(ChangeMembers::RemoveNodes(ids), KEEP_AS_LEARNER)
                .await
        } else {
            Err(ChangeError::UnknownMember(id))
        }
    }

    /// Transfers leadership to the voter `to`. Returns once the request is sent.
    ///
    /// From then on this node refuses proposals and sends no heartbeats. The next leader is `to`
    /// or, if it cannot take over, the winner of an election after the timeout. Watch
    /// [`leadership`](Self::leadership) for the result.
    ///
    /// # Errors
    ///
    /// [`ChangeError::NotLeader`] or [`ChangeError::UnknownMember`].
    pub(crate) async fn transfer_leader(&self, to: u64) -> Result<(), ChangeError> {
        let status = self.status();
        if status.role != Role::Leader {
            let leader = status
                .leader
                .and_then(|id| status.peers.get(&id).map(|peer| (id, peer.address.clone())));
            return Err(ChangeError::NotLeader { leader });
        }
        if !status.voters.contains(&to) {
            return Err(ChangeError::UnknownMember(to));
        }

        if to == self.inner.node {
            return Ok(());
        }

        self.inner
            .raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|_| ChangeError::Stopped)
    }

    /// Stops this node from standing for election until [`resume`](Self::resume), whether after a
    /// timeout or a leadership transfer. It still votes and follows.
    ///
    /// A current leader remains the leader until it transfers leadership.
    pub(crate) fn abstain(&self, reason: Abstention) {
        let mut reasons = self.inner.abstains.lock();
        reasons.insert(reason);
        self.inner.raft.runtime_config().elect(false);
    }

    /// Clears one reason to abstain. The node stands for election again once none is left.
    pub fn resume(&self, reason: Abstention) {
        let mut reasons = self.inner.abstains.lock();
        reasons.remove(&reason);
        if reasons.is_empty() {
            self.inner.raft.runtime_config().elect(true);
        }
    }

    /// Returns whether this node currently abstains from elections.
    pub(crate) fn abstains(&self) -> bool {
        !self.inner.abstains.lock().is_empty()
    }

    /// Purges the log up to index `upto`, or up to the newest snapshot if that is lower. Files are
    /// deleted in whole segments, and on a leader only once they are no longer being replicated.
    pub async fn purge(&self, upto: u64) -> Result<(), ChangeError> {
        let raft = &self.inner.raft;
        let stopped = |_| ChangeError::Stopped;
        let has_snapshot = || {
            let metrics = raft.metrics();
            let snapshot = metrics.borrow_watched().snapshot;
            snapshot.is_some_and(|at| at.index >= upto)
        };

        if !has_snapshot() {
            raft.trigger().snapshot().await.map_err(stopped)?;
            for _ in 0..SNAPSHOT_POLLS_MAX {
                if has_snapshot() {
                    break;
                }
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
        }

        if has_snapshot() {
            raft.trigger().purge_log(upto).await.map_err(stopped)?;
        }
        Ok(())
    }

    /// Watches the leadership.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Watches whether consensus is running. On [`Health::Failed`] the owner must end the process.
    pub fn health(&self) -> watch::Receiver<Health> {
        self.inner.health.clone()
    }

    /// Returns the current status of this node's consensus.
    ///
    /// Raft remembers the leader of a term indefinitely. A node that no longer hears from it,
    /// because the node is partitioned or was removed, reports no leader here.
    pub fn status(&self) -> Status {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let mut status = status(&metrics);
        let silent = self.inner.last_heard.lock().elapsed() > self.inner.silence_max;
        if silent && status.role != Role::Leader {
            status.leader = None;
        }
        status
    }

    /// Returns an inspector for this node's Raft state.
    pub fn inspector<D: Disk>(&self, wal: Wal<D>) -> Inspector {
        Inspector::new(self.inner.raft.metrics(), wal)
    }

    /// Handles a Raft call from peer `from`, which the peer service has authenticated.
    ///
    /// # Errors
    ///
    /// [`HandleError`], which the peer service reports to the peer as a refused call.
    pub async fn handle(
        &self,
        call: RaftCall,
        from: u64,
        body: Bytes,
    ) -> Result<Bytes, HandleError> {
        if body.len() > PEER_MESSAGE_LEN_MAX {
            return Err(HandleError::TooLong(body.len()));
        }

        let raft = &self.inner.raft;
        let own_vote = || raft.metrics().borrow_watched().vote;
        match call {
            RaftCall::Append | RaftCall::Heartbeat => {
                let request = codec::decode_append::<M::Reply>(body)?;
                check_sender(from, request.vote.leader_id.node_id)?;
                let result = raft.append_entries(request).await;
                let reply = match result.map_err(|_| HandleError::Stopped)? {
                    Ok(_) => AppendResponse::Success,
                    Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
                    Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
                };
                if !matches!(reply, AppendResponse::HigherVote(_)) {
                    *self.inner.last_heard.lock() = Instant::now();
                }
                Ok(codec::encode_append_response(&reply))
            }
            RaftCall::Vote => {
                let request = codec::decode_vote_request::<M::Reply>(body, own_vote())?;
                check_sender(from, request.vote.leader_id.node_id)?;
                let reply = raft.vote(request).await.map_err(|_| HandleError::Stopped)?;
                Ok(codec::encode_vote_response(&reply))
            }
            RaftCall::PreVote => {
                let request = codec::decode_vote_request::<M::Reply>(body, own_vote())?;
                check_sender(from, request.vote.leader_id.node_id)?;
                let reply = raft
                    .pre_vote(request)
                    .await
                    .map_err(|_| HandleError::Stopped)?;
                Ok(codec::encode_vote_response(&reply))
            }
            RaftCall::TransferLeader => {
                let request = codec::decode_transfer::<M::Reply>(body)?;
                check_sender(from, request.from_leader().leader_id.node_id)?;
                // openraft would stand for this election even with elections disabled.
                let to_self = *request.to_node_id() == self.inner.node;
                if to_self && !self.inner.abstains.lock().is_empty() {
                    return Err(HandleError::Abstains);
                }

                let reply = raft
                    .handle_transfer_leader(request)
                    .await
                    .map_err(|_| HandleError::Stopped)?;
                Ok(codec::encode_transfer_response(&reply))
            }
            RaftCall::Snapshot => self.handle_snapshot_offer(from, codec::decode_offer(body)?),
        }
    }

    /// Stops consensus on this node and waits until its tasks have ended.
    ///
    /// Drops the state machine, and leaves the write-ahead log open for its owner to close. Pending
    /// proposals end with [`ProposeError::Unknown`].
    pub async fn shutdown(&self) {
        self.inner.stopping.store(true, Ordering::SeqCst);
        // The observer already reports everything that the join error could.
        let _ = self.inner.raft.shutdown().await;

        let observer = self.inner.observer.lock().take();
        if let Some(observer) = observer {
            let _ = observer.join().await;
        }
    }

    /// Handles a leader's snapshot offer or progress poll. This bypasses openraft: a received
    /// snapshot takes effect by restarting consensus after it.
    fn handle_snapshot_offer(
        &self,
        from: u64,
        offer: codec::SnapshotOffer,
    ) -> Result<Bytes, HandleError> {
        check_sender(from, offer.vote.leader_id.node_id)?;
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        if metrics.vote > offer.vote {
            return Ok(codec::encode_receiving(&metrics.vote, Receiving::Unknown));
        }

        *self.inner.last_heard.lock() = Instant::now();
        let applied = metrics.last_applied.map(LogPos::from);
        let receiving = if applied >= Some(offer.at) {
            Receiving::Installed
        } else {
            let snapshots = &self.inner.snapshots;
            snapshots.offered(from, offer.at, offer.manifest)
        };
        Ok(codec::encode_receiving(&offer.vote, receiving))
    }

    /// Changes the membership. With `retain`, a removed voter stays as a learner.
    async fn change_membership(
        &self,
        change: ChangeMembers<u64, Peer>,
        retain: bool,
    ) -> Result<LogPos, ChangeError> {
        let changed = self.inner.raft.change_membership(change, retain).await;
        changed.map(|done| done.log_id.into()).map_err(change_error)
    }
}

impl<M: Machine> ConsensusInner<M> {
    /// Waits until consensus has stopped, and returns the error to give a proposer.
    async fn stopped(&self) -> ProposeError {
        let mut health = self.health.clone();
        let ended = health.wait_for(|health| *health != Health::Running).await;
        match ended.as_deref() {
            Ok(Health::Failed(failure)) => ProposeError::Fatal(failure.clone()),
            _ => ProposeError::Shutdown,
        }
    }
}

/// Returns the position of the newest entry that is durable on this node or has been purged; `None`
/// for an empty log.
///
/// # Errors
///
/// An I/O error, or `InvalidData` if the log cannot be decoded.
pub(crate) fn last_on_disk<D: Disk>(wal: &Wal<D>) -> std::io::Result<Option<LogPos>> {
    let purged = match wal.vote() {
        Some(bytes) => {
            codec::decode_hard_state(bytes)
                .map_err(invalid_data)?
                .purged
        }
        None => None,
    };
    let Some(index) = wal.durable_index() else {
        return Ok(purged.map(LogPos::from));
    };

    let newest = match wal.read(index..index.saturating_add(1), u64::MAX)?.pop() {
        Some((_, bytes)) => Some(codec::decode_entry(bytes).map_err(invalid_data)?.log_id),
        None => None,
    };
    Ok(newest.max(purged).map(LogPos::from))
}

/// Decodes a stored membership into member ids and addresses.
pub(crate) fn members_of(membership: Bytes) -> Result<BTreeMap<u64, String>, CodecError> {
    let stored = codec::decode_stored_membership(membership)?;
    let nodes = stored.membership().nodes();
    Ok(nodes
        .map(|(id, peer)| (*id, peer.address.clone()))
        .collect())
}

/// Encodes a membership with these voters.
#[cfg(test)]
pub(crate) fn encode_membership(members: BTreeMap<u64, String>) -> Bytes {
    let voters: BTreeSet<u64> = members.keys().copied().collect();
    let peer = |(id, address)| (id, Peer { address });
    let nodes: BTreeMap<u64, Peer> = members.into_iter().map(peer).collect();
    #[expect(clippy::unwrap_used, reason = "test")]
    let membership = types::Membership::new(vec![voters], nodes).unwrap();
    codec::encode_stored_membership(&types::StoredMembership::new(None, membership))
}

/// Resets the log to begin after `at`, the position of an installed snapshot, unless the log
/// contains exactly that entry. Call it before [`Consensus::start`], and again if a crash
/// interrupts it.
///
/// No acknowledged entry is lost. An entry up to `at` is either committed or never will be. An
/// entry after `at`, in a log without `at`, belongs to another history, so no majority has it.
///
/// # Errors
///
/// An I/O error, or `InvalidData` if the log cannot be decoded.
pub(crate) async fn begin_log_after<D: Disk>(
    wal: &Wal<D>,
    recovered: &mut Recovered,
    at: LogPos,
) -> std::io::Result<()> {
    let hard = match recovered.vote.clone() {
        Some(bytes) => codec::decode_hard_state(bytes).map_err(invalid_data)?,
        None => codec::HardState::default(),
    };
    if hard.purged.map(LogPos::from) >= Some(at) {
        return Ok(());
    }

    if let Some((_, bytes)) = wal
        .read(at.index..at.index.saturating_add(1), u64::MAX)?
        .pop()
    {
        let entry = codec::decode_entry(bytes).map_err(invalid_data)?;
        if LogPos::from(entry.log_id) == at {
            return Ok(());
        }
    }

    // Truncate first: a crash in between leaves an empty log, and the next call records the purge.
    wal.truncate_after(None).await?;
    let purged = Some(at.into());
    let vote = codec::encode_hard_state(&codec::HardState { purged, ..hard });
    wal.save_vote(vote.clone()).await?;

    recovered.first = None;
    recovered.last = None;
    recovered.vote = Some(vote);
    Ok(())
}

/// A submitted command whose result is pending.
pub struct Proposal<R: Send + Sync + 'static> {
    outcome: oneshot::Receiver<ClientWriteResult<TypeConfig<R>>>,
}

impl<R: Send + Sync + 'static> Proposal<R> {
    /// Waits until this node has applied the command, or can no longer learn its outcome.
    ///
    /// # Errors
    ///
    /// As [`Consensus::propose`].
    pub async fn outcome(self) -> Result<AppliedAt<R>, ProposeError> {
        match self.outcome.await {
            Ok(Ok(ClientWriteResponse { log_id, data, .. })) => Ok(AppliedAt {
                at: log_id.into(),
                reply: data,
            }),
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => Err(not_leader(forward)),
            // The entry was appended and then replaced, or consensus stopped: another node may
            // still have it. The other errors occur only for membership changes.
            Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
        }
    }
}

/// The result of a command that this node has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedAt<R> {
    /// The command's position in the Raft log.
    pub at: LogPos,
    /// The state machine's reply.
    pub reply: R,
}

fn raft_config(settings: &Settings) -> Result<Config, StartError> {
    let millis = |duration: Duration| {
        u64::try_from(duration.as_millis()).map_err(|error| StartError::Settings(error.to_string()))
    };
    let config = Config {
        cluster_name: settings.cluster.clone(),
        heartbeat_interval: millis(settings.heartbeat)?,
        election_timeout_min: millis(settings.election_min)?,
        election_timeout_max: millis(settings.election_max)?,
        max_payload_entries: APPEND_ENTRIES_MAX,
        // The owner decides when to take a snapshot and how much of the log to purge.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // Followers write in parallel with the leader.
        broadcast_submitted_on_append: Some(true),
        enable_pre_vote: Some(true),
        // A leader without a quorum falls silent for this long, or the followers that it still
        // reaches would never vote for another.
        quorum_loss_probe_interval: Some(millis(settings.election_max * 2)?),
        // A restarted leader must win a new election.
        enable_leader_restore: Some(false),
        // A log that went backwards has lost acknowledged entries.
        allow_log_reversion: None,
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| StartError::Settings(error.to_string()))
}

/// Checks that the log contains the last applied entry, or was purged exactly up to it.
fn check_log<D: Disk>(applied: Option<LogPos>, log: &LogStore<D>) -> Result<(), StartError> {
    let purged = log.purged().map(LogPos::from);
    if let Some(purged) = purged
        && applied < Some(purged)
    {
        return Err(StartError::LogPurged { applied, purged });
    }
    let Some(applied) = applied else {
        return Ok(());
    };
    if purged == Some(applied) {
        return Ok(());
    }

    let last = log.last().map(LogPos::from);
    if last.is_none_or(|last| last.index < applied.index) {
        return Err(StartError::LogBehind { applied, last });
    }

    let found = LogPos::from(log.entry(applied.index).map_err(StartError::Log)?.log_id);
    if found != applied {
        return Err(StartError::LogDiffers { applied, found });
    }
    Ok(())
}

fn check_member_limits<'a>(
    count: usize,
    peers: impl IntoIterator<Item = &'a Peer>,
) -> Result<(), ChangeError> {
    if count > MEMBERS_MAX {
        return Err(ChangeError::TooManyMembers(count));
    }

    let longest = peers
        .into_iter()
        .map(|peer| peer.address.len())
        .max()
        .unwrap_or(0);
    if longest > ADDRESS_LEN_MAX {
        return Err(ChangeError::AddressTooLong(longest));
    }
    Ok(())
}

fn check_sender(from: u64, claimed: u64) -> Result<(), HandleError> {
    if from == claimed {
        Ok(())
    } else {
        Err(HandleError::Impostor { from, claimed })
    }
}

#[cfg(test)]
mod tests;
