//! Receives a snapshot whose first files are in the archive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::sources::{Behaviour, FakeSources, Log, NEW, receive};
use super::*;
use crate::cluster::snapshot::incoming;
use crate::data::store::{Layout, Ledger, Mover, OpenedLedger};
use crate::env::Disk as _;
use crate::env::sim::MemoryObjects;
use crate::env::sim::every_crash::{CrashSampling, every_crash};
use crate::env::testing::dump;

const PER_FILE: u64 = 16;
/// The end of the last file before the snapshot's sealed size, which is half of [`NEW`].
const ADOPTABLE: u64 = 32;

type Files = BTreeMap<String, Vec<u8>>;

fn open(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    let layout = Layout {
        entries_per_file: PER_FILE,
        ..Layout::default()
    };
    Ledger::open_with(disk.clone(), layout).unwrap()
}

/// Returns the disk of a node that has `size` entries, and has archived `archived` of them itself.
async fn node(size: u64, archived: u64, bucket: &Arc<MemoryObjects>) -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk);
    opened.ledger.append(&entries(0..size)).unwrap();
    let ledger = &opened.ledger;
    let reader = opened.ledger.reader();
    let draft = ledger.draft_marker(Some(pos(size)), None, TreeSize(0));
    opened.markers.write(draft).unwrap();
    reader.attach_archive(bucket.clone(), 1 << 20);
    while reader.archived_size().0 < archived {
        Mover::new(reader.clone()).move_next().await.unwrap();
    }
    disk.kill();
    disk
}

/// Returns an archive with every complete file of the snapshot.
async fn archive() -> Arc<MemoryObjects> {
    let bucket = Arc::default();
    node(NEW, NEW - NEW % PER_FILE, &bucket).await;
    bucket
}

fn files_without_notes(disk: &SimDisk) -> Files {
    let mut files = dump(disk, "ledger");
    files.retain(|path, _| !path.starts_with("ledger/checkpoints"));
    files
}

/// A cluster with a signed snapshot. Signing is slow, so each test does it once.
struct Cluster {
    log: Log,
    offer: Manifest,
    peers: Arc<FakeSources>,
}

impl Cluster {
    fn new() -> Self {
        let log = Log::new(6);
        let peers = [(1, Behaviour::Forked), (8, Behaviour::Honest)];
        Self {
            offer: log.manifest(NEW, 3),
            peers: FakeSources::of(&log, &peers),
            log,
        }
    }

    /// Stages the snapshot, and returns the first entry that was requested from a peer.
    async fn fetch(&self, disk: &SimDisk, bucket: &Arc<MemoryObjects>) -> u64 {
        let opened = open(disk);
        let reader = opened.ledger.reader();
        reader.attach_archive(bucket.clone(), 1 << 20);
        let progress = receive(disk, &opened, &self.log, &self.offer, &self.peers).await;
        assert_eq!(progress.stage, Stage::Installing);
        self.peers.first.swap(u64::MAX, Ordering::SeqCst)
    }
}

fn start(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    install::apply_staged(disk, open(disk)).unwrap().0
}

