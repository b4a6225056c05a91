//! The check of a whole store, whose readers share its keys out between them.

use super::*;
use crate::data::state::cached_store::Kept;
use crate::data::state::check::read_all;
use crate::data::state::store::seal_record;

/// Several times what a reader takes before it shares.
const RECORDS: u32 = 20_000;

#[test]
fn a_check_reads_every_record_once_wherever_the_keys_lie() {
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
    // The last time all of them.
    for shape in 0..=shapes.len() {
        let records = (0..RECORDS).map(|at| (of(shape, at), number(at).to_vec()));
        let records: BTreeMap<_, _> = records.collect();
        let mut digest = StateDigest::default();
        for (key, record) in &records {
            digest.add(key, record);
        }
        let sealed = records
            .iter()
            .map(|(key, record)| (key.clone(), seal_record(key, record)));
        let shelf = Shelf::default();
        shelf.0.lock().unwrap().records = sealed.collect();
        let kept = Kept::new(Arc::new(shelf.clone()), &tiny());
        assert_eq!(read_all(&shelf, &kept), Ok(digest));

        // One that is damaged ends it, whoever meets it.
        let mut shelved = shelf.0.lock().unwrap();
        let last = shelved.records.values_mut().next_back().unwrap();
        last[0] ^= 1;
        drop(shelved);
        assert!(read_all(&shelf, &kept).unwrap_err().0.contains("damaged"));
    }
}
