//! `cache.refused`: an operation that the subject's state forbids, and the reason.

use core::fmt;

use super::EntryError;
use super::fields::{Fields, int, sha3};
use super::op::Op;
use super::subject::Subject;
use crate::format::canonical::{self, Object, Value};
use crate::format::fingerprint::Fingerprint;
use crate::format::ids::TreeSize;
use crate::words;

/// `cache.refused`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The operation that would have been appended.
    pub asked: Op,
    /// The state of the subject.
    pub state: SubjectState,
    /// The reason and its details.
    pub refusal: Refusal,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

words! {
    /// The state of a subject, as named in entries.
    pub enum SubjectState {
        /// Nothing was ever set.
        Absent = "absent",
        /// There is a result, and a lookup discloses it.
        Active = "active",
        /// The value was erased.
        Erased = "erased",
        /// The newest result's deadline has passed.
        Expired = "expired",
        /// The newest result was revoked.
        Revoked = "revoked",
        /// The result or model was superseded.
        Superseded = "superseded",
    }
}

/// The reason that an operation was refused. Entries store its code in `reason` and its details in
/// further keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The subject has no result or, for an attestation, no entry.
    Absent,
    /// The result's model was superseded.
    ModelSuperseded {
        /// The result's model.
        model: Subject,
        /// The replacement model.
        successor: Subject,
    },
    /// The provider's response named a different model version than the fingerprint fields.
    ModelVersionMismatch {
        /// The version in the fields.
        model_version: String,
        /// The version that the client observed.
        observed_model_version: String,
    },
    /// The output to reinstate is not revoked.
    NotRevoked {
        /// The requested output.
        output_hash: [u8; 32],
    },
    /// The output to set or reinstate was erased.
    OutputErased {
        /// The requested output.
        output_hash: [u8; 32],
    },
    /// The output to revoke is not that of the newest result.
    OutputMismatch {
        /// The requested output.
        output_hash: [u8; 32],
    },
    /// The output to set is revoked.
    OutputRevoked {
        /// The output that was offered.
        output_hash: [u8; 32],
    },
    /// The newest result is revoked, and cannot be revoked or superseded.
    Revoked,
    /// The fingerprint has the maximum number of revoked outputs, so it accepts no further result.
    RevokedLimit,
    /// The attested size is greater than the ledger.
    SizeAhead {
        /// The size that was attested.
        size: TreeSize,
    },
    /// The chain of successors leads back to the subject itself.
    SuccessorCircular {
        /// The requested successor.
        successor: Subject,
    },
    /// The requested successor has no result.
    SuccessorAbsent {
        /// The requested successor.
        successor: Fingerprint,
    },
    /// The chain of successors exceeds the limit.
    SuccessorChainTooLong {
        /// The requested successor.
        successor: Subject,
    },
    /// The subject is already superseded.
    Superseded {
        /// The existing successor.
        successor: Subject,
    },
    /// A result is ACTIVE, so no other can be reinstated.
    VersionActive {
        /// The requested output.
        output_hash: [u8; 32],
    },
}

