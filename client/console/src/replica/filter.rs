//! Tells which segments may have a case, a person, a subject or a trace.
//!
//! A filter is a sorted list of short hashes. A Bloom filter would be smaller, but judging a segment
//! looks up thousands of cases at once, and one of them would match nearly every such filter.

use candor_ledger::digest::sha256_parts;
use serde::{Deserialize, Serialize};

const HASH_BYTES: usize = 6;
pub(super) const HASH_BITS: usize = 8 * HASH_BYTES;

/// The column whose values a filter holds.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum KeyColumn {
    Decision,
    /// Every ID and API key that a record has. It is no column of the tables.
    Id,
    /// Every person that a record names, not only the first.
    Person,
    Subject,
    Trace,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Filter(Vec<u64>);

impl KeyColumn {
    pub(crate) const ALL: [Self; 5] = [
        Self::Decision,
        Self::Id,
        Self::Person,
        Self::Subject,
        Self::Trace,
    ];

    pub(crate) fn column(self) -> &'static str {
        match self {
            Self::Decision => "decision",
            Self::Id => "any-id",
            Self::Person => "person",
            Self::Subject => "subject",
            Self::Trace => "trace_id",
        }
    }
}

impl Filter {
    pub(crate) fn from_values<'v>(values: impl IntoIterator<Item = &'v str>) -> Self {
        let hash = |value: &str| {
            let digest = sha256_parts(&[value.as_bytes()]);
            digest
                .iter()
                .take(HASH_BYTES)
                .fold(0, |hash, byte| hash << 8 | u64::from(*byte))
        };

        Self::from_hashes(values.into_iter().map(hash).collect())
    }

    /// Returns a filter of the values of all of these.
    pub(crate) fn union(filters: Vec<Self>) -> Self {
        Self::from_hashes(filters.into_iter().flat_map(|filter| filter.0).collect())
    }

    fn from_hashes(mut hashes: Vec<u64>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes)
    }

    /// Returns the hashes, in order.
    pub(super) fn hashes(&self) -> &[u64] {
        &self.0
    }

    /// Returns whether the two may have a value in common.
    pub(crate) fn intersects(&self, other: &Self) -> bool {
        let mut both = [&self.0, &other.0];
        both.sort_by_key(|hashes| hashes.len());
        let [few, many] = both;
        few.iter().any(|hash| many.binary_search(hash).is_ok())
    }
}
