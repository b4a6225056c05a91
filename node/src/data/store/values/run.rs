//! A run: an immutable file with the sorted slots of all frames between two positions.
//!
//! ```text
//! values/<tenant>/<pack>-<offset>-<pack>-<offset>-<number of slots>.index    block || block || ...
//!
//! block   up to 204 x (u64 key | u32 pack | u32 offset | u32 length) | u32 CRC-32C
//! ```
//!
//! Integers are little-endian, and a block starts at a multiple of 4,096 bytes. Its checksum also
//! covers its number and the file's path, so a misplaced block is detected too.

use std::io;
use std::ops::Range;

use super::super::lengths::{byte_len, to_u64, to_usize};
use super::super::names;
use super::frame::{Position, Slot};
use crate::env::{Disk, DiskFile, OpenMode};

const EXTENSION: &str = ".index";
const SLOT_BYTES: usize = 20;
const CRC_BYTES: usize = 4;
/// The number of steps in which a search interpolates, before it falls back to bisection.
const INTERPOLATION_STEPS: u32 = 4;
const BLOCK_SLOTS: u64 = 204;
const BLOCK_BYTES: u64 = 4_096;
/// The number of bytes that a writer collects before it writes them.
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) path: String,
    pub(super) span: Range<Position>,
    pub(super) slots: u64,
}

impl Run {
    pub(super) fn new(tenant: &str, span: Range<Position>, slots: u64) -> Self {
        let dir = names::tenant_dir(tenant);
        let from = span.start;
        let to = span.end;
        let name = format!(
            "{}-{}-{}-{}-{slots}",
            from.pack, from.offset, to.pack, to.offset
        );
        let path = format!("{dir}/{name}{EXTENSION}");
        Self { path, span, slots }
    }

    /// Returns the run that a file in a tenant's directory holds, if it is named like one.
    pub(super) fn from_file_name(tenant: &str, name: &str) -> Option<Self> {
        let mut numbers = name.strip_suffix(EXTENSION)?.split('-');
        let mut next_position = || {
            let pack = numbers.next()?.parse().ok()?;
            let offset = numbers.next()?.parse().ok()?;
            Some(Position::new(pack, offset))
        };
        let span = next_position()?..next_position()?;
        let run = Self::new(tenant, span, numbers.next()?.parse().ok()?);

        // Rejects extra parts, and numbers that are not in their canonical form.
        (run.path.rsplit('/').next() == Some(name)).then_some(run)
    }

    pub(super) fn blocks(&self) -> u64 {
        self.slots.div_ceil(BLOCK_SLOTS)
    }

    fn checksum(&self, block: u64, slots: &[u8]) -> u32 {
        let path_crc = crc32c::crc32c(self.path.as_bytes());
        crc32c::crc32c_append(crc32c::crc32c_append(path_crc, &block.to_le_bytes()), slots)
    }

