//! The entry that a request made, verified.

use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::proof::TlogProof;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;

use crate::proof::checkpoint::VerifiedCheckpoint;

/// A verified entry of the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// The entry.
    pub entry: Entry,
    /// Its bytes, without LF.
    pub line: Vec<u8>,
    /// The request had taken effect before, under the same id; this is what it did then.
    pub replayed: bool,
    /// The proof, when the entry is sealed. Without one it is committed, by the word of the node
    /// that answered.
    pub sealed: Option<Sealed>,
}

/// The content of a record, decrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordContent {
    /// What kind of bytes they are.
    pub media_type: String,
    /// The bytes.
    pub value: Bytes,
}

/// Where a sealed entry stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// From the entry's leaf to the root of the checkpoint.
    pub path: Vec<NodeHash>,
    /// The checkpoint that covers it.
    pub checkpoint: Arc<VerifiedCheckpoint>,
}

/// A set that was accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attested {
    /// The computation's fingerprint.
    pub fingerprint: Fingerprint,
    /// Version of the result under it.
    pub version: u64,
    /// The same bytes were held already; their deadline is new.
    pub renewed: bool,
    /// When it expires.
    pub expires: Micros,
    /// The `cache.write` entry, with its proof once sealed.
    pub recorded: Recorded,
}

/// A revocation or reinstatement that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revoked {
    /// Version of the result.
    pub version: u64,
    /// SHA3-256 of the bytes that are refused, or accepted again.
    pub output_hash: [u8; 32],
    /// The entry, with its proof once sealed.
    pub recorded: Recorded,
}

impl Recorded {
    /// Its place in the ledger.
    pub fn seq(&self) -> Seq {
        self.entry.seq
    }

    /// Entry, path and checkpoint in the form that anyone can check offline; `None` until sealed.
    pub fn receipt(&self) -> Option<Receipt> {
        let Sealed { path, checkpoint } = self.sealed.as_ref()?;
        Some(Receipt {
            entry: self.line.clone(),
            proof: TlogProof {
                index: self.entry.seq,
                path: path.clone(),
                note: checkpoint.note().clone(),
            },
        })
    }
}
