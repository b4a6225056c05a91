//! Tests the index of values. With the small layout, 8 pending values make a run.

use super::*;
use crate::env::sim::every_crash::{CrashSampling, every_crash};

const TENANT: &str = "acme";

fn content(number: u64) -> ([u8; 32], Vec<u8>) {
    let bytes = format!("<the content {number}>").into_bytes();
    (sha3_256(&bytes), bytes)
}

/// Stores contents in one write, and makes them durable.
fn store(opened: &mut OpenedLedger<SimDisk>, numbers: std::ops::Range<u64>) {
    let contents: Vec<_> = numbers.clone().map(content).collect();
    let values: Vec<_> = contents
        .iter()
        .map(|(_, bytes)| HashedValue::of(bytes))
        .collect();
    opened.ledger.put_values(TENANT, &values).unwrap();
    let draft = draft(&opened.ledger, numbers.end);
    opened.markers.write(draft).unwrap();
}

fn filled(count: u64) -> (SimDisk, OpenedLedger<SimDisk>) {
    let disk = SimDisk::new();
    let mut opened = open(&disk);
    for first in (0..count).step_by(5) {
        store(&mut opened, first..first + 5);
    }
    (disk, opened)
}

fn assert_holds_exactly(reader: &LedgerReader<SimDisk>, count: u64) {
    for number in 0..count + 5 {
        let (hash, bytes) = content(number);
        let expected = (number < count).then_some(bytes);
        assert_eq!(reader.value(TENANT, &hash).unwrap(), expected, "{number}");
    }
}

fn runs(disk: &SimDisk) -> Vec<String> {
    let files = dump(disk, "values").into_keys();
    files.filter(|path| path.contains(".index")).collect()
}

/// Returns the number of copies of a content in all files.
fn copies(disk: &SimDisk, number: u64) -> usize {
    let (_, bytes) = content(number);
    let count = |file: Vec<u8>| memchr::memmem::find_iter(&file, &bytes).count();
    dump(disk, "values").into_values().map(count).sum()
}

#[test]
fn runs_stay_few_and_a_start_reads_no_pack_that_they_cover() {
    let (disk, opened) = filled(1_000);
    assert_holds_exactly(&opened.ledger.reader(), 1_000);
    assert!((1..=12).contains(&runs(&disk).len()), "{:?}", runs(&disk));
    // A start that read this header would report it.
    disk.flip_bit(&names::pack(TENANT, 100), 0, 0).unwrap();
    let opened = open(&disk);
    assert!(opened.values_damaged.is_empty());
    let reader = opened.ledger.reader();
    let lost = (0..1_000).filter(|number| reader.value(TENANT, &content(*number).0).is_err());
    assert_eq!(lost.collect::<Vec<_>>(), [300]);
}

#[test]
fn an_erasure_finds_every_copy_even_if_the_index_is_damaged_or_lost() {
    let (disk, mut opened) = filled(100);
    let (hash, bytes) = content(3);
    let again = HashedValue::of(&bytes);
    assert!(!opened.ledger.put_value(TENANT, again).unwrap());
    let unchecked = again.unique_if(true);
    assert!(opened.ledger.put_value(TENANT, unchecked).unwrap());
    store(&mut opened, 100..120);
    assert_eq!(copies(&disk, 3), 2);
    for run in runs(&disk) {
        let flip = |disk: &SimDisk| disk.flip_bit(&run, 9, 0).unwrap();
        let remove = |disk: &SimDisk| disk.remove_file(&run).unwrap();
        let faults: [&dyn Fn(&SimDisk); 2] = [&flip, &remove];
        for (fault, is_running) in faults
            .iter()
            .flat_map(|fault| [(fault, false), (fault, true)])
        {
            let disk = disk.fork();
            let running = is_running.then(|| open(&disk));
            fault(&disk);
            let mut opened = running.unwrap_or_else(|| open(&disk));
            assert_holds_exactly(&opened.ledger.reader(), 120);
            assert!(opened.ledger.erase_value(TENANT, &hash).unwrap());
            assert_eq!(copies(&disk, 3), 0, "{run}");
        }
    }
}

#[test]
fn a_start_from_the_older_marker_drops_the_runs_beyond_it() {
    let (disk, mut opened) = filled(40);
    store(&mut opened, 40..60);
    let newest = opened.markers.newest().generation % 2;
    disk.flip_bit(&format!("marker.{newest}"), 20, 0).unwrap();
    let mut opened = open(&disk);
    assert_holds_exactly(&opened.ledger.reader(), 40);
    // The same values now land in other frames.
    store(&mut opened, 47..60);
    store(&mut opened, 40..60);
    assert_holds_exactly(&open(&disk).ledger.reader(), 60);
}

/// INV-1.
#[tokio::test]
async fn a_crash_at_any_step_of_writing_or_merging_runs_loses_no_durable_value() {
    let (disk, mut opened) = filled(30);
    let before = runs(&disk);
    disk.record();
    store(&mut opened, 30..40);
    let durable_at = disk.history_len();
    store(&mut opened, 40..50);
    assert!(before.iter().all(|run| !runs(&disk).contains(run)));

    let sampling = CrashSampling {
        crash_interval: 40,
        kill_interval: 10,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let states = every_crash(&disk.history().unwrap(), sampling, async |disk, at| {
        let opened = open(disk);
        let count = opened.marker.last_applied.unwrap().index;
        assert!(
            count >= if at.step < durable_at { 30 } else { 40 },
            "{at:?}"
        );
        assert!(opened.values_damaged.is_empty(), "{at:?}");
        assert_holds_exactly(&opened.ledger.reader(), count);
        count
    })
    .await;
    assert!(states > 100, "only {states} states");
}
