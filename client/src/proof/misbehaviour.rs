//! Proof of log misbehaviour: a file of signed statements that cannot all be true.
//!
//! Anyone can check the file with the log's public keys. The notes verify against the trust policy,
//! and either contradict each other or include an entry that contradicts them or itself.

use std::fmt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use candor_ledger::digest::sha3_256;
use candor_ledger::ids::Seq;
use candor_ledger::policy::Policy;
use candor_ledger::text;
use candor_ledger::tree::NodeHash;
use serde::{Deserialize, Serialize};

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::{EntryProof, EntryProofError};

/// The value of `format` in the file.
const FORMAT: &str = "candor.misbehaviour.v1";

/// A contradiction between validly signed statements of one log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Misbehaviour {
    format: String,
    /// The log's origin.
    pub origin: String,
    /// The contradiction, in one sentence.
    pub explanation: String,
    /// The complete signed notes.
    pub notes: Vec<String>,
    /// The entry that contradicts the single note, if the contradiction is of that kind.
    pub entry: Option<ContradictingEntry>,
    /// The path of the proof file, once written.
    #[serde(skip)]
    pub file: Option<PathBuf>,
}

/// An entry that is included in a signed checkpoint and contradicts it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContradictingEntry {
    /// The entry's index in the tree.
    pub index: u64,
    /// The entry's bytes, in base64.
    pub base64: String,
    /// The entry's inclusion path, in base64.
    pub path: Vec<String>,
}

impl Misbehaviour {
    pub(crate) fn from_checkpoints(
        explanation: String,
        first: &VerifiedCheckpoint,
        second: &VerifiedCheckpoint,
    ) -> Self {
        Self {
            format: FORMAT.to_owned(),
            origin: first.checkpoint().origin.clone(),
            explanation,
            notes: vec![first.note().encode(), second.note().encode()],
            entry: None,
            file: None,
        }
    }

    pub(crate) fn from_entry(
        explanation: String,
        checkpoint: &VerifiedCheckpoint,
        received: &EntryProof<'_>,
    ) -> Self {
        let base64 = |bytes: &[u8]| BASE64_STANDARD.encode(bytes);
        Self {
            format: FORMAT.to_owned(),
            origin: checkpoint.checkpoint().origin.clone(),
            explanation,
            notes: vec![checkpoint.note().encode()],
            entry: Some(ContradictingEntry {
                index: received.index.0,
                base64: base64(received.line),
                path: received.path.iter().map(|hash| base64(&hash.0)).collect(),
            }),
            file: None,
        }
    }

    /// Reads a proof file that a client wrote.
    ///
    /// # Errors
    /// Fails if the file is unreadable or not a proof of misbehaviour.
    pub fn read(path: &Path) -> io::Result<Self> {
        let text = text::read(&fs::read(path)?).map_err(io::Error::other)?;
        let proof: Self = serde_json::from_str(&text)?;
        if proof.format == FORMAT {
            Ok(proof)
        } else {
            Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("unknown format `{}`", proof.format),
            ))
        }
    }

    /// Checks against your own trust policy that the statements are signed and contradict each
    /// other. Returns the explanation, or `None` if they prove nothing.
    pub fn check(&self, policy: &Policy) -> Option<String> {
        let accept =
            |note: &String| VerifiedCheckpoint::accept(note.as_bytes(), policy, &self.origin).ok();
        let notes: Option<Vec<_>> = self.notes.iter().map(accept).collect();
        match (notes?.as_slice(), &self.entry) {
            ([first, second], None) => first.contradicts(second),
            ([checkpoint], Some(entry)) => entry.contradicts(checkpoint),
            _ => None,
        }
    }

    /// Writes the proof into a directory. The file name is derived from the contents, so the same
    /// proof always gives one file. The file is durable on return, because the operator that it
    /// incriminates may be able to cut the power.
    pub(crate) fn write(&mut self, dir: &Path) -> io::Result<()> {
        let json = serde_json::to_vec_pretty(self)?;
        let digest = hex::encode(sha3_256(&json));
        let name = format!(
            "candor-misbehaviour-{}.json",
            digest.get(..16).unwrap_or(&digest)
        );

        let path = dir.join(name);
        candor_storage::file::replace(&path, &json)?;
        self.file = Some(path);
        Ok(())
    }
}

impl ContradictingEntry {
    fn contradicts(&self, checkpoint: &VerifiedCheckpoint) -> Option<String> {
        let decode = |text: &String| BASE64_STANDARD.decode(text).ok();
        let hash = |text| decode(text)?.try_into().ok().map(NodeHash);
        let path: Option<Vec<_>> = self.path.iter().map(hash).collect();
        let line = decode(&self.base64)?;
        let received = EntryProof {
            index: Seq(self.index),
            size: checkpoint.size(),
            line: &line,
            path: path?,
        };
        match received.sealed(checkpoint) {
            Err(EntryProofError::Signed(explanation)) => Some(explanation),
            _ => None,
        }
    }
}

impl fmt::Display for Misbehaviour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.explanation)?;
        match &self.file {
            Some(path) => write!(f, " (proof in `{}`)", path.display()),
            None => Ok(()),
        }
    }
}
