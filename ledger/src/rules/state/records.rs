//! The state records: everything that the rules can read.

use candor_verify::digest::ChainHash;
use candor_verify::entry::{ClusterId, Member, Model, Params, Refusal, Subject, SubjectState};
use candor_verify::fingerprint::Pattern;
use candor_verify::ids::{NodeId, RequestId, Seq, TreeSize};
use candor_verify::time::Micros;

/// A state record. [`super::Key`] documents which kind belongs to which key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A superseded model with results still to supersede.
    Cascade(Cascade),
    /// A summary of a tenant's deduplication window.
    DedupFloor(DedupFloor),
    /// The position of the `value.erase` that erased a value.
    Erased(Seq),
    /// Entries about a model or decision.
    Lifecycle(Lifecycle),
    /// The log.
    Log(Box<LogState>),
    /// A superseded model.
    ModelSuperseded(ModelSuperseded),
    /// An index entry, which holds all its data in the key.
    Present,
    /// A request that took effect or was refused.
    Request(Box<RequestRecord>),
    /// A computation's result.
    Result(Box<ResultRecord>),
}

/// The state of the log itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogState {
    /// Entries so far.
    pub size: TreeSize,
    /// Hash of the last entry.
    pub head: ChainHash,
    /// Time of the last entry: ledger time.
    pub time: Micros,
    /// Entries about the log itself.
    pub lifecycle: Lifecycle,
    /// The last `ledger.seal`.
    pub last_seal: Option<Seq>,
    /// The log's name.
    pub origin: String,
    /// The cluster named in genesis.
    pub cluster_id: ClusterId,
    /// The members, by ascending id.
    pub members: Vec<Member>,
    /// The greatest id that any member ever had.
    pub node_max: NodeId,
    /// The keys that the next seal names.
    pub keyset: KeysetName,
    /// The keys that seals after the next one name, from a `ledger.keys` since the last seal.
    pub keyset_next: Option<KeysetName>,
    /// Version of the rules in force.
    pub rules: u32,
    /// The parameters of the rules.
    pub params: Params,
}

/// A key set by its id, and the entry that holds the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeysetName {
    /// The id, as seals name it.
    pub id: [u8; 32],
    /// The `ledger.genesis` or `ledger.keys` entry.
    pub seq: Seq,
}

/// A summary of the entries about one subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifecycle {
    /// The number of entries; at least 1.
    pub n: u64,
    /// The position of the newest entry.
    pub last: Seq,
}

/// The state of one (tenant, fingerprint) pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultRecord {
    /// Its entries, lookups included.
    pub lifecycle: Lifecycle,
    /// Pattern and model, which the fingerprint fixes; `None` while nothing was ever set.
    pub kind: Option<ResultKind>,
    /// The highest version ever assigned; 0 before the first write.
    pub version_max: u64,
    /// The status of the newest result.
    pub standing: ResultStatus,
    /// Revoked results, oldest first, at most [`REVOKED_MAX`]; for `result-only` at most the
    /// newest.
    pub revoked: Vec<StoredResult>,
}

/// Maximum number of revoked outputs per fingerprint. At this limit no further result is accepted,
/// so an ACTIVE result can always be revoked. 32 results of at most 300 bytes take under 10 KiB.
pub const REVOKED_MAX: usize = 32;

/// The properties that a fingerprint fixes for all of its results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultKind {
    /// The cache pattern.
    pub pattern: Pattern,
    /// The model; `None` for `result-only`, whose fields do not name one.
    pub model: Option<Model>,
}

/// The status of the newest result according to its own entries. An ACTIVE result may be overdue,
/// or its model superseded; [`crate::rules::effective`] accounts for both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResultStatus {
    /// Nothing was ever set.
    Absent,
    /// The result may be served until its deadline.
    Active(StoredResult),
    /// The result's deadline has passed.
    Expired(StoredResult),
    /// The result was revoked, and is listed in [`ResultRecord::revoked`].
    Revoked,
    /// The result was superseded.
    Superseded {
        /// The superseded result.
        held: StoredResult,
        /// A fingerprint or model.
        successor: Subject,
    },
}

/// One stored result, as returned by a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredResult {
    /// Its ordinal under the fingerprint, from 1.
    pub version: u64,
    /// Its newest `cache.write`.
    pub write_seq: Seq,
    /// Time of that entry.
    pub written: Micros,
    /// The time to live, counted from `written`.
    pub ttl_ms: u64,
    /// The time from which the result is overdue.
    pub deadline: Micros,
    /// SHA3-256 of the value.
    pub output_hash: [u8; 32],
    /// Length of the value in bytes.
    pub output_len: u64,
    /// The value's media type.
    pub media_type: String,
}

/// The supersession of a model version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelSuperseded {
    /// The `model.supersede`.
    pub seq: Seq,
    /// The replacement model.
    pub to: Model,
}

