//! The key table: what a node stores in place of an archived pack.
//!
//! ```text
//! <archive>/values-<object ID>                          the pack's values, each encrypted
//! values-keys/<tenant>/<pack, 8 digits>-<object ID>     row || row || ...
//!
//! row   u32 offset in the pack | u32 length | u32 offset in the object | 16 bytes start of the hash
//!       | 32 bytes key | u32 CRC-32C of the 60 bytes before              integers little-endian
//! ```
//!
//! Rows are sorted by offset, and none crosses a sector. Each value has a random key of its own,
//! which exists nowhere else, and HKDF-SHA3-256 expands it for AES-256-SIV (RFC 5297). An erasure
//! overwrites the key and the hash with zeros, so the object never has to change.

use std::io;
use std::ops::Range;

use aes_siv::KeyInit as _;
use aes_siv::siv::Aes256Siv;
use candor_ledger::codec::{Reader, Writer};
use candor_ledger::digest::sha3_256;
use hkdf::SimpleHkdf;
use sha3::Sha3_256;
use zeroize::Zeroizing;

use super::super::names;
use super::frame::{self, Slot};
use crate::env::DiskFile;

pub(super) const ROW_BYTES: usize = 64;
const ROW_LEN: u64 = 64;
/// The bytes that encryption adds to a value.
const TAG_LEN: u64 = 16;
const LABEL: &[u8] = b"candor archived value 1";

/// The random name of an archived pack's object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectId(pub(crate) [u8; 16]);

impl ObjectId {
    /// Stands for the object of a pack whose values had all been erased. It is never created.
    pub(in crate::data::store) const NONE: Self = Self([0; 16]);

    /// Returns the object's name in the archive.
    pub(in crate::data::store) fn object(self) -> String {
        format!("values-{}", hex::encode(self.0))
    }

    /// Returns the path of the key table.
    pub(in crate::data::store) fn table(self, tenant: &str, pack: u32) -> String {
        let dir = names::keys_dir(tenant);
        format!("{dir}/{pack:08}-{}", hex::encode(self.0))
    }

    /// Returns the pack and the object that a key table's name stands for.
    pub(super) fn parse_table_name(name: &str) -> Option<(u32, Self)> {
        let (pack, id) = name.split_once('-')?;
        let id = hex::decode(id).ok()?.try_into().ok()?;
        Some((pack.parse().ok()?, Self(id)))
    }
}

/// The location and the key of an archived value.
#[derive(Clone)]
pub(in crate::data::store) struct Row {
    pub(super) offset: u32,
    len: u32,
    object_offset: u32,
    pub(in crate::data::store) hash_start: [u8; 16],
    key: Zeroizing<[u8; 32]>,
}

impl Row {
    /// Encrypts a value to the end of `object`, and returns its row.
    pub(in crate::data::store) fn seal(
        object: &mut Vec<u8>,
        slot: Slot,
        hash: &[u8; 32],
        value: &[u8],
        key: Zeroizing<[u8; 32]>,
    ) -> Self {
        let row = Self {
            offset: slot.offset,
            len: slot.len,
            object_offset: u32::try_from(object.len()).expect("invariant: before its frame"),
            hash_start: hash.first_chunk().copied().unwrap_or_default(),
            key,
        };

        let ciphertext = row.cipher().encrypt([LABEL], value);
        object.extend(ciphertext.expect("invariant: one header is within the limit"));
        row
    }

    /// Decrypts this row's part of the object; `None` if that is not the value.
    pub(in crate::data::store) fn open(&self, ciphertext: &[u8]) -> Option<Vec<u8>> {
        let value = self.cipher().decrypt([LABEL], ciphertext).ok()?;
        self.matches_hash(&sha3_256(&value)).then_some(value)
    }

    fn cipher(&self) -> Aes256Siv {
        let hkdf = SimpleHkdf::<Sha3_256>::from_prk(&*self.key).expect("invariant: 32 bytes");
        let mut key = Zeroizing::new([0; 64]);
        hkdf.expand(LABEL, &mut *key).expect("invariant: short");
        Aes256Siv::new_from_slice(&*key).expect("invariant: 64 bytes")
    }

    /// Returns this row's part of the object.
    pub(in crate::data::store) fn range(&self) -> Range<u64> {
        let start = u64::from(self.object_offset);
        start..start + u64::from(self.len) + TAG_LEN
    }

    pub(in crate::data::store) fn slot(&self, pack: u32) -> Slot {
        Slot {
            key: frame::key(&self.hash_start),
            pack,
            offset: self.offset,
            len: self.len,
        }
    }

    pub(super) fn matches_hash(&self, hash: &[u8; 32]) -> bool {
        hash.starts_with(&self.hash_start) && !self.is_erased()
    }

    pub(in crate::data::store) fn is_erased(&self) -> bool {
        self.hash_start == [0; 16]
    }

    pub(super) fn erase(&mut self) {
        self.hash_start = [0; 16];
        *self.key = [0; 32];
    }

    pub(super) fn encode(&self) -> Zeroizing<Vec<u8>> {
        let mut row = Writer::default();
        row.u32_le(self.offset).u32_le(self.len);
        row.u32_le(self.object_offset);
        row.raw(&self.hash_start).raw(&*self.key);

        let mut row = Zeroizing::new(row.finish());
        let crc = crc32c::crc32c(&row);
        row.extend_from_slice(&crc.to_le_bytes());
        row
    }

    /// Decodes a row; `None` if it is damaged.
    pub(in crate::data::store) fn decode(bytes: &[u8; ROW_BYTES]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }

        let mut body = Reader::new("row", body);
        Some(Self {
            offset: body.u32_le().ok()?,
            len: body.u32_le().ok()?,
            object_offset: body.u32_le().ok()?,
            hash_start: body.array().ok()?,
            key: Zeroizing::new(body.array().ok()?),
        })
    }
}

/// The result of searching a key table.
pub(super) enum RowSearch {
    /// The row, with its offset in the table.
    Found(u64, Row),
    /// No intact row matches. If a damaged one did, its offset is among these.
    Absent { damaged: Vec<u64> },
}

/// Finds the row of the frame that was at `offset` in the pack. Damaged rows hide no others.
pub(super) fn search(table: &impl DiskFile, offset: u32) -> io::Result<RowSearch> {
    let mut rows = 0..table.len()?.div_ceil(ROW_LEN);
    let mut damaged = Vec::new();
    while !rows.is_empty() {
        // A binary search, whose pivot is the first intact row from the middle on.
        let middle = rows.start.midpoint(rows.end);
        let mut intact = None;
        for number in middle..rows.end {
            let mut bytes = Zeroizing::new([0; ROW_BYTES]);
            table.read_at(&mut *bytes, number * ROW_LEN)?;
            intact = Row::decode(&bytes).map(|row| (number, row));
            if intact.is_some() {
                break;
            }
            // An erasure leaves zeros in place of a damaged row.
            if *bytes != [0; ROW_BYTES] {
                damaged.push(number * ROW_LEN);
            }
        }

        match intact {
            Some((number, row)) if row.offset == offset => {
                return Ok(RowSearch::Found(number * ROW_LEN, row));
            }
            Some((number, row)) if row.offset < offset => rows.start = number + 1,
            _ => rows.end = middle,
        }
    }
    Ok(RowSearch::Absent { damaged })
}
