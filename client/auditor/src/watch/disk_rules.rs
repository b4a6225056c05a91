//! The watcher's store, for other audits whose memory must not grow with the ledger.

use std::path::Path;

use candor_ledger::entry::Entry;
use candor_ledger::internal::expiry::Stub;
use candor_ledger::rules::{EvolveError, ViewError};

use super::expiries::Expiries;
use super::store::Store;

/// The first byte of the caller's keys. Those of the rules start with smaller ones.
const MARK: u8 = 0xe8;

/// The state of the rules in a directory, with a byte for each key that the caller marks.
pub(crate) struct DiskRules {
    store: Store,
    expiries: Expiries,
}

impl DiskRules {
    /// Starts before the first entry, in a new directory.
    pub(crate) fn open(path: &Path) -> Result<Self, ViewError> {
        Ok(Self {
            store: Store::open(path)?,
            expiries: Expiries::default(),
        })
    }

    /// Checks the next entry against the rules and applies it. Expired entries must come as stubs.
    pub(crate) fn apply(&mut self, entry: &Entry, line: &[u8]) -> Result<(), EvolveError> {
        self.expiries.apply(&mut self.store, entry, line)?;
        Ok(self.commit_if_full()?)
    }

    /// Like [`DiskRules::apply`], for a stub.
    pub(crate) fn apply_stub(&mut self, stub: &Stub) -> Result<(), EvolveError> {
        self.expiries.apply_stub(&mut self.store, stub)?;
        Ok(self.commit_if_full()?)
    }

    /// Returns the byte of a key.
    pub(crate) fn mark(&self, key: &[u8]) -> Result<Option<u8>, ViewError> {
        let value = self.store.get(&[&[MARK], key].concat())?;
        Ok(value.and_then(|value| value.first().copied()))
    }

    /// Sets the byte of a key.
    pub(crate) fn set_mark(&mut self, key: &[u8], mark: u8) -> Result<(), ViewError> {
        self.store.put(&[&[MARK], key].concat(), Some(vec![mark]));
        self.commit_if_full()
    }

    fn commit_if_full(&mut self) -> Result<(), ViewError> {
        if self.store.is_full() {
            self.store.commit()?;
        }
        Ok(())
    }
}
