//! Every change to the packs: appending, erasing, and deleting a pack or replacing it with its key
//! table.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use zeroize::Zeroizing;

use super::super::dirty::DirtyTracker;
use super::super::lengths::{byte_len, to_usize};
use super::super::{StoreError, names};
use super::erasure::{PackErasure, erase_durably};
use super::frame::{self, ALIGN, Position, Slot};
use super::key_table::{self, ObjectId, ROW_BYTES, Row, RowSearch};
use super::packs::{Frame, FramePart, end_position};
use super::{HashedValue, ValueId, Values};
use crate::env::{Disk, DiskFile, MODE_SECRET, OpenMode};

/// The number of packs held open for appending. Each further tenant costs an open and a close.
const OPEN_PACKS_MAX: usize = 64;

pub(in crate::data::store) struct PackWriter<D: Disk> {
    disk: D,
    pack_bytes_max: u64,
    is_compact: bool,
    /// The tenants whose last sector no marker covers, so that their next frame needs no padding.
    unpadded: BTreeSet<String>,
    /// Set after an erasure or a deletion failed, which only the next start can complete.
    has_stopped: bool,
    open: BTreeMap<String, (Arc<str>, Arc<D::File>)>,
    moving: Option<MovingPack>,
}

/// The pack that is being archived.
struct MovingPack {
    tenant: String,
    pack: u32,
    /// The offsets of the frames that were erased since the move began.
    wiped: BTreeSet<u32>,
}

impl<D: Disk> PackWriter<D> {
    pub(in crate::data::store) fn new(disk: D, pack_bytes_max: u64, is_compact: bool) -> Self {
        Self {
            disk,
            // A slot has 32 bits for its offset.
            pack_bytes_max: pack_bytes_max.clamp(1, 1 << 31),
            is_compact,
            unpadded: BTreeSet::new(),
            has_stopped: false,
            open: BTreeMap::new(),
            moving: None,
        }
    }

    /// Makes each tenant's next frame start a new sector, because a marker is about to cover the last.
    pub(in crate::data::store) fn end_sectors(&mut self) {
        self.unpadded.clear();
    }

    fn check_running(&self) -> Result<(), StoreError> {
        if self.has_stopped {
            return Err(StoreError::Stopped);
        }
        Ok(())
    }

