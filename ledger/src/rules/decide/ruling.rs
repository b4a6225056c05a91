//! What the rules decide about one command.

use crate::rules::error::EvolveError;
use crate::rules::outcome::Outcome;
use crate::rules::state::{Changes, ViewError};
use candor_verify::digest::ChainHash;
use candor_verify::entry::Entry;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::time::Micros;

/// What the rules decide about one command: entries to append, answers to give, records to keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ruling {
    /// The entries in their order, each with its bytes.
    pub entries: Vec<(Entry, Vec<u8>)>,
    /// One answer for each item.
    pub outcomes: Vec<Outcome>,
    /// What the entries do to the state.
    pub changes: Changes,
    /// The seal at the end, when the command closes its group.
    pub seal: Option<SealDue>,
    /// The values that results became ACTIVE with, and the contents of records: to be kept beside
    /// the ledger.
    pub values: Vec<ValueName>,
    /// Whose bytes go from there, by their SHA3-256, after the others were kept.
    pub erased: Vec<(String, [u8; 32])>,
    /// Size of the ledger with the entries.
    pub size: TreeSize,
    /// Hash of the last entry.
    pub head: ChainHash,
}

/// A seal that waits for its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealDue {
    /// Size of the ledger with the seal.
    pub size: TreeSize,
    /// Time of the seal.
    pub time: Micros,
    /// Id of the key set that signs.
    pub keyset: [u8; 32],
    /// The entry that holds the keys.
    pub keyset_seq: Seq,
}

/// A value beside the ledger.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueName {
    /// Whose.
    pub tenant: String,
    /// SHA3-256 of the value.
    pub output_hash: [u8; 32],
    /// Its length in bytes.
    pub output_len: u64,
}

/// Why nothing was decided. A node that meets one stops before it applies anything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecideError {
    /// A rule was decided that its own check refuses: a fault of this program.
    #[error("bug: a decided entry breaks a rule: {0}")]
    Bug(String),
    /// The command was stamped with rules that this version does not know: a newer one is needed.
    #[error("rules version `{0}` is not supported by this build")]
    UnknownRules(u32),
    /// The state could not be read.
    #[error(transparent)]
    View(#[from] ViewError),
}

impl From<EvolveError> for DecideError {
    fn from(error: EvolveError) -> Self {
        match error {
            EvolveError::View(error) => Self::View(error),
            other => Self::Bug(other.to_string()),
        }
    }
}
