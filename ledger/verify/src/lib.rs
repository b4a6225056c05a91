//! The trusted core of Candor: verifies receipts, evidence files and exports with public keys alone.
//!
//! ```
//! use candor_verify::anchoring::AuditOptions;
//! use candor_verify::evidence::EvidenceFile;
//! use candor_verify::policy::Policy;
//! use candor_verify::verify::{ExpectedEvidence, Outcome, verify_evidence_with_contents};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // The policy is your own copy. The file came from `candor evidence loan-17 --contents`.
//! let policy = Policy::parse(include_str!("../sample/policy"))?;
//! let file = EvidenceFile::parse(include_bytes!("../sample/loan-17.json"))?;
//! let expected = ExpectedEvidence {
//!     subject: Some("decision:loan-17".to_owned()),
//!     ..ExpectedEvidence::default()
//! };
//!
//! let (report, _, contents) =
//!     verify_evidence_with_contents(&file, &policy, &expected, &AuditOptions::default());
//! assert_eq!(report.outcome, Outcome::Proved);
//! assert!(contents.iter().any(|(.., content)| *content.to_bytes() == *b"income too low"));
//! # Ok(())
//! # }
//! ```
//!
//! **What it proves:** that entries are the ones that the log committed to, each at its position, and
//! that none was changed, removed or reordered since; and that the prompts and responses in a file
//! are the [`contents`] of those entries. No node is contacted, and no claim in a file is taken on trust.
//!
//! **With which keys:** those in the auditor's own [`policy`]. The log signs with three keys, and all
//! three signatures must verify. Nodes and outside witnesses cosign, as many as the policy requires.
//!
//! **What it leaves out:** it has no clock, files, network, randomness, logging or signing keys. All
//! hashes, ciphers and signatures come from libraries. No check says that an output was right, that a caller
//! named its model truthfully, or that nothing went unrecorded. Replaying a whole ledger against the
//! rules is the job of `candor-ledger`.
//!
//! To check one entry start with [`receipt`], an evidence file with [`verify`], and a range with
//! [`export`]. To read the source, take the directories in this order; each uses only those before
//! it:
//!
//! | directory | contents |
//! | --- | --- |
//! | `format` | encodings: canonical JSON, digests, numbers, times, fingerprints |
//! | `tree` | the Merkle tree of RFC 6962, with inclusion and consistency proofs |
//! | `trust` | public keys, signed notes, checkpoints, heads, the policy |
//! | `entry` | one line of the ledger |
//! | `audit` | receipts, evidence, contents, exports, and their verdicts |
//!
//! The hidden module `internal` exists for Candor's own crates, and is not a stable API.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod audit;
pub mod entry;
mod format;
#[doc(hidden)]
pub mod internal;
pub mod tree;
mod trust;

pub use audit::{anchoring, evidence, export, proof, receipt, verify, witnessed_proof};
pub use format::{canonical, decimal, digest, escape, fingerprint, ids, text, time};
pub use trust::{checkpoint, head, note, policy};

/// The contents of records, such as prompts and responses, as files disclose and prove them.
///
/// ```text
/// checkpoint -> entry -> digest of the ciphertext -> ciphertext + that record's key -> content
/// ```
///
/// Start with [`verify::verify_evidence_with_contents`].
pub mod contents {
    pub use crate::audit::evidence::disclosed::DisclosedRecord;
    pub use crate::audit::verify::contents::{Content, Contents};
}

/// Updating a trust policy through signed membership changes and key rotations.
pub mod succession {
    pub use crate::audit::follower::{FollowError, PolicyFollower};
    pub use crate::audit::succession::{Succession, SuccessionError, leave_id};
}

#[doc(inline)]
pub use audit::index;

/// Public keys and signatures.
pub mod signature {
    pub use crate::trust::keyset::{KeySet, KeySetError, ORIGIN_LEN_MAX, SUITE_1};
    pub use crate::trust::signature::{Algorithm, InvalidSignature, KeyError, PublicKey};
}
