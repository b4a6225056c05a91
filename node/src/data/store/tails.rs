//! Protects the last block of each growing file against torn writes, with a copy in the marker.
//!
//! Entries, offsets and nodes are stored without padding, so durable bytes share their last block
//! with bytes written later. A power loss during a write may leave the whole block unreadable,
//! including the durable part. The marker therefore holds a copy of that part of each such file,
//! and startup restores it. With about 25 files and 2 KiB each, this adds 50 KB to a marker.

use candor_ledger::ids::TreeSize;

use super::entries::OFFSET_BYTES;
use super::files::LedgerFiles;
use super::lengths::{byte_len, to_u64};
use super::{StoreError, names, tree};
use crate::env::{Disk, DiskFile, OpenMode};

/// The largest block that a device writes as a unit.
pub(super) const BLOCK_BYTES: u64 = 4_096;

/// Durable bytes that share a block with later writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) file: String,
    /// The offset of the bytes; a multiple of the block size.
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
}

impl Tail {
    /// Returns the length that the file had when the tail was copied.
    pub(super) fn end(&self) -> u64 {
        self.offset + byte_len(&self.bytes)
    }
}

/// Reads the tails for ledger size `size`, at which the last lines file had `lines_end` bytes. The
/// ledger may have grown since.
///
/// # Errors
/// A read error. Damage is also reported to the registry.
pub(super) fn capture<D: Disk>(
    files: &LedgerFiles<D>,
    size: u64,
    lines_end: u64,
) -> Result<Vec<Tail>, StoreError> {
    read(files, size, lines_end).inspect_err(|error| files.registry.report(error))
}

fn read<D: Disk>(
    files: &LedgerFiles<D>,
    size: u64,
    lines_end: u64,
) -> Result<Vec<Tail>, StoreError> {
    let mut lengths = Vec::new();
    for file in tree::files(size, files.tree.per_file()) {
        // A full file is never appended to.
        if !file.full {
            lengths.push((file.name(), file.bytes()));
        }
    }

    let first = files.entries.file_start(size);
    if let Some(last) = TreeSize(size).last()
        && last.0 >= first
    {
        lengths.push((names::offsets(first), (size - first) * OFFSET_BYTES));
        lengths.push((names::lines(first), lines_end));
    }

    let mut tails = Vec::new();
    for (file, len) in lengths {
        let tail_len = len % BLOCK_BYTES;
        if tail_len > 0 {
            let offset = len - tail_len;
            let mut bytes = vec![0; usize::try_from(tail_len).expect("invariant: below a block")];
            let handle = files.disk.open(&file, OpenMode::Read)?;
            let read_len = handle.read_at(&mut bytes, offset)?;
            if read_len < bytes.len() {
                let actual = format!("only `{}`", offset + to_u64(read_len));
                let expected = format!("`{len}` bytes");
                return Err(StoreError::damaged(file, size - 1, expected, actual));
            }

            tails.push(Tail {
                file,
                offset,
                bytes,
            });
        }
    }
    Ok(tails)
}

/// Durably restores the tails that differ on disk, and returns the affected files.
///
/// A file that is too short is left to the startup checks, because no later write shortens a file.
pub(super) fn restore<D: Disk>(disk: &D, tails: &[Tail]) -> Result<Vec<String>, StoreError> {
    let mut restored = Vec::new();
    for Tail {
        file,
        offset,
        bytes,
    } in tails
    {
        let stat = disk.stat(file)?;
        if stat.is_none_or(|stat| stat.len < offset + byte_len(bytes)) {
            continue;
        }

        let handle = disk.open(file, OpenMode::ReadWrite)?;
        let mut actual = vec![0; bytes.len()];
        // An unreadable block may still be writable.
        let is_intact = handle.read_exact_at(&mut actual, *offset).is_ok() && actual == *bytes;
        if !is_intact {
            handle.write_all_at(bytes, *offset)?;
            handle.sync_data()?;
            restored.push(file.clone());
        }
    }
    Ok(restored)
}
