//! Reads a group at startup without the payloads of entries that are already applied.
//!
//! Most of the log is kept only for members that fall behind, and reading it would make up most of
//! a start. A skipped payload is still verified whenever it is read, and by every scrub.

use std::io;

use bytes::Bytes;

use crate::env::DiskFile;

use super::frame::{self, HEADER_LEN, Header, RECORD_HEADER_LEN, Record};

/// Skipping less than a page saves nothing.
const SKIP_BYTES_MIN: usize = 4_096;

/// A record and its place in the body of its group.
pub(super) struct PlacedRecord {
    pub(super) offset: usize,
    pub(super) payload_len: usize,
    /// The payload of an entry is empty if it was skipped.
    pub(super) record: Record,
}

impl PlacedRecord {
    pub(super) fn new((offset, record): (usize, Record)) -> Self {
        let payload_len = match &record {
            Record::Committed(payload) | Record::Entry { payload, .. } => payload.len(),
            Record::Floor(_) | Record::Truncate(_) => 0,
        };
        Self {
            offset,
            payload_len,
            record,
        }
    }
}

/// Reads the records of the group at `offset`, which must be within the file, and skips the large
/// payloads of entries up to `applied`. Returns `None` if the group is to be read whole, because
/// its records are small or something is wrong with them.
pub(super) fn records<F: DiskFile>(
    file: &F,
    offset: u64,
    header: &Header,
    applied: u64,
) -> io::Result<Option<Vec<PlacedRecord>>> {
    let body_len = usize::try_from(header.body_len).map_err(io::Error::other)?;
    let count = usize::try_from(header.records).map_err(io::Error::other)?;
    if body_len < count.saturating_mul(SKIP_BYTES_MIN) {
        return Ok(None);
    }

    let mut records = Vec::with_capacity(count);
    let mut body_offset = 0;
    for _ in 0..count {
        let start = offset + u64::try_from(HEADER_LEN + body_offset).map_err(io::Error::other)?;
        let Some((payload_len, record)) =
            read_record(file, start, body_len - body_offset, applied)?
        else {
            return Ok(None);
        };

        records.push(PlacedRecord {
            offset: body_offset,
            payload_len,
            record,
        });
        body_offset += RECORD_HEADER_LEN + payload_len;
    }

    Ok((body_offset == body_len).then_some(records))
}

/// Reads the record at `start`, which has at most `len_max` bytes, and returns it with the length
/// of its payload.
fn read_record<F: DiskFile>(
    file: &F,
    start: u64,
    len_max: usize,
    applied: u64,
) -> io::Result<Option<(usize, Record)>> {
    let Some(payload_max) = len_max.checked_sub(RECORD_HEADER_LEN) else {
        return Ok(None);
    };

    let mut head = [0; RECORD_HEADER_LEN];
    file.read_exact_at(&mut head, start)?;
    let Some((len, index)) = frame::peek(&head).filter(|(len, _)| *len <= payload_max) else {
        return Ok(None);
    };

    if let Some(index) = index
        && index <= applied
        && len >= SKIP_BYTES_MIN
    {
        let payload = Bytes::new();
        return Ok(Some((len, Record::Entry { index, payload })));
    }

    let mut bytes = vec![0; RECORD_HEADER_LEN + len];
    file.read_exact_at(&mut bytes, start)?;
    Ok(frame::decode_record(&Bytes::from(bytes)).map(|(record, _)| (len, record)))
}
