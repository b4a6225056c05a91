//! Tests the archive tier against an archive in memory.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::*;
use crate::env::MODE_PUBLIC;
pub(super) use crate::env::sim::MemoryObjects as Bucket;
use crate::env::sim::every_crash::{CrashSampling, every_crash};

const SIZE: u64 = 27;
/// The entries in complete files.
const ARCHIVABLE: u64 = 24;

impl Bucket {
    /// Edits the object of the second file, and returns its name.
    fn edit(&self, edit: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut objects = self.objects.lock().unwrap();
        let (name, bytes) = objects.iter_mut().nth(1).unwrap();
        edit(bytes);
        name.clone()
    }
}

fn sealed_ledger() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk);
    opened.ledger.append(&entries(0..SIZE)).unwrap();
    let draft = opened.ledger.draft_marker(None, None, TreeSize(SIZE));
    opened.markers.write(draft).unwrap();
    opened.markers.rewrite().unwrap();
    disk
}

fn attached(disk: &SimDisk, bucket: &Arc<Bucket>) -> LedgerReader<SimDisk> {
    let reader = open(disk).ledger.reader();
    reader.attach_archive(bucket.clone(), 1 << 20);
    reader
}

async fn archive_all(reader: &LedgerReader<SimDisk>) {
    while reader.archived_size().0 < ARCHIVABLE {
        Mover::new(reader.clone()).move_next().await.unwrap();
    }
}

async fn archived_ledger() -> (SimDisk, Arc<Bucket>) {
    let disk = sealed_ledger();
    let bucket = Arc::default();
    archive_all(&attached(&disk, &bucket)).await;
    (disk, bucket)
}

