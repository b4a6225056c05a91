//! Bodies of the entries about a tenant's results and models.

use core::fmt;

use super::EntryError;
use super::fields::{Fields, base64, int, sha3};
use super::subject::{Model, Subject};
use super::write::SemanticMatch;
use crate::format::canonical::view::ObjectView;
use crate::format::canonical::{Object, Value};
use crate::format::fingerprint::Fingerprint;
use crate::format::ids::{Seq, TreeSize};
use crate::format::text;
use crate::format::time::Micros;
use crate::trust::signature::{Algorithm, PublicKey};

/// Maximum length in bytes of the reason for a supersession, revocation, reinstatement or key
/// rotation.
///
/// A control character takes six bytes in JSON, so a reason uses at most 6 of a body's 60 KiB.
pub const REASON_LEN_MAX: usize = 1_024;

/// Length in bytes of an auditor's Ed25519 signature.
pub const ATTEST_SIGNATURE_LEN: usize = 64;

/// The first line of an attestation statement. An attestation key signs nothing else.
pub const ATTEST_CONTEXT: &str = "candor.attest.v1";

/// `cache.read_as_of`: a point-in-time lookup. It discloses the value if one was ACTIVE at that
/// point and is still stored.
///
/// The response is not recorded, because it follows from the entries before [`ReadAsOf::as_of`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadAsOf {
    /// The requested point as a ledger size, from 1 to the entry's own position.
    pub as_of: TreeSize,
    /// The requested point as a time, if the request gave one; never after the entry's own time.
    /// Deadlines are compared with it, or else with the time of entry `as_of - 1`.
    pub time: Option<Micros>,
}

/// `cache.read_hit`: the value of an ACTIVE result may be disclosed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadHit {
    /// The newest `cache.write` of this version, which proves the output and deadline.
    pub write_seq: Seq,
    /// The result's version.
    pub version: u64,
    /// SHA3-256 of the value.
    pub output_hash: [u8; 32],
    /// Present if and only if the result's pattern is `semantic`.
    pub semantic: Option<SemanticMatch>,
}

/// `cache.read_miss`: there was nothing to disclose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadMiss {
    /// The reason for the miss.
    pub reason: MissReason,
}

/// The reason that a lookup found no result to disclose.
///
/// `S` is the type of a successor: [`Subject`] in entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissReason<S = Subject> {
    /// Nothing was ever set.
    Absent,
    /// The value was erased.
    Erased,
    /// The deadline has passed.
    Expired,
    /// The result was revoked.
    Revoked,
    /// The result, or its model version, was superseded by this fingerprint or model.
    Superseded(S),
}

/// `cache.write_conflict`: a write offered a different value for an ACTIVE result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteConflict {
    /// SHA3-256 of the stored value, which stays in place.
    pub held: [u8; 32],
    /// SHA3-256 of the value that was offered.
    pub offered: [u8; 32],
    /// The stored result's version.
    pub version: u64,
    /// The stored result's newest `cache.write`.
    pub write_seq: Seq,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

/// `cache.supersede`: the subject's result is superseded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Supersede {
    /// Version of the superseded result.
    pub version: u64,
    /// The successor and the cause.
    pub by: SupersedeBy,
}

/// The successor and the cause of a supersession.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SupersedeBy {
    /// A client superseded the result with another result of the same tenant.
    Client {
        /// The replacement result. In a refresh it is the entry's own subject.
        successor: Fingerprint,
        /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
        reason: String,
        /// Digest of the canonical request.
        request: [u8; 32],
    },
    /// The log superseded the result because of a `model.supersede`.
    Model {
        /// The position of the `model.supersede`.
        cause: Seq,
        /// The replacement model.
        successor: Model,
    },
}

/// `cache.revoke` and `cache.reinstate`: the output concerned and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// Version of the result that has this output.
    pub version: u64,
    /// SHA3-256 of the output.
    pub output_hash: [u8; 32],
    /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

/// `model.supersede`: another model supersedes all results of a model version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelSupersede {
    /// The superseded model, which is the entry's subject.
    pub from: Model,
    /// The replacement model. If it is `from`, the entry reinstates that model.
    pub to: Model,
    /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

/// `cache.expire`: a result's deadline has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expire {
    /// The result's newest `cache.write`.
    pub write_seq: Seq,
}

/// `cache.verify`: an auditor's signed verdict on the subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attestation {
    /// The auditor's verdict.
    pub result: Verdict,
    /// The ledger size that the auditor examined.
    pub size: TreeSize,
    /// Root of the tree at that size. The rules cannot check it: their state holds no tree.
    pub root: [u8; 32],
    /// The auditor's Ed25519 key.
    pub auditor: [u8; 32],
    /// The signature over [`Attestation::statement`].
    pub signature: [u8; ATTEST_SIGNATURE_LEN],
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

