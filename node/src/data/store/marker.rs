//! The marker: records how much of the ledger, values and checkpoints is durable, and the Raft log
//! position that produced them.
//!
//! There are two slots, `marker.0` and `marker.1`. Generation `g` is written to slot `g mod 2`
//! through a temporary file and a rename. The rename alone would survive a crash; the second slot
//! also survives corruption of the first. Separate files let a slot grow with the number of
//! checkpoints. The readable slot with the highest generation is used.
//!
//! ```text
//! slot   "CANDORMK" | u32 format = 3 to 6 | u32 length of the body | body | SHA3-256 of all before
//! body   u64 generation | u64 size | 32 bytes chain head | 32 bytes root
//!        | u8 0, or 1 and u64 term | u64 leader | u64 index                 last applied log id
//!        | u8 0, or 1 and u32 length | bytes                               Raft membership, opaque
//!        | u64 sealed size
//!        | 32 bytes key-set id of the newest checkpoint
//!        | varint count | count x (varint size - previous size, u32 CRC-32C,
//!                                  varint 2 x (microseconds sealed - previous)
//!                                         + 1 if permanent)                      checkpoints
//!        | varint count | count x (varint length | tenant | varint count
//!                                  | count x (varint number, varint length))     packs
//!        | varint count | count x (varint length | file | varint offset
//!                                  | varint length | bytes)                      tails (tails.rs)
//!        | in format 6, optionally: as the packs, with a count in place of each length    unused bytes
//! ```
//! Integers are little-endian, and varints are minimal LEB128. A checkpoint takes 8 to 11 bytes.
//! Thinning bounds their number, however many entries there are: those of the last hour (14,400 at
//! four a second, and at most 225,000), 10,020 for the rest of the week, and 8,760 a year. After a
//! year of constant writes that is 0.3 MB, and at most 2 MB.

use std::collections::BTreeMap;

use bytes::Bytes;

use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::TreeSize;
use candor_ledger::time::Micros;
use candor_ledger::tree::{NodeHash, empty_root};

use super::framed::{self, FrameError};
use super::tails::Tail;
use super::values::{COPIED, PackLengths};
use super::{CheckpointIndex, CheckpointMeta, StoreError, names};
use crate::data::position::LogPos;
use crate::env::{Disk, MODE_PUBLIC};

const MAGIC: [u8; 8] = *b"CANDORMK";

/// The format version that this program writes and reads. Version 1 had one tree file per level,
/// and version 2 had no checkpoint times.
const FORMAT: u32 = 3;

/// The same format, in a directory that has archived files. Earlier releases refuse it.
const FORMAT_ARCHIVED: u32 = 4;

/// The same format, in a directory that has archived values.
const FORMAT_ARCHIVED_VALUES: u32 = 5;

/// The format of a compact directory.
const FORMAT_COMPACT: u32 = 6;

/// The durable state of a ledger. Nothing beyond it is guaranteed to survive a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The number of markers written on this node, from 1. It may differ between nodes with equal
    /// ledgers.
    pub generation: u64,
    /// The number of durable entries.
    pub size: TreeSize,
    /// Chain head at that size.
    pub head: ChainHash,
    /// Tree root at that size.
    pub root: NodeHash,
    /// The last applied Raft log entry; `None` before the first.
    pub last_applied: Option<LogPos>,
    /// The Raft membership at that log id, in the encoding of consensus; `None` before the first.
    pub membership: Option<Bytes>,
    /// The size that the newest checkpoint covers, 0 before the first.
    pub sealed: TreeSize,
    /// The retained checkpoints.
    pub checkpoints: CheckpointIndex,
    /// The length of each pack file, by tenant and pack number.
    pub packs: PackLengths,
    /// In a compact directory, an upper bound of the erased bytes in each local pack, or [`COPIED`].
    pub(super) unused: Option<PackLengths>,
    /// The last, partial block of each file that is still being appended to.
    pub(super) tails: Vec<Tail>,
}

