//! The watcher's store, for other audits whose memory must not grow with the ledger.

use std::path::Path;

use candor_ledger::entry::Entry;
use candor_ledger::expiry::{Declared, Stub};
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{EvolveError, ViewError};

use super::expiries::Expiries;
use super::store::Store;
use crate::expiry::DeclaredEntries;

/// The first byte of the caller's keys. Those of the rules start with smaller ones.
const MARK: u8 = 0xe8;

/// The state of the rules in a directory, with a byte for each key that the caller marks.
pub struct DiskRules {
    store: Store,
    expiries: Expiries,
    size: TreeSize,
}

impl DiskRules {
    /// Starts before the first entry, in a new directory.
    pub fn open(path: &Path) -> Result<Self, ViewError> {
        Ok(Self {
            store: Store::open(path)?,
            expiries: Expiries::default(),
            size: TreeSize(0),
        })
    }

    /// Checks the next entry against the rules and applies it.
    pub fn apply(&mut self, entry: &Entry, line: &[u8]) -> Result<(), EvolveError> {
        self.expiries.apply(&mut self.store, entry, line)?;
        self.size.0 += 1;
        Ok(self.commit_if_full()?)
    }

    /// Like [`DiskRules::apply`], for a stub.
    pub fn apply_stub(&mut self, stub: &Stub) -> Result<(), EvolveError> {
        self.expiries.apply_stub(&mut self.store, stub)?;
        self.size.0 += 1;
        Ok(self.commit_if_full()?)
    }

    /// Returns the declaration that was just applied, if its entries were no stubs. Supply them before
    /// the next entry, or its removal cannot be applied.
    pub fn wanted_expiry(&self) -> Option<&Declared> {
        self.expiries.wanted(self.size)
    }

    /// Checks the wanted declaration against its lines, which the caller has verified. Returns
    /// `false` if that could not be done.
    pub fn supply_expiry(
        &mut self,
        lines: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<bool, EvolveError> {
        let Some(declared) = self.wanted_expiry() else {
            return Ok(false);
        };

        let seq = declared.seq;
        let mut entries = DeclaredEntries::new(&declared.tenant);
        for line in lines {
            entries.push(line.as_ref());
        }
        self.expiries
            .supply(&mut self.store, seq, entries.expiring, &entries.counted)
    }

    /// Returns the byte of a key.
    pub fn mark(&self, key: &[u8]) -> Result<Option<u8>, ViewError> {
        let value = self.store.get(&[&[MARK], key].concat())?;
        Ok(value.and_then(|value| value.first().copied()))
    }

    /// Sets the byte of a key.
    pub fn set_mark(&mut self, key: &[u8], mark: u8) -> Result<(), ViewError> {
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