    /// Reads the slots of a block. A damaged one is [`io::ErrorKind::InvalidData`].
    pub(super) fn block(&self, file: &impl DiskFile, number: u64) -> io::Result<Vec<Slot>> {
        let count = BLOCK_SLOTS.min(self.slots - number * BLOCK_SLOTS);
        let mut bytes = vec![0; to_usize(count) * SLOT_BYTES + CRC_BYTES];
        file.read_exact_at(&mut bytes, number * BLOCK_BYTES)?;

        match bytes.split_last_chunk() {
            Some((slots, crc)) if self.checksum(number, slots) == u32::from_le_bytes(*crc) => {
                Ok(slots.as_chunks().0.iter().map(decode).collect())
            }
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Adds the slots of a key to `found`.
    ///
    /// Cost: about two reads, because hashes are evenly spread and so predict their block. Later
    /// steps halve the range, which bounds the cost for hashes that someone has chosen.
    pub(super) fn find(
        &self,
        file: &impl DiskFile,
        key: u64,
        found: &mut Vec<Slot>,
    ) -> io::Result<()> {
        // The key is in no block before these, and in none after the one that follows them.
        let mut blocks = 0..self.blocks();
        let mut keys = 0..u64::MAX;
        let mut steps = 0;
        while !blocks.is_empty() {
            let number = if steps < INTERPOLATION_STEPS {
                predict(&blocks, &keys, key)
            } else {
                blocks.start.midpoint(blocks.end)
            };
            steps += 1;

            let block = self.block(file, number)?;
            let first = block.first().map_or(0, |slot| slot.key);
            let last = block.last().map_or(0, |slot| slot.key);
            if last < key {
                blocks.start = number + 1;
                keys.start = last;
            } else if first >= key {
                blocks.end = number;
                keys.end = first;
            } else if key < last {
                found.extend(block.iter().filter(|slot| slot.key == key));
                return Ok(());
            } else {
                // The key's slots start in this block, and may continue in the next ones.
                blocks = number..number;
            }
        }

        for number in blocks.start..self.blocks() {
            let block = self.block(file, number)?;
            found.extend(block.iter().filter(|slot| slot.key == key));
            if block.last().is_some_and(|last| last.key > key) {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the block that would hold `key` if `keys` were spread evenly over `blocks`.
fn predict(blocks: &Range<u64>, keys: &Range<u64>, key: u64) -> u64 {
    let scaled = u128::from(key - keys.start) * u128::from(blocks.end - blocks.start);
    let steps = scaled / (u128::from(keys.end - keys.start) + 1);
    blocks.start + u64::try_from(steps).expect("invariant: below the number of blocks")
}

fn decode(bytes: &[u8; SLOT_BYTES]) -> Slot {
    let u32_at = |offset: usize| {
        let (_, rest) = bytes.split_at(offset);
        u32::from_le_bytes(rest.first_chunk().copied().unwrap_or_default())
    };
    Slot {
        key: u64::from_le_bytes(bytes.first_chunk().copied().unwrap_or_default()),
        pack: u32_at(8),
        offset: u32_at(12),
        len: u32_at(16),
    }
}

/// Writes a run under a temporary name, which the next start deletes.
pub(super) struct RunWriter<D: Disk> {
    pub(super) run: Run,
    file: D::File,
    /// The blocks that are not written yet, of which the last may be incomplete.
    buffer: Vec<u8>,
    written: u64,
    slots: u64,
}

impl<D: Disk> RunWriter<D> {
    pub(super) fn create(disk: &D, run: Run) -> io::Result<Self> {
        let file = disk.open(&temporary_path(&run), OpenMode::Create)?;
        Ok(Self {
            run,
            file,
            buffer: Vec::new(),
            written: 0,
            slots: 0,
        })
    }

    /// Adds the next slot in ascending order.
    pub(super) fn push(&mut self, slot: Slot) -> io::Result<()> {
        self.buffer.extend_from_slice(&slot.key.to_le_bytes());
        for word in [slot.pack, slot.offset, slot.len] {
            self.buffer.extend_from_slice(&word.to_le_bytes());
        }

        self.slots += 1;
        let is_last = self.slots == self.run.slots;
        if !is_last && !self.slots.is_multiple_of(BLOCK_SLOTS) {
            return Ok(());
        }

        let number = (self.slots - 1) / BLOCK_SLOTS;
        let start = to_usize(number * BLOCK_BYTES - self.written);
        let crc = self.run.checksum(number, self.buffer.split_at(start).1);
        self.buffer.extend_from_slice(&crc.to_le_bytes());
        if !is_last {
            self.buffer.resize(start + to_usize(BLOCK_BYTES), 0);
        }

        if is_last || self.buffer.len() >= BUFFER_BYTES {
            self.file.write_all_at(&self.buffer, self.written)?;
            self.written += byte_len(&self.buffer);
            self.buffer.clear();
        }
        Ok(())
    }

    /// Syncs what is written so far, so that a large run does not end with one long fsync.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Makes the run durable under its name.
    pub(super) fn finish(&self, disk: &D) -> io::Result<Run> {
        self.sync()?;
        disk.rename(&temporary_path(&self.run), &self.run.path)?;
        disk.sync_dir(self.run.path.rsplit_once('/').map_or("", |(dir, _)| dir))?;
        Ok(self.run.clone())
    }

    /// Deletes an unfinished run. If that fails, the next start does it.
    pub(super) fn abandon(&self, disk: &D) {
        drop(disk.remove_file(&temporary_path(&self.run)));
    }
}

fn temporary_path(run: &Run) -> String {
    format!("{}.tmp", run.path)
}

/// Writes sorted slots as a run.
pub(super) fn write<D: Disk>(
    disk: &D,
    tenant: &str,
    span: Range<Position>,
    slots: &[Slot],
) -> io::Result<Run> {
    let mut writer = RunWriter::create(disk, Run::new(tenant, span, to_u64(slots.len())))?;
    slots
        .iter()
        .try_for_each(|slot| writer.push(*slot))
        .and_then(|()| writer.finish(disk))
        .inspect_err(|_| writer.abandon(disk))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::env::sim::SimDisk;

    #[test]
    fn finds_every_slot_of_a_key_however_the_keys_are_spread() {
        let spreads: [fn(u64) -> u64; 4] = [
            |number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            |number| number / 3 * 2,
            |number| u64::MAX - number / 500,
            |number| 1 << (number % 64),
        ];
        let disk = SimDisk::new();
        disk.create_dir_all("values/t").unwrap();
        for (spread, count) in spreads
            .iter()
            .flat_map(|spread| [0, 1, 204, 2_500].map(|count| (spread, count)))
        {
            let slot = |offset| Slot {
                key: spread(u64::from(offset)),
                offset,
                ..Slot::default()
            };
            let mut slots: Vec<Slot> = (0..count).map(slot).collect();
            slots.sort();
            let run = write(&disk, "t", Position::new(0, 0)..Position::new(0, 1), &slots).unwrap();
            let file = disk.open(&run.path, OpenMode::Read).unwrap();
            let mut keys: Vec<u64> = slots.iter().map(|slot| slot.key).collect();
            keys.dedup();

            let near = keys.iter().flat_map(|key| [*key, key.wrapping_add(1)]);
            for key in near.chain([0, u64::MAX]) {
                let mut found = Vec::new();
                run.find(&file, key, &mut found).unwrap();
                let from = slots
                    .split_at(slots.partition_point(|slot| slot.key < key))
                    .1;
                let expected = from
                    .split_at(from.partition_point(|slot| slot.key == key))
                    .0;
                assert_eq!(found, expected, "key {key} of {count}");
            }
        }
    }
}
