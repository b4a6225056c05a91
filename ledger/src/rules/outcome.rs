//! What a command's items are answered.

use super::operation::RequestError;
use super::state::{Answer, Held};
use candor_verify::entry::{MissReason, ParamsError};
use candor_verify::ids::{NodeId, RequestId, Seq};
use candor_verify::time::Micros;

/// What one item of a command is answered. Every variant has an entry but those that say so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No entry: the ledger has its genesis already.
    AlreadyInitialised,
    /// A state-changing request took effect or was refused, now or when it was first made.
    Answered(Answered),
    /// No entry: the log cannot be changed so.
    ChangeRefused(ChangeError),
    /// The content of a record may be disclosed: its entry is made.
    ContentRead(PastRead),
    /// The log was changed; without a position, it was so already and there is no entry.
    Done {
        /// The entry.
        seq: Option<Seq>,
    },
    /// A lookup found a result that may be disclosed.
    Hit(Hit),
    /// No entry: the request breaks a limit or a rule of form; admission should have said so.
    Malformed(RequestError),
    /// A lookup found nothing that may be disclosed.
    Miss(Miss),
    /// No entry: nothing but a genesis can be first.
    NotInitialised,
    /// A question about the past may be answered: its entry is made.
    PastRead(PastRead),
    /// No entry: the id's time is more than `max_skew` after ledger time. If it was sent once only,
    /// the request did nothing and may be made again under another id.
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
    /// No entry: the id is not above what was forgotten, so that nobody can say whether the request
    /// took effect earlier. If it was sent once only, it did nothing.
    RequestIdStale {
        /// Ledger time.
        ledger_time: Micros,
        /// The greatest id that was forgotten.
        floor: RequestId,
    },
    /// No entry: the command was stamped with rules that are not in force; propose it again.
    RulesMismatch {
        /// The rules in force.
        in_force: u32,
    },
    /// What a tick did; no entry where it counts none.
    Ticked(Ticked),
}

/// A value may be disclosed once a checkpoint covers its `write_seq`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hit {
    /// The `cache.read_hit`.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// What is disclosed.
    pub held: Held,
}

/// Nothing may be disclosed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Miss {
    /// The `cache.read_miss`.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// Why.
    pub reason: MissReason,
}

/// A question about the past is in the ledger. Its answer is told from the entries: the state
/// that decides is that of the present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastRead {
    /// The `cache.read_as_of`.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
}

/// The answer to a state-changing request, with the entry that recorded it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    /// The entry.
    pub seq: Seq,
    /// Its time.
    pub time: Micros,
    /// Whether the entry was made for an earlier try of the same request.
    pub replayed: bool,
    /// What it says.
    pub answer: Answer,
}

/// What a tick did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ticked {
    /// Results that followed their superseded model.
    pub superseded: u64,
    /// Results whose deadline had passed.
    pub expired: u64,
    /// Whether there is more to do than one tick may.
    pub more: bool,
}

/// Why the log cannot be changed so; the operator's fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The name of who asked is no name, or the log's own.
    #[error("the actor {0}")]
    Actor(String),
    /// Another member has this key.
    #[error("node `{0}` has the same cosigner key")]
    CosignerUsed(NodeId),
    /// The first entry of a ledger cannot say this.
    #[error("invalid genesis: {0}")]
    Genesis(String),
    /// A rotation is under way; the next seal ends it.
    #[error("the keys changed since the last seal: try again after the next one")]
    KeysPending,
    /// The bytes are no keys of the suite.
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
    /// A node id is used once, and is at most 2^53 - 1; a machine that comes back gets a new one.
    #[error("node id `{node}` must be greater than `{node_max}`, the highest ever used, and less \
         than 2^53")]
    NodeIdUnusable {
        /// The id.
        node: NodeId,
        /// The greatest id that any member ever had.
        node_max: NodeId,
    },
    /// A number is out of its range.
    #[error(transparent)]
    Params(#[from] ParamsError),
    /// The reason is none.
    #[error("the reason {0}")]
    Reason(String),
    /// Rules that this version does not know, or that are older than those in force.
    #[error("rules version `{0}` is unknown or older than the version in force")]
    Rules(u32),
}
