//! The list of packs, and reads of their frames. A pack is either a local file or archived.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use candor_ledger::digest::sha3_256;
use parking_lot::RwLock;
use zeroize::Zeroizing;

use super::super::lengths::to_usize;
use super::super::open_files::OpenFiles;
use super::super::{StoreError, names};
use super::frame::{self, HEADER_BYTES, Position, Slot, Visit};
use super::key_table::{self, ObjectId, Row, RowSearch};
use crate::env::{Disk, DiskFile, OpenMode};

/// The number of packs and key tables held open for readers.
const OPEN_FILES_MAX: usize = 64;

/// The unused bytes below which an open pack is not closed for compaction.
const UNUSED_BYTES_MIN: u64 = 64 << 10;

/// Stands for the unused bytes of a pack whose values all have a copy in a later one.
pub(in crate::data::store) const COPIED: u64 = u64::MAX;

/// The length of each pack of each tenant, as stored in the marker.
pub(in crate::data::store) type PackLengths = BTreeMap<String, BTreeMap<u32, u64>>;

/// Returns the position after a tenant's last frame.
pub(super) fn end_position(lengths: &BTreeMap<u32, u64>) -> Position {
    match lengths.last_key_value() {
        Some((&pack, &len)) => Position::new(pack, len),
        None => Position::default(),
    }
}

pub(in crate::data::store) struct Packs<D: Disk> {
    disk: D,
    files: OpenFiles<String, D::File>,
    pub(super) tenants: RwLock<BTreeMap<String, TenantPacks>>,
    /// Set while the node fetches the values of a snapshot, most of which are old.
    pub(in crate::data::store) is_catching_up: AtomicBool,
    /// The number of packs that compaction has deleted since startup.
    deletions: AtomicU64,
}

#[derive(Default)]
pub(super) struct TenantPacks {
    pub(super) lengths: BTreeMap<u32, u64>,
    /// An upper bound of the erased bytes in each local pack, or [`COPIED`].
    pub(super) unused: BTreeMap<u32, u64>,
    /// Whether the newest pack has a damaged header or tail, so that no frame may be appended to it.
    pub(super) is_torn: bool,
    pub(super) archived: BTreeMap<u32, ObjectId>,
    /// The packs that were filled while the node was catching up.
    fetched: BTreeSet<u32>,
    /// The packs that stay on the node, because they are damaged.
    pinned: BTreeSet<u32>,
}

impl TenantPacks {
    fn is_local(&self, pack: u32) -> bool {
        self.lengths.contains_key(&pack) && !self.archived.contains_key(&pack)
    }

    fn is_copied(&self, pack: u32) -> bool {
        self.unused.get(&pack) == Some(&COPIED)
    }

    /// Describes a pack of which at least a third is unused.
    fn sparse(&self, tenant: &str, number: u32) -> Option<SparsePack> {
        let len = *self.lengths.get(&number)?;
        let unused = *self.unused.get(&number)?;
        let is_open = number == end_position(&self.lengths).pack;
        let least = if is_open { UNUSED_BYTES_MIN } else { 1 };

        let is_sparse = unused >= len.div_ceil(3).max(least);
        let can_move = !self.is_copied(number) && !self.pinned.contains(&number);
        (is_sparse && can_move).then(|| SparsePack {
            tenant: tenant.to_owned(),
            number,
            is_open,
            len,
            unused,
        })
    }
}

/// A local pack that is worth compacting.
#[derive(Clone, Debug)]
pub(crate) struct SparsePack {
    pub(in crate::data::store) tenant: String,
    pub(in crate::data::store) number: u32,
    /// Whether new values are appended to it.
    pub(in crate::data::store) is_open: bool,
    pub(in crate::data::store) len: u64,
    pub(in crate::data::store) unused: u64,
}

impl SparsePack {
    /// Returns whether both describe one pack, and nothing in it was erased between them.
    pub(crate) fn has_same_erasures(&self, other: &Self) -> bool {
        self.number == other.number && self.unused == other.unused && self.tenant == other.tenant
    }
}

/// A pack that can still move to the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalPack {
    pub(crate) tenant: String,
    pub(crate) number: u32,
    /// Whether new values are appended to it.
    pub(crate) is_open: bool,
    /// Whether it was filled while the node was catching up.
    pub(crate) is_fetched: bool,
}

/// A pack that has moved to the archive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ArchivedPack {
    pub(in crate::data::store) tenant: String,
    pub(in crate::data::store) number: u32,
    pub(crate) id: ObjectId,
}