impl Refusal {
    /// All codes, in ascending order.
    pub const CODES: [&'static str; 15] = [
        "absent",
        "model_superseded",
        "model_version_mismatch",
        "not_revoked",
        "output_erased",
        "output_mismatch",
        "output_revoked",
        "revoked",
        "revoked_limit",
        "size_ahead",
        "successor_absent",
        "successor_chain_too_long",
        "successor_circular",
        "superseded",
        "version_active",
    ];

    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::ModelSuperseded { .. } => "model_superseded",
            Self::ModelVersionMismatch { .. } => "model_version_mismatch",
            Self::NotRevoked { .. } => "not_revoked",
            Self::OutputErased { .. } => "output_erased",
            Self::OutputMismatch { .. } => "output_mismatch",
            Self::OutputRevoked { .. } => "output_revoked",
            Self::Revoked => "revoked",
            Self::RevokedLimit => "revoked_limit",
            Self::SizeAhead { .. } => "size_ahead",
            Self::SuccessorAbsent { .. } => "successor_absent",
            Self::SuccessorChainTooLong { .. } => "successor_chain_too_long",
            Self::SuccessorCircular { .. } => "successor_circular",
            Self::Superseded { .. } => "superseded",
            Self::VersionActive { .. } => "version_active",
        }
    }

    /// Returns the existing successor that caused the refusal, or the requested one that was
    /// invalid.
    pub fn successor(&self) -> Option<Subject> {
        match self {
            Self::ModelSuperseded { successor, .. }
            | Self::SuccessorChainTooLong { successor }
            | Self::SuccessorCircular { successor }
            | Self::Superseded { successor } => Some(successor.clone()),
            Self::SuccessorAbsent { successor } => Some(Subject::Fingerprint(*successor)),
            _ => None,
        }
    }

    /// Returns the code and details as canonical JSON.
    pub(crate) fn to_text(&self) -> String {
        let object = self.to_object().with("reason", Some(self.code().into()));
        Value::Object(object).to_text()
    }

    /// Parses the output of [`Refusal::to_text`].
    pub(crate) fn parse(text: &str) -> Result<Self, EntryError> {
        let mut fields = Fields::from_entry(canonical::parse_canonical(text.as_bytes())?)?;
        let refusal = Self::read(&mut fields)?;
        fields.finish()?;
        Ok(refusal)
    }

    fn to_object(&self) -> Object {
        let detail: (&str, Value) = match self {
            Self::Absent | Self::Revoked | Self::RevokedLimit => return Object::new(),
            Self::SuccessorChainTooLong { successor }
            | Self::SuccessorCircular { successor }
            | Self::Superseded { successor } => ("successor", successor.to_string().into()),
            Self::ModelSuperseded { model, successor } => {
                return Object::from([
                    ("model", model.to_string().into()),
                    ("successor", successor.to_string().into()),
                ]);
            }
            Self::SuccessorAbsent { successor } => ("successor", successor.to_string().into()),
            Self::NotRevoked { output_hash }
            | Self::OutputErased { output_hash }
            | Self::OutputMismatch { output_hash }
            | Self::OutputRevoked { output_hash }
            | Self::VersionActive { output_hash } => ("output_hash", sha3(output_hash)),
            Self::SizeAhead { size } => ("size", int(size.0)),
            Self::ModelVersionMismatch {
                model_version,
                observed_model_version,
            } => {
                let observed = observed_model_version.as_str().into();
                return Object::from([
                    ("model_version", model_version.as_str().into()),
                    ("observed_model_version", observed),
                ]);
            }
        };
        Object::from([detail])
    }

    fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let code = fields.text("reason")?;
        Ok(match &*code {
            "absent" => Self::Absent,
            "model_superseded" => Self::ModelSuperseded {
                model: fields.model_subject("model")?,
                successor: fields.model_subject("successor")?,
            },
            "model_version_mismatch" => Self::ModelVersionMismatch {
                model_version: fields.name("model_version")?,
                observed_model_version: fields.name("observed_model_version")?,
            },
            "not_revoked" => Self::NotRevoked {
                output_hash: fields.sha3("output_hash")?,
            },
            "output_erased" => Self::OutputErased {
                output_hash: fields.sha3("output_hash")?,
            },
            "output_mismatch" => Self::OutputMismatch {
                output_hash: fields.sha3("output_hash")?,
            },
            "output_revoked" => Self::OutputRevoked {
                output_hash: fields.sha3("output_hash")?,
            },
            "revoked" => Self::Revoked,
            "revoked_limit" => Self::RevokedLimit,
            "size_ahead" => Self::SizeAhead {
                size: TreeSize(fields.int("size")?),
            },
            "successor_absent" => Self::SuccessorAbsent {
                successor: match fields.successor("successor")? {
                    Subject::Fingerprint(successor) => successor,
                    other => {
                        return Err(fields.malformed("successor", format!("cannot be `{other}`")));
                    }
                },
            },
            "successor_chain_too_long" => Self::SuccessorChainTooLong {
                successor: fields.successor("successor")?,
            },
            "successor_circular" => Self::SuccessorCircular {
                successor: fields.successor("successor")?,
            },
            "superseded" => Self::Superseded {
                successor: fields.successor("successor")?,
            },
            "version_active" => Self::VersionActive {
                output_hash: fields.sha3("output_hash")?,
            },
            other => return Err(fields.not_understood("reason", other)),
        })
    }
}

impl Refused {
    pub(super) fn to_object(&self) -> Object {
        self.refusal.to_object().and(Object::from([
            ("asked", self.asked.as_str().into()),
            ("reason", self.refusal.code().into()),
            ("request", sha3(&self.request)),
            ("state", self.state.as_str().into()),
        ]))
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let op = fields.text("asked")?;
        let state = fields.text("state")?;
        Ok(Self {
            asked: Op::parse(&op).ok_or_else(|| fields.not_understood("asked", &op))?,
            state: SubjectState::parse(&state)
                .ok_or_else(|| fields.not_understood("state", &state))?,
            refusal: Refusal::read(fields)?,
            request: fields.sha3("request")?,
        })
    }
}

impl SubjectState {
    /// Parses the name used in entries.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.as_str() == word)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}
