//! Crashes a snapshot installation at every step, from the first fetched page until the log
//! continues after it. Each crash must leave the old or the new ledger, and a node that can start.

use std::collections::BTreeSet;

use super::*;
use crate::cluster::snapshot::incoming::{self, Incoming};
use crate::cluster::snapshot::{install, values};
use crate::commit::consensus::testing::LogOnDisk;
use crate::data::store::{HashedValue, Ledger, OpenedLedger};
use crate::data::wal::{Limits, Wal};
use crate::env::Disk as _;
use crate::env::sim::every_crash::{CrashPoint, CrashSampling, every_crash};
use crate::env::sim::{SimDisk, SimEnv};
use crate::env::testing::dump;

const OLD: u64 = 12;
const NEW: u64 = 40;
/// The ledger's size after the log has been replayed past the snapshot.
const END: u64 = 43;
/// Entries that a peer sends at once.
const PAGE: u64 = 11;

/// The steps at which data became durable.
#[derive(Default)]
struct Timeline {
    /// The snapshot is completely staged and verified.
    complete: Option<usize>,
    /// Commands in the log after the snapshot.
    appended: Vec<(usize, u64)>,
    /// Sizes of the ledger under a marker.
    marked: Vec<(usize, u64)>,
}

/// Returns the disk of a lagging node with its own ledger and log.
async fn lagging_disk() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = Ledger::open(disk.clone()).unwrap();
    opened.ledger.append(&entries(0..OLD)).unwrap();

    // A local note that the snapshot no longer includes.
    opened
        .ledger
        .put_checkpoint(&checkpoint(6), &note(6))
        .unwrap();
    let draft = opened
        .ledger
        .draft_marker(Some(pos(OLD)), Some(Bytes::new()), TreeSize(6));
    opened.markers.write(draft).unwrap();

    let (wal, recovered) = log_of(&disk);
    let mut log = LogOnDisk::open(wal, &recovered).await;
    for index in 1..=OLD {
        log.append(pos(index), vec![b'x'; 40].into()).await;
    }

    for index in OLD + 1..=NEW + 2 {
        log.append(divergent(index), vec![b'x'; 40].into()).await;
    }
    log.wal.close().await;
    disk
}

/// Returns a position in a divergent, uncommitted log that extends beyond the snapshot.
fn divergent(index: u64) -> LogPos {
    LogPos {
        leader: 0,
        ..pos(index)
    }
}

fn log_of(disk: &SimDisk) -> (Wal<SimDisk>, crate::data::wal::Recovered) {
    let env = SimEnv::new(disk.clone(), 1);
    Wal::open(&env, "raft", Limits::default()).unwrap()
}

/// Stages the missing entries and notes, as `fetch.rs` does.
fn fetch(disk: &SimDisk, timeline: &mut Timeline) {
    let opened = Ledger::open(disk.clone()).unwrap();
    let reader = opened.ledger.reader();
    let base = opened.marker.size;
    let mut incoming = Incoming::open(disk, &reader, base).unwrap();
    let nodes = nodes(NEW);
    let size = incoming.size();
    if size.0 > NEW || root_at(&nodes, size).unwrap() != incoming.root() {
        incoming::clear(disk).unwrap();
        incoming = Incoming::open(disk, &reader, base).unwrap();
    }

    while incoming.size().0 < NEW {
        let from = incoming.size().0;
        let page = entries(from..NEW.min(from + PAGE));
        incoming.append(&page).unwrap();
    }

    let manifest = manifest(NEW);
    for (size, crc) in &manifest.kept {
        let stored = incoming.note(TreeSize(*size)).unwrap();
        if stored.is_none_or(|stored| crc32c::crc32c(stored.as_bytes()) != *crc) {
            incoming.put_note(TreeSize(*size), &note(*size)).unwrap();
        }
    }

    incoming.sync().unwrap();
    manifest.store(disk, incoming::INSTALL).unwrap();
    timeline.complete = Some(disk.history_len());
}

