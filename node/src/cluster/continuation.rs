//! `continuation.json`: what a restore added to its backup from other copies of the ledger.
//!
//! A feed or an export has entries, but not their contents. The restored node erases those, so
//! that every reader says that they are gone and why, and no node keeps looking for them.

use std::io;

use candor_ledger::entry::Subject;
use candor_ledger::internal::recovery::ACTOR;
use candor_ledger::rules::{EraseValue, Operation};
use serde::{Deserialize, Serialize};

use crate::env::{Disk, MODE_PUBLIC};

const PATH: &str = "continuation.json";
/// The reason in the erasure of a value that no copy had.
const LOST: &str = "lost-in-restore";

/// The part of a restored ledger that follows its backup.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Continuation {
    /// The number of entries that were restored, with those of the backup.
    pub size: u64,
    /// The values that no copy had.
    pub lost: Vec<LostValue>,
    /// Whether the restore is only for practice.
    pub is_drill: bool,
}

/// An output or content that was lost with the nodes.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LostValue {
    /// The tenant of the entry that refers to it.
    pub tenant: String,
    /// The subject of that entry, as text.
    pub subject: String,
    /// Its SHA3-256.
    pub digest: [u8; 32],
}

impl Continuation {
    pub(super) fn store(&self, disk: &impl Disk) -> io::Result<()> {
        disk.write_durable(PATH, &serde_json::to_vec(self)?, MODE_PUBLIC)
    }

    /// A directory that an earlier release restored has none.
    pub(super) fn load(disk: &impl Disk) -> io::Result<Option<Self>> {
        let damaged = |error| io::Error::other(format!("`{PATH}` is damaged: {error}"));
        disk.read(PATH)?
            .map(|bytes| serde_json::from_slice(&bytes).map_err(damaged))
            .transpose()
    }

    pub(super) fn remove(disk: &impl Disk) -> io::Result<()> {
        match disk.stat(PATH)? {
            Some(_) => disk.remove_file(PATH),
            None => Ok(()),
        }
    }
}

impl LostValue {
    pub(super) fn erasure(&self) -> Option<Operation> {
        Some(Operation::Erase(Box::new(EraseValue {
            subject: Subject::parse(&self.subject).ok()?,
            digest: self.digest,
            reason: LOST.to_owned(),
            approver: ACTOR.to_owned(),
        })))
    }
}
