//! Where a node's secrets are.

use std::fmt;
use std::sync::Arc;

use candor_ledger::signature::SigningKeys;
use serde::Deserialize;

/// `[keys]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct KeysSection {
    /// Bearer tokens, hashed; see `candor keys token`.
    pub tokens: String,
    /// The log's secret keys.
    pub log: Option<String>,
    /// The passphrase of `log`, if that file is encrypted.
    pub passphrase_file: Option<String>,
    /// Whether `log` is copied into the node's folder. An encrypted file never is.
    #[serde(default = "yes")]
    pub copy: bool,
    /// What `log` holds, once it was read and is not to be copied.
    #[serde(skip)]
    pub in_memory: Option<KeysInMemory>,
}

fn yes() -> bool {
    true
}

/// The log's keys. Only their public half is compared, and nothing is printed.
#[derive(Clone)]
pub struct KeysInMemory(pub Arc<SigningKeys>);

impl fmt::Debug for KeysInMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeysInMemory")
    }
}

impl PartialEq for KeysInMemory {
    fn eq(&self, other: &Self) -> bool {
        self.0.key_set() == other.0.key_set()
    }
}

impl Eq for KeysInMemory {}