/// The three possible results of a verification. "Could not check" counts as not proved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Neither proved nor refuted.
    NotProved,
    /// Proved true.
    Proved,
    /// Proved false.
    Refuted,
}

impl ReadAsOf {
    pub(super) fn to_object(self) -> Object {
        Object::from([("as_of", int(self.as_of.0))])
            .with("as_of_time", self.time.map(|time| time.to_string().into()))
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            as_of: TreeSize(fields.int("as_of")?),
            time: fields.optional("as_of_time", |fields, key| {
                fields.parsed(key, |text| Micros::parse(text).ok())
            })?,
        })
    }
}

impl ReadHit {
    pub(super) fn to_object(&self) -> Object {
        let view = ObjectView::new()
            .with("output_hash", sha3(&self.output_hash))
            .with("version", int(self.version))
            .with("write_seq", int(self.write_seq.0));
        SemanticMatch::add_to(view, self.semantic.as_ref()).into_object()
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let is_semantic = fields.has("original_prompt_hash") || fields.has("similarity");
        Ok(Self {
            write_seq: Seq(fields.int("write_seq")?),
            version: fields.int("version")?,
            output_hash: fields.sha3("output_hash")?,
            semantic: if is_semantic {
                Some(SemanticMatch::read(fields)?)
            } else {
                None
            },
        })
    }
}

impl ReadMiss {
    pub(super) fn to_object(&self) -> Object {
        let successor = match &self.reason {
            MissReason::Superseded(successor) => Some(successor.to_string().into()),
            _ => None,
        };
        Object::from([("reason", self.reason.as_str().into())]).with("successor", successor)
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let word = fields.text("reason")?;
        let reason = MissReason::of_word(&word, || fields.successor("successor"))?
            .ok_or_else(|| fields.not_understood("reason", &word))?;
        Ok(Self { reason })
    }
}

impl<S> MissReason<S> {
    /// Parses a reason by its name in entries, calling `successor` if the reason has one. Returns
    /// `None` for an unknown name.
    ///
    /// # Errors
    /// Any error from `successor`.
    pub fn of_word<E>(
        word: &str,
        successor: impl FnOnce() -> Result<S, E>,
    ) -> Result<Option<Self>, E> {
        Ok(Some(match word {
            "absent" => Self::Absent,
            "erased" => Self::Erased,
            "expired" => Self::Expired,
            "revoked" => Self::Revoked,
            "superseded" => Self::Superseded(successor()?),
            _ => return Ok(None),
        }))
    }

    /// Converts the successor to another type.
    pub fn map<T>(self, convert: impl FnOnce(S) -> T) -> MissReason<T> {
        match self {
            Self::Absent => MissReason::Absent,
            Self::Erased => MissReason::Erased,
            Self::Expired => MissReason::Expired,
            Self::Revoked => MissReason::Revoked,
            Self::Superseded(successor) => MissReason::Superseded(convert(successor)),
        }
    }

    /// Returns the name used in entries.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::Erased => "erased",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Superseded(_) => "superseded",
        }
    }
}

impl fmt::Display for MissReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Superseded(successor) => write!(f, "superseded by {successor}"),
            other => f.write_str(other.as_str()),
        }
    }
}

impl WriteConflict {
    pub(super) fn to_object(self) -> Object {
        Object::from([
            ("held", sha3(&self.held)),
            ("offered", sha3(&self.offered)),
            ("request", sha3(&self.request)),
            ("version", int(self.version)),
            ("write_seq", int(self.write_seq.0)),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            held: fields.sha3("held")?,
            offered: fields.sha3("offered")?,
            version: fields.int("version")?,
            write_seq: Seq(fields.int("write_seq")?),
            request: fields.sha3("request")?,
        })
    }
}

impl Supersede {
    pub(super) fn request(&self) -> Option<[u8; 32]> {
        match &self.by {
            SupersedeBy::Client { request, .. } => Some(*request),
            SupersedeBy::Model { .. } => None,
        }
    }