/// INV-1, INV-3.
#[tokio::test]
async fn a_crash_at_any_step_of_archiving_loses_nothing_and_ends_with_the_same_bytes() {
    let disk = sealed_ledger();
    let bucket = Arc::<Bucket>::default();
    disk.record();
    let reader = attached(&disk, &bucket);

    // The step at which each file's turn began. Before it, the archive does not have its object.
    let mut turns = Vec::new();
    while reader.archived_size().0 < ARCHIVABLE {
        turns.push(disk.history_len());
        Mover::new(reader.clone()).move_next().await.unwrap();
    }

    let history = disk.history().unwrap();
    let reference = dump(&disk, "ledger");
    assert!(!reference.contains_key(&names::lines(8)));
    let objects = bucket.objects.lock().unwrap().clone();
    let sampling = CrashSampling {
        crash_interval: 7,
        kill_interval: 1,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let mut seen = BTreeSet::new();
    let states = every_crash(&history, sampling, async |disk, at| {
        let uploaded = turns.iter().filter(|step| **step < at.step).count();
        let objects = objects.clone().into_iter().take(uploaded).collect();
        let bucket = Arc::new(Bucket {
            objects: Mutex::new(objects),
            ..Bucket::default()
        });
        let reader = attached(disk, &bucket);
        let read = reader.fetching(|| read_all(&reader)).await;
        read.unwrap_or_else(|error| panic!("{at:?}: {error}"));
        assert_eq!(reader.size().0, SIZE, "{at:?}");
        assert!(reader.damages().borrow().is_empty(), "{at:?}");

        let archived = reader.archived_size().0;
        seen.insert(archived);
        // Earlier releases know only format 3, and must refuse the directory.
        if archived > 0 {
            for slot in ["marker.0", "marker.1"] {
                assert_eq!(disk.read(slot).unwrap().unwrap()[8], 4, "{at:?}");
            }
        }

        if at.second_crash.is_none() {
            let disk = disk.fork();
            archive_all(&attached(&disk, &bucket)).await;
            assert_eq!(dump(&disk, "ledger"), reference, "{at:?}");
        }
        archived
    })
    .await;
    println!("archiving: {} steps, {states} states", history.len());
    assert_eq!(seen, [0, 8, 16, 24].into());
}

#[tokio::test]
async fn a_file_stays_on_the_node_if_its_object_does_not_read_back() {
    let bucket = Arc::new(Bucket {
        loses_data: true,
        ..Bucket::default()
    });
    let disk = sealed_ledger();
    let before = dump(&disk, "ledger");
    let moved = Mover::new(attached(&disk, &bucket)).move_next().await;
    let error = moved.unwrap_err().to_string();
    assert!(error.contains("`bucket/000000000000-"), "{error}");
    assert_eq!(dump(&disk, "ledger"), before);
}

#[tokio::test]
async fn a_changed_or_missing_object_is_named_and_is_no_local_damage() {
    let (disk, bucket) = archived_ledger().await;
    let intact = bucket.objects.lock().unwrap().clone();
    let len = intact.values().nth(1).unwrap().len();
    for at in 0..=len + 1 {
        bucket.objects.lock().unwrap().clone_from(&intact);
        let name = bucket.edit(|bytes| match bytes.get_mut(at) {
            Some(byte) => *byte ^= 1,
            None => bytes.clear(),
        });
        if at > len {
            bucket.objects.lock().unwrap().remove(&name);
        }

        let reader = attached(&disk, &bucket);
        let read = reader.fetch_entries(Seq(9)..Seq(10), 0).await;
        let error = read.unwrap_err().to_string();
        assert!(error.contains(&name), "{at}: {error}");
        assert!(reader.damages().borrow().is_empty());
        assert_eq!(reader.archive_status().damaged, [(8, error)].into());

        bucket.objects.lock().unwrap().clone_from(&intact);
        Mover::new(reader.clone()).verify(8).await.unwrap();
        assert!(reader.archive_status().damaged.is_empty());
    }
}

#[tokio::test]
async fn an_object_with_other_entries_fails_verification() {
    let (disk, bucket) = archived_ledger().await;
    let other = bucket.objects.lock().unwrap().values().next().cloned();
    let name = bucket.edit(|bytes| *bytes = other.unwrap());
    let verified = Mover::new(attached(&disk, &bucket)).verify(8).await;
    let error = verified.unwrap_err().to_string();
    assert!(
        error.contains(&name) && error.contains("entry 8"),
        "{error}"
    );
}

#[tokio::test]
async fn startup_writes_proofs_and_the_verifier_need_no_archive() {
    let (disk, bucket) = archived_ledger().await;
    bucket.set_down(true);
    let mut ledger = open(&disk).ledger;
    let reader = ledger.reader();
    let repairer = ledger.repairer();
    reader.attach_archive(bucket, 1 << 20);
    let size = ledger.append(&entries(SIZE..SIZE + 9)).unwrap();
    assert_eq!(reader.entry(Seq(0)).unwrap(), entry(0));
    for seq in 0..SIZE {
        let leaf = leaf_hash(&entry(seq));
        let root = reader.tip().root;
        let path = reader.inclusion(Seq(seq), size).unwrap();
        verify_inclusion(&leaf, Seq(seq), size, &path, &root).unwrap();
    }

    let mut cursor = ScanCursor::default();
    for end in [8, 16, 24].map(TreeSize) {
        cursor = repairer.skip_archived(&cursor, end).unwrap().unwrap();
    }
    assert_eq!(cursor.root(), model(24).root());

    let error = reader.fetch_entries(Seq(9)..Seq(10), 0).await.unwrap_err();
    assert!(error.to_string().contains("is unavailable"), "{error}");
    assert!(reader.damages().borrow().is_empty());
}

#[tokio::test]
async fn a_damaged_index_or_leaf_of_an_archived_file_is_local_damage_and_is_repaired() {
    let (disk, bucket) = archived_ledger().await;
    let reference = dump(&disk, "ledger");
    let flip = |path: &str| {
        let mut bytes = reference[path].clone();
        bytes[40] ^= 1;
        disk.write_durable(path, &bytes, MODE_PUBLIC).unwrap();
        let reader = attached(&disk, &bucket);
        let read = reader.blocking(|| reader.entry(Seq(9)));
        assert_eq!(Damage::from_error(&read.unwrap_err()).unwrap().file, path);
        reader
    };
    let mut indexes = reference.keys().filter(|path| path.contains("archived"));
    let reader = flip(indexes.nth(1).unwrap());
    Mover::new(reader).verify(8).await.unwrap();
    assert_eq!(dump(&disk, "ledger"), reference);

    drop(flip(&names::nodes(0, 8)));
    let repairer = open(&disk).ledger.repairer();
    let cursor = repairer.skip_archived(&ScanCursor::default(), TreeSize(8));
    let cursor = cursor.unwrap().unwrap();
    assert!(
        repairer
            .skip_archived(&cursor, TreeSize(16))
            .unwrap()
            .is_none()
    );

    let from_a_peer = entries(8..16);
    let chunk = repairer.chunk(&cursor, &from_a_peer);
    assert_eq!(repairer.repair(&chunk).unwrap().len(), 1);
    assert_eq!(dump(&disk, "ledger"), reference);
}

#[tokio::test]
async fn nothing_more_is_archived_to_a_location_that_lacks_the_earlier_objects() {
    let (disk, bucket) = archived_ledger().await;
    Mover::new(attached(&disk, &bucket)).probe().await.unwrap();
    let elsewhere = Mover::new(attached(&disk, &Arc::default()));
    let error = elsewhere.probe().await.unwrap_err().to_string();
    assert!(error.contains("nothing more is archived"), "{error}");
}
