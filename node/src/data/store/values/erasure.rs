//! Overwrites frames with zeros, so that a crash can neither leave a part of them nor harm others.
//!
//! A power loss may destroy the whole sector that is being written, and in a compact directory other
//! frames share it. So an erasure first saves those neighbours in a redo record, from which the next
//! start repeats it. Any number of frames takes two syncs of the record, and one of each pack.
//!
//! ```text
//! values-erasing   nothing, or
//!                  "CANDORER" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body             varint count | count x (varint length | pack file
//!                      | varint count | count x (u32 offset | u32 length of the value)     frames
//!                      | varint count | count x (varint offset | varint length | bytes))   neighbours
//! ```
//!
//! The record is durably emptied before the packs change again, so it never holds an erased value.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use candor_ledger::codec::Writer;

use super::super::framed::{self, FrameError};
use super::super::lengths::{to_u64, to_usize};
use super::frame::{self, ALIGN, ERASED_HASH, Slot};
use crate::env::{Disk, DiskFile, OpenMode};

const PATH: &str = "values-erasing";
const MAGIC: [u8; 8] = *b"CANDORER";
const FORMAT: u32 = 1;

/// The bytes with which erased values are overwritten.
const ZEROS: [u8; 4_096] = [0; 4_096];

/// The frames to erase in one pack.
pub(super) struct PackErasure<F> {
    pub(super) path: Arc<str>,
    pub(super) file: Arc<F>,
    /// In the order of their offsets.
    pub(super) frames: Vec<Slot>,
}

/// The contents of the redo record for one pack.
struct SavedErasure {
    path: String,
    frames: Vec<Slot>,
    neighbours: Vec<(u64, Vec<u8>)>,
}

impl<F: DiskFile> PackErasure<F> {
    /// Overwrites the values and their hashes with zeros, without a sync. The frames remain valid.
    pub(super) fn wipe(&self) -> io::Result<()> {
        wipe(&*self.file, &self.frames)
    }

    /// Reads the other bytes of the frames' sectors. A torn write cannot make unreadable ones worse.
    fn neighbours(&self) -> Vec<(u64, Vec<u8>)> {
        let mut neighbours = Vec::new();
        let mut save = |range: Range<u64>| {
            let mut bytes = vec![0; to_usize(range.end.saturating_sub(range.start))];
            let len = self.file.read_at(&mut bytes, range.start).unwrap_or(0);
            bytes.truncate(len);
            if !bytes.is_empty() {
                neighbours.push((range.start, bytes));
            }
        };

        let mut saved_until = 0;
        let mut frames = self.frames.iter().peekable();
        while let Some(slot) = frames.next() {
            let start = slot.position().offset;
            save(saved_until.max(start - start % ALIGN)..start);

            let end = slot.value().end;
            let next = frames
                .peek()
                .map_or(u64::MAX, |next| next.position().offset);
            saved_until = end.next_multiple_of(ALIGN).min(next);
            save(end..saved_until);
        }
        neighbours
    }
}

fn wipe(file: &impl DiskFile, frames: &[Slot]) -> io::Result<()> {
    for slot in frames {
        let value = slot.value();
        for offset in value.clone().step_by(ZEROS.len()) {
            let len = to_usize(value.end - offset).min(ZEROS.len());
            file.write_all_at(ZEROS.split_at(len).0, offset)?;
        }

        let mut header = Vec::new();
        frame::push_header(&mut header, &ERASED_HASH, slot.len);
        file.write_all_at(&header, slot.offset.into())?;

        // A shorter value fills no block of the file system.
        if u64::from(slot.len) >= to_u64(ZEROS.len()) {
            file.release(value.start, slot.len.into());
        }
    }
    Ok(())
}

/// Erases frames durably and atomically. After an error, no pack may change before the next start.
pub(super) fn erase_durably<D: Disk>(disk: &D, packs: &[PackErasure<D::File>]) -> io::Result<()> {
    let record = disk.open(PATH, OpenMode::ReadWrite)?;
    record.write_all_at(&encode(packs), 0)?;
    record.sync_data()?;

    for pack in packs {
        pack.wipe()?;
        pack.file.sync_data()?;
    }

    record.set_len(0)?;
    record.sync_data()
}

/// Completes an interrupted erasure, and leaves an empty record. An incomplete record is dropped:
/// no pack was changed yet, and the Raft log still has the command.
pub(in crate::data::store) fn recover_erasure<D: Disk>(disk: &D) -> io::Result<()> {
    // The previous process may have died before it synced the record.
    let record = disk.open(PATH, OpenMode::Create)?;
    record.sync_data()?;
    disk.sync_dir("")?;

    let bytes = disk.read(PATH)?.unwrap_or_default();
    if bytes.is_empty() {
        return Ok(());
    }

    for pack in decode(&bytes).unwrap_or_default() {
        // No marker covers a pack whose name was not durable.
        if disk.stat(&pack.path)?.is_none() {
            continue;
        }

        let file = disk.open(&pack.path, OpenMode::ReadWrite)?;
        for (offset, bytes) in &pack.neighbours {
            file.write_all_at(bytes, *offset)?;
        }
        wipe(&file, &pack.frames)?;
        file.sync_data()?;
    }

    record.set_len(0)?;
    record.sync_data()
}

fn encode<F: DiskFile>(packs: &[PackErasure<F>]) -> Vec<u8> {
    let mut body = Writer::default();
    body.varint_count(packs.len());
    for pack in packs {
        body.varint_bytes(pack.path.as_bytes());
        body.varint_count(pack.frames.len());
        for slot in &pack.frames {
            body.u32_le(slot.offset).u32_le(slot.len);
        }

        let neighbours = pack.neighbours();
        body.varint_count(neighbours.len());
        for (offset, bytes) in &neighbours {
            body.varint(*offset).varint_bytes(bytes);
        }
    }
    framed::encode(MAGIC, FORMAT, &body.finish())
}

fn decode(bytes: &[u8]) -> Result<Vec<SavedErasure>, FrameError> {
    let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
    let mut packs = Vec::new();
    for _ in 0..body.varint()? {
        let mut pack = SavedErasure {
            path: body.varint_text()?,
            frames: Vec::new(),
            neighbours: Vec::new(),
        };
        for _ in 0..body.varint()? {
            pack.frames.push(Slot {
                offset: body.u32_le()?,
                len: body.u32_le()?,
                ..Slot::default()
            });
        }
        for _ in 0..body.varint()? {
            let offset = body.varint()?;
            pack.neighbours
                .push((offset, body.varint_bytes()?.to_vec()));
        }
        packs.push(pack);
    }

    body.finish()?;
    Ok(packs)
}
