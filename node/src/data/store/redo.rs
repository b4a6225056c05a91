//! The redo record with which the next start completes a repair that a crash interrupted.
//!
//! Repairs are made in place, and a power loss during a write may leave the whole block unreadable,
//! including intact bytes next to the damaged ones. So before a repair modifies a file, it records
//! the intended contents of the affected blocks.
//!
//! ```text
//! repair   "CANDORRP" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body     varint length | file | varint offset | varint length | bytes
//! ```
//! Integers are little-endian, varints LEB128. Only one repair runs at a time, and no marker is
//! written meanwhile (`LedgerFiles::repairing`). So any bytes in those blocks that are not in the
//! record were appended later, and no marker covers them.
//!
//! A repair writes data that never changes, so repeating it is harmless. Only the neighbouring
//! bytes could have been repaired since, and that repair would have replaced this record.

use candor_ledger::codec::Writer;

use super::StoreError;
use super::framed::{self, FrameError};
use crate::env::{Disk, DiskFile, MODE_PUBLIC, OpenMode};

const PATH: &str = "repair";
const MAGIC: [u8; 8] = *b"CANDORRP";
const FORMAT: u32 = 1;

/// The bytes that a file must contain at an offset.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RedoRecord {
    pub(super) file: String,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
}

impl RedoRecord {
    /// Writes the redo record durably.
    pub(super) fn begin<D: Disk>(&self, disk: &D) -> std::io::Result<()> {
        let mut body = Writer::default();
        body.varint_bytes(self.file.as_bytes());
        body.varint(self.offset).varint_bytes(&self.bytes);
        let file = framed::encode(MAGIC, FORMAT, &body.finish());
        disk.write_durable(PATH, &file, MODE_PUBLIC)
    }

    /// Writes the bytes to the target file durably.
    pub(super) fn write<D: Disk>(&self, disk: &D) -> std::io::Result<()> {
        let file = disk.open(&self.file, OpenMode::Create)?;
        file.write_all_at(&self.bytes, self.offset)?;
        file.sync_data()?;

        // The directory entry may be new, or come from a process that died before syncing it.
        match self.file.rsplit_once('/') {
            Some((dir, _)) => disk.sync_dir(dir),
            None => Ok(()),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
        let redo = Self {
            file: body.varint_text()?,
            offset: body.varint()?,
            bytes: body.varint_bytes()?.to_vec(),
        };
        body.finish()?;
        Ok(redo)
    }
}

/// Removes the redo record once the repair is durable. A crash may undo the removal, and the repair
/// is then repeated.
pub(super) fn end<D: Disk>(disk: &D) -> std::io::Result<()> {
    disk.remove_file(PATH)
}

/// Repeats an interrupted repair, and returns the repaired file.
///
/// A damaged redo record is discarded. The damage that it was meant to repair is detected again on
/// the next read.
pub(super) fn replay<D: Disk>(disk: &D) -> Result<Option<String>, StoreError> {
    let Some(bytes) = disk.read(PATH)? else {
        return Ok(None);
    };

    let redo = RedoRecord::decode(&bytes).ok();
    if let Some(redo) = &redo {
        redo.write(disk)?;
    } else {
        tracing::error!(
            file = PATH,
            "discarding a damaged redo record; its repair is not repeated"
        );
    }

    end(disk)?;
    Ok(redo.map(|redo| redo.file))
}
