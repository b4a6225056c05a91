//! The binary formats that a node reads from its disk, its archive and its peers.

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_node::commit::command::Command;
use candor_node::data::store::reencode_archive_index;
use candor_node::data::wal::frame::{self, HEADER_LEN, Header, RECORD_HEADER_LEN};

/// Checks that an archive's index survives a round trip, and that no changed byte goes unnoticed.
pub fn archive_index(bytes: &[u8]) -> bool {
    // A fuzzer cannot guess the digest, so the body is also tried in a correct frame.
    let framed = with_frame(bytes);
    if let Some(written) = reencode_archive_index(&framed) {
        assert_eq!(reencode_archive_index(&written).as_ref(), Some(&written));
        assert!(written.len() <= framed.len(), "decoding invented data");
    }

    let is_accepted = reencode_archive_index(bytes).is_some();
    assert!(!is_accepted || bytes == framed);
    is_accepted
}

/// Corrects the length and the digest around the body of an index.
fn with_frame(bytes: &[u8]) -> Vec<u8> {
    let parts = bytes.split_first_chunk::<12>().and_then(|(start, rest)| {
        let (body, _) = rest.get(4..)?.split_last_chunk::<32>()?;
        Some((start, u32::try_from(body.len()).ok()?, body))
    });
    let Some((start, len, body)) = parts else {
        return bytes.to_vec();
    };

    let file = [start.as_slice(), &len.to_le_bytes(), body].concat();
    [file.as_slice(), &sha3_256(&file)].concat()
}

/// Checks that a replicated command has one encoding.
pub fn command(bytes: &[u8]) -> bool {
    let Ok(command) = Command::decode(&Bytes::copy_from_slice(bytes)) else {
        return false;
    };
    assert_eq!(command.encode(), bytes);
    true
}

/// Checks that the write-ahead log's headers and records round-trip.
pub fn wal_frame(bytes: &[u8]) -> bool {
    // A fuzzer cannot guess checksums, so the input is also tried with correct ones.
    check_group(&with_checksums(bytes));
    check_group(bytes)
}

fn check_group(bytes: &[u8]) -> bool {
    let Some((head, body)) = bytes.split_first_chunk() else {
        return false;
    };
    let Ok(header) = Header::decode(head) else {
        return false;
    };

    assert_eq!(&header.encode(), head);
    assert!(header.group_len() > u64::from(header.body_len));
    let Some(records) = frame::records(&Bytes::copy_from_slice(body), header.records) else {
        return false;
    };

    let mut written = Vec::new();
    for (start, record) in records {
        assert_eq!(start, written.len());
        frame::put_record(&mut written, &record);
    }
    assert_eq!(written, body);
    true
}

/// Rewrites the checksums of the header and of each record, as far as the lengths fit.
fn with_checksums(bytes: &[u8]) -> Vec<u8> {
    const CRC_LEN: usize = 4;

    let mut group = Vec::new();
    let mut append_with_crc = |head: &[u8], payload: &[u8]| {
        let (fields, _) = head.split_at(head.len() - CRC_LEN);
        let crc = crc32c::crc32c_append(crc32c::crc32c(fields), payload);
        group.extend([fields, &crc.to_be_bytes(), payload].concat());
    };

    let Some((head, mut rest)) = bytes.split_at_checked(HEADER_LEN) else {
        return bytes.to_vec();
    };

    append_with_crc(head, &[]);
    while let Some((head, after)) = rest.split_first_chunk::<RECORD_HEADER_LEN>() {
        // A record's header ends with the payload's length and the checksum, four bytes each.
        let [.., a, b, c, d, _, _, _, _] = *head;
        let len = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap();
        let (payload, after) = after.split_at(len.min(after.len()));
        append_with_crc(head, payload);
        rest = after;
    }
    group
}
