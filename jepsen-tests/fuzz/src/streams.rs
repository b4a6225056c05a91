//! Files and streams that gateways and the import read.

use std::io::Write as _;
use std::ops::ControlFlow;

use bytes::Bytes;
use candor_records::file::RowReader;
use candor_records::privacy::PrivacyPolicy;
use candor_records::{Mapper, Mapping};

use crate::events::{self, Events};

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
