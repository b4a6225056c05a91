//! The vote file: two slots that are written alternately, so that a torn write leaves the previous
//! vote intact.
//!
//! ```text
//! slot     offset  0  magic "candvt"
//!                  6  version u16 = 1
//!                  8  id of the log
//!                 24  number of the vote u64, from 1, no gaps; vote n is in slot n mod 2
//!                 32  sequence of the newest group that was durable u64
//!                 40  length of the payload u32
//!                 44  CRC-32C of bytes 0..44 and the payload u32
//!                 48  payload
//! ```
//!
//! A slot records how far the log was durable, and a group header records the number of the newest
//! durable vote. So each file distinguishes damage at the end of the other from a torn write.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use candor_ledger::codec::{Malformed, Reader};

use crate::env::{Disk, DiskFile, MODE_PUBLIC, OpenMode};

use super::WalError;
use super::frame::{CRC_LEN, LogId};

/// The maximum vote length: a slot minus its header.
pub(crate) const VOTE_LEN_MAX: usize = SLOT_LEN - SLOT_HEADER_LEN;

/// The length of one slot: one page, so that no disk sector spans both slots.
const SLOT_LEN: usize = 4096;
const SLOT_HEADER_LEN: usize = 48;
const MAGIC: [u8; 6] = *b"candvt";
const VERSION: u16 = 1;

/// One saved vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Vote {
    pub(super) log_id: LogId,
    pub(super) number: u64,
    pub(super) sequence: u64,
    pub(super) payload: Bytes,
}

/// The vote file of a running log.
#[derive(Debug)]
pub(super) struct VoteFile<D: Disk> {
    disk: D,
    dir: Arc<str>,
    file: Option<D::File>,
}

impl<D: Disk> VoteFile<D> {
    /// Creates a handle for the vote file in `dir`. The first vote creates the file.
    pub(super) fn new(disk: D, dir: Arc<str>) -> Self {
        Self {
            disk,
            dir,
            file: None,
        }
    }

    /// Reads the newest intact vote. It may not be durable until [`Self::rewrite`] has run.
    pub(super) fn newest(&self) -> Result<Option<Vote>, WalError> {
        let Some(bytes) = self.disk.read(&self.path())? else {
            return Ok(None);
        };

        let mut newest: Option<Vote> = None;
        for (slot, slot_number) in bytes.chunks(SLOT_LEN).zip([0, 1]) {
            if let Some(vote) = self.decode_slot(slot)?
                && vote.number % 2 == slot_number
                && newest
                    .as_ref()
                    .is_none_or(|newest| vote.number > newest.number)
            {
                newest = Some(vote);
            }
        }
        Ok(newest)
    }

    /// Replaces the file with a durable copy. A failed fsync may have left its contents only in the
    /// page cache, and rewriting it in place could tear it.
    pub(super) fn rewrite(&mut self) -> std::io::Result<()> {
        let path = self.path();
        let Some(bytes) = self.disk.read(&path)? else {
            return Ok(());
        };
        self.file = None;
        self.disk.write_durable(&path, &bytes, MODE_PUBLIC)
    }

    /// Saves a vote; durable on return.
    pub(super) fn write(&mut self, vote: &Vote) -> std::io::Result<()> {
        let is_new = self.file.is_none();
        let file = self.open_file()?;
        file.write_all_at(&vote.encode(), vote.offset())?;
        file.sync_data()?;

        if is_new {
            self.disk.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Returns whether the slots hold this vote and the previous one.
    ///
    /// An unreadable slot holds neither.
    pub(super) fn holds(&self, number: u64, payload: &[u8]) -> bool {
        let Ok(Some(bytes)) = self.disk.read(&self.path()) else {
            return false;
        };

        let read_vote = |number: u64| {
            let offset = if number.is_multiple_of(2) {
                0
            } else {
                SLOT_LEN
            };
            let slot = bytes.get(offset..)?;
            let vote = Vote::decode(slot.get(..SLOT_LEN).unwrap_or(slot)).ok()??;
            (vote.number == number).then_some(vote)
        };

        let is_newest = read_vote(number).is_some_and(|vote| *vote.payload == *payload);
        is_newest && (number < 2 || read_vote(number - 1).is_some())
    }

    fn decode_slot(&self, bytes: &[u8]) -> Result<Option<Vote>, WalError> {
        match Vote::decode(bytes) {
            Ok(vote) => Ok(vote),
            Err(version) => Err(WalError::UnknownVersion {
                file: self.path(),
                offset: 0,
                version,
            }),
        }
    }

    fn open_file(&mut self) -> std::io::Result<&D::File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.disk.open(&self.path(), OpenMode::Create)?,
        };
        Ok(self.file.insert(file))
    }

    fn path(&self) -> String {
        format!("{}/vote", self.dir)
    }
}

impl Vote {
    fn offset(&self) -> u64 {
        let slot_len = u64::try_from(SLOT_LEN).expect("invariant: 4096 fits");
        self.number % 2 * slot_len
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SLOT_HEADER_LEN + self.payload.len());
        bytes.put_slice(&MAGIC);
        bytes.put_u16(VERSION);
        bytes.put_slice(&self.log_id);
        bytes.put_u64(self.number);
        bytes.put_u64(self.sequence);
        bytes.put_u32(u32::try_from(self.payload.len()).expect("invariant: a vote is bounded"));
        bytes.put_u32(crc32c::crc32c_append(crc32c::crc32c(&bytes), &self.payload));
        bytes.put_slice(&self.payload);
        bytes
    }

    /// Decodes a slot; `None` if it holds no intact vote.
    ///
    /// # Errors
    /// The slot's version, if it is unsupported.
    fn decode(bytes: &[u8]) -> Result<Option<Self>, u16> {
        let mut reader = Reader::new("vote", bytes);
        if reader.array() != Ok(MAGIC) {
            return Ok(None);
        }

        match reader.u16() {
            Ok(VERSION) => Ok(Self::decode_fields(bytes, reader).ok().flatten()),
            Ok(version) => Err(version),
            Err(_) => Ok(None),
        }
    }

    fn decode_fields(bytes: &[u8], mut reader: Reader<'_>) -> Result<Option<Self>, Malformed> {
        let log_id = reader.array()?;
        let number = reader.u64()?;
        let sequence = reader.u64()?;
        let payload_len = reader.u32()?;
        let crc = reader.u32()?;
        let payload = reader.raw(usize::try_from(payload_len).unwrap_or(usize::MAX))?;

        let head = bytes.get(..SLOT_HEADER_LEN - CRC_LEN).unwrap_or_default();
        if crc != crc32c::crc32c_append(crc32c::crc32c(head), payload) {
            return Ok(None);
        }

        Ok(Some(Self {
            log_id,
            number,
            sequence,
            payload: Bytes::copy_from_slice(payload),
        }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn a_slot_matches_the_documented_layout_and_every_bit_flip_is_detected() {
        let log_id = *b"0123456789abcdef";
        let vote = Vote {
            log_id,
            number: 3,
            sequence: 9,
            payload: Bytes::from_static(b"vote"),
        };
        let bytes = vote.encode();
        let expected = "63616e647674\
                        0001\
                        30313233343536373839616263646566\
                        0000000000000003\
                        0000000000000009\
                        00000004";
        assert_eq!(hex::encode(&bytes[..44]), expected);
        assert_eq!(Vote::decode(&bytes), Ok(Some(vote)));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!matches!(Vote::decode(&flipped), Ok(Some(_))), "bit {bit}");
        }
    }
}
