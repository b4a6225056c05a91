//! A ledger entry: one immutable line of canonical JSON.
//!
//! ```text
//! {"actor":..,"body":{..},"n":..,"nonce":..,"op":..,"prev":..,"request_id":..,"seq":..,
//!  "subject":..,"subject_prev":..,"tenant":..,"time":..,"v":1}
//! ```
//!
//! Every entry has all of these keys; `request_id` and `subject_prev` may be `null`. The operation
//! determines the exact keys of `body`; see [`Body`]. Only canonical JSON is accepted, so each
//! entry has exactly one encoding and one hash.
//!
//! Parsing can fail in two ways that a verdict must distinguish. [`EntryError::Malformed`] means
//! that no version could have written the entry. [`EntryError::NotUnderstood`] means that a newer
//! version might have; the verdict is then "could not check", never "proved".
//!
//! This module checks only an entry's format. `candor_ledger::rules` decides whether an entry is
//! allowed at its position in the ledger.

use crate::format::canonical::view::{ObjectView, ValueView};
use crate::format::canonical::{self, JsonError, Object, Value};
use crate::format::digest::{ChainHash, TaggedDigest};
use crate::format::ids::{RequestId, Seq};
use crate::format::time::Micros;

pub(crate) mod cache;
pub(crate) mod expiry;
pub(crate) mod fields;
pub(crate) mod log;
pub(crate) mod lookups;
mod nonce;
mod op;
pub(crate) mod record;
pub(crate) mod refusal;
pub mod reserved;
pub(crate) mod subject;
pub mod tenant;
pub(crate) mod write;

pub use cache::{
    ATTEST_CONTEXT, ATTEST_SIGNATURE_LEN, Attestation, Expire, MissReason, ModelSupersede,
    REASON_LEN_MAX, ReadAsOf, ReadHit, ReadMiss, Revocation, Supersede, SupersedeBy, Verdict,
    WriteConflict,
};
pub use log::{
    ClusterId, Former, Genesis, KeysChange, LogKeys, MEMBERS_MAX, Member, MemberChange, Params,
    ParamsChange, ParamsError, RulesChange, Seal,
};
pub use nonce::Nonce;
pub use op::Op;
pub use record::{
    CONTENTS_MAX, Content, Erase, RECORD_DEPTH_MAX, RECORD_LEN_MAX, RecordAdd, RecordRead,
};
pub use refusal::{Refusal, Refused, SubjectState};
pub use subject::{Model, Subject, SubjectError};
pub use write::{MEDIA_TYPE_LEN_MAX, Metadata, SemanticMatch, Write};

use fields::Fields;

/// The version of this format, in key `v`.
pub const ENTRY_VERSION: u32 = 1;

/// Maximum entry size in bytes: C2SP tlog-tiles stores an entry's length in 16 bits.
pub const ENTRY_LEN_MAX: usize = 65_535;

/// The actor of entries that the log appends by itself. No client can have this name.
pub const LOG_ACTOR: &str = "log";

/// One entry, version 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Position in the ledger.
    pub seq: Seq,
    /// Hash of the previous entry; [`ChainHash::EMPTY`] at position 0.
    pub prev: ChainHash,
    /// The later of the command's time and the previous entry's.
    pub time: Micros,
    /// The tenant that owns the entry; empty for the log's own entries.
    pub tenant: String,
    /// The subject that the entry is about.
    pub subject: Subject,
    /// Ordinal within the lifecycle of (tenant, subject), from 1.
    pub n: u64,
    /// Position of the previous entry in the lifecycle.
    pub subject_prev: Option<Seq>,
    /// The authenticated principal that made the request, or [`LOG_ACTOR`].
    pub actor: String,
    /// The client's request id; `None` for entries that the log appends by itself.
    pub request_id: Option<RequestId>,
    /// See [`Nonce`].
    pub nonce: Nonce,
    /// The operation and its details.
    pub body: Body,
}

