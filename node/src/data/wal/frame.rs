//! The segment format: groups of records, each group with one header.
//!
//! All integers are big-endian. A group begins at a multiple of [`SECTOR_LEN`] and is padded with
//! zeros to the next, so that a torn write cannot damage an earlier group.
//!
//! ```text
//! header   offset  0  magic "candwl"
//!                  6  version u16 = 1
//!                  8  id of the log, 16 random bytes: no payload can imitate a header
//!                 24  sequence u64, from 1, no gaps
//!                 32  length of the body u32
//!                 36  number of records u32
//!                 40  CRC-32C of the body u32
//!                 44  number of the newest vote that was durable u64
//!                 52  of the group before, durable when this one was written:
//!                     its segment u64, its end u64, SHA-256 of its header [..16]
//!                 84  CRC-32C of bytes 0..84 u32
//! body     records, one after the other
//! record   offset  0  kind u8: 1 entry, 2 truncate, 3 committed, 4 floor
//!                  1  number u64: index; first index removed; 0; oldest segment still needed
//!                  9  length of the payload u32
//!                 13  CRC-32C of bytes 0..13 and the payload u32
//!                 17  payload
//! ```

use bytes::{BufMut, Bytes};

use candor_ledger::codec::{Malformed, Reader};
use candor_ledger::digest::sha256_parts;

/// The alignment of groups: one sector, which a disk writes atomically.
pub(super) const SECTOR_LEN: u64 = 512;

/// The length of a group header, which never crosses a sector boundary.
pub const HEADER_LEN: usize = 88;

/// The length of a record before its payload.
pub const RECORD_HEADER_LEN: usize = 17;

/// The maximum payload of one record: a command of 16 MiB, plus an ample 64 KiB for its Raft
/// header.
pub const RECORD_LEN_MAX: usize = (16 << 20) + (64 << 10);

/// The maximum body length: one record of the largest size, added to an almost full group.
pub(super) const BODY_LEN_MAX: usize = 32 << 20;

/// The random id of the log that a file belongs to.
pub(super) type LogId = [u8; 16];

const MAGIC: [u8; 6] = *b"candwl";
const VERSION: u16 = 1;

/// The length of the CRC-32C at the end of every header.
pub(super) const CRC_LEN: usize = 4;

const _: () = assert!(HEADER_LEN <= 512, "a header must fit in one sector");

/// The header of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub(super) log_id: LogId,
    pub(super) sequence: u64,
    pub body_len: u32,
    pub records: u32,
    pub(super) body_crc: u32,
    pub(super) votes: u64,
    pub(super) previous: GroupLink,
}

/// A header's link to the previous group; zeros in the first group of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupLink {
    pub(super) segment: u64,
    pub(super) end: u64,
    pub(super) digest: [u8; 16],
}

/// An error decoding a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// The header is torn, damaged or was never written.
    Bad,
    /// The header has an unsupported version.
    Version(u16),
}

impl From<Malformed> for HeaderError {
    fn from(_: Malformed) -> Self {
        Self::Bad
    }
}

/// One record of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The commit hint; opaque.
    Committed(Bytes),
    /// An entry of the log.
    Entry { index: u64, payload: Bytes },
    /// Segments before this one are no longer needed.
    Floor(u64),
    /// Every entry from this index on is removed.
    Truncate(u64),
}

const ENTRY: u8 = 1;
const TRUNCATE: u8 = 2;
const COMMITTED: u8 = 3;
const FLOOR: u8 = 4;

impl Header {
    pub fn encode(&self) -> [u8; HEADER_LEN] {
        let mut bytes = Vec::with_capacity(HEADER_LEN);
        bytes.put_slice(&MAGIC);
        bytes.put_u16(VERSION);
        bytes.put_slice(&self.log_id);
        bytes.put_u64(self.sequence);
        bytes.put_u32(self.body_len);
        bytes.put_u32(self.records);
        bytes.put_u32(self.body_crc);
        bytes.put_u64(self.votes);
        bytes.put_u64(self.previous.segment);
        bytes.put_u64(self.previous.end);
        bytes.put_slice(&self.previous.digest);
        bytes.put_u32(crc32c::crc32c(&bytes));

        bytes
            .try_into()
            .expect("invariant: the fields add up to a header")
    }

    pub fn decode(bytes: &[u8; HEADER_LEN]) -> Result<Self, HeaderError> {
        let mut reader = Reader::new("group header", bytes);
        if reader.array()? != MAGIC {
            return Err(HeaderError::Bad);
        }

        let version = reader.u16()?;
        if version != VERSION {
            return Err(HeaderError::Version(version));
        }

        let header = Self {
            log_id: reader.array()?,
            sequence: reader.u64()?,
            body_len: reader.u32()?,
            records: reader.u32()?,
            body_crc: reader.u32()?,
            votes: reader.u64()?,
            previous: GroupLink {
                segment: reader.u64()?,
                end: reader.u64()?,
                digest: reader.array()?,
            },
        };

        let covered = bytes.get(..HEADER_LEN - CRC_LEN).unwrap_or_default();
        if reader.u32()? != crc32c::crc32c(covered) || !header.body_len_fits() {
            return Err(HeaderError::Bad);
        }
        Ok(header)
    }

    /// Returns the digest with which the next header links to this one.
    pub(super) fn digest(&self) -> [u8; 16] {
        let digest = sha256_parts(&[&self.encode()]);
        *digest
            .first_chunk()
            .expect("invariant: SHA-256 has 32 bytes")
    }

