//! Tests that archived values stay readable and erasable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt as _;

use super::archiving::Bucket;
use super::*;
use crate::env::sim::every_crash::{CrashSampling, every_crash};

const TENANT: &str = "acme";
const VALUES: u64 = 12;
const LAYOUT: Layout = Layout {
    pack_bytes_max: 2_600,
    ..SMALL
};

fn content(number: u64) -> ([u8; 32], Vec<u8>) {
    let bytes = format!("<the content {number}>").into_bytes();
    (sha3_256(&bytes), bytes)
}

/// Makes every key and object ID start with these bytes, so that a test can search for them.
const SECRET: &[u8] = b"secret";

fn random(bytes: &mut [u8]) {
    static DRAWN: AtomicU64 = AtomicU64::new(0);
    let number = DRAWN.fetch_add(1, Ordering::Relaxed).to_le_bytes();
    bytes[..14].copy_from_slice(&[SECRET, &number].concat());
}

fn attached(disk: &SimDisk, bucket: &Arc<Bucket>) -> OpenedLedger<SimDisk> {
    let opened = Ledger::open_with(disk.clone(), LAYOUT).unwrap();
    let reader = opened.ledger.reader();
    reader.attach_archive(bucket.clone(), 1 << 20);
    opened
}

fn make_durable(opened: &mut OpenedLedger<SimDisk>) {
    opened.markers.write(draft(&opened.ledger, 1)).unwrap();
}

/// Returns a disk on which all values are in final packs.
fn filled() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = attached(&disk, &Arc::default());
    for (_, bytes) in (0..VALUES).map(content) {
        let value = HashedValue::of(&bytes);
        opened.ledger.put_value(TENANT, value).unwrap();
    }

    let mover = ValueMover::new(opened.ledger.reader());
    let newest = mover.local_packs().pop().unwrap();
    mover.close(&newest).unwrap();
    for _ in 0..2 {
        assert!(!mover.is_final(&newest).unwrap());
        make_durable(&mut opened);
    }
    assert!(mover.is_final(&newest).unwrap());
    disk
}

async fn move_all(opened: &OpenedLedger<SimDisk>) {
    let mover = ValueMover::new(opened.ledger.reader());
    for pack in mover.local_packs() {
        mover.move_pack(&pack, &random).await.unwrap();
    }
}

async fn archived() -> (SimDisk, Arc<Bucket>) {
    let disk = filled();
    let bucket = Arc::default();
    move_all(&attached(&disk, &bucket)).await;
    (disk, bucket)
}

/// Returns the values that cannot be read.
async fn unreadable(opened: &OpenedLedger<SimDisk>) -> Vec<u64> {
    let reader = opened.ledger.reader();
    let mut numbers = Vec::new();
    for number in 0..VALUES {
        let (hash, bytes) = content(number);
        match reader.fetch_value(TENANT, &hash).await {
            Ok(Some(value)) => assert_eq!(value, bytes),
            _ => numbers.push(number),
        }
    }
    numbers
}

fn occurrences(files: impl IntoIterator<Item = Vec<u8>>, bytes: &[u8]) -> usize {
    let count = |file: Vec<u8>| memchr::memmem::find_iter(&file, bytes).count();
    files.into_iter().map(count).sum()
}

fn value_files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let dirs = [names::VALUES, names::VALUE_KEYS].into_iter();
    let dirs = dirs.filter(|dir| disk.stat(dir).unwrap().is_some());
    dirs.flat_map(|dir| dump(disk, dir)).collect()
}

/// Returns the number of keys and of unencrypted values on the node.
fn keys_and_plain_values(disk: &SimDisk) -> [usize; 2] {
    [SECRET, b"<the content"].map(|bytes| occurrences(value_files(disk).into_values(), bytes))
}

