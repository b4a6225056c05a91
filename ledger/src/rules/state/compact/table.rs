//! A hash table from a fingerprint and a number to a byte string, with little memory overhead.
//! A key with an empty string counts as absent, and keeps its slot.
//!
//! ```text
//! slots    6 bytes each: the record's position, the distance from the key's home slot, and extra
//!          bits of the key's hash, so that growing reads no records
//! records  the key (32 bytes and a varint), a varint length and the bytes; stored in blocks, so
//!          that growing copies nothing
//! ```
//!
//! The ledger's author can choose the keys. A key is therefore probed in only a few slots and
//! otherwise overflows into a tree, so no choice of keys makes the table slow.

use std::collections::BTreeMap;
use std::hint::black_box;

use crate::codec::{Reader, Writer};
use candor_verify::fingerprint::Fingerprint;

#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    /// The slots; their number is a power of two.
    slots: Vec<Slot>,
    /// The number of occupied slots.
    occupied: usize,
    /// The number of extra hash bits that each slot holds. Each doubling uses one up.
    extra_bits: u32,
    blocks: Vec<Box<[u8]>>,
    /// The offset of the free space in the last block.
    end: usize,
    /// Free lists of record positions, by size in [`UNIT`]s.
    free_lists: BTreeMap<usize, Vec<u32>>,
    /// Records whose keys found no free slot.
    overflow: BTreeMap<(u64, Fingerprint), Vec<u8>>,
    /// A reusable buffer for encoding records.
    buffer: Vec<u8>,
}

/// A record's position in [`UNIT`]s from 1, or 0 for a free slot; then a [`Tag`].
type Slot = ([u8; 4], [u8; 2]);

const FREE: Slot = ([0; 4], [0; 2]);

/// The number of slots of a new table.
const SLOTS_MIN: usize = 64;

/// The number of slots probed for a key.
const PROBES: u16 = 32;

/// The number of extra hash bits that fit in a slot.
const EXTRA_BITS: u32 = u16::BITS - PROBES.trailing_zeros();

/// The alignment of records in bytes.
const UNIT: usize = 4;

/// The block size in bytes, which fits any record.
const BLOCK: usize = 1 << 20;

/// Maximum size of one record. Results are under 10 KiB.
const BYTES_MAX: usize = BLOCK / 2;

/// The table is full (2^32 positions, 16 GiB in total), or a record exceeds [`BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Full;

impl Table {
    pub(super) fn get(&self, number: u64, fingerprint: &Fingerprint) -> Option<&[u8]> {
        let bytes = match self.find(number, fingerprint) {
            Probe::At { position, .. } => self.record(position)?.bytes,
            Probe::Free { .. } => return None,
            Probe::Overflow => self.overflow.get(&(number, *fingerprint))?.as_slice(),
        };
        (!bytes.is_empty()).then_some(bytes)
    }

    pub(super) fn remove(&mut self, number: u64, fingerprint: &Fingerprint) -> Result<(), Full> {
        self.put(number, fingerprint, &[])
    }

    pub(super) fn put(
        &mut self,
        number: u64,
        fingerprint: &Fingerprint,
        bytes: &[u8],
    ) -> Result<(), Full> {
        if bytes.len() > BYTES_MAX {
            return Err(Full);
        }
        // At most seven eighths of the slots may be occupied.
        if (self.occupied + 1) * 8 > self.slots.len() * 7 {
            self.grow()?;
        }

        let (slot, tag, before) = match self.find(number, fingerprint) {
            Probe::At {
                slot,
                tag,
                position,
            } => (slot, tag, Some(position)),
            Probe::Free { slot, tag } => (slot, tag, None),
            Probe::Overflow => {
                self.overflow
                    .insert((number, *fingerprint), bytes.to_owned());
                return Ok(());
            }
        };

        let mut record = Writer::reusing(std::mem::take(&mut self.buffer));
        record
            .raw(&fingerprint.0)
            .varint(number)
            .varint_bytes(bytes);

        let position = match before {
            Some(position) => self.replace(position, record.written())?,
            None => self.add(record.written())?,
        };
        if before.is_none() {
            self.occupied += 1;
        }
        self.set(slot, position, tag);
        self.buffer = record.finish();
        Ok(())
    }

