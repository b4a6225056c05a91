//! The sections about stored data: `[values]`, `[state]` and `[verifier]`.

use serde::Deserialize;

/// `[values]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ValuesSection {
    /// Seconds after its expiry at which an output is deleted from disk. 0 keeps outputs forever.
    pub remove_expired_after_s: u64,
    /// The number of values that are indexed in memory before they are written to an index file.
    pub index_pending_max: u64,
}

impl Default for ValuesSection {
    fn default() -> Self {
        Self {
            remove_expired_after_s: 0,
            index_pending_max: 65_536,
        }
    }
}

/// `[state]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct StateSection {
    /// The storage engine. After a change, the next start rebuilds the state from the ledger.
    pub engine: StateEngine,
    /// Memory budget: half for the engine, a quarter for pending writes, an eighth for the record
    /// cache, and an eighth for the filter that detects new subjects.
    pub memory_bytes: usize,
}

/// The storage engine of the state.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum StateEngine {
    /// fjall 3, which stays within the memory budget at any size.
    #[default]
    Fjall,
    /// sled 0.34, which needs about a gigabyte of memory per million subjects.
    Sled,
}

/// `[verifier]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct VerifierSection {
    /// Maximum read rate while no damage is known.
    pub bytes_per_second: u64,
    /// Pause between two passes.
    pub pause_s: u64,
    /// Whether damage is repaired from peers. If not, it is only reported and is left in place for
    /// investigation.
    #[serde(rename = "repair", alias = "heal")]
    pub heal: bool,
}

impl Default for VerifierSection {
    fn default() -> Self {
        Self {
            bytes_per_second: 16 * 1024 * 1024,
            pause_s: 600,
            heal: true,
        }
    }
}

impl Default for StateSection {
    fn default() -> Self {
        Self {
            engine: StateEngine::default(),
            memory_bytes: 256 << 20,
        }
    }
}