/// INV-1.
#[tokio::test]
async fn after_a_crash_at_any_step_of_archiving_each_value_is_readable_and_erasable() {
    let disk = filled();
    let bucket = Arc::<Bucket>::default();
    disk.record();
    move_all(&attached(&disk, &bucket)).await;
    assert_eq!(keys_and_plain_values(&disk), [12, 0]);

    let objects = bucket.objects.lock().unwrap().clone();
    assert_eq!(occurrences(objects.into_values(), b"content"), 0);
    let sampling = CrashSampling {
        crash_interval: 7,
        kill_interval: 3,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let mut seen = BTreeSet::new();
    every_crash(&disk.history().unwrap(), sampling, async |disk, at| {
        let opened = attached(disk, &bucket);
        assert!(opened.values_damaged.is_empty(), "{at:?}");
        assert!(unreadable(&opened).await.is_empty(), "{at:?}");
        let [keys, plain] = keys_and_plain_values(disk);
        assert_eq!(keys + plain, 12, "{at:?}");

        // Earlier releases would not erase the keys, and must refuse the directory.
        if keys > 0 {
            for slot in ["marker.0", "marker.1"] {
                assert_eq!(disk.read(slot).unwrap().unwrap()[8], 5, "{at:?}");
            }
        }
        let disk = disk.fork();
        let mut ledger = attached(&disk, &bucket).ledger;
        for (hash, _) in (0..VALUES).map(content) {
            assert!(ledger.erase_value(TENANT, &hash).unwrap(), "{at:?}");
        }

        assert_eq!(keys_and_plain_values(&disk), [0, 0], "{at:?}");
        seen.insert(keys);
        keys
    })
    .await;
    assert_eq!(seen, [0, 6, 12].into());
}

#[tokio::test]
async fn a_value_that_is_erased_while_its_pack_is_archived_gets_no_key() {
    let disk = filled();
    let bucket = Arc::default();
    let mut opened = attached(&disk, &bucket);
    let mover = ValueMover::new(opened.ledger.reader());
    let pack = mover.local_packs().remove(0);
    let mut moving = Box::pin(mover.move_pack(&pack, &random));

    // It pauses after it has encrypted the values.
    assert!((&mut moving).now_or_never().is_none());
    assert!(opened.ledger.erase_value(TENANT, &content(2).0).unwrap());
    moving.await.unwrap();
    make_durable(&mut opened);
    assert_eq!(keys_and_plain_values(&disk), [5, 6]);
    assert_eq!(unreadable(&attached(&disk, &bucket)).await, [2]);
}

#[tokio::test]
async fn a_sweep_destroys_the_marked_keys_but_no_copy_that_was_stored_since() {
    let (disk, bucket) = archived().await;
    let mut opened = attached(&disk, &bucket);
    let reader = opened.ledger.reader();
    let is_one_of = |numbers: &[u64], start: &HashStart| {
        let mut hashes = numbers.iter().map(|number| content(*number).0);
        hashes.any(|hash| hash.starts_with(start))
    };

    let marks = ArchivedMarks::mark_if(&reader, |_, start| is_one_of(&[1, 2, 3, 4, 9], start));
    let mut marks = marks.unwrap();
    marks.unmark(TENANT, &content(2).0);
    let (_, again) = content(3);
    let again = HashedValue::of(&again);
    opened.ledger.put_value(TENANT, again).unwrap();

    let removed = marks.sweep(&reader, |_, start| !is_one_of(&[4], start));
    assert_eq!(removed.unwrap(), 3);
    make_durable(&mut opened);
    assert_eq!(keys_and_plain_values(&disk), [9, 1]);
    assert_eq!(unreadable(&attached(&disk, &bucket)).await, [1, 9]);
}

#[tokio::test]
async fn a_damaged_key_loses_one_value_and_is_still_erased() {
    let (disk, bucket) = archived().await;
    let table = dump(&disk, "values-keys").into_keys().next().unwrap();
    for number in 0..6 {
        let disk = disk.fork();
        let row = usize::try_from(number).unwrap() * 64;
        disk.flip_bit(&table, row + 1, 0).unwrap();
        let mut opened = attached(&disk, &bucket);
        assert_eq!(unreadable(&opened).await, [number]);
        assert_eq!(opened.ledger.reader().damages().borrow()[0].file, table);
        let (hash, _) = content(number);
        assert!(opened.ledger.erase_value(TENANT, &hash).unwrap());
        assert_eq!(keys_and_plain_values(&disk), [11, 0]);
        assert_eq!(unreadable(&opened).await, [number]);
    }
}

#[tokio::test]
async fn a_lost_index_is_rebuilt_from_the_key_tables() {
    let (disk, bucket) = archived().await;
    disk.remove_dir_all("values/acme").unwrap();
    assert!(unreadable(&attached(&disk, &bucket)).await.is_empty());
}

#[tokio::test]
async fn a_changed_object_makes_its_values_missing_and_an_absent_one_raises_an_alarm() {
    let (disk, bucket) = archived().await;
    let opened = attached(&disk, &bucket);
    let reader = opened.ledger.reader();
    let (hash, bytes) = content(6);
    let mover = ValueMover::new(reader.clone());
    let pack = mover.archived_packs().remove(1);
    mover.verify(&pack).await.unwrap();

    let (name, mut object) = bucket.objects.lock().unwrap().pop_last().unwrap();
    let names = vec![(TENANT.to_owned(), hash)];
    let error = reader.fetch_values(names, 99).await.unwrap_err();
    assert!(error.to_string().contains(&name), "{error}");
    assert_eq!(reader.archive_status().damaged.len(), 1);
    assert!(reader.has_value(TENANT, &hash));

    object[0] ^= 1;
    bucket.objects.lock().unwrap().insert(name, object);
    mover.recheck_missing().await;
    assert!(reader.archive_status().damaged.is_empty());
    mover.verify(&pack).await.unwrap_err();
    assert_eq!(reader.damages().borrow()[0].kind, DamageKind::Value);
    assert!(!reader.has_value(TENANT, &hash));

    let repairer = opened.ledger.repairer();
    let from_a_peer = HashedValue::of(&bytes);
    assert!(repairer.put_value(TENANT, from_a_peer).unwrap());
    assert!(unreadable(&opened).await.is_empty());
}

#[tokio::test]
async fn a_pack_stays_if_it_is_damaged_or_its_object_does_not_read_back() {
    let disk = filled();
    disk.flip_bit(&names::pack(TENANT, 0), 55, 0).unwrap();
    let before = value_files(&disk);
    let bucket = Arc::new(Bucket {
        loses_data: true,
        ..Bucket::default()
    });
    let opened = attached(&disk, &bucket);
    let mover = ValueMover::new(opened.ledger.reader());
    for (pack, problem) in mover.local_packs().iter().zip(["damaged", "read back"]) {
        let error = mover.move_pack(pack, &random).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
    assert_eq!(value_files(&disk), before);
    assert_eq!(mover.local_packs().len(), 1);
}

#[tokio::test]
async fn a_move_that_is_retried_stores_no_second_copy() {
    let bucket = Arc::new(Bucket::default());
    let opened = attached(&filled(), &bucket);
    let mover = ValueMover::new(opened.ledger.reader());
    let packs = mover.local_packs();
    let pack = packs.first().unwrap();

    bucket.set_down(true);
    for _ in 0..3 {
        mover.move_pack(pack, &random).await.unwrap_err();
    }
    bucket.set_down(false);
    let object = mover.move_pack(pack, &random).await.unwrap();
    assert_eq!(bucket.names(), [object]);
}
