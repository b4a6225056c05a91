//! Every change to the packs: appending, erasing, and replacing a pack with its key table.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use zeroize::Zeroizing;

use super::super::dirty::DirtyTracker;
use super::super::lengths::{byte_len, to_usize};
use super::super::{StoreError, names};
use super::frame::{self, ALIGN, ERASED_HASH, Position, Slot};
use super::key_table::{self, ObjectId, ROW_BYTES, Row, RowSearch};
use super::packs::{Frame, FramePart, end_position};
use super::{HashedValue, Values};
use crate::env::{Disk, DiskFile, MODE_SECRET, OpenMode};

/// The bytes with which erased values are overwritten.
const ZEROS: [u8; 4_096] = [0; 4_096];

/// The number of packs held open for appending. Each further tenant costs an open and a close.
const OPEN_PACKS_MAX: usize = 64;

pub(in crate::data::store) struct PackWriter<D: Disk> {
    disk: D,
    pack_bytes_max: u64,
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
    pub(in crate::data::store) fn new(disk: D, pack_bytes_max: u64) -> Self {
        Self {
            disk,
            // A slot has 32 bits for its offset.
            pack_bytes_max: pack_bytes_max.clamp(1, 1 << 31),
            open: BTreeMap::new(),
            moving: None,
        }
    }

    /// Appends the values that are neither stored nor erased, with one write for each pack, and
    /// returns their number.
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
                new.push((value, len));
            }
        }

        let mut rest = new.iter().peekable();
        while rest.peek().is_some() {
            let Position {
                pack,
                offset: start,
            } = values.packs.next_position(tenant, self.pack_bytes_max);
            let mut bytes = Vec::new();
            let mut slots = Vec::new();
            while (slots.is_empty() || start + byte_len(&bytes) < self.pack_bytes_max)
                && let Some((value, len)) = rest.next()
            {
                bytes.resize(bytes.len().next_multiple_of(to_usize(ALIGN)), 0);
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
            file.write_all_at(&bytes, start)?;
            dirty.mark_file(&path, &file);

            // A marker may take the new length at once, and its run must then have these slots.
            values.index.add(tenant, slots);
            values
                .packs
                .set_end(tenant, Position::new(pack, start + byte_len(&bytes)));
        }
        Ok(new.len())
    }

    /// Destroys every copy of a value, including the damaged ones; `false` if there is none.
    pub(in crate::data::store) fn remove(
        &mut self,
        values: &Values<D>,
        dirty: &DirtyTracker<D>,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<bool, StoreError> {
        let mut was_stored = false;
        values.with_wipe_lock(tenant, hash, || {
            for slot in values.slots(tenant, hash)? {
                if let Frame::Other = values.packs.read(tenant, hash, slot, FramePart::Header)? {
                    continue;
                }

                was_stored = true;
                match values.packs.object(tenant, slot.pack) {
                    Some(id) => self.wipe_key(dirty, &id.table(tenant, slot.pack), slot)?,
                    None => self.wipe_frame(dirty, tenant, slot)?,
                }
            }
            Ok(())
        })?;
        Ok(was_stored)
    }

    /// Overwrites a value and its hash with zeros. The frame remains valid.
    fn wipe_frame(&mut self, dirty: &DirtyTracker<D>, tenant: &str, slot: Slot) -> io::Result<()> {
        if let Some(moving) = &mut self.moving
            && moving.tenant == tenant
            && moving.pack == slot.pack
        {
            moving.wiped.insert(slot.offset);
        }

        let (path, file) = self.open_pack(dirty, tenant, slot.pack)?;
        for offset in slot.value().step_by(ZEROS.len()) {
            let len = to_usize(slot.value().end - offset).min(ZEROS.len());
            file.write_all_at(ZEROS.split_at(len).0, offset)?;
        }

        let mut header = Vec::new();
        frame::push_header(&mut header, &ERASED_HASH, slot.len);
        file.write_all_at(&header, slot.offset.into())?;
        file.release(slot.value().start, slot.len.into());
        dirty.mark_file(&path, &file);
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