/// An entry's operation and its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// `value.erase`: a value or content is erased on all nodes.
    Erase(Box<Erase>),
    /// `cache.expire`: the deadline of an ACTIVE result has passed.
    Expire(Expire),
    /// `ledger.genesis`: the first entry.
    Genesis(Box<Genesis>),
    /// `ledger.keys`: the log will sign with other keys.
    Keys(Box<KeysChange>),
    /// `ledger.member`: a node joins or has left.
    Member(MemberChange),
    /// `model.supersede`: another model supersedes all results of a model version.
    ModelSupersede(ModelSupersede),
    /// `ledger.params`: the parameters of the rules change.
    Params(Box<ParamsChange>),
    /// `cache.read_as_of`: the result of a point-in-time lookup was disclosed.
    ReadAsOf(ReadAsOf),
    /// `cache.read_hit`: a value was disclosed.
    ReadHit(ReadHit),
    /// `cache.read_miss`: nothing was disclosed.
    ReadMiss(ReadMiss),
    /// `record.add`: a caller's record about a decision or a model.
    RecordAdd(Box<RecordAdd>),
    /// `record.read`: the bytes of a record's content were disclosed.
    RecordRead(Box<RecordRead>),
    /// `cache.refused`: an operation that its subject's state forbids.
    Refused(Box<Refused>),
    /// `cache.reinstate`: a revoked output may be served and set again.
    Reinstate(Revocation),
    /// `cache.revoke`: an output may no longer be served or set.
    Revoke(Revocation),
    /// `ledger.rules`: the rules version changes.
    Rules(RulesChange),
    /// `ledger.seal`: closes a group of entries.
    Seal(Seal),
    /// `cache.supersede`: a result is superseded.
    Supersede(Supersede),
    /// `cache.verify`: an auditor's signed attestation.
    Verify(Box<Attestation>),
    /// `cache.write`: a result was accepted.
    Write(Box<Write>),
    /// `cache.write_conflict`: a write offered a different value for an ACTIVE result; nothing
    /// changed.
    WriteConflict(WriteConflict),
}

/// An error from parsing an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// Not JSON, or not in its canonical form.
    #[error("the entry is not canonical JSON: {0}")]
    Json(#[from] JsonError),
    /// The entry is invalid in every version of the format.
    #[error("key `{key}` of the entry {problem}")]
    Malformed {
        /// The invalid key; keys of the body are written as `body.key`.
        key: String,
        /// A phrase that completes "key `x` of the entry ...".
        problem: String,
    },
    /// A newer version may have written the entry, so it could not be checked.
    #[error(
        "could not check: this version does not recognize {found:?} as a key or value of `{key}`"
    )]
    NotUnderstood {
        /// The key's path.
        key: String,
        /// The unknown key or value.
        found: String,
    },
    /// Longer than [`ENTRY_LEN_MAX`].
    #[error("the entry has `{len}` bytes, the limit is {ENTRY_LEN_MAX}")]
    TooLong {
        /// Its length in bytes.
        len: usize,
    },
}

impl Entry {
    /// The operation.
    pub fn op(&self) -> Op {
        self.body.op()
    }

    /// Returns the canonical bytes, without a line feed.
    ///
    /// # Panics
    /// If a number exceeds 2^53 - 1. Neither [`Entry::parse`] nor `candor_ledger::rules::decide`
    /// produces such an entry.
    pub fn encode(&self) -> Vec<u8> {
        let request_id = self.request_id.map(|id| id.to_string().into());
        let subject_prev = self.subject_prev.map(|seq| fields::int(seq.0));
        let mut view = ObjectView::new()
            .with("actor", self.actor.as_str())
            .with("body", self.body.view_without(&[]))
            .with("n", fields::int(self.n))
            .with("nonce", self.nonce.to_text())
            .with("op", self.op().as_str())
            .with("prev", TaggedDigest::sha3(self.prev.0))
            .with("request_id", request_id.unwrap_or(Value::Null))
            .with("seq", fields::int(self.seq.0))
            .with("subject", self.subject.to_string())
            .with("subject_prev", subject_prev.unwrap_or(Value::Null))
            .with("tenant", self.tenant.as_str())
            .with("time", self.time.to_string())
            .with("v", Value::from(ENTRY_VERSION));

        let mut text = String::with_capacity(canonical::TEXT_LEN_USUAL);
        view.write(&mut text);
        text.into_bytes()
    }

