//! The values beside the ledger: cached outputs and the contents of records, by tenant and hash.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `frame`, `packs` | the pack files that hold the values |
//! | `index`, `run`, `merge` | the index from a hash to its frames |
//! | `key_table` | the keys of a pack that has moved to the archive |
//! | `writer`, `erasure`, `recover` | all changes to the packs, and their state after a crash |
//!
//! A value may have several copies. A read takes the newest intact one, and an erasure destroys all.

mod erasure;
mod frame;
mod index;
mod key_table;
mod merge;
mod packs;
mod recover;
mod run;
mod writer;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use parking_lot::RwLock;

pub(super) use self::erasure::recover_erasure;
use self::frame::{ERASED_HASH, Position, Slot};
use self::index::ValueIndex;
pub(crate) use self::key_table::ObjectId;
pub(super) use self::key_table::Row;
use self::packs::Packs;
pub(crate) use self::packs::{ArchivedPack, LocalPack, SparsePack};
pub(super) use self::packs::{COPIED, Frame, FramePart, PackLengths};
pub(super) use self::writer::PackWriter;
use super::StoreError;
use super::value_cache::ValueCache;
use crate::env::Disk;

/// The length at which a pack is closed: small enough to copy, rewrite or fetch as a unit, and
/// large enough that a terabyte of values takes 4,096 files.
pub(crate) const PACK_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The number of erasures that are remembered at least. Twice as many take about 8 MB.
const ERASED_MIN: usize = 32_768;

/// A value's tenant and hash.
pub(super) type ValueId = (String, [u8; 32]);

/// A value with its SHA3-256, so that it is hashed only once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashedValue<'a> {
    hash: [u8; 32],
    value: &'a [u8],
    is_unique: bool,
}

impl<'a> HashedValue<'a> {
    /// Hashes a value.
    pub(crate) fn of(value: &'a [u8]) -> Self {
        Self {
            hash: sha3_256(value),
            value,
            is_unique: false,
        }
    }

    /// Returns the value's SHA3-256.
    pub(crate) fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// States whether the value is almost certainly new. Storing it then reads no index file, at the
    /// risk of a second copy.
    pub(crate) fn unique_if(self, is_unique: bool) -> Self {
        Self { is_unique, ..self }
    }
}

/// The stored values. Apply changes them, and all readers share them.
pub(super) struct Values<D: Disk> {
    pub(super) packs: Packs<D>,
    index: ValueIndex<D>,
    /// The latest erasures, in two generations. A fetch that began earlier may still deliver one of
    /// these values.
    erased: RwLock<[BTreeSet<ValueId>; 2]>,
    /// The number of generations that were dropped.
    erased_epoch: AtomicU64,
    /// The values that will be removed unless they turn out to be needed.
    marked: RwLock<BTreeSet<ValueId>>,
    /// The frames that were found damaged, so that their values can be stored again.
    damaged: RwLock<BTreeSet<(String, Position)>>,
    /// Held for writing while a value is overwritten, which a reader could take for damage.
    wiping: RwLock<()>,
    cache: ValueCache,
}

/// The newest intact copy of a value.
pub(super) enum StoredValue {
    Local(Vec<u8>),
    Archived(ArchivedPack, Row),
}

impl<D: Disk> Values<D> {
    /// Creates an empty store, which [`Values::recover`] fills.
    pub(super) fn new(disk: &D, pending_max: u64) -> Self {
        Self {
            packs: Packs::new(disk.clone()),
            index: ValueIndex::new(disk.clone(), pending_max),
            erased: RwLock::default(),
            erased_epoch: AtomicU64::new(0),
            marked: RwLock::default(),
            damaged: RwLock::default(),
            wiping: RwLock::default(),
            cache: ValueCache::default(),
        }
    }

    pub(super) fn set_pending_max(&self, count: u64) {
        self.index.pending_max.store(count, Ordering::Relaxed);
    }

