//! A receipt: one entry and everything needed to prove that it is in the log.
//!
//! ```text
//! <entry, one line of canonical JSON>
//! c2sp.org/tlog-proof@v1
//! ...
//! ```
//!
//! The first line is the leaf. The rest is a C2SP tlog-proof, which other tools can also read.
//!
//! Like the tree, a receipt relies on SHA-256; only a full replay uses the SHA3-256 chain. A
//! receipt proves that the entry is included at its position under a checkpoint. It does not
//! interpret the entry or prove that no newer one exists, so the caller must compare the entry with
//! its request.

use crate::audit::proof::{PROOF_LEN_MAX, ProofParseError, TlogProof};
use crate::entry::ENTRY_LEN_MAX;
use crate::format::ids::{Seq, TreeSize};
use crate::tree::{ProofError, leaf_hash, verify_inclusion};
use crate::trust::checkpoint::Checkpoint;
use crate::trust::note::Note;
use crate::trust::policy::{Policy, PolicyVerdict};

/// Maximum receipt size in bytes: the longest entry, LF and the longest proof.
pub const RECEIPT_LEN_MAX: usize = ENTRY_LEN_MAX + 1 + PROOF_LEN_MAX;

/// An unverified entry and its proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The entry's bytes, without LF.
    pub entry: Vec<u8>,
    /// The inclusion proof and its checkpoint.
    pub proof: TlogProof,
}

/// An error from parsing a receipt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiptParseError {
    /// The first line is missing, empty or too long.
    #[error("the first line of the receipt must be an entry of 1 to {ENTRY_LEN_MAX} bytes")]
    Entry,
    /// The part after the first line is not a valid proof. Its line numbers start after the entry.
    #[error(transparent)]
    Proof(#[from] ProofParseError),
}

/// An error from verifying a receipt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiptError {
    /// The path does not lead from this entry to the signed root.
    #[error("entry `{index}` is not included in the checkpoint of size `{size}`: {problem}")]
    Inclusion {
        /// The claimed position.
        index: Seq,
        /// The checkpoint's size.
        size: TreeSize,
        /// The inclusion proof's error.
        problem: ProofError,
    },
    /// The policy does not accept the checkpoint.
    #[error("the policy does not accept the checkpoint: {}", reasons(.0))]
    Policy(Box<PolicyVerdict>),
}

/// A receipt that was verified under a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedReceipt {
    /// The entry's position.
    pub index: Seq,
    /// The signed checkpoint.
    pub checkpoint: Checkpoint,
    /// The nodes and witnesses that cosigned, and the policy's caveats.
    pub verdict: PolicyVerdict,
}

impl Receipt {
    /// Parses a receipt, which must be in canonical form.
    ///
    /// # Errors
    /// [`ReceiptParseError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, ReceiptParseError> {
        let end = bytes
            .iter()
            .take(ENTRY_LEN_MAX + 1)
            .position(|byte| *byte == b'\n');
        let (entry, rest) = end
            .and_then(|end| bytes.split_at_checked(end))
            .filter(|(entry, _)| !entry.is_empty())
            .ok_or(ReceiptParseError::Entry)?;

        let proof = rest.get(1..).unwrap_or_default();
        Ok(Self {
            entry: entry.to_vec(),
            proof: TlogProof::parse(proof)?,
        })
    }

    /// Encodes the receipt.
    pub fn encode(&self) -> Vec<u8> {
        [
            &self.entry,
            b"\n".as_slice(),
            self.proof.encode().as_bytes(),
        ]
        .concat()
    }

    /// The checkpoint's note.
    pub fn note(&self) -> &Note {
        &self.proof.note
    }

    /// Verifies that the entry is included at its index under a checkpoint that the policy accepts.
    ///
    /// Cost: that of [`Policy::check`], and one hash for each step of the path.
    ///
    /// # Errors
    /// [`ReceiptError`] says whether the policy or the inclusion proof failed.
    pub fn verify(&self, policy: &Policy) -> Result<VerifiedReceipt, ReceiptError> {
        let verdict = policy.check(&self.proof.note);
        let Some(checkpoint) = verdict.accepted().cloned() else {
            return Err(ReceiptError::Policy(Box::new(verdict)));
        };

        let index = self.proof.index;
        let size = checkpoint.size;
        let leaf = leaf_hash(&self.entry);
        let path = &self.proof.path;
        verify_inclusion(&leaf, index, size, path, &checkpoint.root).map_err(|problem| {
            ReceiptError::Inclusion {
                index,
                size,
                problem,
            }
        })?;

        Ok(VerifiedReceipt {
            index,
            checkpoint,
            verdict,
        })
    }
}

fn reasons(verdict: &PolicyVerdict) -> String {
    let reasons: Vec<_> = verdict.refusals.iter().map(ToString::to_string).collect();
    reasons.join("; ")
}
