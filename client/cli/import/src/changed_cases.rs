//! Spares the rows that the ledger has a second lookup.
//!
//! Such a row matters to the upload only if another row of its case is news: that one is compared
//! with it, or replaces its value.

use std::collections::HashSet;
use std::hash::BuildHasher as _;

use candor_client::Subject;

/// Beyond this many, every case counts as changed, to bound memory.
const CASES_MAX: usize = 1_000_000;

/// The cases for which an import has any record that is not in the ledger as it is.
#[derive(Default)]
pub(crate) struct ChangedCases {
    /// A collision only causes a lookup.
    hashes: HashSet<u64>,
}

impl ChangedCases {
    pub(crate) fn insert(&mut self, case: &Subject) {
        if !self.is_full() {
            self.hashes.insert(self.hash(case));
        }
    }

    pub(crate) fn may_have(&self, case: &Subject) -> bool {
        self.is_full() || self.hashes.contains(&self.hash(case))
    }

    fn is_full(&self) -> bool {
        self.hashes.len() >= CASES_MAX
    }

    fn hash(&self, case: &Subject) -> u64 {
        self.hashes.hasher().hash_one(case)
    }
}