    pub(super) fn to_object(&self) -> Object {
        let version = ("version", int(self.version));
        match &self.by {
            SupersedeBy::Client {
                successor,
                reason,
                request,
            } => Object::from([
                ("reason", reason.as_str().into()),
                ("request", sha3(request)),
                ("successor", successor.to_string().into()),
                version,
            ]),
            SupersedeBy::Model { cause, successor } => {
                let successor = Subject::Model(successor.clone());
                Object::from([
                    ("cause", int(cause.0)),
                    ("successor", successor.to_string().into()),
                    version,
                ])
            }
        }
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let version = fields.int("version")?;
        let by = match fields.subject("successor")? {
            Subject::Fingerprint(successor) => SupersedeBy::Client {
                successor,
                reason: fields.text_within("reason", REASON_LEN_MAX)?,
                request: fields.sha3("request")?,
            },
            Subject::Model(successor) => SupersedeBy::Model {
                cause: Seq(fields.int("cause")?),
                successor,
            },
            other => return Err(fields.malformed("successor", format!("cannot be `{other}`"))),
        };
        Ok(Self { version, by })
    }
}

impl Revocation {
    pub(super) fn to_object(&self) -> Object {
        Object::from([
            ("output_hash", sha3(&self.output_hash)),
            ("reason", self.reason.as_str().into()),
            ("request", sha3(&self.request)),
            ("version", int(self.version)),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            version: fields.int("version")?,
            output_hash: fields.sha3("output_hash")?,
            reason: fields.text_within("reason", REASON_LEN_MAX)?,
            request: fields.sha3("request")?,
        })
    }
}

impl ModelSupersede {
    pub(super) fn to_object(&self) -> Object {
        Object::from([
            ("from", self.from.to_value()),
            ("reason", self.reason.as_str().into()),
            ("request", sha3(&self.request)),
            ("to", self.to.to_value()),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            from: Model::read(fields, "from")?,
            to: Model::read(fields, "to")?,
            reason: fields.text_within("reason", REASON_LEN_MAX)?,
            request: fields.sha3("request")?,
        })
    }
}

impl Model {
    /// `{"name":..,"version":..}`
    pub(crate) fn to_value(&self) -> Value {
        let object = Object::from([
            ("name", self.name.as_str().into()),
            ("version", self.version.as_str().into()),
        ]);
        object.into()
    }

    fn read(fields: &mut Fields, key: &str) -> Result<Self, EntryError> {
        let mut fields = fields.object(key)?;
        let model = Self {
            name: fields.name("name")?,
            version: fields.name("version")?,
        };
        fields.finish()?;
        Ok(model)
    }
}

impl Expire {
    pub(super) fn to_object(self) -> Object {
        Object::from([("write_seq", int(self.write_seq.0))])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let write_seq = Seq(fields.int("write_seq")?);
        Ok(Self { write_seq })
    }
}

impl Attestation {
    /// Returns the statement that the auditor signs:
    /// `candor.attest.v1\n<origin>\n<tenant>\n<subject>\n<size>\n<base64 root>\n<result>\n`.
    ///
    /// No part can contain LF, because names in a ledger never do.
    pub fn statement(&self, origin: &str, tenant: &str, subject: &Subject) -> String {
        let size = self.size;
        let root = text::base64(&self.root);
        let result = self.result.as_str();
        format!("{ATTEST_CONTEXT}\n{origin}\n{tenant}\n{subject}\n{size}\n{root}\n{result}\n")
    }

    /// Returns whether the auditor's signature over the statement is valid (strict RFC 8032).
    pub(crate) fn is_signed(&self, origin: &str, tenant: &str, subject: &Subject) -> bool {
        let statement = self.statement(origin, tenant, subject);
        let key = PublicKey::from_bytes(Algorithm::Ed25519, &self.auditor);
        key.is_ok_and(|key| key.verify(statement.as_bytes(), &self.signature).is_ok())
    }

    pub(super) fn to_object(&self) -> Object {
        Object::from([
            ("auditor", base64(&self.auditor)),
            ("request", sha3(&self.request)),
            ("result", self.result.as_str().into()),
            ("root", base64(&self.root)),
            ("signature", base64(&self.signature)),
            ("size", int(self.size.0)),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let result = fields.text("result")?;
        Ok(Self {
            result: Verdict::parse(&result)
                .ok_or_else(|| fields.not_understood("result", &result))?,
            size: TreeSize(fields.int("size")?),
            root: fields.base64("root")?,
            auditor: fields.base64("auditor")?,
            signature: fields.base64("signature")?,
            request: fields.sha3("request")?,
        })
    }
}

impl Verdict {
    /// Returns the name used in entries and signed statements.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotProved => "not-proved",
            Self::Proved => "proved",
            Self::Refuted => "refuted",
        }
    }

    /// Parses the name used in entries.
    pub fn parse(word: &str) -> Option<Self> {
        [Self::NotProved, Self::Proved, Self::Refuted]
            .into_iter()
            .find(|verdict| verdict.as_str() == word)
    }
}
