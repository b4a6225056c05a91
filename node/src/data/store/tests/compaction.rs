//! Tests the values of a compact directory, and the switch to that format.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt as _;

use super::archiving::Bucket;
use super::*;
use crate::env::sim::every_crash::{CrashSampling, every_crash};

const TENANT: &str = "acme";
const VALUES: u64 = 12;
/// Eight of these tests' values fill a pack.
const LAYOUT: Layout = Layout {
    pack_bytes_max: 1_500,
    ..SMALL
};
const SAMPLING: CrashSampling = CrashSampling {
    crash_interval: 9,
    kill_interval: 1,
    exhaustive_steps: 0..0,
    torn: 2,
};

/// Returns a value whose frame has 200 bytes, so that several share a sector.
fn content(number: u64) -> Vec<u8> {
    format!("{:.<148}", format!("<the content {number}>")).into_bytes()
}

fn ids(numbers: &[u64]) -> Vec<(String, [u8; 32])> {
    let id = |number: &u64| (TENANT.to_owned(), sha3_256(&content(*number)));
    numbers.iter().map(id).collect()
}

fn start(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    make_compact(disk).unwrap();
    Ledger::open_with(disk.clone(), LAYOUT).unwrap()
}

/// Stores each value with a command of its own.
fn store(opened: &mut OpenedLedger<SimDisk>, numbers: Range<u64>) {
    for bytes in numbers.map(content) {
        let value = HashedValue::of(&bytes);
        opened.ledger.put_value(TENANT, value).unwrap();
    }
}

fn make_durable(opened: &mut OpenedLedger<SimDisk>, index: u64) {
    opened.markers.write(draft(&opened.ledger, index)).unwrap();
}

fn filled() -> (SimDisk, OpenedLedger<SimDisk>) {
    let disk = SimDisk::new();
    let mut opened = start(&disk);
    store(&mut opened, 0..VALUES);
    make_durable(&mut opened, 1);
    (disk, opened)
}

/// Does what a round of the background task does.
async fn compact(opened: &mut OpenedLedger<SimDisk>) {
    let compactor = PackCompactor::new(opened.ledger.reader());
    for pack in compactor.sparse_packs() {
        compactor.copy_values(&pack).await.unwrap();
    }
    opened.markers.rewrite().unwrap();
    compactor.delete_copied_packs().unwrap();
}

/// Returns the values that are missing. Damage fails the test.
fn missing(opened: &OpenedLedger<SimDisk>) -> Vec<u64> {
    assert!(opened.values_damaged.is_empty());
    let reader = opened.ledger.reader();
    let is_missing = |number: &u64| {
        let hash = sha3_256(&content(*number));
        reader.value(TENANT, &hash).unwrap().is_none()
    };
    (0..VALUES).filter(is_missing).collect()
}

/// Returns the values of which no file in the directory holds the start.
fn without_trace(disk: &SimDisk) -> Vec<u64> {
    let mut files: Vec<Vec<u8>> = dump(disk, names::VALUES).into_values().collect();
    for file in disk.list("").unwrap().iter().filter(|file| !file.is_dir) {
        files.extend(disk.read(&file.name).unwrap());
    }

    let bytes = files.concat();
    let is_absent = |number: &u64| {
        let start = format!("<the content {number}>");
        memchr::memmem::find(&bytes, start.as_bytes()).is_none()
    };
    (0..VALUES).filter(is_absent).collect()
}

fn pack_bytes(disk: &SimDisk) -> usize {
    let files = dump(disk, names::VALUES).into_iter();
    let packs = files.filter(|(path, _)| path.contains(".pack"));
    packs.map(|(_, bytes)| bytes.len()).sum()
}

fn marker_formats(disk: &SimDisk) -> [u8; 2] {
    ["marker.0", "marker.1"].map(|slot| disk.read(slot).unwrap().unwrap()[8])
}