    /// Parses one entry, without its line feed.
    ///
    /// Cost: linear.
    ///
    /// # Errors
    /// [`EntryError::NotUnderstood`] for an unknown version, operation, key or enumerated value;
    /// one of the other variants for anything else that is not a canonical entry.
    pub fn parse(bytes: &[u8]) -> Result<Self, EntryError> {
        if bytes.len() > ENTRY_LEN_MAX {
            return Err(EntryError::TooLong { len: bytes.len() });
        }

        let mut fields = Fields::from_entry(canonical::parse_canonical(bytes)?)?;
        let version = fields.int("v")?;
        if version != u64::from(ENTRY_VERSION) {
            return Err(fields.not_understood("v", &version.to_string()));
        }

        let op = fields.text("op")?;
        let op = Op::parse(&op).ok_or_else(|| fields.not_understood("op", &op))?;
        let entry = Self {
            seq: Seq(fields.int("seq")?),
            prev: fields.parsed("prev", |text| ChainHash::parse(text).ok())?,
            time: fields.parsed("time", |text| Micros::parse(text).ok())?,
            tenant: fields.name_or_empty("tenant")?,
            subject: fields.subject("subject")?,
            n: fields.int("n")?,
            subject_prev: fields.int_or_null("subject_prev")?.map(Seq),
            actor: fields.name("actor")?,
            request_id: fields.parsed_or_null("request_id", |text| RequestId::parse(text).ok())?,
            nonce: fields.parsed("nonce", |text| Nonce::read(text.as_bytes()))?,
            body: Body::from_fields(op, fields.object("body")?)?,
        };
        fields.finish()?;
        Ok(entry)
    }

    /// Returns whether it is a refresh: a `cache.supersede` whose successor is its own subject.
    pub fn is_refresh(&self) -> bool {
        let (Body::Supersede(body), Subject::Fingerprint(own)) = (&self.body, &self.subject) else {
            return false;
        };
        matches!(body.by, SupersedeBy::Client { successor, .. } if successor == *own)
    }

    /// Returns whether it reinstates a model: a `model.supersede` whose `to` is its `from`.
    pub fn reinstates_model(&self) -> bool {
        matches!(&self.body, Body::ModelSupersede(body) if body.from == body.to)
    }
}

impl Body {
    /// The operation.
    pub fn op(&self) -> Op {
        match self {
            Self::Erase(_) => Op::ValueErase,
            Self::Expire(_) => Op::CacheExpire,
            Self::Genesis(_) => Op::LedgerGenesis,
            Self::Keys(_) => Op::LedgerKeys,
            Self::Member(_) => Op::LedgerMember,
            Self::ModelSupersede(_) => Op::ModelSupersede,
            Self::Params(_) => Op::LedgerParams,
            Self::ReadAsOf(_) => Op::CacheReadAsOf,
            Self::ReadHit(_) => Op::CacheReadHit,
            Self::ReadMiss(_) => Op::CacheReadMiss,
            Self::RecordAdd(_) => Op::RecordAdd,
            Self::RecordRead(_) => Op::RecordRead,
            Self::Refused(_) => Op::CacheRefused,
            Self::Reinstate(_) => Op::CacheReinstate,
            Self::Revoke(_) => Op::CacheRevoke,
            Self::Rules(_) => Op::LedgerRules,
            Self::Seal(_) => Op::LedgerSeal,
            Self::Supersede(_) => Op::CacheSupersede,
            Self::Verify(_) => Op::CacheVerify,
            Self::Write(_) => Op::CacheWrite,
            Self::WriteConflict(_) => Op::CacheWriteConflict,
        }
    }

    /// Returns the digest of the client's canonical request, for state-changing requests that took
    /// effect or were permanently refused. See `candor_ledger::rules::Request::digest`.
    pub fn request(&self) -> Option<[u8; 32]> {
        match self {
            Self::Erase(body) => Some(body.request),
            Self::ModelSupersede(body) => Some(body.request),
            Self::RecordAdd(body) => Some(body.request),
            Self::Refused(body) => Some(body.request),
            Self::Reinstate(body) | Self::Revoke(body) => Some(body.request),
            Self::Supersede(body) => body.request(),
            Self::Verify(body) => Some(body.request),
            Self::Write(body) => Some(body.request),
            Self::WriteConflict(body) => Some(body.request),
            Self::Expire(_)
            | Self::Genesis(_)
            | Self::Keys(_)
            | Self::Member(_)
            | Self::Params(_)
            | Self::ReadAsOf(_)
            | Self::ReadHit(_)
            | Self::ReadMiss(_)
            | Self::RecordRead(_)
            | Self::Rules(_)
            | Self::Seal(_) => None,
        }
    }

