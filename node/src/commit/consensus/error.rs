//! Consensus errors, and whether the failed operation may still take effect.

use openraft::errors::{
    ChangeMembershipError, ClientWriteError, ForwardReason, ForwardToLeader, RaftError,
};

use super::codec::{
    ADDRESS_LEN_MAX, COMMAND_LEN_MAX, CodecError, MEMBERS_MAX, PEER_MESSAGE_LEN_MAX, Reply,
};
use super::types::{Failure, LogPos, TypeConfig};

/// An error starting consensus.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings are inconsistent.
    #[error("invalid consensus settings: {0}")]
    Settings(String),
    /// The membership that the state machine stored is invalid.
    #[error("the membership stored by the state machine is damaged: {0}")]
    Membership(CodecError),
    /// The write-ahead log could not be read.
    #[error("the raft log cannot be read: {0}")]
    Log(std::io::Error),
    /// The log ends before the last applied entry, so acknowledged entries are lost. The node must
    /// rejoin under a new id.
    #[error("the raft log ends at `{last:?}`, before the applied entry `{applied}`")]
    LogBehind {
        /// The last entry that the state machine has applied.
        applied: LogPos,
        /// The last entry in the log.
        last: Option<LogPos>,
    },
    /// The log and the state machine belong to different histories.
    #[error("the raft log contains `{found}` at the index where `{applied}` was applied")]
    LogDiffers {
        /// The last entry that the state machine has applied.
        applied: LogPos,
        /// The log's entry at that index.
        found: LogPos,
    },
    /// The log was purged beyond the last applied entry.
    #[error("the raft log is purged up to `{purged}`, but only applied up to `{applied:?}`")]
    LogPurged {
        /// The last entry that the state machine has applied.
        applied: Option<LogPos>,
        /// The last purged entry.
        purged: LogPos,
    },
    /// Consensus failed during startup.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// An error proposing a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader of that term. Nothing was appended.
    #[error("not the leader of the proposal's term")]
    NotLeader {
        /// The current leader and its peer address, if known.
        leader: Option<(u64, String)>,
    },
    /// This node is the leader, but its lease has expired. Nothing was appended; retry on this
    /// node.
    #[error("no majority has responded recently")]
    NoQuorum,
    /// The command is longer than [`COMMAND_LEN_MAX`]. Nothing was appended.
    #[error("the command has `{0}` bytes, above the limit of `{COMMAND_LEN_MAX}`")]
    TooLong(usize),
    /// The command may or may not take effect, now or later.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
    /// Consensus had been shut down. Nothing was appended.
    #[error("consensus was shut down")]
    Shutdown,
    /// Consensus had failed. Nothing was appended.
    #[error(transparent)]
    Fatal(Failure),
}

/// An error that prevented or interrupted a membership change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader. A change of voters may be half done, which [`Status::changing`]
    /// on the leader shows. Requesting the same change from the leader completes it.
    #[error("not the leader")]
    NotLeader {
        /// The current leader and its peer address, if known.
        leader: Option<(u64, String)>,
    },
    /// This node is the leader, but its lease has expired.
    #[error("no majority has responded recently")]
    NoQuorum,
    /// Another change is not committed yet.
    #[error("another membership change is in progress")]
    InProgress,
    /// The node is not a member, or not a voter where one is needed.
    #[error("node `{0}` is not a member, or not a voter where one is required")]
    UnknownMember(u64),
    /// The node is a member at another address.
    #[error("node `{node}` is already a member at `{address}`")]
    OtherAddress {
        /// The member.
        node: u64,
        /// The member's current address.
        address: String,
    },
    /// More than [`MEMBERS_MAX`] members.
    #[error("too many members: `{0}` exceeds the limit of `{MEMBERS_MAX}`")]
    TooManyMembers(usize),
    /// An address longer than [`ADDRESS_LEN_MAX`].
    #[error("address too long: `{0}` bytes exceed the limit of `{ADDRESS_LEN_MAX}`")]
    AddressTooLong(usize),
    /// No voter would remain.
    #[error("a cluster needs at least one voter")]
    NoVoters,
    /// This node already belongs to a cluster.
    #[error("this node already belongs to a cluster")]
    AlreadyInitialized,
    /// The change may or may not take effect.
    #[error("the outcome of the membership change is unknown")]
    Unknown,
    /// Consensus has stopped on this node.
    #[error("consensus has stopped")]
    Stopped,
}

/// An error handling a peer's Raft call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandleError {
    /// Leadership was transferred to this node, but it abstains from elections.
    #[error("this node does not stand for election")]
    Abstains,
    /// The peer's message cannot be decoded.
    #[error("malformed raft message: {0}")]
    Malformed(#[from] CodecError),
    /// The peer sent more than [`PEER_MESSAGE_LEN_MAX`] bytes.
    #[error("raft message too long: `{0}` bytes exceed the limit of `{PEER_MESSAGE_LEN_MAX}`")]
    TooLong(usize),
    /// The peer sent a message in the name of another node.
    #[error("node `{from}` sent a message that claims to be from node `{claimed}`")]
    Impostor {
        /// The authenticated sender.
        from: u64,
        /// The sender named in the message.
        claimed: u64,
    },
    /// Consensus has stopped on this node.
    #[error("consensus has stopped")]
    Stopped,
}

/// Returns the leader's id and peer address, if both are known.
fn known_leader<R: Reply>(forward: ForwardToLeader<TypeConfig<R>>) -> Option<(u64, String)> {
    Some((forward.leader_id?, forward.leader_node?.address))
}

pub(super) fn not_leader<R: Reply>(forward: ForwardToLeader<TypeConfig<R>>) -> ProposeError {
    match forward.reason {
        ForwardReason::LeaseExpired => ProposeError::NoQuorum,
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => ProposeError::NotLeader {
            leader: known_leader(forward),
        },
    }
}

pub(super) fn change_error<R: Reply>(
    error: RaftError<TypeConfig<R>, ClientWriteError<TypeConfig<R>>>,
) -> ChangeError {
    let error = match error {
        RaftError::Fatal(_) => return ChangeError::Stopped,
        RaftError::APIError(error) => error,
    };

    match error {
        ClientWriteError::ForwardToLeader(forward) => match forward.reason {
            ForwardReason::LeaseExpired => ChangeError::NoQuorum,
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                ChangeError::NotLeader {
                    leader: known_leader(forward),
                }
            }
        },
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Unknown,
        ClientWriteError::PreconditionFailed(_) => ChangeError::InProgress,
        ClientWriteError::ChangeMembershipError(error) => match error {
            ChangeMembershipError::EmptyMembership(_) => ChangeError::NoVoters,
            ChangeMembershipError::LearnerNotFound(error) => {
                ChangeError::UnknownMember(error.node_id)
            }
            _ => ChangeError::InProgress,
        },
    }
}
