//! The table at the end of a compressed entry file, which locates its blocks.
//!
//! ```text
//! file     block ... | member with a part of the table ... | member with the table's offset, as u64
//! table    "CANDORBT" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body     varint first entry | varint count | count x (varint entries | varint length | u32 CRC-32C)
//! ```
//!
//! The members after the blocks are empty, and carry their data in the extra field `CT` (RFC 1952,
//! section 2.3.1.1), which `gunzip` skips. Integers are little-endian.

use std::io;
use std::ops::Range;

use candor_ledger::codec::Writer;

use super::super::framed;
use super::super::lengths::{to_u64, to_usize};
use crate::env::DiskFile;

const MAGIC: [u8; 8] = *b"CANDORBT";
const FORMAT: u32 = 1;

/// The start of a gzip member with an extra field, and without a time or a name.
const MEMBER_START: [u8; 10] = [0x1f, 0x8b, 8, 4, 0, 0, 0, 0, 0, 0xff];
const FIELD_ID: [u8; 2] = *b"CT";
/// An empty DEFLATE stream, its CRC-32 and its length.
const MEMBER_END: [u8; 10] = [3, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// The bytes of a member before its data: its start, two lengths and the field's ID.
const DATA_OFFSET: usize = 16;
const MEMBER_OVERHEAD: usize = DATA_OFFSET + MEMBER_END.len();
/// The data in one member. An extra field holds less than 64 KiB.
const PART_BYTES: usize = 60_000;
/// The length of the last member.
const FOOTER_BYTES: usize = MEMBER_OVERHEAD + 8;
/// More than the table of a million blocks.
const TABLE_BYTES_MAX: u64 = 16 << 20;

/// One gzip member with complete lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) entries: Range<u64>,
    /// Its position in the file. It is empty if the entries are lost, until a repair brings them.
    pub(super) bytes: Range<u64>,
    /// The CRC-32C of those bytes. gzip's own checksum leaves out the header.
    pub(super) crc: u32,
}

/// The blocks of one file, without a gap.
#[derive(Debug)]
pub(super) struct Table {
    first: u64,
    pub(super) blocks: Vec<Block>,
}

impl Table {
    pub(super) fn new(first: u64) -> Self {
        let blocks = Vec::new();
        Self { first, blocks }
    }

    /// Returns the first entry of the next block.
    pub(super) fn next_seq(&self) -> u64 {
        let last = self.blocks.last();
        last.map_or(self.first, |block| block.entries.end)
    }

    /// Returns the offset of the next block.
    pub(super) fn next_offset(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.bytes.end)
    }

    pub(super) fn push(&mut self, entries: u64, len: u64, crc: u32) {
        let seq = self.next_seq();
        let offset = self.next_offset();
        self.blocks.push(Block {
            entries: seq..seq.saturating_add(entries),
            bytes: offset..offset.saturating_add(len),
            crc,
        });
    }

    pub(super) fn push_lost(&mut self, entries: u64) {
        match self.blocks.last_mut() {
            Some(last) if last.bytes.is_empty() => last.entries.end += entries,
            _ => self.push(entries, 0, 0),
        }
    }

    /// Returns the blocks from the one that holds an entry on.
    pub(super) fn blocks_from(&self, seq: u64) -> &[Block] {
        let is_before = |block: &Block| block.entries.end <= seq;
        let position = self.blocks.partition_point(is_before);
        self.blocks.split_at(position).1
    }

    /// Returns the bytes that follow the blocks.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = Writer::default();
        body.varint(self.first).varint_count(self.blocks.len());
        for block in &self.blocks {
            body.varint(block.entries.end - block.entries.start);
            body.varint(block.bytes.end - block.bytes.start);
            body.u32_le(block.crc);
        }

        let table = framed::encode(MAGIC, FORMAT, &body.finish());
        let mut bytes: Vec<u8> = table.chunks(PART_BYTES).flat_map(member).collect();
        bytes.extend(member(&self.next_offset().to_le_bytes()));
        bytes
    }

    /// Reads the table of a file with these entries; `None` if it is damaged.
    pub(super) fn read(file: &impl DiskFile, entries: &Range<u64>) -> io::Result<Option<Self>> {
        let Some(end) = file.len()?.checked_sub(to_u64(FOOTER_BYTES)) else {
            return Ok(None);
        };
        let mut footer = [0; FOOTER_BYTES];
        file.read_exact_at(&mut footer, end)?;

        let start = member_data(&footer).and_then(|data| data.try_into().ok());
        let start = start.map_or(u64::MAX, u64::from_le_bytes);
        if start > end || end - start > TABLE_BYTES_MAX {
            return Ok(None);
        }
        let mut members = vec![0; to_usize(end - start)];
        file.read_exact_at(&mut members, start)?;

        let fits = |table: &Self| {
            (table.first..table.next_seq()) == *entries && table.next_offset() == start
        };
        Ok(Self::decode(&members).filter(fits))
    }

    fn decode(members: &[u8]) -> Option<Self> {
        let parts = members.chunks(PART_BYTES + MEMBER_OVERHEAD);
        let parts: Vec<&[u8]> = parts.map(member_data).collect::<Option<_>>()?;
        let bytes = parts.concat();

        let mut body = framed::decode(&bytes, MAGIC, FORMAT).ok()?;
        let mut table = Self::new(body.varint().ok()?);
        for _ in 0..body.varint().ok()? {
            let entries = body.varint().ok()?;
            let len = body.varint().ok()?;
            table.push(entries, len, body.u32_le().ok()?);
        }
        body.finish().ok()?;
        Some(table)
    }
}

/// Returns an empty gzip member that carries `data`.
fn member(data: &[u8]) -> Vec<u8> {
    let len = u16::try_from(data.len()).expect("invariant: at most a part");
    let mut bytes = MEMBER_START.to_vec();
    bytes.extend_from_slice(&(len + 4).to_le_bytes());
    bytes.extend_from_slice(&FIELD_ID);
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(data);
    bytes.extend_from_slice(&MEMBER_END);
    bytes
}

/// Returns the data of a [`member`]; `None` if `bytes` are anything else.
fn member_data(bytes: &[u8]) -> Option<&[u8]> {
    let data = bytes.get(DATA_OFFSET..bytes.len().checked_sub(MEMBER_END.len())?)?;
    (member(data) == bytes).then_some(data)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::io::Read as _;

    use super::*;
    use crate::env::sim::SimDisk;
    use crate::env::{Disk as _, MODE_PUBLIC, OpenMode};

    #[test]
    fn a_table_of_several_members_round_trips_and_decompresses_to_nothing() {
        let mut table = Table::new(7);
        for crc in 0..25_000 {
            table.push(2, 0, crc);
        }
        let bytes = table.encode();
        assert!(bytes.len() > 2 * PART_BYTES);

        let mut decoder = flate2::read::MultiGzDecoder::new(bytes.as_slice());
        assert_eq!(decoder.read_to_end(&mut Vec::new()).unwrap(), 0);

        let disk = SimDisk::new();
        disk.write_durable("file", &bytes, MODE_PUBLIC).unwrap();
        let file = disk.open("file", OpenMode::Read).unwrap();
        let read = Table::read(&file, &(7..50_007)).unwrap();
        assert_eq!(read.unwrap().blocks, table.blocks);
        assert!(Table::read(&file, &(8..50_008)).unwrap().is_none());
    }
}
