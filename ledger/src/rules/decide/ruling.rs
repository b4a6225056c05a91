//! The result of deciding one command.

use crate::rules::error::EvolveError;
use crate::rules::outcome::Outcome;
use crate::rules::state::{Changes, ViewError};
use candor_verify::digest::ChainHash;
use candor_verify::entry::Entry;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::time::Micros;

/// The result of deciding one command: entries to append, responses to send and state to store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ruling {
    /// The entries in their order, each with its bytes.
    pub entries: Vec<(Entry, Vec<u8>)>,
    /// One outcome per item.
    pub outcomes: Vec<Outcome>,
    /// The entries' changes to the state.
    pub changes: Changes,
    /// The seal at the end, when the command closes its group.
    pub seal: Option<SealDue>,
    /// The values to store outside the ledger: those of results that became ACTIVE, and the
    /// contents of records.
    pub values: Vec<ValueName>,
    /// The tenant and SHA3-256 of each value to erase, after `values` are stored.
    pub erased: Vec<(String, [u8; 32])>,
    /// The ledger size including the entries.
    pub size: TreeSize,
    /// Hash of the last entry.
    pub head: ChainHash,
}

/// A seal that waits for its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealDue {
    /// The ledger size including the seal.
    pub size: TreeSize,
    /// Time of the seal.
    pub time: Micros,
    /// Id of the key set that signs.
    pub keyset: [u8; 32],
    /// The entry that holds the keys.
    pub keyset_seq: Seq,
}

/// A reference to a value that is stored outside the ledger.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueName {
    /// The owning tenant.
    pub tenant: String,
    /// SHA3-256 of the value.
    pub output_hash: [u8; 32],
    /// Its length in bytes.
    pub output_len: u64,
}

/// An error from deciding a command. The node must stop before it applies anything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecideError {
    /// A decided entry failed the rules' own check, which is a bug in this program.
    #[error("bug: a decided entry breaks a rule: {0}")]
    Bug(String),
    /// The command uses an unknown rules version, so a newer build is needed.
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