/// How much of a local frame to read.
#[derive(Clone, Copy)]
pub(in crate::data::store) enum FramePart {
    Header,
    Whole,
}

/// What a slot holds for a hash.
pub(in crate::data::store) enum Frame {
    /// Nothing: the value was erased, or another value has the same key.
    Other,
    /// The verified value, which is empty if only the header was read.
    Local(Vec<u8>),
    Archived(ArchivedPack, Row),
    /// Bytes that may have been the value, in this file.
    Damaged(String),
}

impl<D: Disk> Packs<D> {
    pub(super) fn new(disk: D) -> Self {
        Self {
            disk,
            files: OpenFiles::new(OPEN_FILES_MAX),
            tenants: RwLock::default(),
            is_catching_up: AtomicBool::new(false),
            deletions: AtomicU64::new(0),
        }
    }

    /// Returns the pack lengths to store in a marker.
    pub(in crate::data::store) fn lengths(&self) -> PackLengths {
        let tenants = self.tenants.read();
        let lengths =
            |(name, tenant): (&String, &TenantPacks)| (name.clone(), tenant.lengths.clone());
        tenants.iter().map(lengths).collect()
    }

    /// Returns the counts of unused bytes to store in a marker.
    pub(in crate::data::store) fn unused(&self) -> PackLengths {
        let tenants = self.tenants.read();
        let unused =
            |(name, tenant): (&String, &TenantPacks)| (name.clone(), tenant.unused.clone());
        tenants.iter().map(unused).collect()
    }

    /// Counts a frame of a local pack as unused.
    pub(super) fn add_unused(&self, tenant: &str, slot: Slot) {
        self.change(tenant, |tenant| {
            if tenant.is_local(slot.pack) {
                let unused = tenant.unused.entry(slot.pack).or_default();
                *unused = unused.saturating_add(slot.frame_bytes());
            }
        });
    }

    /// Corrects a pack's count by the bytes that are in use, and returns whether it is sparse.
    pub(in crate::data::store) fn recount(&self, name: &str, pack: u32, used: u64) -> bool {
        self.change(name, |tenant| {
            if let Some(len) = tenant.lengths.get(&pack)
                && tenant.is_local(pack)
            {
                tenant.unused.insert(pack, len.saturating_sub(used));
            }
            tenant.sparse(name, pack).is_some()
        })
    }

    pub(in crate::data::store) fn sparse(&self) -> Vec<SparsePack> {
        let mut packs = Vec::new();
        for (name, tenant) in &*self.tenants.read() {
            let numbers = tenant.unused.keys();
            packs.extend(numbers.filter_map(|number| tenant.sparse(name, *number)));
        }
        packs
    }

    /// Records that each value of a closed pack has a copy in a later one.
    pub(in crate::data::store) fn set_copied(&self, tenant: &str, pack: u32) {
        self.change(tenant, |tenant| {
            if tenant.is_local(pack) {
                tenant.unused.insert(pack, COPIED);
            }
        });
    }

    /// Returns the tenants and numbers of such packs.
    pub(in crate::data::store) fn copied(&self) -> Vec<(String, u32)> {
        let mut packs = Vec::new();
        for (name, tenant) in &*self.tenants.read() {
            let numbers = tenant.unused.keys().filter(|pack| tenant.is_copied(**pack));
            packs.extend(numbers.map(|number| (name.clone(), *number)));
        }
        packs
    }

    /// Takes a pack off the list. The slots that point into it find nothing from now on.
    pub(super) fn forget(&self, tenant: &str, pack: u32) {
        self.change(tenant, |tenant| {
            tenant.lengths.remove(&pack);
            tenant.unused.remove(&pack);
            tenant.fetched.remove(&pack);
            self.deletions.fetch_add(1, Ordering::AcqRel);
        });
        self.files.close(&names::pack(tenant, pack));
    }

    /// Returns a number that changes whenever a pack is taken off the list.
    pub(super) fn deletions(&self) -> u64 {
        self.deletions.load(Ordering::Acquire)
    }

    /// Returns whether a pack is neither archived nor deleted.
    pub(super) fn is_local(&self, tenant: &str, pack: u32) -> bool {
        let tenants = self.tenants.read();
        tenants
            .get(tenant)
            .is_some_and(|packs| packs.is_local(pack))
    }

