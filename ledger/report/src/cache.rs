//! What a report states about the cache: revoked answers, and calls that belong to no case. Neither
//! is in a case's own entries, and both can only worsen what the report says.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The revocation of an answer that cases of the report got.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StatedRevocation {
    /// The entry that revoked it.
    pub entry: u64,
    /// The time of that entry, in microseconds.
    pub time: u64,
    pub reason: String,
    /// The number of cases in scope that got the answer.
    pub cases: usize,
    /// The entries of their calls, for those cases that are in the page.
    pub calls: BTreeMap<String, Vec<u64>>,
}

/// The calls of one model version that programs have recorded only by using the cache.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CacheUses {
    pub model: String,
    pub version: String,
    pub calls: usize,
    /// Those that the cache answered.
    pub hits: usize,
    /// Those for which no approval was in force.
    pub unapproved: usize,
}