impl Marker {
    /// Returns the marker of an empty ledger.
    pub(super) fn empty(generation: u64) -> Self {
        Self {
            generation,
            size: TreeSize(0),
            head: ChainHash::EMPTY,
            root: empty_root(),
            last_applied: None,
            membership: None,
            sealed: TreeSize(0),
            checkpoints: CheckpointIndex::default(),
            packs: BTreeMap::new(),
            unused: None,
            tails: Vec::new(),
        }
    }

    /// Encodes the contents of a slot.
    #[cfg(test)]
    fn encode(&self) -> Vec<u8> {
        self.encode_as(FORMAT)
    }

    fn encode_as(&self, format: u32) -> Vec<u8> {
        let mut body = Writer::default();
        body.u64_le(self.generation).u64_le(self.size.0);
        body.raw(&self.head.0).raw(&self.root.0);
        body.option(self.last_applied, |body, position| {
            body.u64_le(position.term)
                .u64_le(position.leader)
                .u64_le(position.index)
        });
        body.option(self.membership.as_ref(), |body, bytes| body.bytes_le(bytes));
        body.u64_le(self.sealed.0);
        self.encode_checkpoints(&mut body);

        encode_packs(&mut body, &self.packs);

        body.varint_count(self.tails.len());
        for tail in &self.tails {
            body.varint_bytes(tail.file.as_bytes());
            body.varint(tail.offset).varint_bytes(&tail.bytes);
        }

        if let Some(unused) = &self.unused {
            encode_packs(&mut body, unused);
        }
        framed::encode(MAGIC, format, &body.finish())
    }

    fn encode_checkpoints(&self, body: &mut Writer) {
        body.raw(&self.checkpoints.keyset);
        body.varint_count(self.checkpoints.by_size.len());

        let mut previous_size = 0;
        let mut previous_sealed = 0;
        for (size, meta) in &self.checkpoints.by_size {
            body.varint(size - previous_size).u32_le(meta.crc);
            // The lowest bit marks a permanent checkpoint.
            let time_delta = meta.sealed.0 - previous_sealed;
            body.varint(time_delta * 2 + u64::from(meta.for_good));

            previous_size = *size;
            previous_sealed = meta.sealed.0;
        }
    }

    fn decode_checkpoints(body: &mut Reader<'_>) -> Result<CheckpointIndex, Malformed> {
        let mut index = CheckpointIndex {
            keyset: body.array()?,
            ..CheckpointIndex::default()
        };

        let mut size = 0_u64;
        let mut sealed = 0_u64;
        for _ in 0..body.varint()? {
            let size_delta = body.varint()?;
            let crc = body.u32_le()?;
            let time_delta_and_flag = body.varint()?;

            let overflow = || body.refused("checkpoint size or time overflows");
            size = size.checked_add(size_delta).ok_or_else(overflow)?;
            sealed = sealed
                .checked_add(time_delta_and_flag / 2)
                .ok_or_else(overflow)?;

            let meta = CheckpointMeta {
                crc,
                sealed: Micros(sealed),
                for_good: time_delta_and_flag % 2 == 1,
            };
            index.by_size.insert(size, meta);
        }
        Ok(index)
    }

    /// Decodes a slot. The inner error describes why it is damaged.
    fn decode(file: &str, slot: &[u8]) -> Result<Result<Self, &'static str>, StoreError> {
        let mut format = FORMAT;
        let body = match framed::decode(slot, MAGIC, FORMAT) {
            Err(FrameError::Format(found @ FORMAT_ARCHIVED..=FORMAT_COMPACT)) => {
                format = found;
                framed::decode(slot, MAGIC, found)
            }
            body => body,
        };
        match body.and_then(|body| Ok(Self::decode_body(body, format)?)) {
            Ok(marker) => Ok(Ok(marker)),
            Err(FrameError::Damaged(why)) => Ok(Err(why)),
            Err(FrameError::Format(found)) => Err(StoreError::FormatUnknown {
                file: file.to_owned(),
                found,
                known: FORMAT,
            }),
        }
    }

    fn decode_body(mut body: Reader<'_>, format: u32) -> Result<Self, Malformed> {
        let mut marker = Self::empty(body.u64_le()?);
        marker.size = TreeSize(body.u64_le()?);
        marker.head = ChainHash(body.array()?);
        marker.root = NodeHash(body.array()?);
        marker.last_applied = body.option(|body| {
            Ok(LogPos {
                term: body.u64_le()?,
                leader: body.u64_le()?,
                index: body.u64_le()?,
            })
        })?;

        let membership = body.option(Reader::bytes_le)?;
        marker.membership = membership.map(Bytes::copy_from_slice);
        marker.sealed = TreeSize(body.u64_le()?);
        marker.checkpoints = Self::decode_checkpoints(&mut body)?;
        marker.packs = decode_packs(&mut body)?;

        for _ in 0..body.varint()? {
            marker.tails.push(Tail {
                file: body.varint_text()?,
                offset: body.varint()?,
                bytes: body.varint_bytes()?.to_vec(),
            });
        }

        if format == FORMAT_COMPACT && body.left() > 0 {
            marker.unused = Some(decode_packs(&mut body)?);
        }
        body.finish()?;
        Ok(marker)
    }
}

