//! The files that the import reads.

use std::io::Write as _;
use std::ops::ControlFlow;

use candor_records::import::file::RowReader;
use candor_records::record::privacy::PrivacyPolicy;
use candor_records::{Mapper, Mapping};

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
