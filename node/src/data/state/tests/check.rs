//! Tests the startup check of a store, whose readers divide the keys between them.

use super::*;
use crate::data::state::cached_store::CachedStore;
use crate::data::state::check::read_all;
use crate::data::state::checksums::Checksums;
use crate::data::state::store::add_checksum;

/// Several times the number of records that a reader reads before it shares its range.
const RECORDS: u32 = 20_000;

#[test]
fn the_check_reads_every_record_once_for_any_key_distribution() {
    let number = |at: u32| at.to_be_bytes();
    let spread = |at: u32| sha3_256(&number(at)).to_vec();
    let long = |at: u32| [&[0x10; 300][..], &number(at)].concat();
    let nested = |at: u32| vec![0xff; usize::try_from(at % 2_500).unwrap() + 1];
    let few = |at: u32| vec![1, u8::try_from(at % 9).unwrap()];
    let shapes: [&dyn Fn(u32) -> Vec<u8>; 4] = [&spread, &long, &nested, &few];
    let of = |shape: usize, at: u32| match shapes.get(shape) {
        Some(shape) => shape(at),
        None => shapes[usize::try_from(at % 4).unwrap()](at),
    };

    // The last round mixes all shapes.
    for shape in 0..=shapes.len() {
        let records = (0..RECORDS).map(|at| (of(shape, at), number(at).to_vec()));
        let records: BTreeMap<_, _> = records.collect();
        let mut checksums = Checksums::default();
        for (key, record) in &records {
            checksums.add(key, record);
        }

        let stored = records
            .iter()
            .map(|(key, record)| (key.clone(), add_checksum(key, record)));
        let mock = MockStore::default();
        mock.0.lock().unwrap().records = stored.collect();
        let cached = CachedStore::new(Arc::new(mock.clone()), &tiny());
        assert_eq!(read_all(&mock, &cached), Ok(checksums));

        // One damaged record fails the check, whichever reader finds it.
        let mut contents = mock.0.lock().unwrap();
        let last = contents.records.values_mut().next_back().unwrap();
        last[0] ^= 1;
        drop(contents);
        assert!(read_all(&mock, &cached).unwrap_err().0.contains("damaged"));
    }
}
