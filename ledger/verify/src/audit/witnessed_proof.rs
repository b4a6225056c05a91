//! One entry under a witnessed head, as a C2SP tlog-proof that other verifiers accept.
//!
//! ```text
//! c2sp.org/tlog-proof@v1
//! extra <base64 of an evidence file with this entry and this head>
//! index <decimal>
//! <base64 hash>            the path to the head's root
//!
//! <the head with its cosignatures>
//! ```
//!
//! Other verifiers rely on the head key and the witnesses alone, so a thief of the head key could
//! deceive them. Candor's verdict is that on the evidence, which also needs the log's signatures.

use crate::audit::evidence::{EvidenceError, EvidenceFile};
use crate::audit::proof::{FIRST_LINE, ProofParseError, TlogProof};
use crate::audit::verify::{Fault, Finding};
use crate::format::text::{base64, parse_base64};
use crate::tree::{leaf_hash, verify_inclusion};
use crate::trust::head::Head;

/// An unverified tlog-proof with the evidence on its `extra` line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WitnessedProof {
    /// The entry's position, its path, and the head.
    pub proof: TlogProof,
    /// Evidence of the same entry, with the same head among its outside proofs.
    pub evidence: EvidenceFile,
}

/// An error from parsing a [`WitnessedProof`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WitnessedProofError {
    /// The `extra` line is missing or not base64.
    #[error("expected `extra` and evidence in base64 on line 2: without it, the entry is unknown")]
    Extra,
    /// The `extra` line is not an evidence file.
    #[error("invalid evidence on the `extra` line: {0}")]
    Evidence(#[from] EvidenceError),
    /// The rest is not a tlog-proof. Line numbers do not count the `extra` line.
    #[error(transparent)]
    Proof(#[from] ProofParseError),
}

impl WitnessedProof {
    /// Combines a proof under a head with the evidence of its entry.
    pub fn new(proof: TlogProof, evidence: EvidenceFile) -> Self {
        Self { proof, evidence }
    }

    /// Parses a file. Nothing is verified.
    ///
    /// # Errors
    /// [`WitnessedProofError`] identifies the invalid part.
    pub fn parse(text: &str) -> Result<Self, WitnessedProofError> {
        let mut parts = text.splitn(3, '\n');
        let mut part = || parts.next().unwrap_or_default();
        let first = part();
        let extra = part();
        let rest = part();

        let extra = extra.strip_prefix("extra ").and_then(parse_base64);
        Ok(Self {
            evidence: EvidenceFile::parse(&extra.ok_or(WitnessedProofError::Extra)?)?,
            proof: TlogProof::parse(format!("{first}\n{rest}").as_bytes())?,
        })
    }

    /// Encodes the file.
    pub fn encode(&self) -> String {
        let extra = base64(self.evidence.render().as_bytes());
        let start = format!("{FIRST_LINE}\nextra {extra}");
        self.proof.encode().replacen(FIRST_LINE, &start, 1)
    }

    /// Returns a finding unless the proof is of an entry and a head in the evidence. It counts in
    /// addition to the verdict on the evidence.
    pub fn mismatch(&self) -> Option<Finding> {
        let TlogProof { index, path, note } = &self.proof;
        let heads = &self.evidence.outside.heads;
        let encoded = note.encode();
        let head = match Head::parse_prefix(&note.text) {
            Ok(head) if heads.iter().any(|linked| linked.note == encoded) => head,
            _ => {
                let problem = "the head is not the one in the evidence on the `extra` line";
                return Some(Finding::new(
                    Fault::Tampered,
                    "not-consistent",
                    "head",
                    problem,
                ));
            }
        };

        let is_included = self.evidence.evidence.entry(*index).is_some_and(|entry| {
            let leaf = leaf_hash(entry.line.as_bytes());
            verify_inclusion(&leaf, *index, head.size, path, &head.root).is_ok()
        });
        if is_included {
            return None;
        }

        let problem = "the path does not lead from this entry to the head's root";
        Some(Finding::tampered("entry-not-committed", *index, problem))
    }
}
