//! The public types of consensus, and openraft's type configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use openraft::RaftTypeConfig;
use openraft::impls::leader_id_adv;

pub use crate::data::position::LogPos;

impl From<LogId> for LogPos {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl From<LogPos> for LogId {
    fn from(at: LogPos) -> Self {
        Self {
            leader_id: LeaderId {
                term: at.term,
                node_id: at.leader,
            },
            index: at.index,
        }
    }
}

/// A member's data in the Raft membership, apart from its id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// `host:port` where the node's peer service listens; at most [`ADDRESS_LEN_MAX`] bytes.
    ///
    /// [`ADDRESS_LEN_MAX`]: super::ADDRESS_LEN_MAX
    pub address: String,
}

/// The state machine that Raft drives.
pub trait Machine: Send + Sync + 'static {
    /// The result of applying an entry, returned to its proposer.
    type Reply: Send + Sync + 'static;

    /// Returns the last entry applied before this start, and the membership stored with it.
    ///
    /// The membership is the opaque bytes of the last [`Payload::Membership`] at or below that
    /// entry. The position must have been durable in the write-ahead log when it was recorded.
    /// Every later entry is applied again, in the same order and with the same bytes.
    fn applied(&self) -> (Option<LogPos>, Option<Bytes>);

    /// Applies one committed entry; called once per index, in order, one at a time.
    ///
    /// # Errors
    ///
    /// Any error stops consensus on this node: the state is unknown until the next start.
    fn apply(
        &mut self,
        at: LogPos,
        payload: Payload,
    ) -> impl Future<Output = Result<Self::Reply, MachineError>> + Send;
}

/// The payload of a committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// The entry with which a leader starts its term.
    Blank,
    /// A new membership: opaque bytes to store and return from [`Machine::applied`].
    Membership(Bytes),
    /// A command, as it was proposed.
    Command(Bytes),
}

/// A snapshot: a position in the Raft log, and a manifest from which another node can rebuild the
/// result of applying the log up to there. It contains no state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The last entry that the snapshot covers.
    pub at: LogPos,
    /// The membership at that entry, as returned by [`Machine::applied`].
    pub membership: Bytes,
    /// The manifest sent to the receiver; opaque to consensus.
    pub manifest: Bytes,
}

/// The progress of a snapshot's receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receiving {
    /// The receiver does not know this snapshot, so the leader must offer it.
    Unknown,
    /// The receiver is fetching the data it lacks.
    Fetching {
        /// The number of entries, and then checkpoint notes, that the receiver has. The leader
        /// checks only that it changes.
        done: u64,
        /// The number of entries that the snapshot covers.
        total: u64,
    },
    /// The receiver has all data and is installing it. It may not respond for a while.
    Installing,
    /// The receiver has applied the snapshot's last entry.
    Installed,
}

/// Access to this node's snapshots and to those offered to it, which the owner manages.
///
/// These methods must not block.
pub trait Snapshots: Send + Sync + 'static {
    /// Returns the newest snapshot that this node can send, at or below its durably applied
    /// position.
    fn newest(&self) -> Option<Snapshot>;
    /// Handles leader `from`'s poll for the snapshot at `at`. A poll with a manifest is an offer.
    fn offered(&self, from: u64, at: LogPos, manifest: Option<Bytes>) -> Receiving;
    /// Reports the progress of node `to` with this node's snapshot at `at`; `None` ends the
    /// transfer.
    fn sent(&self, to: u64, at: LogPos, receiving: Option<Receiving>);
}

/// Neither offers nor receives snapshots.
impl Snapshots for () {
    fn newest(&self) -> Option<Snapshot> {
        None
    }
    fn offered(&self, _: u64, _: LogPos, _: Option<Bytes>) -> Receiving {
        Receiving::Unknown
    }
    fn sent(&self, _: u64, _: LogPos, _: Option<Receiving>) {}
}

/// A fatal state machine error, which stops the node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct MachineError {
    /// The message for the operator.
    pub reason: String,
}