/// INV-1.
#[tokio::test]
async fn a_crash_during_an_erasure_erases_all_or_nothing_and_spares_the_neighbours() {
    const ERASED: [u64; 5] = [0, 2, 3, 6, 11];
    let (disk, mut opened) = filled();
    assert_eq!(pack_bytes(&disk), 12 * 200);
    disk.record();
    assert_eq!(opened.ledger.erase_values(&ids(&ERASED)).unwrap(), 5);

    let history = disk.history().unwrap();
    let mut seen = BTreeSet::new();
    every_crash(&history, SAMPLING, async |disk, at| {
        let erased = missing(&start(disk));
        assert_eq!(without_trace(disk), erased, "{at:?}");
        assert!(at.step < history.len() || erased == ERASED, "{at:?}");
        seen.insert(erased.clone());
        erased
    })
    .await;
    assert_eq!(seen, [Vec::new(), ERASED.to_vec()].into());

    // Two syncs of the redo record, and one of each pack.
    let before = disk.syncs();
    opened.ledger.erase_values(&ids(&[1, 4, 5, 8, 9])).unwrap();
    let after = disk.syncs();
    assert_eq!((after.files, after.dirs), (before.files + 4, before.dirs));
    assert_eq!(without_trace(&disk), [0, 1, 2, 3, 4, 5, 6, 8, 9, 11]);
}

/// INV-1.
#[tokio::test]
async fn a_torn_append_spares_the_values_that_a_marker_covers() {
    let disk = SimDisk::new();
    let mut opened = start(&disk);
    disk.record();
    let mut durable_at = Vec::new();
    for round in 0..3 {
        store(&mut opened, round * 2..round * 2 + 2);
        make_durable(&mut opened, round + 1);
        durable_at.push(disk.history_len());
    }

    every_crash(&disk.history().unwrap(), SAMPLING, async |disk, at| {
        let rounds = durable_at.iter().filter(|step| **step <= at.step).count();
        let first_missing = missing(&start(disk))[0];
        assert!(first_missing >= 2 * to_u64(rounds), "{at:?}");
    })
    .await;
}

/// INV-1.
#[tokio::test]
async fn after_a_crash_at_any_step_of_compaction_each_value_is_readable_and_erasable() {
    const ERASED: [u64; 5] = [0, 1, 3, 4, 6];
    let (disk, mut opened) = filled();
    opened.ledger.erase_values(&ids(&ERASED)).unwrap();
    make_durable(&mut opened, 2);
    opened.markers.rewrite().unwrap();
    disk.record();
    compact(&mut opened).await;
    assert_eq!(missing(&opened), ERASED);

    // The new frames begin after the padding of one marker.
    let compacted = 1_024 + 3 * 200;
    assert_eq!(pack_bytes(&disk), compacted);

    every_crash(&disk.history().unwrap(), SAMPLING, async |disk, at| {
        assert_eq!(missing(&start(disk)), ERASED, "{at:?}");
        if at.second_crash.is_some() {
            return;
        }

        for slot in ["marker.0", "marker.1"] {
            let disk = disk.fork();
            disk.flip_bit(slot, 20, 0).unwrap();
            assert_eq!(missing(&start(&disk)), ERASED, "{at:?} without {slot}");
        }

        let erasing = disk.fork();
        start(&erasing).ledger.erase_values(&ids(&[2])).unwrap();
        assert_eq!(without_trace(&erasing), [0, 1, 2, 3, 4, 6], "{at:?}");

        let disk = disk.fork();
        compact(&mut start(&disk)).await;
        assert_eq!(pack_bytes(&disk), compacted, "{at:?}");
    })
    .await;
}

#[tokio::test]
async fn a_value_that_is_erased_while_its_pack_is_compacted_gets_no_copy() {
    let (disk, mut opened) = filled();
    opened.ledger.erase_values(&ids(&[0, 1, 2])).unwrap();
    let compactor = PackCompactor::new(opened.ledger.reader());
    let pack = compactor.sparse_packs().remove(0);
    let mut copying = Box::pin(compactor.copy_values(&pack));

    // The second pause is after it has read the values.
    for _ in 0..2 {
        assert!((&mut copying).now_or_never().is_none());
    }
    opened.ledger.erase_values(&ids(&[5])).unwrap();
    copying.await.unwrap();
    assert_eq!(without_trace(&disk), [0, 1, 2, 5]);
}

#[tokio::test]
async fn a_pack_stays_if_it_is_damaged_or_only_seemed_sparse() {
    let (disk, mut opened) = filled();
    for _ in 0..3 {
        opened.ledger.erase_values(&ids(&[0])).unwrap();
    }
    let compactor = PackCompactor::new(opened.ledger.reader());
    assert_eq!(compactor.sparse_packs().len(), 1);
    compact(&mut opened).await;
    assert!(compactor.sparse_packs().is_empty());

    opened.ledger.erase_values(&ids(&[1, 2])).unwrap();
    disk.flip_bit(&names::pack(TENANT, 0), 700, 0).unwrap();
    let pack = compactor.sparse_packs().remove(0);
    compactor.copy_values(&pack).await.unwrap_err();
    compact(&mut opened).await;
    assert_eq!(pack_bytes(&disk), 12 * 200);
}