    /// Returns a key's bytes for modification in place.
    pub(super) fn get_mut(&mut self, number: u64, fingerprint: &Fingerprint) -> Option<&mut [u8]> {
        let bytes = match self.find(number, fingerprint) {
            Probe::At { position, .. } => {
                let (block, at) = block_and_offset(position);
                let record = self.record(position)?;
                let end = at + record.len;
                let start = end - record.bytes.len();
                self.blocks.get_mut(block)?.get_mut(start..end)?
            }
            Probe::Free { .. } => return None,
            Probe::Overflow => self
                .overflow
                .get_mut(&(number, *fingerprint))?
                .as_mut_slice(),
        };
        (!bytes.is_empty()).then_some(bytes)
    }

    /// Loads the slots of these keys into the cache, then their records. The loops are short, so
    /// the processor overlaps many memory accesses.
    pub(super) fn prefetch<'f>(&self, keys: impl Iterator<Item = (u64, &'f Fingerprint)>) {
        let home = |(number, fingerprint)| self.home(hash(number, fingerprint));
        let homes: Vec<_> = keys.map(home).collect();
        for home in &homes {
            black_box(self.slots.get(home.start).copied());
        }

        // A matching tag is enough here: comparing the key would wait for the record's memory.
        let likely = |home| match self.search(home, |_| true) {
            Probe::At { position, .. } => Some(position),
            Probe::Free { .. } | Probe::Overflow => None,
        };
        let positions: Vec<_> = homes.into_iter().filter_map(likely).collect();
        for position in positions {
            let bytes = self.bytes(position);
            // Touch every cache line of a result that was set once.
            black_box([0, 52, 104].map(|at| bytes.get(at).copied()));
        }
    }

    /// Returns the number of records, including the removed ones.
    pub(super) fn len(&self) -> usize {
        self.occupied + self.overflow.len()
    }

    /// Returns all records in arbitrary order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, Fingerprint, &[u8])> {
        let placed = self.slots.iter().filter_map(|slot| {
            let record = self.record(slot_position(*slot)?)?;
            Some((
                record.number,
                Fingerprint(*record.fingerprint),
                record.bytes,
            ))
        });
        let overflow = self
            .overflow
            .iter()
            .map(|((number, fingerprint), bytes)| (*number, *fingerprint, bytes.as_slice()));
        let all = placed.chain(overflow);
        all.filter(|(_, _, bytes)| !bytes.is_empty())
    }

    /// Replaces the record at a position and returns the new record's position.
    fn replace(&mut self, position: u32, record: &[u8]) -> Result<u32, Full> {
        let old_units = self.record(position).map_or(0, |record| record.units());
        if old_units == units(record) {
            self.write(position, record);
            return Ok(position);
        }

        self.free_lists.entry(old_units).or_default().push(position);
        self.add(record)
    }

    #[inline]
    fn find(&self, number: u64, fingerprint: &Fingerprint) -> Probe {
        self.search(self.home(hash(number, fingerprint)), |position| {
            let record = self.record(position);
            record.is_some_and(|record| {
                record.number == number && *record.fingerprint == fingerprint.0
            })
        })
    }

    /// Probes from `home`, calling `has_key` for each record whose slot has a matching tag.
    fn search(&self, home: Home, has_key: impl Fn(u32) -> bool) -> Probe {
        for (slot, tag) in self.probes(home) {
            let found = self.slots.get(slot).copied().unwrap_or(FREE);
            let Some(position) = slot_position(found) else {
                return Probe::Free { slot, tag };
            };
            if found.1 == tag && has_key(position) {
                return Probe::At {
                    slot,
                    tag,
                    position,
                };
            }
        }
        Probe::Overflow
    }

    /// Returns the home slot for a hash.
    fn home(&self, hash: u64) -> Home {
        let bits = self.slots.len().max(1).trailing_zeros();
        let extra_hash = (hash >> bits) & ((1 << self.extra_bits) - 1);
        Home {
            start: usize::try_from(hash & ((1 << bits) - 1)).unwrap_or_default(),
            extra_hash: u16::try_from(extra_hash).unwrap_or_default(),
        }
    }

    /// Returns the slots to probe for a key, each with the tag that the key would have there.
    fn probes(&self, home: Home) -> impl Iterator<Item = (usize, Tag)> + use<> {
        let len = self.slots.len();
        (0..PROBES).take(len).map(move |probe| {
            let tag = (home.extra_hash * PROBES + probe).to_le_bytes();
            ((home.start + usize::from(probe)) & (len - 1), tag)
        })
    }

    /// Doubles the number of slots.
    fn grow(&mut self) -> Result<(), Full> {
        let slots = vec![FREE; (self.slots.len() * 2).max(SLOTS_MIN)];
        let old_slots = std::mem::replace(&mut self.slots, slots);
        let overflow = std::mem::take(&mut self.overflow);

        // Once the tags have no hash bits left, each key is read and hashed again.
        let knows_home = self.extra_bits > 0;
        self.extra_bits = self.extra_bits.checked_sub(1).unwrap_or(EXTRA_BITS);
        self.occupied = 0;

        for (at, slot) in old_slots.iter().enumerate() {
            let Some(position) = slot_position(*slot) else {
                continue;
            };
            let home = if knows_home {
                Some(home_after(at, slot.1, old_slots.len()))
            } else {
                let record = self.record(position);
                record
                    .map(|record| self.home(hash(record.number, &Fingerprint(*record.fingerprint))))
            };
            self.reinsert(position, home.ok_or(Full)?);
        }

        for ((number, fingerprint), bytes) in overflow {
            self.put(number, &fingerprint, &bytes)?;
        }
        Ok(())
    }

    /// Reinserts a record after the table has grown.
    fn reinsert(&mut self, position: u32, home: Home) {
        let is_free = |(at, _): &(usize, Tag)| self.slots.get(*at) == Some(&FREE);
        if let Some((slot, tag)) = self.probes(home).find(is_free) {
            self.set(slot, position, tag);
            self.occupied += 1;
        } else if let Some(record) = self.record(position) {
            let key = (record.number, Fingerprint(*record.fingerprint));
            let size = record.units();
            let bytes = record.bytes.into();
            self.overflow.insert(key, bytes);
            self.free_lists.entry(size).or_default().push(position);
        }
    }

    fn set(&mut self, slot: usize, position: u32, tag: Tag) {
        if let Some(slot) = self.slots.get_mut(slot) {
            *slot = (position.to_le_bytes(), tag);
        }
    }

    /// Writes a new record and returns its position.
    fn add(&mut self, record: &[u8]) -> Result<u32, Full> {
        let size = units(record);
        let position = match self.free_lists.get_mut(&size).and_then(Vec::pop) {
            Some(position) => position,
            None => self.allocate(size)?,
        };
        self.write(position, record);
        Ok(position)
    }

    /// Reserves `size` [`UNIT`]s in the last block or a new one, and returns their position.
    fn allocate(&mut self, size: usize) -> Result<u32, Full> {
        if self.blocks.is_empty() || self.end + size * UNIT > BLOCK {
            self.blocks.push(vec![0; BLOCK].into());
            self.end = 0;
        }

        let position = ((self.blocks.len() - 1) * BLOCK + self.end) / UNIT + 1;
        self.end += size * UNIT;
        u32::try_from(position).map_err(|_| Full)
    }

    fn write(&mut self, position: u32, record: &[u8]) {
        let (block, at) = block_and_offset(position);
        self.blocks
            .get_mut(block)
            .and_then(|block| block.get_mut(at..at + record.len()))
            .expect("invariant: a place is as long as its record")
            .copy_from_slice(record);
    }

    fn record(&self, position: u32) -> Option<StoredRecord<'_>> {
        StoredRecord::read(self.bytes(position))
    }

    /// Returns the bytes from a position to the end of its block.
    fn bytes(&self, position: u32) -> &[u8] {
        let (block, at) = block_and_offset(position);
        let block = self.blocks.get(block);
        block.and_then(|block| block.get(at..)).unwrap_or_default()
    }
}

