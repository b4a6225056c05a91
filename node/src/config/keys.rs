//! The `[keys]` section: the paths of a node's secrets.

use std::fmt;
use std::sync::Arc;

use candor_ledger::signature::SigningKeys;
use serde::Deserialize;

use super::ConfigError;

/// `[keys]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct KeysSection {
    /// The file of hashed bearer tokens. See `candor ops keys token`.
    pub tokens: String,
    /// The file with the log's signing keys.
    pub log: Option<String>,
    /// The file with the passphrase of `log`, if that is encrypted.
    pub passphrase_file: Option<String>,
    /// The program and arguments that unwrap `log`, if a KMS has wrapped it.
    pub unwrap_command: Option<Vec<String>>,
    /// The time after which `unwrap_command` is killed.
    #[serde(default = "unwrap_timeout_ms")]
    pub unwrap_timeout_ms: u64,
    /// Whether `log` is copied into the data directory. An encrypted or wrapped file never is.
    #[serde(default = "default_copy")]
    pub copy: bool,
    /// The keys read from `log`, if they are not to be copied.
    #[serde(skip)]
    pub in_memory: Option<KeysInMemory>,
}

impl KeysSection {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let want = match (&self.unwrap_command, &self.log, &self.passphrase_file) {
            (Some(_), None, _) => "set `keys.log` to the wrapped file too",
            (Some(_), _, Some(_)) => "remove either it or `keys.passphrase_file`",
            _ => return Ok(()),
        };
        let key = "keys.unwrap_command";
        let found = "set".to_owned();
        Err(ConfigError::Range { key, found, want })
    }
}

fn unwrap_timeout_ms() -> u64 {
    30_000
}

fn default_copy() -> bool {
    true
}

/// The log's signing keys. Comparison uses only the public keys, and `Debug` prints nothing.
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