    /// Moves the index to disk, as far as a marker with these lengths allows.
    pub(super) fn maintain_index(&self, durable: &PackLengths) -> Result<(), StoreError> {
        self.index.maintain(&self.packs, durable)
    }

    fn slots(&self, tenant: &str, hash: &[u8; 32]) -> Result<Vec<Slot>, StoreError> {
        self.index.find(&self.packs, tenant, frame::key(hash))
    }

    /// Returns whether a value is stored, without reading it.
    pub(super) fn has(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        matches!(self.find(tenant, hash, FramePart::Header), Ok(Some(_)))
    }

    /// Returns whether a local frame after `after` has an intact copy of a value. One in the same
    /// pack counts, because compaction copies it in its turn.
    pub(super) fn has_later_copy(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        after: Slot,
    ) -> Result<bool, StoreError> {
        for slot in self.slots(tenant, hash)? {
            if slot.position() > after.position()
                && !self.is_damaged(tenant, slot)
                && let Frame::Local(_) = self.frame(tenant, hash, slot, FramePart::Whole)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a value needs a new frame. An archived one does, because it is in use again.
    fn needs_frame(&self, tenant: &str, value: &HashedValue<'_>) -> Result<bool, StoreError> {
        if self.is_erased(tenant, &value.hash) {
            return Ok(false);
        }

        let slots = if value.is_unique {
            self.index.find_pending(tenant, frame::key(&value.hash))
        } else {
            self.slots(tenant, &value.hash)?
        };
        let stored = self.newest_intact_copy(tenant, &value.hash, slots, FramePart::Header);
        Ok(!matches!(stored, Ok(Some(StoredValue::Local(_)))))
    }

    /// Reads a value and verifies its hash, or finds it in the archive; `None` if it is not stored.
    pub(super) fn read(
        &self,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<StoredValue>, StoreError> {
        self.find(tenant, hash, FramePart::Whole)
    }

    /// Reads an intact local copy of a value, after [`Values::open_read_only`].
    pub(super) fn read_without_repair(
        &self,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let key = frame::key(hash);
        for slot in self.index.find_without_repair(&self.packs, tenant, key)? {
            if let Frame::Local(value) = self.frame(tenant, hash, slot, FramePart::Whole)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    fn find(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        part: FramePart,
    ) -> Result<Option<StoredValue>, StoreError> {
        loop {
            // Compaction may move the value after its slots were listed.
            let deletions = self.packs.deletions();
            let stored = self.newest_intact_copy(tenant, hash, self.slots(tenant, hash)?, part)?;
            if stored.is_some() || self.packs.deletions() == deletions {
                return Ok(stored);
            }
        }
    }

    /// Returns the first intact copy among `slots`.
    fn newest_intact_copy(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        slots: Vec<Slot>,
        part: FramePart,
    ) -> Result<Option<StoredValue>, StoreError> {
        let mut damage = None;
        for slot in slots {
            if self.is_damaged(tenant, slot) {
                continue;
            }
            match self.frame(tenant, hash, slot, part)? {
                Frame::Local(value) => return Ok(Some(StoredValue::Local(value))),
                Frame::Archived(pack, row) => return Ok(Some(StoredValue::Archived(pack, row))),
                Frame::Damaged(file) => damage = Some((slot, file)),
                Frame::Other => {}
            }
        }

        // Only a read of the value itself reports damage. Otherwise the value counts as missing.
        let (Some((slot, file)), FramePart::Whole) = (damage, part) else {
            return Ok(None);
        };
        self.set_damaged(tenant, slot);
        Err(StoreError::ValueDamaged {
            tenant: tenant.to_owned(),
            hash: *hash,
            file,
            offset: slot.offset.into(),
        })
    }

    /// Reads a frame. One that looks damaged is read again while nothing is being overwritten.
    pub(super) fn frame(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        slot: Slot,
        part: FramePart,
    ) -> std::io::Result<Frame> {
        match self.packs.read(tenant, hash, slot, part)? {
            Frame::Damaged(_) => {
                let _unchanged = self.wiping.read();
                self.packs.read(tenant, hash, slot, part)
            }
            frame => Ok(frame),
        }
    }

    /// Lists a local pack's frames with their hashes, except the erased ones.
    pub(super) fn frames(
        &self,
        tenant: &str,
        pack: u32,
    ) -> Result<Vec<(Slot, [u8; 32])>, StoreError> {
        // A concurrent erasure can look like damage, so retry while none is in progress.
        self.packs.frames(tenant, pack).or_else(|_| {
            let _unchanged = self.wiping.read();
            self.packs.frames(tenant, pack)
        })
    }

    /// Runs `wipe`, which overwrites values, and drops them from the cache.
    fn with_wipe_lock(
        &self,
        ids: &[ValueId],
        wipe: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _changing = self.wiping.write();
        let wiped = wipe();
        for (tenant, hash) in ids {
            self.cache.forget(tenant, hash);
        }
        wiped
    }

    fn is_damaged(&self, tenant: &str, slot: Slot) -> bool {
        let damaged = self.damaged.read();
        !damaged.is_empty() && damaged.contains(&(tenant.to_owned(), slot.position()))
    }

    /// Makes reads skip a frame, so that its value counts as missing.
    pub(super) fn set_damaged(&self, tenant: &str, slot: Slot) {
        self.damaged
            .write()
            .insert((tenant.to_owned(), slot.position()));
    }

    /// Returns a recently served value from memory, or else calls `read`.
    pub(super) fn serve(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        read: impl FnOnce() -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<Option<Bytes>, StoreError> {
        if let Some(value) = self.cache.get(tenant, hash) {
            return Ok(Some(value));
        }

        let value = read()?.map(Bytes::from);
        if let Some(value) = &value {
            let is_erased = || self.is_erased(tenant, hash);
            self.cache.insert(tenant, hash, value, is_erased);
        }
        Ok(value)
    }

    /// Prevents a value from being stored again by a fetch that is in progress.
    pub(super) fn set_erased(&self, tenant: &str, hash: &[u8; 32]) {
        let [young, old] = &mut *self.erased.write();
        if young.len() >= ERASED_MIN {
            *old = std::mem::take(young);
            self.erased_epoch.fetch_add(1, Ordering::AcqRel);
        }
        young.insert((tenant.to_owned(), *hash));
    }

    pub(super) fn is_erased(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        let [young, old] = &*self.erased.read();
        let name = || (tenant.to_owned(), *hash);
        !young.is_empty() && (young.contains(&name()) || old.contains(&name()))
    }

    /// Returns a number that changes whenever earlier erasures are forgotten.
    pub(super) fn erased_epoch(&self) -> u64 {
        self.erased_epoch.load(Ordering::Acquire)
    }

    /// Returns up to `count` of the marked values.
    pub(super) fn marked(&self, count: usize) -> Vec<ValueId> {
        self.marked.read().iter().take(count).cloned().collect()
    }

    /// Marks the wanted values of the readable local packs for removal.
    pub(super) fn mark_all(&self, is_wanted: &dyn Fn(&ValueId) -> bool) {
        let mut marked = BTreeSet::new();
        for (tenant, lengths) in self.packs.lengths() {
            let span = Position::default()..packs::end_position(&lengths);
            drop(self.packs.scan(&tenant, &span, &mut |_, hash| {
                let id = (tenant.clone(), hash);
                if hash != ERASED_HASH && is_wanted(&id) {
                    marked.insert(id);
                }
                Ok(())
            }));
        }
        *self.marked.write() = marked;
    }

    /// Marks one value; `false` if it is not stored.
    pub(super) fn mark(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        self.has(tenant, hash) && self.marked.write().insert((tenant.to_owned(), *hash))
    }

    /// Clears a value's mark, and returns whether it had one.
    pub(super) fn unmark(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        let mut marked = self.marked.write();
        !marked.is_empty() && marked.remove(&(tenant.to_owned(), *hash))
    }
}
