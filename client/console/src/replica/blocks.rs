//! Derived files that are too large to be read whole.
//!
//! ```text
//! each block    an HMAC, then a value in postcard format
//! the table     the offset of each block, and that of the table, as little-endian u64
//! ```
//!
//! The HMAC also covers the block's number, so the table needs none.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

use candor_storage::file::AtomicWrite;
use hmac::Mac as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::derived::{Derived, TAG_BYTES, encode};

const OFFSET_BYTES: u64 = 8;

/// The name and the basis of a file, and the number of its blocks.
pub(super) struct BlockFile<'d, B> {
    pub(super) derived: &'d Derived,
    pub(super) name: String,
    pub(super) basis: B,
    pub(super) blocks: u64,
}

pub(super) struct BlockReader<'f, B> {
    description: &'f BlockFile<'f, B>,
    file: File,
    table: u64,
}

impl<B: Serialize> BlockFile<'_, B> {
    /// Replaces the file with what `produce` passes to its argument, block by block.
    pub(super) fn write<T: Serialize>(
        &self,
        produce: impl FnOnce(&mut dyn FnMut(&T) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<()> {
        fs::create_dir_all(&self.derived.folder)?;
        let path = self.derived.folder.join(&self.name);
        let written = AtomicWrite::new(&path).write_with(|out| {
            let mut table = Vec::new();
            let mut offset = 0_u64;
            let mut number = 0_u64;
            produce(&mut |block| {
                let value = encode(block);
                let mac = self.derived.mac(&self.name, &(&self.basis, number), &value);
                out.write_all(&mac.finalize().into_bytes())?;
                out.write_all(&value)?;

                table.extend(offset.to_le_bytes());
                offset += u64::try_from(TAG_BYTES + value.len()).map_err(io::Error::other)?;
                number += 1;
                Ok(())
            })?;

            table.extend(offset.to_le_bytes());
            out.write_all(&table)
        });
        written.map(drop)
    }

    pub(super) fn open(&self) -> Option<BlockReader<'_, B>> {
        let file = File::open(self.derived.folder.join(&self.name)).ok()?;
        let len = file.metadata().ok()?.len();
        Some(BlockReader {
            description: self,
            table: len.checked_sub((self.blocks + 1) * OFFSET_BYTES)?,
            file,
        })
    }
}

impl<B: Serialize> BlockReader<'_, B> {
    /// Returns `None` unless the block is the one that was written.
    pub(super) fn read<T: DeserializeOwned>(&self, number: u64) -> Option<T> {
        let start = self.offset(number)?;
        let len = self.offset(number + 1)?.checked_sub(start)?;
        let mut bytes = vec![0; len.try_into().ok()?];
        self.file.read_exact_at(&mut bytes, start).ok()?;

        let (tag, value) = bytes.split_at_checked(TAG_BYTES)?;
        let file = self.description;
        let mac = file.derived.mac(&file.name, &(&file.basis, number), value);
        mac.verify_slice(tag).ok()?;
        postcard::from_bytes(value).ok()
    }

    fn offset(&self, number: u64) -> Option<u64> {
        let mut bytes = [0; 8];
        let position = self.table + number * OFFSET_BYTES;
        self.file.read_exact_at(&mut bytes, position).ok()?;
        Some(u64::from_le_bytes(bytes)).filter(|offset| *offset <= self.table)
    }
}
