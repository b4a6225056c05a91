//! The part of a full audit that grows with the ledger: the state of the tenants' rules, and the
//! values that the entries refer to. For a large ledger both are on disk.

use std::collections::BTreeMap;
use std::path::Path;

use candor_ledger::entry::Entry;
use candor_ledger::internal::expiry::Stub;
use candor_ledger::rules::EvolveError;

use super::encoding::ValueName;
#[cfg(feature = "watch")]
use super::scratch::{Scratch, remove_abandoned};
#[cfg(feature = "watch")]
use crate::watch::disk_rules::DiskRules;

/// Memory is faster, and this many entries take less of it than the store's caches.
#[cfg(feature = "watch")]
const ENTRIES_IN_MEMORY_MAX: u64 = 100_000;

const AWAITED: u8 = 0;
/// Found, erased or known to be absent.
const SETTLED: u8 = 1;

pub struct AuditState {
    store: Store,
    /// The number of values that an entry refers to, and that are not settled.
    awaited: u64,
}

enum Store {
    /// The replay holds the state of the rules.
    Memory(BTreeMap<Vec<u8>, u8>),
    #[cfg(feature = "watch")]
    Disk {
        rules: Box<DiskRules>,
        _directory: Scratch,
    },
}

impl AuditState {
    pub fn in_memory() -> Self {
        Self {
            store: Store::Memory(BTreeMap::new()),
            awaited: 0,
        }
    }

    /// Prepares for a ledger of this size. A `scratch` directory is used whatever the size.
    #[cfg(feature = "watch")]
    pub fn new(entries: u64, scratch: Option<&Path>) -> anyhow::Result<Self> {
        let directory = match scratch {
            Some(parent) => {
                // What cannot be removed only takes space.
                drop(remove_abandoned(parent));
                Scratch::create(parent)?
            }
            None if entries <= ENTRIES_IN_MEMORY_MAX => return Ok(Self::in_memory()),
            None => match Scratch::create(&std::env::temp_dir()) {
                Ok(directory) => directory,
                // Earlier releases needed no temporary directory.
                Err(_) => return Ok(Self::in_memory()),
            },
        };

        let store = Store::Disk {
            rules: Box::new(DiskRules::open(&directory.path().join("state"))?),
            _directory: directory,
        };
        Ok(Self { store, awaited: 0 })
    }

    #[cfg(not(feature = "watch"))]
    pub fn new(_: u64, _: Option<&Path>) -> anyhow::Result<Self> {
        Ok(Self::in_memory())
    }

    /// Returns whether [`AuditState::check_rules`] takes over the tenants' rules from the replay.
    pub fn checks_rules(&self) -> bool {
        !matches!(self.store, Store::Memory(_))
    }

    #[cfg_attr(
        not(feature = "watch"),
        expect(unused, reason = "only a store on disk checks")
    )]
    pub fn check_rules(&mut self, entry: &Entry, line: &[u8]) -> Result<(), EvolveError> {
        match &mut self.store {
            Store::Memory(_) => Ok(()),
            #[cfg(feature = "watch")]
            Store::Disk { rules, .. } => rules.apply(entry, line),
        }
    }

    #[cfg_attr(
        not(feature = "watch"),
        expect(unused, reason = "only a store on disk checks")
    )]
    pub fn check_stub(&mut self, stub: &Stub) -> Result<(), EvolveError> {
        match &mut self.store {
            Store::Memory(_) => Ok(()),
            #[cfg(feature = "watch")]
            Store::Disk { rules, .. } => rules.apply_stub(stub),
        }
    }

    /// Notes that an entry refers to a value.
    pub fn require(&mut self, name: &ValueName) -> anyhow::Result<()> {
        if self.mark(name)?.is_none() {
            self.set_mark(name, AWAITED)?;
            self.awaited += 1;
        }
        Ok(())
    }

    /// Notes that a value was found, or is known to be absent. Returns whether it was still awaited,
    /// or `None` if no entry refers to it.
    pub fn settle(&mut self, name: &ValueName) -> anyhow::Result<Option<bool>> {
        let was_awaited = self.mark(name)?.map(|mark| mark == AWAITED);
        if was_awaited == Some(true) {
            self.set_mark(name, SETTLED)?;
            self.awaited -= 1;
        }
        Ok(was_awaited)
    }

    /// Neither requires a value nor passes it on, whichever entries refer to it.
    pub fn erase(&mut self, name: &ValueName) -> anyhow::Result<()> {
        if self.settle(name)?.is_none() {
            self.set_mark(name, SETTLED)?;
        }
        Ok(())
    }

    /// Counts the values that were neither found nor erased.
    pub fn awaited(&self) -> u64 {
        self.awaited
    }

    #[cfg_attr(
        not(feature = "watch"),
        expect(clippy::unnecessary_wraps, reason = "only a disk fails")
    )]
    fn mark(&self, name: &ValueName) -> anyhow::Result<Option<u8>> {
        match &self.store {
            Store::Memory(marks) => Ok(marks.get(&key(name)).copied()),
            #[cfg(feature = "watch")]
            Store::Disk { rules, .. } => Ok(rules.mark(&key(name))?),
        }
    }

    #[cfg_attr(
        not(feature = "watch"),
        expect(clippy::unnecessary_wraps, reason = "only a disk fails")
    )]
    fn set_mark(&mut self, name: &ValueName, mark: u8) -> anyhow::Result<()> {
        match &mut self.store {
            Store::Memory(marks) => {
                marks.insert(key(name), mark);
            }
            #[cfg(feature = "watch")]
            Store::Disk { rules, .. } => rules.set_mark(&key(name), mark)?,
        }
        Ok(())
    }
}

fn key((tenant, digest): &ValueName) -> Vec<u8> {
    [digest.as_slice(), tenant.as_bytes()].concat()
}
