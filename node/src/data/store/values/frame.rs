//! The format of a pack file: the values of one tenant, appended one frame after another.
//!
//! ```text
//! values/<tenant>/<number, 8 digits>.pack    frame || frame || ...
//!
//! frame   "CVAL" | u32 version = 1 | 32 bytes SHA3-256 of the value | u64 length of the value
//!         | u32 CRC-32C of the 48 bytes before | the value        integers little-endian
//! ```
//!
//! A torn append must not damage a sector of a durable frame. So the first frame after a marker
//! starts at a multiple of 512 bytes, after zero padding. In a plain directory, every frame does.
//! An erased value is overwritten with zeros, and so is its hash (`erasure.rs`).

use std::ops::Range;

use super::super::StoreError;
use crate::env::DiskFile;

const MAGIC: [u8; 4] = *b"CVAL";
const VERSION: u32 = 1;
pub(super) const HEADER_BYTES: usize = 52;
const HEADER_LEN: u64 = 52;

/// One sector: the most that a torn write damages beyond its own bytes.
pub(super) const ALIGN: u64 = 512;

/// The hash in the header of an erased value.
pub(super) const ERASED_HASH: [u8; 32] = [0; 32];

/// A position in a tenant's packs. The default is the start of the first pack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::data::store) struct Position {
    pub(super) pack: u32,
    pub(in crate::data::store) offset: u64,
}

impl Position {
    pub(super) fn new(pack: u32, offset: u64) -> Self {
        Self { pack, offset }
    }
}

/// The location of a frame, under the key of its value. Slots sort by key, then by age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::data::store) struct Slot {
    pub(super) key: u64,
    pub(super) pack: u32,
    pub(super) offset: u32,
    /// The length of the value.
    pub(super) len: u32,
}

/// Receives a frame's slot and hash.
pub(super) type Visit<'a> = dyn FnMut(Slot, [u8; 32]) -> Result<(), StoreError> + 'a;

impl Slot {
    pub(in crate::data::store) fn position(self) -> Position {
        Position::new(self.pack, u64::from(self.offset))
    }

    /// Returns the length of the value with its header.
    pub(in crate::data::store) fn frame_bytes(self) -> u64 {
        HEADER_LEN + u64::from(self.len)
    }

    /// Returns the offsets of the value in its pack.
    pub(super) fn value(self) -> Range<u64> {
        let start = u64::from(self.offset) + HEADER_LEN;
        start..start + u64::from(self.len)
    }
}

/// Returns the index key of a hash, which is its first 8 bytes.
pub(super) fn key(hash: &[u8]) -> u64 {
    u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default())
}

pub(super) fn push_header(bytes: &mut Vec<u8>, hash: &[u8; 32], len: u32) {
    let start = bytes.len();
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    bytes.extend_from_slice(hash);
    bytes.extend_from_slice(&u64::from(len).to_le_bytes());

    let crc = crc32c::crc32c(bytes.split_at(start).1);
    bytes.extend_from_slice(&crc.to_le_bytes());
}

/// Returns the hash and length in the header at the start of `frame`; `None` if it is damaged.
pub(super) fn parse_header(frame: &[u8]) -> Option<([u8; 32], u32)> {
    let (body, crc) = frame.get(..HEADER_BYTES)?.split_last_chunk::<4>()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return None;
    }

    let (magic, body) = body.split_first_chunk::<4>()?;
    let (version, body) = body.split_first_chunk::<4>()?;
    let (hash, body) = body.split_first_chunk::<32>()?;
    let len = u32::try_from(u64::from_le_bytes(body.try_into().ok()?)).ok()?;
    if *magic != MAGIC || u32::from_le_bytes(*version) != VERSION {
        return None;
    }
    Some((*hash, len))
}

/// Visits the frames in a range of a pack, except the erased ones. Returns the offset of the damage
/// that prevented reading to the end, if any.
pub(super) fn scan(
    file: &impl DiskFile,
    pack: u32,
    range: Range<u64>,
    visit: &mut Visit<'_>,
) -> Result<Option<u64>, StoreError> {
    let end = range.end.min(file.len()?);
    let mut frame_end = range.start;
    while frame_end < range.end {
        let mut frame_start = frame_end;
        let mut header = [0; HEADER_BYTES];
        file.read_at(&mut header, frame_start)?;
        if header.starts_with(&[0]) {
            // A header never starts with a zero, so this is padding.
            frame_start = frame_end.next_multiple_of(ALIGN);
            if frame_start == range.end && frame_start > frame_end {
                break;
            }
            file.read_at(&mut header, frame_start)?;
        }

        let (Some((hash, len)), Ok(offset)) = (parse_header(&header), u32::try_from(frame_start))
        else {
            return Ok(Some(frame_start));
        };

        let slot = Slot {
            key: key(&hash),
            pack,
            offset,
            len,
        };
        frame_end = slot.value().end;
        if frame_end > end {
            return Ok(Some(frame_start));
        }

        if hash != ERASED_HASH {
            visit(slot, hash)?;
        }
    }
    Ok(None)
}