    /// Returns the packs that are not empty and can move to the archive.
    pub(in crate::data::store) fn local(&self) -> Vec<LocalPack> {
        let mut packs = Vec::new();
        for (name, tenant) in &*self.tenants.read() {
            for (number, len) in &tenant.lengths {
                if *len == 0
                    || tenant.archived.contains_key(number)
                    || tenant.pinned.contains(number)
                    || tenant.is_copied(*number)
                {
                    continue;
                }

                packs.push(LocalPack {
                    tenant: name.clone(),
                    number: *number,
                    is_open: *number == end_position(&tenant.lengths).pack,
                    is_fetched: tenant.fetched.contains(number),
                });
            }
        }
        packs
    }

    /// Returns the archived packs that have an object.
    pub(in crate::data::store) fn archived(&self) -> Vec<ArchivedPack> {
        let mut packs = Vec::new();
        for (name, tenant) in &*self.tenants.read() {
            let stored = tenant
                .archived
                .iter()
                .filter(|(_, id)| **id != ObjectId::NONE);
            packs.extend(stored.map(|(number, id)| ArchivedPack {
                tenant: name.clone(),
                number: *number,
                id: *id,
            }));
        }
        packs
    }

    /// Returns the bytes of the local packs and their index, and of the key tables.
    pub(in crate::data::store) fn local_bytes(&self) -> u64 {
        let tenants: Vec<String> = self.tenants.read().keys().cloned().collect();
        let dirs = tenants
            .iter()
            .flat_map(|name| [names::tenant_dir(name), names::keys_dir(name)]);
        // A listing fails if a file is deleted meanwhile.
        let list = |dir: String| self.disk.list(&dir).or_else(|_| self.disk.list(&dir));
        dirs.flat_map(list).flatten().map(|file| file.len).sum()
    }

    /// Returns the object of an archived pack; `None` if the pack is local.
    pub(super) fn object(&self, tenant: &str, pack: u32) -> Option<ObjectId> {
        let tenants = self.tenants.read();
        tenants.get(tenant)?.archived.get(&pack).copied()
    }

    /// Runs `change` on a tenant's packs under the write lock, adding the tenant if it is new.
    pub(super) fn change<T>(&self, tenant: &str, change: impl FnOnce(&mut TenantPacks) -> T) -> T {
        let mut tenants = self.tenants.write();
        change(tenants.entry(tenant.to_owned()).or_default())
    }

    /// Keeps a damaged pack on the node until the next start.
    pub(in crate::data::store) fn pin(&self, tenant: &str, pack: u32) {
        self.change(tenant, |tenant| tenant.pinned.insert(pack));
    }

    /// Returns the position of a tenant's next frame, before any padding.
    pub(super) fn next_position(&self, tenant: &str, pack_bytes_max: u64) -> Position {
        let tenants = self.tenants.read();
        let Some(tenant) = tenants.get(tenant) else {
            return Position::default();
        };

        let end = end_position(&tenant.lengths);
        if tenant.is_torn || end.offset >= pack_bytes_max || tenant.archived.contains_key(&end.pack)
        {
            return Position::new(end.pack + 1, 0);
        }
        end
    }

    /// Records that a tenant's frames now end at a position.
    pub(super) fn set_end(&self, tenant: &str, end: Position) {
        self.change(tenant, |tenant| {
            let is_new = tenant.lengths.insert(end.pack, end.offset).is_none();
            if is_new
                && self.is_catching_up.load(Ordering::Relaxed)
                && let Some(closed_pack) = end.pack.checked_sub(1)
            {
                tenant.fetched.insert(closed_pack);
            }
            tenant.is_torn = false;
        });
    }

    /// Switches readers from a pack's file to its key table.
    pub(super) fn switch_to_archive(&self, tenant: &str, pack: u32, id: ObjectId) {
        self.change(tenant, |tenant| {
            tenant.archived.insert(pack, id);
            tenant.unused.remove(&pack);
            tenant.fetched.remove(&pack);
        });
        self.files.close(&names::pack(tenant, pack));
    }