/// A record borrowed from its block.
struct StoredRecord<'t> {
    fingerprint: &'t [u8; 32],
    number: u64,
    bytes: &'t [u8],
    /// The encoded length in bytes, including the key.
    len: usize,
}

impl<'t> StoredRecord<'t> {
    #[inline]
    fn read(from: &'t [u8]) -> Option<Self> {
        let (fingerprint, rest) = from.split_first_chunk()?;
        let mut reader = Reader::new("record", rest);
        Some(Self {
            fingerprint,
            number: reader.varint().ok()?,
            bytes: reader.varint_bytes().ok()?,
            len: from.len() - reader.left(),
        })
    }

    fn units(&self) -> usize {
        self.len.div_ceil(UNIT)
    }
}

/// A key's first slot, and extra bits of its hash.
#[derive(Clone, Copy)]
struct Home {
    start: usize,
    extra_hash: u16,
}

/// A key's extra hash bits, then the slot's distance from the key's home slot; little-endian.
type Tag = [u8; 2];

#[derive(Clone, Copy)]
enum Probe {
    At {
        slot: usize,
        tag: Tag,
        position: u32,
    },
    /// The key is absent and belongs in this slot.
    Free { slot: usize, tag: Tag },
    /// All of the key's slots are occupied by other keys.
    Overflow,
}