fn encode_packs(body: &mut Writer, tenants: &PackLengths) {
    body.varint_count(tenants.len());
    for (tenant, packs) in tenants {
        body.varint_bytes(tenant.as_bytes());
        body.varint_count(packs.len());
        for (number, len) in packs {
            body.varint(u64::from(*number)).varint(*len);
        }
    }
}

fn decode_packs(body: &mut Reader<'_>) -> Result<PackLengths, Malformed> {
    let mut tenants = PackLengths::new();
    for _ in 0..body.varint()? {
        let tenant = body.varint_text()?;
        let mut packs = BTreeMap::new();
        for _ in 0..body.varint()? {
            let number =
                u32::try_from(body.varint()?).map_err(|_| body.refused("pack number overflows"))?;
            packs.insert(number, body.varint()?);
        }
        tenants.insert(tenant, packs);
    }
    Ok(tenants)
}

/// The result of reading both slots.
pub(super) struct Slots {
    /// The readable marker with the highest generation.
    pub(super) newest: Marker,
    /// The last applied log id of the other slot, if that slot is readable.
    pub(super) older_applied: Option<LogPos>,
    /// The reason why the other slot is unreadable, if it should be readable.
    pub(super) lost: Option<String>,
}

/// Reads both slots; `None` if neither exists, as before the first start.
pub(super) fn read<D: Disk>(disk: &D) -> Result<Option<Slots>, StoreError> {
    let (newest, other) = match (read_slot(disk, 0)?, read_slot(disk, 1)?) {
        (SlotState::Absent, SlotState::Absent) => return Ok(None),
        (SlotState::Good(a), SlotState::Good(b)) if a.generation > b.generation => {
            (a, SlotState::Good(b))
        }
        (SlotState::Good(a), SlotState::Good(b)) => (b, SlotState::Good(a)),
        (SlotState::Good(good), other) | (other, SlotState::Good(good)) => (good, other),
        (first, second) => {
            let why = format!("{}, {}", first.describe(0), second.describe(1));
            return Err(StoreError::MarkerLost { why });
        }
    };

    let other_slot = (newest.generation + 1) % 2;
    let (older_applied, lost) = match other {
        SlotState::Good(older) => (older.last_applied, None),
        // The first start crashed between writing the two slots.
        SlotState::Absent if newest.generation == 1 => (None, None),
        other => (None, Some(other.describe(other_slot))),
    };

    Ok(Some(Slots {
        newest: *newest,
        older_applied,
        lost,
    }))
}

/// Writes a marker durably to its slot.
pub(super) fn write<D: Disk>(disk: &D, marker: &Marker) -> Result<(), StoreError> {
    let file = slot_name(marker.generation % 2);
    let format = match marker.unused {
        Some(_) => FORMAT_COMPACT,
        None => required_format(disk)?,
    };
    Ok(disk.write_durable(&file, &marker.encode_as(format), MODE_PUBLIC)?)
}

/// Returns the format version that locks out the releases that cannot use this directory.
fn required_format<D: Disk>(disk: &D) -> Result<u32, StoreError> {
    if disk.stat(names::COMPACT)?.is_some() {
        return Ok(FORMAT_COMPACT);
    }

    Ok(match disk.stat(names::VALUE_KEYS)? {
        Some(_) => FORMAT_ARCHIVED_VALUES,
        None if disk.stat(names::ARCHIVED)?.is_some() => FORMAT_ARCHIVED,
        None => FORMAT,
    })
}