/// A `model.supersede` whose ACTIVE results are not all superseded yet; the next one is the first
/// of [`super::Prefix::by_model`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cascade {
    /// The owning tenant.
    pub tenant: String,
    /// The superseded model.
    pub model: Model,
}

/// A request that took effect or was refused, remembered for deduplication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestRecord {
    /// Digest of the canonical request.
    pub digest: [u8; 32],
    /// The entry.
    pub seq: Seq,
    /// Time of the entry.
    pub time: Micros,
    /// The response.
    pub answer: Response,
}

/// The response to a state-changing request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// `cache.verify`
    Attested,
    /// `value.erase`
    Erased,
    /// `record.add`
    Recorded,
    /// `cache.write_conflict`: the offered value is not stored.
    Conflict {
        /// SHA3-256 of the stored value, which stays in place.
        held: [u8; 32],
        /// SHA3-256 of the value that was offered.
        offered: [u8; 32],
        /// The stored result's version.
        version: u64,
        /// The stored result's newest `cache.write`.
        write_seq: Seq,
    },
    /// `model.supersede`
    ModelSuperseded,
    /// `cache.refused`
    Refused {
        /// The state of the subject.
        state: SubjectState,
        /// The reason.
        refusal: Refusal,
    },
    /// `cache.reinstate`
    Reinstated {
        /// The result's version.
        version: u64,
        /// ACTIVE, or EXPIRED when its deadline has passed meanwhile.
        state: SubjectState,
    },
    /// `cache.revoke`
    Revoked {
        /// The result's version.
        version: u64,
    },
    /// `cache.supersede`
    Superseded {
        /// The result's version.
        version: u64,
    },
    /// `cache.write`
    Written {
        /// The result's version.
        version: u64,
        /// Whether the value was already stored and only got a new deadline.
        renewed: bool,
        /// The time until which the result may be served.
        deadline: Micros,
    },
}

/// A summary of a tenant's deduplication window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DedupFloor {
    /// The number of remembered requests.
    pub count: u64,
    /// The greatest id that was ever evicted.
    pub floor: Option<RequestId>,
}

impl DedupFloor {
    /// Maximum number of requests that a new one evicts. It is usually one, but two after the
    /// window was reduced, until the surplus is gone.
    pub(crate) const EVICT_MAX: usize = 2;
}

impl LogState {
    /// Advances past an entry whose bytes have this hash.
    pub(crate) fn advance_past(&mut self, seq: Seq, time: Micros, head: ChainHash) {
        self.size = TreeSize(seq.0.saturating_add(1));
        self.head = head;
        self.time = time;
    }

    /// Returns whether there are entries after the last seal.
    pub fn is_unsealed(&self) -> bool {
        let sealed = self.last_seal.and_then(Seq::size_including);
        sealed.unwrap_or_default() < self.size
    }
}

impl ResultRecord {
    /// Creates the record of a fingerprint that has never been set.
    pub(in crate::rules) fn absent(lifecycle: Lifecycle) -> Self {
        Self {
            lifecycle,
            kind: None,
            version_max: 0,
            standing: ResultStatus::Absent,
            revoked: Vec::new(),
        }
    }

    /// Returns the newest result, unless it was revoked or there is none.
    pub fn held(&self) -> Option<&StoredResult> {
        match &self.standing {
            ResultStatus::Active(held)
            | ResultStatus::Expired(held)
            | ResultStatus::Superseded { held, .. } => Some(held),
            ResultStatus::Absent | ResultStatus::Revoked => None,
        }
    }

    /// Every result whose value may be served or reinstated.
    pub fn results(&self) -> impl Iterator<Item = &StoredResult> {
        self.held().into_iter().chain(&self.revoked)
    }

    /// The pattern, if anything was ever set.
    pub fn pattern(&self) -> Option<Pattern> {
        self.kind.as_ref().map(|kind| kind.pattern)
    }

    /// The model, if anything was ever set and its fields name one.
    pub fn model(&self) -> Option<&Model> {
        self.kind.as_ref()?.model.as_ref()
    }

    /// Returns the revoked result with this output.
    pub fn revoked(&self, output_hash: [u8; 32]) -> Option<&StoredResult> {
        self.revoked
            .iter()
            .find(|stored| stored.output_hash == output_hash)
    }

    /// Returns the state according to the result's own entries, ignoring its deadline and model.
    pub fn state(&self) -> SubjectState {
        match &self.standing {
            ResultStatus::Absent => SubjectState::Absent,
            ResultStatus::Active(_) => SubjectState::Active,
            ResultStatus::Expired(_) => SubjectState::Expired,
            ResultStatus::Revoked => SubjectState::Revoked,
            ResultStatus::Superseded { .. } => SubjectState::Superseded,
        }
    }
}
