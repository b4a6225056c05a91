//! Writes a compressed entry file under a temporary name, and puts it in place atomically.

use std::io;

use flate2::Compression;

use super::super::lengths::{byte_len, to_u64};
use super::super::names;
use super::table::{Block, Table};
use crate::data::store::archived::object;
use crate::env::{Disk, DiskFile, OpenMode};

/// The uncompressed size up to which a block is filled. Reading one entry decompresses this much.
const BLOCK_BYTES: u64 = 32 << 10;
/// Higher than the archive's, because every node keeps these bytes on its SSD.
const LEVEL: Compression = Compression::new(6);

/// An unfinished file, which the next start deletes.
pub(in crate::data::store) struct CompressedWriter<D: Disk> {
    disk: D,
    first: u64,
    temporary: String,
    file: D::File,
    table: Table,
    /// The entries of the next block, and their length as lines.
    pending: Vec<Vec<u8>>,
    pending_bytes: u64,
}

impl<D: Disk> CompressedWriter<D> {
    pub(in crate::data::store) fn create(disk: &D, first: u64) -> io::Result<Self> {
        Self::create_at(disk, first, format!("{}.tmp", names::compressed(first)))
    }

    /// Like [`CompressedWriter::create`], under another temporary name.
    pub(in crate::data::store) fn create_at(
        disk: &D,
        first: u64,
        temporary: String,
    ) -> io::Result<Self> {
        let file = disk.open(&temporary, OpenMode::Create)?;
        file.set_len(0)?;
        Ok(Self {
            disk: disk.clone(),
            first,
            temporary,
            file,
            table: Table::new(first),
            pending: Vec::new(),
            pending_bytes: 0,
        })
    }

    /// Returns the sequence number of the next entry.
    pub(in crate::data::store) fn next_seq(&self) -> u64 {
        self.table.next_seq() + to_u64(self.pending.len())
    }

    /// Adds the next entry. Equal entries give equal blocks, however they arrive.
    pub(in crate::data::store) fn push(&mut self, entry: Vec<u8>) -> io::Result<()> {
        let len = byte_len(&entry) + 1;
        if self.pending_bytes + len > BLOCK_BYTES {
            self.end_block()?;
        }

        self.pending.push(entry);
        self.pending_bytes += len;
        Ok(())
    }

    /// Adds a block of another file as it is.
    pub(super) fn push_block(&mut self, block: &Block, bytes: &[u8]) -> io::Result<()> {
        self.end_block()?;
        self.write(block.entries.end - block.entries.start, bytes, block.crc)
    }

    /// Leaves out entries that this node does not have.
    pub(super) fn push_lost(&mut self, entries: u64) -> io::Result<()> {
        self.end_block()?;
        self.table.push_lost(entries);
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }

        let entries = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        let mut bytes = Vec::new();
        object::append_block_with(&mut bytes, &entries, LEVEL)?;

        // This becomes the only copy on the node, and every node runs the same compressor.
        if object::take_block(&mut bytes.as_slice()).as_ref() != Some(&entries) {
            return Err(io::Error::other("a block does not decompress"));
        }
        self.write(to_u64(entries.len()), &bytes, crc32c::crc32c(&bytes))
    }

    fn write(&mut self, entries: u64, bytes: &[u8], crc: u32) -> io::Result<()> {
        self.file.write_all_at(bytes, self.table.next_offset())?;
        self.table.push(entries, byte_len(bytes), crc);
        Ok(())
    }

    /// Writes the table, and syncs the contents.
    pub(in crate::data::store) fn finish(&mut self) -> io::Result<()> {
        self.end_block()?;
        let offset = self.table.next_offset();
        self.file.write_all_at(&self.table.encode(), offset)?;
        self.file.sync_data()
    }

    /// Durably gives a finished file its name.
    pub(super) fn rename(&self) -> io::Result<()> {
        let path = names::compressed(self.first);
        self.disk.rename(&self.temporary, &path)?;
        self.disk.sync_dir(names::ENTRIES)
    }

    /// Deletes an unfinished file. If that fails, the next start does it.
    pub(in crate::data::store) fn abandon(&self) {
        drop(self.disk.remove_file(&self.temporary));
    }
}