    /// Opens a pack or key table; `None` if it does not exist.
    fn open(&self, path: &str) -> io::Result<Option<Arc<D::File>>> {
        let open = || self.disk.open(path, OpenMode::Read);
        match self.files.file(path.to_owned(), open) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => file.map(Some),
        }
    }

    /// Reads what a slot holds for a hash.
    pub(in crate::data::store) fn read(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        slot: Slot,
        part: FramePart,
    ) -> io::Result<Frame> {
        if self.is_local(tenant, slot.pack) {
            match self.read_local(tenant, hash, slot, part)? {
                // The pack was archived or compacted, and deleted during the read.
                Frame::Damaged(_) if !self.is_local(tenant, slot.pack) => {}
                frame => return Ok(frame),
            }
        }

        let Some(id) = self.object(tenant, slot.pack) else {
            return Ok(Frame::Other);
        };

        let number = slot.pack;
        let path = id.table(tenant, slot.pack);
        let Some(table) = self.open(&path)? else {
            return Ok(Frame::Damaged(path));
        };

        Ok(match key_table::search(&*table, slot.offset)? {
            RowSearch::Found(_, row) if row.matches_hash(hash) => {
                let tenant = tenant.to_owned();
                Frame::Archived(ArchivedPack { tenant, number, id }, row)
            }
            RowSearch::Absent { damaged } if !damaged.is_empty() => Frame::Damaged(path),
            _ => Frame::Other,
        })
    }

    fn read_local(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        slot: Slot,
        part: FramePart,
    ) -> io::Result<Frame> {
        let path = names::pack(tenant, slot.pack);
        let Some(file) = self.open(&path)? else {
            return Ok(Frame::Damaged(path));
        };

        let len = match part {
            FramePart::Header => 0,
            FramePart::Whole => to_usize(slot.len.into()),
        };
        let mut bytes = vec![0; HEADER_BYTES + len];
        let is_complete = file.read_at(&mut bytes, slot.offset.into())? == bytes.len();
        let header = frame::parse_header(&bytes);
        bytes.drain(..HEADER_BYTES);

        let is_intact = || matches!(part, FramePart::Header) || sha3_256(&bytes) == *hash;
        Ok(match header {
            Some((found, _)) if found != *hash => Frame::Other,
            Some(_) if is_complete && is_intact() => Frame::Local(bytes),
            _ => Frame::Damaged(path),
        })
    }

    /// Reads the intact rows of a key table, except the erased ones.
    pub(in crate::data::store) fn rows(&self, table: &str) -> io::Result<Vec<Row>> {
        let bytes = Zeroizing::new(self.disk.read(table)?.unwrap_or_default());
        let rows = bytes.as_chunks().0.iter().filter_map(Row::decode);
        Ok(rows.filter(|row| !row.is_erased()).collect())
    }

    /// Visits the frames in a span, in order and except the erased ones. An archived frame has no
    /// complete hash, and is visited with zeros.
    ///
    /// A pack is read up to its first damaged header, and the damage is returned.
    pub(super) fn scan(
        &self,
        tenant: &str,
        span: &Range<Position>,
        visit: &mut Visit<'_>,
    ) -> Result<Vec<StoreError>, StoreError> {
        let lengths = self.change(tenant, |tenant| tenant.lengths.clone());
        let mut damages = Vec::new();
        for (&pack, &len) in lengths.range(span.start.pack..=span.end.pack) {
            let start = span.start.max(Position::new(pack, 0));
            let end = span.end.min(Position::new(pack, len));
            let range = start.offset..end.offset;
            if range.is_empty() {
                continue;
            }

            // Opened first, so that archiving cannot delete it after the check below.
            let path = names::pack(tenant, pack);
            let file = self.open(&path)?;
            if let Some(id) = self.object(tenant, pack) {
                for row in self.rows(&id.table(tenant, pack))? {
                    let slot = row.slot(pack);
                    if span.contains(&slot.position()) {
                        visit(slot, frame::ERASED_HASH)?;
                    }
                }
                continue;
            }

            let damage = match file {
                Some(file) => frame::scan(&*file, pack, range, visit)?,
                None if self.is_local(tenant, pack) => Some(0),
                None => None,
            };
            if let Some(offset) = damage {
                let expected = format!("frames up to byte `{len}`");
                damages.push(StoreError::damaged(path, offset, expected, "none there"));
                self.change(tenant, |tenant| {
                    if end_position(&tenant.lengths).pack == pack {
                        tenant.is_torn = true;
                    }
                });
            }
        }
        Ok(damages)
    }

    /// Lists a local pack's frames with their hashes, except the erased ones.
    pub(super) fn frames(
        &self,
        tenant: &str,
        pack: u32,
    ) -> Result<Vec<(Slot, [u8; 32])>, StoreError> {
        let mut frames = Vec::new();
        let span = Position::new(pack, 0)..Position::new(pack + 1, 0);
        let mut damages = self.scan(tenant, &span, &mut |slot, hash| {
            frames.push((slot, hash));
            Ok(())
        })?;

        match damages.pop() {
            Some(damage) => Err(damage),
            None => Ok(frames),
        }
    }
}