    /// Returns the length of the whole group, including padding.
    pub fn group_len(&self) -> u64 {
        let header = u64::try_from(HEADER_LEN).expect("invariant: 88 fits");
        (header + u64::from(self.body_len)).next_multiple_of(SECTOR_LEN)
    }

    fn body_len_fits(&self) -> bool {
        usize::try_from(self.body_len).is_ok_and(|len| len <= BODY_LEN_MAX)
    }
}

/// Appends one record to a body.
pub fn put_record(body: &mut Vec<u8>, record: &Record) {
    let (kind, number, payload) = match record {
        Record::Committed(payload) => (COMMITTED, 0, payload.as_ref()),
        Record::Entry { index, payload } => (ENTRY, *index, payload.as_ref()),
        Record::Floor(segment) => (FLOOR, *segment, [].as_slice()),
        Record::Truncate(from) => (TRUNCATE, *from, [].as_slice()),
    };

    let start = body.len();
    body.put_u8(kind);
    body.put_u64(number);
    body.put_u32(u32::try_from(payload.len()).expect("invariant: a payload is bounded"));

    let head = body.get(start..).unwrap_or_default();
    let crc = crc32c::crc32c_append(crc32c::crc32c(head), payload);
    body.put_u32(crc);
    body.put_slice(payload);
}

/// Decodes the records of a body, each with its offset; `None` unless they fill the body exactly.
pub fn records(body: &Bytes, count: u32) -> Option<Vec<(usize, Record)>> {
    let mut records = Vec::new();
    let mut offset = 0;
    for _ in 0..count {
        let rest = body.slice_ref(body.get(offset..)?);
        let (record, len) = decode_record(&rest)?;
        records.push((offset, record));
        offset += len;
    }
    (offset == body.len()).then_some(records)
}

/// Returns the length of a record's payload and, for an entry, its index. Neither is verified,
/// because the record's checksum also covers the payload.
pub(super) fn peek(head: &[u8; RECORD_HEADER_LEN]) -> Option<(usize, Option<u64>)> {
    let mut reader = Reader::new("record", head);
    let kind = reader.u8().ok()?;
    let number = reader.u64().ok()?;
    let payload_len = usize::try_from(reader.u32().ok()?).ok()?;
    Some((payload_len, (kind == ENTRY).then_some(number)))
}

/// Decodes the record at the start of `bytes`, and returns it with its length.
pub(super) fn decode_record(bytes: &Bytes) -> Option<(Record, usize)> {
    let mut reader = Reader::new("record", bytes);
    let kind = reader.u8().ok()?;
    let number = reader.u64().ok()?;
    let payload_len = usize::try_from(reader.u32().ok()?).ok()?;
    let crc = reader.u32().ok()?;
    let payload = reader.raw(payload_len).ok()?;

    let head = bytes.get(..RECORD_HEADER_LEN - CRC_LEN)?;
    if crc != crc32c::crc32c_append(crc32c::crc32c(head), payload) {
        return None;
    }

    let record = match kind {
        COMMITTED if number == 0 => Record::Committed(bytes.slice_ref(payload)),
        ENTRY => Record::Entry {
            index: number,
            payload: bytes.slice_ref(payload),
        },
        FLOOR if payload.is_empty() => Record::Floor(number),
        TRUNCATE if payload.is_empty() => Record::Truncate(number),
        _ => return None,
    };
    Some((record, RECORD_HEADER_LEN + payload_len))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    fn header() -> Header {
        Header {
            log_id: *b"0123456789abcdef",
            sequence: 0x0102_0304_0506_0708,
            body_len: 0x0011_2233,
            records: 7,
            body_crc: 0xdead_beef,
            votes: 3,
            previous: GroupLink {
                segment: 9,
                end: 1024,
                digest: *b"fedcba9876543210",
            },
        }
    }

    #[test]
    fn a_header_matches_the_documented_layout() {
        let bytes = header().encode();
        let expected = "63616e64776c\
                        0001\
                        30313233343536373839616263646566\
                        0102030405060708\
                        00112233\
                        00000007\
                        deadbeef\
                        0000000000000003\
                        0000000000000009\
                        0000000000000400\
                        66656463626139383736353433323130";
        assert_eq!(hex::encode(&bytes[..84]), expected);
        assert_eq!(Header::decode(&bytes), Ok(header()));
        assert_eq!(header().group_len() % SECTOR_LEN, 0);
    }

    #[test]
    fn every_bit_flip_in_a_header_is_detected() {
        let bytes = header().encode();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Header::decode(&flipped).is_err(), "bit {bit}");
        }
        let mut newer = bytes;
        newer[7] = 2;
        assert_eq!(Header::decode(&newer), Err(HeaderError::Version(2)));
    }

    #[test]
    fn records_round_trip_and_every_bit_flip_is_detected() {
        let written = [
            Record::Entry {
                index: u64::MAX,
                payload: Bytes::from_static(b"payload"),
            },
            Record::Truncate(5),
            Record::Entry {
                index: 5,
                payload: Bytes::new(),
            },
            Record::Committed(Bytes::from_static(b"hint")),
            Record::Floor(8),
        ];
        let mut body = Vec::new();
        for record in &written {
            put_record(&mut body, record);
        }

        let read = records(&Bytes::from(body.clone()), 5).unwrap();
        let read: Vec<Record> = read.into_iter().map(|(_, record)| record).collect();
        assert_eq!(read, written);
        assert_eq!(records(&Bytes::from(body.clone()), 4), None);
        assert_eq!(records(&Bytes::from(body.clone()), 6), None);
        for bit in 0..body.len() * 8 {
            let mut flipped = body.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(records(&Bytes::from(flipped), 5), None, "bit {bit}");
        }
    }
}
