//! Crashes at every step while markers are written and the Raft log is purged.

use super::*;
use crate::commit::consensus::testing::LogOnDisk;
use crate::data::store::{Ledger, OpenedLedger, StoreError};
use crate::data::wal::{Limits, Wal};
use crate::env::sim::every_crash::{CrashPoint, CrashSampling, every_crash};
use crate::env::sim::{SimDisk, SimEnv};

/// The number of commands in the test. Each appends one entry.
const COMMANDS: u64 = 12;

/// Two commands fill a segment.
fn small() -> Limits {
    Limits {
        segment_bytes: 2_048,
        group_bytes: 1_024,
        ..Limits::default()
    }
}

/// The steps at which data became durable.
#[derive(Default)]
struct Timeline {
    appended: Vec<(usize, u64)>,
    marked: Vec<(usize, u64)>,
}

async fn log_of(disk: &SimDisk) -> LogOnDisk {
    let env = SimEnv::new(disk.clone(), 1);
    let (wal, recovered) = Wal::open(&env, "raft", small()).unwrap();
    LogOnDisk::open(wal, &recovered).await
}

/// Runs the node once: applies the log entries that the ledger lacks, then appends commands and
/// writes markers. After every second marker, purges the log as far as allowed.
async fn run_node(disk: &SimDisk, until: u64, timeline: &mut Timeline) {
    let OpenedLedger {
        mut ledger,
        mut markers,
        marker,
        ..
    } = Ledger::open(disk.clone()).unwrap();
    let mut log = log_of(disk).await;
    let shelf = SnapshotRegistry::load(disk, marker.last_applied, marker.size).unwrap();
    let next = ledger.size().0 + 1;
    let stored = log.from(next).last().map_or(next - 1, |last| last.index);
    for index in next..=until {
        if index > stored {
            log.append(pos(index), vec![b'x'; 700].into()).await;
            timeline.appended.push((disk.history_len(), index));
        }

        ledger.append(&entries(index - 1..index)).unwrap();
        if index > 4 {
            shelf.sealed(manifest(index));
        }
        if index % 2 == 0 {
            let draft = ledger.draft_marker(Some(pos(index)), None, TreeSize(0));
            markers.write(draft).unwrap();
            timeline.marked.push((disk.history_len(), index));
            shelf.durable(markers.purgeable(), markers.newest().size);
        }

        if index % 4 == 0
            && let Some(newest) = shelf.newest_manifest()
        {
            // The same order as in `purge.rs`.
            newest.store(disk, FILE).unwrap();
            log.purge(newest.at).await;
        }
    }
    log.wal.close().await;
}

/// Checks that the log continues the ledger with either marker, holds everything acknowledged, and
/// has a snapshot that covers its purged part.
async fn check(disk: &SimDisk, timeline: &Timeline, at: &CrashPoint) -> (u64, Option<u64>) {
    let by = |done: &[(usize, u64)]| {
        let done = done.iter().rev().find(|(step, _)| *step <= at.step);
        done.map_or(0, |(_, index)| *index)
    };
    let marker = Ledger::open(disk.clone()).unwrap().marker;
    let applied = marker.last_applied.map_or(0, |at| at.index);
    assert!(
        applied >= by(&timeline.marked),
        "{at:?}: marker at {applied}"
    );

    let log = log_of(disk).await;
    let purged = log.purged();
    assert!(
        purged <= marker.last_applied,
        "{at:?}: {purged:?} > {applied}"
    );

    let stored = log.from(applied + 1);
    let end = applied + u64::try_from(stored.len()).unwrap();
    assert!(
        end >= by(&timeline.appended),
        "{at:?}: the log ends at {end}"
    );
    assert!(
        stored.into_iter().eq((applied + 1..=end).map(pos)),
        "{at:?}"
    );
    if purged.is_some() {
        let shelf = SnapshotRegistry::load(disk, marker.last_applied, marker.size).unwrap();
        let newest = shelf.newest_manifest().map(|newest| newest.at);
        assert!(newest >= purged, "{at:?}: {newest:?} for {purged:?}");
    }

    log.wal.close().await;

    // Damage the newest marker slot too. The older one must suffice.
    let older = disk.fork();
    older.kill();
    let newest = format!("marker.{}", marker.generation % 2);
    older.flip_bit(&newest, 50, 3).unwrap();
    match Ledger::open(older.clone()) {
        Ok(opened) => {
            let older = opened.marker.last_applied;
            assert!(purged <= older, "{at:?}: {purged:?}, marker at {older:?}");
        }
        // At the first start there is no older slot.
        Err(StoreError::MarkerLost { .. }) => assert_eq!(marker.generation, 1, "{at:?}"),
        Err(other) => panic!("{at:?}: {other}"),
    }
    (applied, purged.map(|at| at.index))
}

/// INV-1.
#[tokio::test(start_paused = true)]
async fn a_crash_at_any_step_of_a_purge_leaves_a_log_that_continues_from_either_marker() {
    let disk = SimDisk::new();
    disk.record();
    let mut timeline = Timeline::default();
    run_node(&disk, COMMANDS - 4, &mut timeline).await;
    disk.kill();
    run_node(&disk, COMMANDS, &mut timeline).await;
    let history = disk.history().unwrap();
    let mut seen = std::collections::BTreeSet::new();
    let mut tried = 0_usize;
    let sampling = CrashSampling {
        crash_interval: 200,
        kill_interval: 40,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let states = every_crash(&history, sampling, async |disk, at| {
        let result = check(disk, &timeline, at).await;
        seen.insert(result.1);
        tried += 1;
        if tried.is_multiple_of(25) {
            let disk = disk.fork();
            disk.kill();
            run_node(&disk, COMMANDS, &mut Timeline::default()).await;
            let tip = Ledger::open(disk).unwrap().ledger.reader().tip();
            assert_eq!(
                tip.root,
                root_at(&nodes(COMMANDS), TreeSize(COMMANDS)).unwrap()
            );
        }
        result
    })
    .await;
    println!(
        "purge: {} steps, {states} states, purged {seen:?}",
        history.len()
    );
    assert!(seen.len() >= 3, "{seen:?}");
    assert!(states > 1_000, "only {states} states");
}
