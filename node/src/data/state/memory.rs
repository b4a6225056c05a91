//! An in-memory store for simulated disks. Every start rebuilds the state from the ledger.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;

use super::Claim;
use super::store::{Change, Engine, RawPairs, SharedBytes, StateStore, StateStoreError};

/// Creates empty in-memory stores.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryEngine;

#[derive(Default)]
struct MemoryStore(RwLock<Contents>);

#[derive(Default)]
struct Contents {
    records: BTreeMap<SharedBytes, SharedBytes>,
    claim: Option<Claim>,
}

impl Engine for MemoryEngine {
    fn open(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        Ok(Arc::new(MemoryStore::default()))
    }

    fn wipe(&self) -> Result<(), StateStoreError> {
        Ok(())
    }

    fn begin_copy(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        self.open()
    }
}

impl StateStore for MemoryStore {
    fn claim(&self) -> Result<Option<Claim>, StateStoreError> {
        let contents = self.0.read();
        Ok(contents.claim)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError> {
        let contents = self.0.read();
        Ok(contents.records.get(key).map(|record| record.to_vec()))
    }

    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError> {
        let contents = self.0.read();
        let range = contents.records.range::<[u8], _>((from, Bound::Unbounded));
        let pairs = range.map(|(key, record)| (key.to_vec(), record.to_vec()));
        Ok(pairs.take(limit).collect())
    }

    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError> {
        let mut contents = self.0.write();
        for (key, record) in changes {
            match record {
                Some(record) => drop(contents.records.insert(Arc::clone(key), Arc::clone(record))),
                None => drop(contents.records.remove(key)),
            }
        }
        contents.claim = Some(*claim);
        Ok(())
    }
}