/// The leadership, as far as this node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// No leader is known.
    None,
    /// Another node is the leader.
    Follower {
        /// The leader's term.
        term: u64,
        /// The leader's id.
        leader: u64,
        /// The leader's peer address, unless this node's membership does not include it yet.
        address: Option<String>,
    },
    /// This node is the leader.
    Leader {
        /// The term to pass to `propose`.
        term: u64,
        /// The index of this term's blank entry, once this node has applied it and therefore every
        /// entry of earlier terms. Nothing may be proposed before that.
        since: Option<u64>,
    },
}

/// Whether consensus is running on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// Consensus is running.
    Running,
    /// Consensus was shut down on request.
    Stopped,
    /// Consensus failed. The process must end, so that the next start recovers.
    Failed(Failure),
}

/// The cause of a consensus failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The state machine failed to apply a committed entry.
    #[error("applying the entry at `{at}` failed: {error}")]
    Machine {
        /// The entry.
        at: LogPos,
        /// The state machine's error.
        error: MachineError,
    },
    /// The write-ahead log failed, or returned different data than was written.
    #[error("the raft log failed: {0}")]
    Log(String),
    /// A bug: a consensus task or the state machine panicked.
    #[error("a consensus task panicked")]
    Panicked,
}

/// This node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Receives the log without voting, or belongs to no cluster yet.
    Learner,
    /// Votes and follows.
    Follower,
    /// Requests votes.
    Candidate,
    /// Leads the cluster.
    Leader,
    /// Consensus has stopped.
    Stopped,
}

/// The status of consensus on this node at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This node's id.
    pub node: u64,
    /// Its role.
    pub role: Role,
    /// Its current term.
    pub term: u64,
    /// The leader as far as it knows, possibly itself.
    pub leader: Option<u64>,
    /// The index of the last entry in its log, committed or not.
    pub last_log: Option<u64>,
    /// The last entry that it knows to be committed.
    pub committed: Option<LogPos>,
    /// The last entry that it has applied.
    pub applied: Option<LogPos>,
    /// The last entry purged from its log.
    pub purged: Option<LogPos>,
    /// The voters; during joint consensus, those of both configurations.
    pub voters: BTreeSet<u64>,
    /// The nodes that receive the log without voting.
    pub learners: BTreeSet<u64>,
    /// True until the newest membership is committed and is not a joint configuration.
    pub changing: bool,
    /// Every member, this node included.
    pub peers: BTreeMap<u64, PeerStatus>,
}

/// The leader's view of one member. Other nodes know only the address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// The address of its peer service.
    pub address: String,
    /// The last entry that it has acknowledged as durable.
    pub matched: Option<LogPos>,
    /// The time since the last request that it acknowledged was sent.
    pub silent: Option<Duration>,
}

/// The command of one log entry; opaque to consensus.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct RawCommand(pub(super) Bytes);

impl fmt::Debug for RawCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

impl fmt::Display for RawCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The type parameters of openraft; `R` is the machine's reply.
pub(super) struct TypeConfig<R>(PhantomData<fn() -> R>);

impl<R: Send + Sync + 'static> RaftTypeConfig for TypeConfig<R> {
    type D = RawCommand;
    type R = R;
    type NodeId = u64;
    type Node = Peer;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Peer>;
    type Payload = EntryPayload;
    type Entry = Entry;
    type AsyncRuntime = openraft_rt_tokio::TokioRuntime;
    type Responder<T>
        = openraft::impls::OneshotResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(super) type LeaderId = leader_id_adv::LeaderId<u64, u64>;
pub(super) type LogId = openraft::LogId<LeaderId>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type EntryPayload = openraft::EntryPayload<RawCommand, Membership>;
pub(super) type Entry = openraft::Entry<LeaderId, EntryPayload>;
pub(super) type Membership = openraft::Membership<u64, Peer>;
pub(super) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;

// openraft requires these traits of a type configuration; deriving them would require them of `R`.
impl<R> fmt::Debug for TypeConfig<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypeConfig")
    }
}
impl<R> Clone for TypeConfig<R> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<R> Copy for TypeConfig<R> {}
impl<R> Default for TypeConfig<R> {
    fn default() -> Self {
        Self(PhantomData)
    }
}
impl<R> PartialEq for TypeConfig<R> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
impl<R> Eq for TypeConfig<R> {}
impl<R> PartialOrd for TypeConfig<R> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<R> Ord for TypeConfig<R> {
    fn cmp(&self, _: &Self) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}