    /// Returns the members of `body`.
    pub fn to_object(&self) -> Object {
        match self {
            Self::Erase(body) => body.to_object(),
            Self::Expire(body) => body.to_object(),
            Self::Genesis(body) => body.to_object(),
            Self::Keys(body) => body.to_object(),
            Self::Member(body) => body.to_object(),
            Self::ModelSupersede(body) => body.to_object(),
            Self::Params(body) => body.to_object(),
            Self::ReadAsOf(body) => body.to_object(),
            Self::ReadHit(body) => body.to_object(),
            Self::ReadMiss(body) => body.to_object(),
            Self::RecordAdd(body) => body.view().into_object(),
            Self::RecordRead(body) => body.to_object(),
            Self::Refused(body) => body.to_object(),
            Self::Reinstate(body) | Self::Revoke(body) => body.to_object(),
            Self::Rules(body) => body.to_object(),
            Self::Seal(body) => body.to_object(),
            Self::Supersede(body) => body.to_object(),
            Self::Verify(body) => body.to_object(),
            Self::Write(body) => body.view().into_object(),
            Self::WriteConflict(body) => body.to_object(),
        }
    }

    /// Returns [`Body::to_object`] without some of its keys. Records and writes are large and
    /// frequent, so their members are borrowed.
    pub(crate) fn view_without(&self, keys: &[&str]) -> ValueView<'_> {
        match self {
            Self::RecordAdd(body) => body.view().without(keys).into(),
            Self::Write(body) => body.view().without(keys).into(),
            other => {
                let mut object = other.to_object();
                for key in keys {
                    object.remove(key);
                }
                Value::Object(object).into()
            }
        }
    }

    fn from_fields(op: Op, mut fields: Fields) -> Result<Self, EntryError> {
        let reader = &mut fields;
        let body = match op {
            Op::CacheExpire => Self::Expire(Expire::read(reader)?),
            Op::CacheReadAsOf => Self::ReadAsOf(ReadAsOf::read(reader)?),
            Op::CacheReadHit => Self::ReadHit(ReadHit::read(reader)?),
            Op::CacheReadMiss => Self::ReadMiss(ReadMiss::read(reader)?),
            Op::CacheRefused => Self::Refused(Box::new(Refused::read(reader)?)),
            Op::CacheReinstate => Self::Reinstate(Revocation::read(reader)?),
            Op::CacheRevoke => Self::Revoke(Revocation::read(reader)?),
            Op::CacheSupersede => Self::Supersede(Supersede::read(reader)?),
            Op::CacheVerify => Self::Verify(Box::new(Attestation::read(reader)?)),
            Op::CacheWrite => Self::Write(Box::new(Write::read(reader)?)),
            Op::CacheWriteConflict => Self::WriteConflict(WriteConflict::read(reader)?),
            Op::LedgerGenesis => Self::Genesis(Box::new(Genesis::read(reader)?)),
            Op::LedgerKeys => Self::Keys(Box::new(KeysChange::read(reader)?)),
            Op::LedgerMember => Self::Member(MemberChange::read(reader)?),
            Op::LedgerParams => Self::Params(Box::new(ParamsChange::read(reader)?)),
            Op::LedgerRules => Self::Rules(RulesChange::read(reader)?),
            Op::LedgerSeal => Self::Seal(Seal::read(reader)?),
            Op::ModelSupersede => Self::ModelSupersede(ModelSupersede::read(reader)?),
            Op::RecordAdd => Self::RecordAdd(Box::new(RecordAdd::read(reader)?)),
            Op::RecordRead => Self::RecordRead(Box::new(RecordRead::read(reader)?)),
            Op::ValueErase => Self::Erase(Box::new(Erase::read(reader)?)),
        };
        fields.finish()?;
        Ok(body)
    }
}
