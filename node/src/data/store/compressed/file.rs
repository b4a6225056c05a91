//! Reads one compressed entry file.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::super::lengths::{byte_len, to_u64, to_usize};
use super::super::registry::is_unreadable;
use super::super::{StoreError, names};
use super::table::{Block, Table};
use super::writer::CompressedWriter;
use crate::data::store::archived::object;
use crate::env::{Disk, DiskFile, OpenMode};

type Entries = Arc<Vec<Vec<u8>>>;

pub(in crate::data::store) struct CompressedFile<F> {
    path: String,
    /// `None` if the file is missing, so that all its entries are lost.
    file: Option<F>,
    table: Table,
    /// Whether the stored table is damaged, although every block was found without it.
    pub(in crate::data::store) lacks_only_table: bool,
    /// The block that was read last, by its first entry. A scan or a proof reads it again.
    recent: Mutex<Option<(u64, Entries)>>,
}

impl<F: DiskFile> CompressedFile<F> {
    /// Opens the file with these entries. Damage fails only the reads of the affected ones.
    pub(super) fn open<D: Disk<File = F>>(disk: &D, entries: &Range<u64>) -> io::Result<Self> {
        let path = names::compressed(entries.start);
        let file = none_if_lost(disk.open(&path, OpenMode::Read))?;
        let stored = match &file {
            Some(file) => none_if_lost(Table::read(file, entries))?.flatten(),
            None => None,
        };

        let mut lacks_only_table = false;
        let table = if let Some(table) = stored {
            table
        } else {
            let bytes = none_if_lost(disk.read(&path))?.flatten();
            let mut table = find_blocks(&bytes.unwrap_or_default(), entries);
            lacks_only_table = table.next_seq() == entries.end;
            if !lacks_only_table {
                table.push_lost(entries.end - table.next_seq());
            }
            table
        };

        Ok(Self {
            path,
            file,
            table,
            lacks_only_table,
            recent: Mutex::default(),
        })
    }

    /// Reads entries starting at `from`: at least one, then as many as are in this file, below
    /// `until`, within `bytes_max` and before any damage.
    pub(in crate::data::store) fn read_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let mut run = Vec::new();
        let mut bytes = 0;
        for block in self.table.blocks_from(from) {
            let start = block.entries.start;
            if start >= until || !run.is_empty() && bytes >= bytes_max {
                break;
            }
            let entries = match self.entries(block)? {
                Some(entries) => entries,
                None if run.is_empty() => return Err(self.damaged(block)),
                None => break,
            };

            let skipped = to_usize(from.saturating_sub(start));
            for (_, entry) in (start..until).zip(&*entries).skip(skipped) {
                bytes += byte_len(entry) + 1;
                if !run.is_empty() && bytes > bytes_max {
                    return Ok(run);
                }
                run.push(entry.clone());
            }
        }
        Ok(run)
    }

    fn damaged(&self, block: &Block) -> StoreError {
        let expected = format!("a compressed block at byte `{}`", block.bytes.start);
        let found = if block.bytes.is_empty() {
            "none"
        } else {
            "other bytes"
        };
        StoreError::damaged(&self.path, block.entries.start, expected, found)
    }

    /// Returns the offset and the stored bytes of the block that holds an entry.
    pub(in crate::data::store) fn stored_block(&self, seq: u64) -> io::Result<(u64, Vec<u8>)> {
        let block = self.table.blocks_from(seq).first();
        let block = block.expect("invariant: the table covers the file's entries");
        Ok((block.bytes.start, self.bytes(block)?.unwrap_or_default()))
    }

    /// Returns a block's entries; `None` if it is damaged.
    fn entries(&self, block: &Block) -> io::Result<Option<Entries>> {
        if let Some((first, entries)) = &*self.recent.lock()
            && *first == block.entries.start
        {
            return Ok(Some(Arc::clone(entries)));
        }

        let count = block.entries.end - block.entries.start;
        let entries = self
            .bytes(block)?
            .filter(|bytes| crc32c::crc32c(bytes) == block.crc)
            .and_then(|bytes| object::take_block(&mut bytes.as_slice()))
            .filter(|entries| to_u64(entries.len()) == count)
            .map(Arc::new);

        if let Some(entries) = &entries {
            *self.recent.lock() = Some((block.entries.start, Arc::clone(entries)));
        }
        Ok(entries)
    }

    /// Returns a block as it is stored; `None` if it is lost.
    fn bytes(&self, block: &Block) -> io::Result<Option<Vec<u8>>> {
        let (Some(file), false) = (&self.file, block.bytes.is_empty()) else {
            return Ok(None);
        };

        let mut bytes = vec![0; to_usize(block.bytes.end - block.bytes.start)];
        let read = file.read_exact_at(&mut bytes, block.bytes.start);
        none_if_lost(read.map(|()| bytes))
    }

    /// Copies the file, with `new` in place of the entries from `from` on. Only the blocks around
    /// those are compressed again.
    pub(super) fn copy_with<D: Disk>(
        &self,
        from: u64,
        new: &[Vec<u8>],
        writer: &mut CompressedWriter<D>,
    ) -> io::Result<()> {
        let until = from + to_u64(new.len());
        for block in &self.table.blocks {
            let Range { start, end } = block.entries;

            // The block that ends at `from` is filled up, so that the result equals the original.
            if end < from || start >= until {
                match self.bytes(block)? {
                    Some(bytes) => writer.push_block(block, &bytes)?,
                    None => writer.push_lost(end - start)?,
                }
                continue;
            }

            let old = self.entries(block)?.unwrap_or_default();
            for seq in start..end {
                let replaced = seq.checked_sub(from).and_then(|at| new.get(to_usize(at)));
                match replaced.or(old.get(to_usize(seq - start))) {
                    Some(entry) => writer.push(entry.clone())?,
                    None => writer.push_lost(1)?,
                }
            }
        }
        Ok(())
    }
}

/// Finds a file's blocks without its table, up to the first damaged one.
fn find_blocks(mut rest: &[u8], entries: &Range<u64>) -> Table {
    let mut table = Table::new(entries.start);
    loop {
        let before = rest;
        let count = object::take_block(&mut rest).map(|found| to_u64(found.len()));
        let Some(count) = count.filter(|count| table.next_seq() + count <= entries.end) else {
            return table;
        };

        let (bytes, _) = before.split_at(before.len() - rest.len());
        table.push(count, byte_len(bytes), crc32c::crc32c(bytes));
    }
}

/// Turns missing or unreadable bytes into `None`. A lack of handles or memory stays an error.
fn none_if_lost<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if is_unreadable(&error) || error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}