    /// Appends the values that are neither stored nor erased, and returns their number.
    pub(in crate::data::store) fn put(
        &mut self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        tenant: &str,
        offered: &[HashedValue<'_>],
    ) -> Result<usize, StoreError> {
        let mut new = Vec::new();
        let mut seen = BTreeSet::new();
        for value in offered {
            let len = checked_len(tenant, value)?;
            values.unmark(tenant, &value.hash);
            if seen.insert(&value.hash) && values.needs_frame(tenant, value)? {
                new.push((*value, len));
            }
        }

        self.append(values, dirty, tenant, &new)?;
        Ok(new.len())
    }

    /// Appends a copy of the values that were read from these frames, unless they were erased since.
    pub(in crate::data::store) fn copy(
        &mut self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        tenant: &str,
        frames: &[(Slot, [u8; 32], Vec<u8>)],
    ) -> Result<(), StoreError> {
        let mut copies = Vec::new();
        for (slot, hash, value) in frames {
            let frame = values.packs.read(tenant, hash, *slot, FramePart::Header)?;
            if !matches!(frame, Frame::Other) {
                let copy = HashedValue {
                    hash: *hash,
                    value,
                    is_unique: false,
                };
                copies.push((copy, slot.len));
            }
        }
        self.append(values, dirty, tenant, &copies)
    }

    /// Appends values, given with their lengths, with one write for each pack.
    fn append(
        &mut self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        tenant: &str,
        new: &[(HashedValue<'_>, u32)],
    ) -> Result<(), StoreError> {
        self.check_running()?;
        let mut rest = new.iter().peekable();
        while rest.peek().is_some() {
            let Position { pack, offset: end } =
                values.packs.next_position(tenant, self.pack_bytes_max);
            let start = if self.unpadded.contains(tenant) {
                end
            } else {
                end.next_multiple_of(ALIGN)
            };

            let mut bytes = Vec::new();
            let mut slots = Vec::new();
            while (slots.is_empty() || start + byte_len(&bytes) < self.pack_bytes_max)
                && let Some((value, len)) = rest.next()
            {
                if !self.is_compact {
                    bytes.resize(bytes.len().next_multiple_of(to_usize(ALIGN)), 0);
                }
                let offset = u32::try_from(start + byte_len(&bytes));
                slots.push(Slot {
                    key: frame::key(&value.hash),
                    pack,
                    offset: offset.expect("invariant: near the limit of a pack"),
                    len: *len,
                });
                frame::push_header(&mut bytes, &value.hash, *len);
                bytes.extend_from_slice(value.value);
            }

            let (path, file) = self.open_pack(dirty, tenant, pack)?;
            if let Err(error) = file.write_all_at(&bytes, start) {
                // A scan would take a partial write for a frame, and no erasure would find it.
                self.has_stopped = file.set_len(end).is_err();
                return Err(error.into());
            }
            dirty.mark_file(&path, &file);
            if self.is_compact {
                self.unpadded.insert(tenant.to_owned());
            }

            // A marker may take the new length at once, and its run must then have these slots.
            values.index.add(tenant, slots);
            values
                .packs
                .set_end(tenant, Position::new(pack, start + byte_len(&bytes)));
        }
        Ok(())
    }

    /// Destroys every copy of these values, including the damaged ones. Returns how many had one.
    pub(in crate::data::store) fn remove(
        &mut self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        ids: &[ValueId],
    ) -> Result<usize, StoreError> {
        self.check_running()?;
        let mut stored = BTreeSet::new();
        values.with_wipe_lock(ids, || {
            let mut frames: BTreeMap<(&str, u32), Vec<Slot>> = BTreeMap::new();
            for id in ids {
                let (tenant, hash) = id;
                for slot in values.slots(tenant, hash)? {
                    // Also if it is erased already: a crash may have kept that, but not the count.
                    values.packs.add_unused(tenant, slot);
                    let frame = values.packs.read(tenant, hash, slot, FramePart::Header)?;
                    if matches!(frame, Frame::Other) {
                        continue;
                    }

                    stored.insert(id);
                    match values.packs.object(tenant, slot.pack) {
                        Some(object) => {
                            self.wipe_key(dirty, &object.table(tenant, slot.pack), slot)?;
                        }
                        None => frames.entry((tenant, slot.pack)).or_default().push(slot),
                    }
                }
            }
            Ok(self.wipe_frames(dirty, frames)?)
        })?;
        Ok(stored.len())
    }

    /// Destroys one archived copy of a value, and leaves its other copies.
    pub(in crate::data::store) fn remove_archived(
        &self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        table: &str,
        slot: Slot,
    ) -> Result<(), StoreError> {
        self.check_running()?;
        values.with_wipe_lock(&[], || Ok(self.wipe_key(dirty, table, slot)?))
    }

    /// Overwrites frames, given by tenant and pack, with zeros.
    fn wipe_frames(
        &mut self,
        dirty: &DirtyTracker<D>,
        by_pack: BTreeMap<(&str, u32), Vec<Slot>>,
    ) -> io::Result<()> {
        let mut by_pack = by_pack.into_iter().peekable();
        while by_pack.peek().is_some() {
            let mut packs = Vec::new();
            for ((tenant, pack), mut frames) in by_pack.by_ref().take(OPEN_PACKS_MAX) {
                frames.sort_by_key(|slot| slot.offset);
                frames.dedup();
                if let Some(moving) = &mut self.moving
                    && moving.tenant == tenant
                    && moving.pack == pack
                {
                    moving.wiped.extend(frames.iter().map(|slot| slot.offset));
                }

                let (path, file) = self.open_pack(dirty, tenant, pack)?;
                packs.push(PackErasure { path, file, frames });
            }

            if self.is_compact {
                erase_durably(&self.disk, &packs).inspect_err(|_| self.has_stopped = true)?;
                continue;
            }
            for pack in packs {
                pack.wipe()?;
                dirty.mark_file(&pack.path, &pack.file);
            }
        }
        Ok(())
    }

    /// Overwrites an archived value's key with zeros.
    fn wipe_key(&self, dirty: &DirtyTracker<D>, path: &str, slot: Slot) -> io::Result<()> {
        let table = match self.disk.open(path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            table => Arc::new(table?),
        };

        match key_table::search(&*table, slot.offset)? {
            RowSearch::Found(offset, mut row) => {
                row.erase();
                table.write_all_at(&row.encode(), offset)?;
            }
            // A damaged row may still hold most of the key.
            RowSearch::Absent { damaged } => {
                for offset in damaged {
                    table.write_all_at(&[0; ROW_BYTES], offset)?;
                }
            }
        }

        dirty.mark_file(&Arc::from(path), &table);
        Ok(())
    }

    /// Starts a new pack, unless `pack` is no longer the tenant's newest.
    pub(in crate::data::store) fn close(
        &mut self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        tenant: &str,
        pack: u32,
    ) -> io::Result<()> {
        let end = values
            .packs
            .change(tenant, |packs| end_position(&packs.lengths));
        if end.pack == pack {
            self.open_pack(dirty, tenant, pack + 1)?;
            values.packs.set_end(tenant, Position::new(pack + 1, 0));
        }
        Ok(())
    }

    /// Durably deletes a pack whose values have been copied, unless it was archived meanwhile.
    pub(in crate::data::store) fn delete(
        &mut self,
        values: &Values<D>,
        tenant: &str,
        pack: u32,
    ) -> Result<(), StoreError> {
        self.check_running()?;
        if !values.packs.is_local(tenant, pack) {
            return Ok(());
        }

        values.packs.forget(tenant, pack);
        self.open.remove(tenant);

        // If the file stayed, erasures would miss a copy.
        self.has_stopped = true;
        self.disk.remove_file(&names::pack(tenant, pack))?;
        self.disk.sync_dir(&names::tenant_dir(tenant))?;
        self.has_stopped = false;
        Ok(())
    }

    /// Begins to track the erasures in a pack that is about to be read for the archive.
    pub(in crate::data::store) fn begin_move(&mut self, tenant: &str, pack: u32) {
        self.moving = Some(MovingPack {
            tenant: tenant.to_owned(),
            pack,
            wiped: BTreeSet::new(),
        });
    }

    /// Replaces the pack of [`PackWriter::begin_move`] with a key table, which lacks the keys of the
    /// values that were erased meanwhile.
    ///
    /// # Errors
    /// After [`StoreError::NotRepaired`] the process must end, because erasures would miss a copy.
    pub(in crate::data::store) fn finish_move(
        &mut self,
        values: &Values<D>,
        id: ObjectId,
        rows: Vec<Row>,
    ) -> Result<(), StoreError> {
        let MovingPack {
            tenant,
            pack,
            wiped,
        } = self.moving.take().expect("invariant: a move has begun");
        self.check_running()?;
        if !values.packs.is_local(&tenant, pack) {
            // Compaction was first. Without its keys, nothing can decrypt the object.
            return Ok(());
        }

        let mut table = Zeroizing::new(Vec::with_capacity(rows.len() * ROW_BYTES));
        for row in rows.into_iter().filter(|row| !wiped.contains(&row.offset)) {
            table.extend_from_slice(&row.encode());
        }

        let path = id.table(&tenant, pack);
        let file = names::pack(&tenant, pack);
        if let Err(error) = self.disk.write_durable(&path, &table, MODE_SECRET) {
            self.remove_table(&tenant, &path)
                .map_err(|problem| StoreError::NotRepaired {
                    file: path,
                    problem,
                })?;
            return Err(error.into());
        }

        values.packs.switch_to_archive(&tenant, pack, id);
        self.open.remove(&tenant);
        self.disk
            .remove_file(&file)
            .and_then(|()| self.disk.sync_dir(&names::tenant_dir(&tenant)))
            .map_err(|problem| StoreError::NotRepaired { file, problem })
    }

    fn remove_table(&self, tenant: &str, path: &str) -> io::Result<()> {
        for path in [path, &format!("{path}.tmp")] {
            if self.disk.stat(path)?.is_some() {
                self.disk.remove_file(path)?;
            }
        }
        self.disk.sync_dir(&names::keys_dir(tenant))
    }

    fn open_pack(
        &mut self,
        dirty: &DirtyTracker<D>,
        tenant: &str,
        number: u32,
    ) -> io::Result<(Arc<str>, Arc<D::File>)> {
        let path = names::pack(tenant, number);
        if let Some((open_path, file)) = self.open.get(tenant)
            && **open_path == *path
        {
            return Ok((Arc::clone(open_path), Arc::clone(file)));
        }
        if self.open.len() >= OPEN_PACKS_MAX {
            self.open.clear();
        }

        let dir = names::tenant_dir(tenant);
        self.disk.create_dir_all(&dir)?;
        let file = Arc::new(self.disk.open(&path, OpenMode::Create)?);
        dirty.mark_dir(names::VALUES);
        dirty.mark_dir(&dir);

        let open = (Arc::from(path), file);
        self.open.insert(tenant.to_owned(), open.clone());
        Ok(open)
    }
}

/// Returns the length of a value that can be stored.
fn checked_len(tenant: &str, value: &HashedValue<'_>) -> Result<u32, StoreError> {
    let problem = match u32::try_from(value.value.len()) {
        Ok(len) if !tenant.is_empty() => return Ok(len),
        Ok(_) => "the tenant name is empty",
        Err(_) => "it has 4 GiB or more",
    };
    Err(StoreError::BadValue {
        tenant: tenant.to_owned(),
        problem: problem.to_owned(),
    })
}