/// INV-3.
#[tokio::test(start_paused = true)]
async fn a_node_adopts_what_it_can_and_ends_with_the_files_of_one_that_archived_them_itself() {
    type Fault = fn(&MemoryObjects, &str);
    let intact: Fault = |_, _| {};
    let missing: Fault = |bucket, name| drop(bucket.objects.lock().unwrap().remove(name));
    let extended: Fault = |bucket, name| {
        let mut objects = bucket.objects.lock().unwrap();
        objects.get_mut(name).unwrap().push(0);
    };
    let replaced: Fault = |bucket, name| {
        let mut objects = bucket.objects.lock().unwrap();
        let other = objects.values().next().unwrap().clone();
        objects.insert(name.to_owned(), other);
    };
    let down: Fault = |bucket, _| bucket.set_down(true);
    let cluster = Cluster::new();
    for (case, (size, archived), fault, adopted) in [
        ("new", (0, 0), intact, ADOPTABLE),
        ("incomplete file", (5, 0), intact, ADOPTABLE),
        ("own archived file", (19, 16), intact, ADOPTABLE),
        ("complete local file", (19, 0), intact, 0),
        ("missing", (5, 0), missing, 16),
        ("extended", (5, 0), extended, 16),
        ("replaced", (5, 0), replaced, 16),
        ("down", (5, 0), down, 0),
    ] {
        let bucket = archive().await;
        let disk = node(size, archived, &bucket).await;
        let reference = files_without_notes(&node(NEW, adopted, &bucket).await);
        fault(&bucket, &bucket.names()[1]);
        let first = cluster.fetch(&disk, &bucket).await;
        assert_eq!(first, adopted.max(size), "{case}");
        disk.kill();
        let reader = start(&disk).ledger.reader();
        assert_eq!(files_without_notes(&disk), reference, "{case}");
        assert_eq!(reader.checkpoints().len(), 2, "{case}");
        assert_eq!(reader.permanent_checkpoints(), [], "{case}");
        reader.attach_archive(bucket, 1 << 20);
        for seq in 0..NEW {
            let read = reader.fetching(|| reader.entry(Seq(seq))).await;
            assert_eq!(read.unwrap(), entry(seq), "{case}");
        }
    }
}

/// INV-1, INV-3.
#[tokio::test(start_paused = true)]
async fn a_crash_at_any_step_of_an_adoption_leaves_the_old_ledger_or_the_new_one() {
    const OLD: u64 = 5;
    let cluster = Cluster::new();
    let bucket = archive().await;
    let disk = node(OLD, 0, &bucket).await;
    let old = dump(&disk, "ledger");
    disk.record();
    cluster.fetch(&disk, &bucket).await;
    let staged = disk.history_len();
    disk.kill();
    start(&disk);

    let history = disk.history().unwrap();
    let new = dump(&disk, "ledger");
    let sampling = CrashSampling {
        crash_interval: 900,
        kill_interval: 70,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let mut seen = BTreeSet::new();
    let mut unstaged = 0_usize;
    let states = every_crash(&history, sampling, async |disk, at| {
        let plain = disk.fork();
        plain.kill();
        let before = open(&plain).marker.size.0;
        let mut files = dump(&plain, "ledger");
        files.retain(|path, _| !path.contains(".index.tmp"));
        assert_eq!(&files, if before == OLD { &old } else { &new }, "{at:?}");

        let after = start(disk).marker.size.0;
        assert!(after == NEW || at.step < staged, "{at:?}");
        seen.insert((before, after));
        let disk = disk.fork();
        if after == OLD {
            unstaged += 1;
            // Each fetch verifies signatures, which is too slow for every state.
            if !unstaged.is_multiple_of(25) {
                return after;
            }
            disk.kill();
            cluster.fetch(&disk, &bucket).await;
            disk.kill();
            start(&disk);
        }

        assert_eq!(dump(&disk, "ledger"), new, "{at:?}");
        // Earlier releases know only format 3, and refuse a directory if one slot has another.
        let format = |slot| disk.read(slot).unwrap().unwrap()[8];
        assert!(["marker.0", "marker.1"].map(format).contains(&4), "{at:?}");
        after
    })
    .await;
    println!("adoption: {} steps, {states} states", history.len());
    assert_eq!(seen, [(OLD, OLD), (OLD, NEW), (NEW, NEW)].into());
}

#[tokio::test(start_paused = true)]
async fn staged_files_are_not_downloaded_again_unless_one_is_damaged() {
    let cluster = Cluster::new();
    let bucket = archive().await;
    let disk = node(5, 0, &bucket).await;
    let old = dump(&disk, "ledger");
    cluster.fetch(&disk, &bucket).await;
    disk.remove_file(incoming::INSTALL).unwrap();
    disk.kill();
    bucket.set_down(true);
    assert_eq!(cluster.fetch(&disk, &bucket).await, u64::MAX);

    disk.kill();
    let second = format!("{}/{PER_FILE:012}.adopted", incoming::FOLDER);
    disk.flip_bit(&second, 200, 0).unwrap();
    start(&disk);
    assert_eq!(dump(&disk, "ledger"), old);
    disk.kill();
    bucket.set_down(false);
    assert_eq!(cluster.fetch(&disk, &bucket).await, ADOPTABLE);
}
