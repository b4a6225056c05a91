//! Verification of one entry against one checkpoint.

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, EntryError, Subject};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{NodeHash, leaf_hash, verify_inclusion};
use candor_proto::audit_v1::Proof;

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};

/// An entry and its inclusion path as received from an endpoint, not yet verified.
#[derive(Clone, Debug)]
pub(crate) struct EntryProof<'a> {
    pub(crate) index: Seq,
    /// Size of the checkpoint that the path leads to, or 0 if the entry is not sealed.
    pub(crate) size: TreeSize,
    pub(crate) line: &'a [u8],
    pub(crate) path: Vec<NodeHash>,
}

/// The reason why a received entry is rejected.
pub(crate) enum EntryProofError {
    /// The endpoint is at fault.
    Unproven(Unproven),
    /// The log is at fault: it signed an entry that contradicts its position, the checkpoint or
    /// itself. Holds the explanation.
    Signed(String),
}

impl From<Unproven> for EntryProofError {
    fn from(problem: Unproven) -> Self {
        Self::Unproven(problem)
    }
}

impl<'a> EntryProof<'a> {
    /// # Errors
    /// Fails if a hash is not 32 bytes long.
    pub(crate) fn from_wire(proof: &'a Proof) -> Result<Self, Unproven> {
        Ok(Self {
            index: Seq(proof.index),
            size: TreeSize(proof.size),
            line: &proof.entry,
            path: parse_hashes(&proof.path)?,
        })
    }

    /// Whether the endpoint sent the entry without a proof.
    pub(crate) fn is_unsealed(&self) -> bool {
        self.size == TreeSize(0)
    }

    /// Parses an entry that no checkpoint covers yet. Only its format and position can be checked.
    pub(crate) fn unsealed(&self) -> Result<Entry, Unproven> {
        let entry = Entry::parse(self.line).map_err(|error| self.unreadable(&error))?;
        check_equal("the entry's seq", self.index, entry.seq)?;
        Ok(entry)
    }

    /// Parses the entry and verifies its inclusion in the checkpoint.
    pub(crate) fn sealed(&self, checkpoint: &VerifiedCheckpoint) -> Result<Entry, EntryProofError> {
        let index = self.index;
        let size = checkpoint.size();
        let leaf = leaf_hash(self.line);
        let root = &checkpoint.checkpoint().root;
        if self.size != size || verify_inclusion(&leaf, index, size, &self.path, root).is_err() {
            return Err(Unproven::Inclusion { index, size }.into());
        }

        let entry = match Entry::parse(self.line) {
            Ok(entry) => entry,
            // A newer version may have written it, so this is no proof of misbehaviour.
            Err(error @ EntryError::NotUnderstood { .. }) => {
                return Err(self.unreadable(&error).into());
            }
            Err(error) => {
                let explanation = format!("entry {index} is signed and malformed: {error}");
                return Err(EntryProofError::Signed(explanation));
            }
        };

        match contradiction(&entry, self, checkpoint) {
            None => Ok(entry),
            Some(explanation) => Err(EntryProofError::Signed(explanation)),
        }
    }

    fn unreadable(&self, error: &EntryError) -> Unproven {
        let index = self.index;
        let problem = error.to_string();
        Unproven::Entry { index, problem }
    }
}

/// Converts hashes from their wire format.
pub(crate) fn parse_hashes(path: &[bytes::Bytes]) -> Result<Vec<NodeHash>, Unproven> {
    path.iter()
        .map(|hash| match <[u8; 32]>::try_from(hash.as_ref()) {
            Ok(hash) => Ok(NodeHash(hash)),
            Err(_) => Err(Unproven::differs("the length of a hash", 32, hash.len())),
        })
        .collect()
}

/// Explains how a signed entry contradicts its position, its checkpoint or its own fields.
fn contradiction(
    entry: &Entry,
    received: &EntryProof<'_>,
    checkpoint: &VerifiedCheckpoint,
) -> Option<String> {
    let index = received.index;
    if entry.seq != index {
        return Some(format!(
            "entry {index} is signed but claims to be entry {}",
            entry.seq
        ));
    }
    if entry.time > checkpoint.sealed() {
        let time = entry.time;
        let sealed = checkpoint.sealed();
        return Some(format!(
            "entry {index} has time {time}, but its checkpoint was sealed at {sealed}"
        ));
    }

    if let (Body::Write(write), Subject::Fingerprint(subject)) = (&entry.body, &entry.subject) {
        let computed = write.fields.fingerprint();
        if computed != *subject {
            return Some(format!(
                "entry {index} is about {subject}, but its fields hash to {computed}"
            ));
        }
    }

    if checkpoint.size().last() == Some(index) {
        return seal_contradiction(entry, received, checkpoint);
    }
    None
}

/// Checks that the last entry in a checkpoint is its seal, and that the checkpoint matches it.
fn seal_contradiction(
    entry: &Entry,
    received: &EntryProof<'_>,
    verified: &VerifiedCheckpoint,
) -> Option<String> {
    let checkpoint = verified.checkpoint();
    let Body::Seal(seal) = &entry.body else {
        return Some(format!(
            "the checkpoint of size {} does not end with a seal",
            checkpoint.size
        ));
    };

    let property = if seal.keyset != checkpoint.keyset {
        "key set"
    } else if entry.time != checkpoint.sealed {
        "time"
    } else if ChainHash::of(received.line) != checkpoint.chain {
        "chain head"
    } else {
        return None;
    };
    Some(format!(
        "the checkpoint of size {} has a different {property} than its seal",
        checkpoint.size
    ))
}