/// Rewrites the slots that have an earlier format than the directory now needs.
pub(super) fn upgrade<D: Disk>(disk: &D) -> Result<(), StoreError> {
    let format = required_format(disk)?;
    for slot in 0..2 {
        let file = slot_name(slot);
        let bytes = disk.read(&file)?.unwrap_or_default();
        let earlier =
            (FORMAT..format).find_map(|version| framed::decode(&bytes, MAGIC, version).ok());
        if let Some(mut body) = earlier {
            let upgraded = framed::encode(MAGIC, format, body.rest());
            disk.write_durable(&file, &upgraded, MODE_PUBLIC)?;
        }
    }
    Ok(())
}

/// Returns the number of a tenant's newest pack that a start finds with either slot.
pub(super) fn newest_pack_in_both<D: Disk>(
    disk: &D,
    tenant: &str,
) -> Result<Option<u32>, StoreError> {
    let newest = |slot| match slot {
        SlotState::Good(marker) => marker.packs.get(tenant)?.keys().last().copied(),
        _ => None,
    };
    Ok(newest(read_slot(disk, 0)?).min(newest(read_slot(disk, 1)?)))
}

/// Returns the markers of the readable slots.
pub(super) fn readable<D: Disk>(disk: &D) -> Result<Vec<Marker>, StoreError> {
    let mut markers = Vec::new();
    for slot in 0..2 {
        if let SlotState::Good(marker) = read_slot(disk, slot)? {
            markers.push(*marker);
        }
    }
    Ok(markers)
}

/// Returns the sealed size that a start reaches with either slot.
pub(super) fn sealed_in_both<D: Disk>(disk: &D) -> Result<TreeSize, StoreError> {
    Ok(match [read_slot(disk, 0)?, read_slot(disk, 1)?] {
        [SlotState::Good(a), SlotState::Good(b)] => a.sealed.min(b.sealed),
        _ => TreeSize(0),
    })
}

/// Returns the size that a start reaches with either slot.
pub(super) fn size_in_both<D: Disk>(disk: &D) -> Result<TreeSize, StoreError> {
    Ok(match [read_slot(disk, 0)?, read_slot(disk, 1)?] {
        [SlotState::Good(a), SlotState::Good(b)] => a.size.min(b.size),
        _ => TreeSize(0),
    })
}

/// Returns whether a start finds, with either slot, that a pack's values have been copied.
pub(super) fn is_copied_in_both<D: Disk>(
    disk: &D,
    tenant: &str,
    pack: u32,
) -> Result<bool, StoreError> {
    let unused = |slot| match slot {
        SlotState::Good(marker) => marker.unused?.get(tenant)?.get(&pack).copied(),
        _ => None,
    };
    Ok([read_slot(disk, 0)?, read_slot(disk, 1)?].map(unused) == [Some(COPIED); 2])
}

enum SlotState {
    Good(Box<Marker>),
    Bad(&'static str),
    Absent,
}

impl SlotState {
    fn describe(&self, slot: u64) -> String {
        let file = slot_name(slot);
        match self {
            Self::Good(_) => format!("`{file}` is readable"),
            Self::Bad(why) => format!("`{file}`: {why}"),
            Self::Absent => format!("`{file}` is missing"),
        }
    }
}

fn read_slot<D: Disk>(disk: &D, slot: u64) -> Result<SlotState, StoreError> {
    let file = slot_name(slot);
    let Some(bytes) = disk.read(&file)? else {
        return Ok(SlotState::Absent);
    };
    Ok(match Marker::decode(&file, &bytes)? {
        Ok(marker) if marker.generation % 2 == slot => SlotState::Good(Box::new(marker)),
        Ok(_) => SlotState::Bad("it belongs to the other slot"),
        Err(why) => SlotState::Bad(why),
    })
}

fn slot_name(slot: u64) -> String {
    format!("marker.{slot}")
}

#[cfg(test)]
mod tests;
