//! Evidence from outside the operator.
//!
//! The operator holds every key that signs a checkpoint, so signatures alone cannot show that a
//! ledger is the only one, or that it is as old as it says. These can:
//!
//! | source | shows |
//! | --- | --- |
//! | a pin or a saved checkpoint | the entries below it are those that the auditor saw before |
//! | a witnessed head | the witness has seen no other history, and these entries existed at its time |
//! | a time stamp | these entries existed at its time |
//!
//! Files carry them as [`OutsideProofs`], and a verdict reports them as an [`OutsideReport`].

use crate::format::time::Micros;
use crate::trust::policy::TimestampAuthority;

pub(crate) mod report;
mod retirement;
pub(crate) mod silence;

pub use crate::audit::evidence::{
    HEADS_MAX, LINKS_MAX, Link, LinkedHead, LinkedTimestamp, OutsideProofs,
};
pub use report::{Attested, ClockGap, OutsideReport, RecordsSeen};
pub use silence::Silence;

/// The difference between the ledger's clock and an outsider's that is not held against the ledger.
pub const CLOCK_TOLERANCE_MS: u64 = 300_000;

/// The auditor's inputs besides the policy.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AuditOptions {
    /// Checkpoints that the auditor saved earlier: a name for reports, and the note. The file must
    /// prove that its checkpoint is consistent with each.
    pub since: Vec<(String, Vec<u8>)>,
    /// The verifier for RFC 3161 tokens. Without one, time stamps are ignored with a caveat.
    pub timestamps: Option<TimestampVerifier>,
}

/// Verifies that a token covers the bytes of a note, under one of the authorities.
pub type TimestampVerifier = fn(
    token: &[u8],
    note: &[u8],
    authorities: &[TimestampAuthority],
) -> Result<VerifiedTimestamp, TimestampError>;

/// The content of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedTimestamp {
    /// The authority's name in the policy.
    pub authority: String,
    /// The latest time at which the authority can have seen the note.
    pub time: Micros,
}

impl VerifiedTimestamp {
    /// Records the result of a verification.
    pub fn new(authority: &str, time: Micros) -> Self {
        let authority = authority.to_owned();
        Self { authority, time }
    }
}

/// The reason that a token proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimestampError {
    /// The token is damaged, or covers other bytes. This counts as tampering.
    #[error("{0}")]
    Invalid(String),
    /// The token may be genuine, but no authority in the policy vouches for it. It is ignored.
    #[error("{0}")]
    Untrusted(String),
}