#[tokio::test]
async fn a_damaged_value_that_was_stored_again_in_its_pack_does_not_keep_the_pack() {
    let disk = SimDisk::new();
    let mut opened = start(&disk);
    store(&mut opened, 0..5);
    make_durable(&mut opened, 1);

    let pack = names::pack(TENANT, 0);
    disk.flip_bit(&pack, 700, 0).unwrap();
    let hash = sha3_256(&content(3));
    opened.ledger.reader().value(TENANT, &hash).unwrap_err();
    store(&mut opened, 3..VALUES);
    opened.ledger.erase_values(&ids(&[0, 1, 2])).unwrap();
    make_durable(&mut opened, 2);

    compact(&mut opened).await;
    assert!(disk.stat(&pack).unwrap().is_none());
    assert_eq!(missing(&opened), [0, 1, 2]);
}

#[test]
fn a_read_only_store_finds_what_a_marker_covers_and_keeps_the_rest() {
    let disk = SimDisk::new();
    let mut opened = start(&disk);
    store(&mut opened, 0..3);
    opened.ledger.append(&entries(0..3)).unwrap();
    put_checkpoint(&mut opened.ledger, 3).unwrap();
    make_durable(&mut opened, 1);
    store(&mut opened, 3..4);
    opened.ledger.append(&entries(3..5)).unwrap();

    let files = || [names::ENTRIES, names::VALUES].map(|dir| dump(&disk, dir));
    let before = files();
    let copy = ReadOnlyStore::open(disk.clone()).unwrap();
    assert_eq!(copy.checkpoints(), [TreeSize(3)]);
    assert_eq!(copy.checkpoint(TreeSize(3)).unwrap(), Some(note(3)));
    let found = copy.value(TENANT, &sha3_256(&content(2))).unwrap();
    assert_eq!(found, Some(content(2)));
    assert_eq!(files(), before);
}

#[tokio::test]
async fn a_pack_that_is_compacted_while_it_is_archived_gets_no_keys() {
    let (disk, mut opened) = filled();
    opened.ledger.erase_values(&ids(&[0, 1, 2])).unwrap();
    let reader = opened.ledger.reader();
    reader.attach_archive(Arc::<Bucket>::default(), 1 << 20);
    let mover = ValueMover::new(reader);
    let pack = mover.local_packs().remove(0);
    let random = |bytes: &mut [u8]| bytes.fill(1);
    let mut moving = Box::pin(mover.move_pack(&pack, &random));

    assert!((&mut moving).now_or_never().is_none());
    compact(&mut opened).await;
    moving.await.unwrap();
    assert!(dump(&disk, names::VALUE_KEYS).is_empty());
    assert_eq!(missing(&start(&disk)), [0, 1, 2]);
}

#[tokio::test]
async fn a_plain_directory_becomes_compact_at_its_next_start_and_then_shrinks() {
    let disk = SimDisk::new();
    let mut released = Ledger::open_with(disk.clone(), LAYOUT).unwrap();
    store(&mut released, 0..6);
    make_durable(&mut released, 1);

    let mut opened = Ledger::open_with(disk.clone(), LAYOUT).unwrap();
    store(&mut opened, 6..VALUES);
    opened.ledger.append(&entries(0..9)).unwrap();
    opened.ledger.erase_values(&ids(&[4])).unwrap();
    make_durable(&mut opened, 2);
    compact(&mut opened).await;
    Compression::run_all(&opened.ledger.reader()).unwrap();
    assert_eq!(marker_formats(&disk), [3, 3]);
    assert_eq!(pack_bytes(&disk), 3 * (3 * 512 + 200));
    assert!(disk.stat(&names::lines(0)).unwrap().is_some());

    let mut opened = start(&disk);
    assert_eq!(marker_formats(&disk), [6, 6]);
    compact(&mut opened).await;
    Compression::run_all(&opened.ledger.reader()).unwrap();
    assert!(disk.stat(&names::lines(0)).unwrap().is_none());

    // There is no way back.
    disk.remove_file("compact").unwrap();
    let mut opened = start(&disk);
    make_durable(&mut opened, 3);
    assert_eq!(marker_formats(&disk), [6, 6]);
    assert_eq!(missing(&opened), [4]);
    read_all(&opened.ledger.reader()).unwrap();

    // The open pack is too small to be worth it.
    assert_eq!(pack_bytes(&disk), 3 * 512 + 200 + 7 * 200);
}
