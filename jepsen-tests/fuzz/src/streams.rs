//! Files and streams that nodes, gateways and the import read.

use std::io::Write as _;
use std::ops::ControlFlow;

use bytes::Bytes;
use candor_records::file::RowReader;
use candor_records::privacy::PrivacyPolicy;
use candor_records::{Mapper, Mapping};

use crate::events::{self, Events};
use crate::frame::{self, HEADER_LEN, Header, RECORD_HEADER_LEN};

/// Checks that every row of a file becomes a record or an error, as in `candor record import`.
pub fn import(bytes: &[u8]) -> bool {
    let mut file = tempfile::tempfile().expect("invariant: the temporary directory is writable");
    file.write_all(bytes)
        .expect("invariant: the temporary directory has room");
    let mapper = Mapper::new(&Mapping::default()).expect("invariant: the default mapping is valid");
    let mut records = 0;
    let read = RowReader::open(file).and_then(|reader| {
        reader.read(&mapper, &mut |row, _| {
            let result = row
                .columns
                .and_then(|columns| Mapper::map_one(mapper.mapping(), columns));
            for mut record in result.into_iter().flat_map(|row| row.records) {
                PrivacyPolicy::default().apply(&record.kind, &mut record.fields);
                records += 1;
            }
            ControlFlow::Continue(())
        })
    });
    read.is_ok() && records > 0
}

/// Checks that splitting loses no bytes, and finds the same events for any chunking of the stream.
pub fn server_sent_events(bytes: &[u8]) -> bool {
    let split = |chunk_len: usize| {
        let mut stream = Events::default();
        let events = bytes.chunks(chunk_len).flat_map(|chunk| stream.take(chunk));
        let events: Vec<Bytes> = events.collect();
        (events, stream.rest())
    };
    let unchunked = split(bytes.len().max(1));
    assert_eq!([unchunked.0.concat(), unchunked.1.to_vec()].concat(), bytes);
    for chunk_len in [1, 2, 3, 7] {
        assert_eq!(split(chunk_len), unchunked);
    }
    let has_field = |event: &&Bytes| events::has_id(event) | events::data(event).is_some();
    unchunked.0.iter().filter(has_field).count() > 0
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
    let mut seal = |head: &[u8], payload: &[u8]| {
        let (fields, _) = head.split_at(head.len() - CRC_LEN);
        let crc = crc32c::crc32c_append(crc32c::crc32c(fields), payload);
        group.extend([fields, &crc.to_be_bytes(), payload].concat());
    };
    let Some((head, mut rest)) = bytes.split_at_checked(HEADER_LEN) else {
        return bytes.to_vec();
    };
    seal(head, &[]);
    while let Some((head, after)) = rest.split_first_chunk::<RECORD_HEADER_LEN>() {
        let [.., a, b, c, d, _, _, _, _] = *head;
        let len = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap();
        let (payload, after) = after.split_at(len.min(after.len()));
        seal(head, payload);
        rest = after;
    }
    group
}