/// Returns the home of a slot's key after the table has doubled.
fn home_after(at: usize, tag: Tag, slots_before: usize) -> Home {
    let tag = u16::from_le_bytes(tag);
    let extra_hash = tag / PROBES;
    let probe = tag % PROBES;
    let start = at.wrapping_sub(usize::from(probe)) & (slots_before - 1);

    // The next bit of the hash chooses between the lower and the upper half of the new table.
    Home {
        start: start + usize::from(extra_hash & 1) * slots_before,
        extra_hash: extra_hash >> 1,
    }
}

/// Returns the position of a slot's record, or `None` if the slot is free.
fn slot_position((position, _): Slot) -> Option<u32> {
    Some(u32::from_le_bytes(position)).filter(|position| *position > 0)
}

fn block_and_offset(position: u32) -> (usize, usize) {
    let position = usize::try_from(position).unwrap_or(usize::MAX);
    let at = position.saturating_sub(1).saturating_mul(UNIT);
    (at / BLOCK, at % BLOCK)
}

fn units(record: &[u8]) -> usize {
    record.len().div_ceil(UNIT)
}

/// Mixes all words of a key. Fingerprints are usually hashes already, but may be chosen by an
/// attacker.
fn hash(number: u64, fingerprint: &Fingerprint) -> u64 {
    let (words, _) = fingerprint.0.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let mixed = words.chain([number]).fold(0, |hash: u64, word| {
        (hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    mixed ^ (mixed >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses mostly colliding keys, with values that grow and shrink.
    #[test]
    fn a_table_behaves_like_a_map_with_colliding_keys() {
        let mut table = Table::default();
        let mut map = BTreeMap::new();
        let colliding: Vec<_> = (0_u64..)
            .map(|number| {
                let mut fingerprint = Fingerprint([0; 32]);
                fingerprint.0[..8].copy_from_slice(&number.to_le_bytes());
                (number % 3 * 100, fingerprint)
            })
            .filter(|(number, fingerprint)| hash(*number, fingerprint) & 0xff == 7)
            .take(300)
            .collect();
        for round in 0_usize..5 {
            for (at, (number, fingerprint)) in colliding.iter().enumerate() {
                let bytes = vec![fingerprint.0[0]; (at * 7 + round * 13) % 197];
                if bytes.len() < 20 {
                    assert_eq!(table.remove(*number, fingerprint), Ok(()));
                    assert_eq!(table.get(*number, fingerprint), None);
                    assert_eq!(table.get_mut(*number, fingerprint), None);
                    map.remove(&(*number, *fingerprint));
                } else {
                    assert_eq!(table.put(*number, fingerprint, &bytes), Ok(()));
                    map.insert((*number, *fingerprint), bytes);
                }
            }

            for ((number, fingerprint), bytes) in &mut map {
                bytes.fill(0xff - fingerprint.0[1]);
                table
                    .get_mut(*number, fingerprint)
                    .unwrap_or_default()
                    .copy_from_slice(bytes);
            }

            let found = table
                .iter()
                .map(|(number, fingerprint, bytes)| ((number, fingerprint), bytes.to_vec()));
            assert_eq!(found.collect::<BTreeMap<_, _>>(), map);
            for ((number, fingerprint), bytes) in &map {
                assert_eq!(table.get(*number, fingerprint), Some(bytes.as_slice()));
            }
            assert_eq!(table.get(1, &Fingerprint([9; 32])), None);
        }
        assert!(!table.overflow.is_empty(), "no name was ever crowded out");
    }
}