/// Runs a start up to the point where consensus opens the log.
async fn start(disk: &SimDisk) -> (OpenedLedger<SimDisk>, LogOnDisk) {
    let env = SimEnv::new(disk.clone(), 1);
    let opened = Ledger::open(disk.clone()).unwrap();
    let (opened, received) = install::apply_staged(disk, opened).unwrap();
    let (wal, mut recovered) = log_of(disk);
    if let Some(manifest) = received {
        install::finish(&env, &wal, &mut recovered, &manifest)
            .await
            .unwrap();
    }
    let log = LogOnDisk::open(wal, &recovered).await;
    (opened, log)
}

/// Continues after an installation: appends to the log and fetches a value, which a later start
/// finds.
async fn resume(disk: &SimDisk, timeline: &mut Timeline) {
    let (mut opened, mut log) = start(disk).await;
    let size = opened.ledger.size().0;
    let stored = log.from(NEW + 1).len();
    for index in size + 1..=END {
        if index > NEW + u64::try_from(stored).unwrap() {
            log.append(pos(index), vec![b'y'; 40].into()).await;
            timeline.appended.push((disk.history_len(), index));
        }
        opened.ledger.append(&entries(index - 1..index)).unwrap();
    }

    let fetched = !opened.ledger.reader().has_value("acme", &VALUE.hash());
    if fetched {
        let repairer = opened.ledger.repairer();
        repairer.put_value("acme", VALUE.hashed()).unwrap();
    }

    let members = Some(Bytes::from_static(b"members"));
    let draft = opened
        .ledger
        .draft_marker(Some(pos(END)), members, TreeSize(NEW / 2));
    opened.markers.write(draft).unwrap();
    timeline.marked.push((disk.history_len(), END));
    if !fetched && disk.stat(values::WANTED).unwrap().is_some() {
        disk.remove_file(values::WANTED).unwrap();
    }
    log.wal.close().await;
}

/// A value that an ACTIVE result needs.
struct Value(&'static [u8]);

const VALUE: Value = Value(b"forty-two");

impl Value {
    fn hashed(&self) -> HashedValue<'static> {
        HashedValue::of(self.0)
    }

    fn hash(&self) -> [u8; 32] {
        self.hashed().hash()
    }
}

/// Checks that the disk holds one of the expected ledgers, complete, with a log that continues it
/// and a correct marker for missing values. Returns the sizes before and after the start's
/// installation.
async fn check(disk: &SimDisk, timeline: &Timeline, at: &CrashPoint) -> (u64, u64) {
    let by = |done: &[(usize, u64)]| {
        let done = done.iter().rev().find(|(step, _)| *step <= at.step);
        done.map(|(_, index)| *index)
    };

    // The ledger as it is before any installation.
    let plain = disk.fork();
    plain.kill();
    let result = Ledger::open(plain).unwrap().marker;
    let size = result.size.0;
    assert!([OLD, NEW, END].contains(&size), "{size} {at:?}");
    assert_eq!(result.last_applied, Some(pos(size)), "{at:?}");

    let (opened, log) = start(disk).await;
    let grown = opened.marker.size.0;
    let complete = timeline
        .complete
        .is_some_and(|complete| complete <= at.step);
    let floor = by(&timeline.marked).unwrap_or(if complete { NEW } else { OLD });
    assert!(grown >= floor.max(size), "{grown}, not {floor} {at:?}");

    let tip = opened.ledger.reader().tip();
    assert_eq!(tip.root, root_at(&nodes(grown), TreeSize(grown)).unwrap());
    let checkpoints = opened.ledger.reader().checkpoints();
    let expected = if grown == OLD {
        vec![6]
    } else {
        vec![NEW / 4, NEW / 2]
    };
    assert!(checkpoints.iter().map(|size| size.0).eq(expected), "{at:?}");
    for size in checkpoints {
        let text = opened.ledger.reader().checkpoint(size).unwrap();
        assert_eq!(text, Some(note(size.0)), "{at:?}");
    }

    let stored = log.from(grown + 1);
    let first = grown + 1;
    let last = first + u64::try_from(stored.len()).unwrap();
    let place = if grown == OLD { divergent } else { pos };
    assert!(stored.into_iter().eq((first..last).map(place)), "{at:?}");
    assert!(
        by(&timeline.appended).is_none_or(|end| last > end),
        "{at:?}"
    );
    if grown >= NEW {
        assert!(log.purged() <= Some(pos(NEW)), "{at:?}");
        let left = disk.list(incoming::FOLDER).unwrap_or_default();
        assert!(left.is_empty(), "{left:?} {at:?}");
        let has = opened.ledger.reader().has_value("acme", &VALUE.hash());
        let wanted = disk.stat(values::WANTED).unwrap().is_some();
        assert!(
            has || wanted,
            "the missing value would never be fetched {at:?}"
        );

        let shelf =
            SnapshotRegistry::load(disk, opened.marker.last_applied, TreeSize(grown)).unwrap();
        assert!(shelf.newest_manifest().is_some(), "{at:?}");
    }
    log.wal.close().await;
    (size, grown)
}

