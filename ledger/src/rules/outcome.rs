//! The outcomes of a command's items.

use super::operation::RequestError;
use super::state::{Response, StoredResult};
use candor_verify::entry::{MissReason, ParamsError};
use candor_verify::ids::{NodeId, RequestId, Seq};
use candor_verify::time::Micros;

/// The outcome of one item of a command. Every variant has an entry unless noted otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No entry: the ledger already has a genesis.
    AlreadyInitialised,
    /// A state-changing request took effect or was refused, now or when it was first made.
    Answered(RecordedResponse),
    /// No entry: the change to the log is not allowed.
    ChangeRefused(ChangeError),
    /// The entry was appended, so the record's content may be disclosed.
    ContentRead(PastRead),
    /// The log was changed. Without a position, the change was already in force and there is no
    /// entry.
    Done {
        /// The entry.
        seq: Option<Seq>,
    },
    /// A lookup found a result that may be disclosed.
    Hit(Hit),
    /// No entry: the request is invalid or exceeds a limit. Admission should have rejected it.
    Malformed(RequestError),
    /// A lookup found nothing that may be disclosed.
    Miss(Miss),
    /// No entry: the first entry must be a genesis.
    NotInitialised,
    /// The entry was appended, so the point-in-time lookup may be served.
    PastRead(PastRead),
    /// No entry: the id's timestamp is more than `max_skew` ahead of ledger time. If the request
    /// was sent only once, it had no effect and can be retried with a new id.
    RequestIdAhead {
        /// Ledger time.
        ledger_time: Micros,
    },
    /// No entry: the id was used for another request.
    RequestIdReused {
        /// Ledger time.
        ledger_time: Micros,
        /// The entry of the other request.
        seq: Seq,
    },
    /// No entry: the id is at or below the deduplication floor, so it is unknown whether the
    /// request took effect earlier. If it was sent only once, it had no effect.
    RequestIdStale {
        /// Ledger time.
        ledger_time: Micros,
        /// The greatest id that was evicted.
        floor: RequestId,
    },
    /// No entry: the command was stamped with rules that are not in force; propose it again.
    RulesMismatch {
        /// The rules in force.
        in_force: u32,
    },
    /// The work done by a tick; no entry if its counts are zero.
    Ticked(TickSummary),
}

/// A lookup hit. The value may be disclosed once a checkpoint covers its `write_seq`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hit {
    /// The `cache.read_hit`.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// The disclosed result.
    pub held: StoredResult,
}

/// A lookup miss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Miss {
    /// The `cache.read_miss`.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// The reason for the miss.
    pub reason: MissReason,
}

/// The entry of a point-in-time lookup or a content disclosure. The caller derives the response
/// from the entries, because the state only describes the present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastRead {
    /// The entry's position.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
}

/// The response to a state-changing request, with the entry that recorded it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedResponse {
    /// The entry.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// Whether the entry was appended by an earlier attempt of the same request.
    pub replayed: bool,
    /// The response.
    pub answer: Response,
}

/// The work done by a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TickSummary {
    /// The number of results superseded because their model was.
    pub superseded: u64,
    /// The number of results expired.
    pub expired: u64,
    /// Whether work remains for the next tick.
    pub more: bool,
}

/// The reason that an operator's change to the log was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The actor's name is invalid or reserved for the log.
    #[error("the actor {0}")]
    Actor(String),
    /// Another member has this key.
    #[error("node `{0}` has the same cosigner key")]
    CosignerUsed(NodeId),
    /// The genesis is invalid.
    #[error("invalid genesis: {0}")]
    Genesis(String),
    /// A key rotation is in progress; the next seal completes it.
    #[error("the keys changed since the last seal: try again after the next one")]
    KeysPending,
    /// The bytes are not valid keys for the suite.
    #[error("invalid keys: {0}")]
    KeysUnusable(String),
    /// A log has at least one member.
    #[error("node `{0}` is the last member")]
    LastMember(NodeId),
    /// The file layout is fixed at genesis.
    #[error("parameter `entries_per_file` is fixed at `{0}` and cannot change")]
    LayoutFixed(u64),
    /// A log has at most [`candor_verify::entry::MEMBERS_MAX`] members.
    #[error("the cluster already has the maximum of `{0}` members")]
    MembersMax(usize),
    /// A node id cannot be reused or exceed 2^53 - 1. A machine that rejoins gets a new one.
    #[error(
        "node id `{node}` must be greater than `{node_max}`, the highest ever used, and less \
         than 2^53"
    )]
    NodeIdUnusable {
        /// The id.
        node: NodeId,
        /// The greatest id that any member ever had.
        node_max: NodeId,
    },
    /// A parameter is out of range.
    #[error(transparent)]
    Params(#[from] ParamsError),
    /// The reason is empty or too long.
    #[error("the reason {0}")]
    Reason(String),
    /// The rules version is unknown, or older than the one in force.
    #[error("rules version `{0}` is unknown or older than the version in force")]
    Rules(u32),
}