/// INV-1, INV-3.
#[tokio::test(start_paused = true)]
async fn a_crash_at_any_step_of_an_install_leaves_the_old_ledger_or_the_new_one() {
    let disk = lagging_disk().await;
    disk.kill();
    disk.record();
    let mut timeline = Timeline::default();
    fetch(&disk, &mut timeline);
    for _ in 0..2 {
        disk.kill();
        resume(&disk, &mut timeline).await;
    }

    let history = disk.history().unwrap();
    let reference = dump(&disk, "ledger");
    let mut seen = BTreeMap::new();
    let mut tried = 0_usize;
    let complete = timeline.complete.unwrap();
    let sampling = CrashSampling {
        crash_interval: 200,
        kill_interval: 40,
        // After a process crash, the manifest may be visible but not durable.
        exhaustive_steps: complete - 3..complete + 1,
        torn: 1,
    };
    let states = every_crash(&history, sampling, async |disk, at| {
        let result = check(disk, &timeline, at).await;
        *seen.entry(result).or_insert(0) += 1;
        tried += 1;
        if tried.is_multiple_of(20) {
            let disk = disk.fork();
            disk.kill();
            if result.1 == OLD {
                fetch(&disk, &mut Timeline::default());
            }
            resume(&disk, &mut Timeline::default()).await;
            assert_eq!(dump(&disk, "ledger"), reference, "{at:?}");
        }
        result.1
    })
    .await;
    println!(
        "install: {} steps, {states} states, {seen:?}",
        history.len()
    );

    let seen: BTreeSet<(u64, u64)> = seen.into_keys().collect();
    let expected = [(OLD, OLD), (OLD, NEW), (NEW, NEW), (END, END)];
    assert_eq!(seen, BTreeSet::from(expected));
    assert!(states > 1_000, "only {states} states");
}

/// A corrupt byte in the staged data causes a refetch and never damages the ledger.
#[tokio::test]
async fn corrupt_staged_data_is_discarded() {
    let disk = lagging_disk().await;
    fetch(&disk, &mut Timeline::default());
    disk.kill();
    let file = format!("{}/{OLD:012}.jsonl", incoming::FOLDER);
    disk.flip_bit(&file, 300, 0).unwrap();
    let opened = start_without_snapshot(&disk);
    assert_eq!(opened.marker.size, TreeSize(OLD));
    assert_eq!(opened.ledger.size(), TreeSize(OLD));
    assert_eq!(disk.stat(incoming::FOLDER).unwrap(), None);
}

fn start_without_snapshot(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    let opened = Ledger::open(disk.clone()).unwrap();
    let (opened, received) = install::apply_staged(disk, opened).unwrap();
    assert_eq!(received, None);
    opened
}
