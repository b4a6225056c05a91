#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

mod adoption;
mod crash;
mod purging;
mod sources;

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::{Note, NoteSignature};
use candor_ledger::time::Micros;
use candor_ledger::tree::{MemoryNodes, leaf_hash, root_at};
use tokio::time::Instant;

use super::install;
use super::purge::Schedule;
use crate::commit::consensus::{LogPos, Receiving, Snapshots as _};
use crate::commit::manifest::{FILE, Manifest};
use crate::commit::snapshots::{GRACE, INSTALL_NOTICE_TIMEOUT, SnapshotRegistry, Stage};
use crate::data::wal::{Limits, Wal};
use crate::env::Env as _;
use crate::env::sim::{SimDisk, SimEnv};

/// Entry `seq` of every ledger in these tests.
fn entry(seq: u64) -> Bytes {
    let filler = "x".repeat(usize::try_from(seq * 37 % 190).unwrap());
    format!("{{\"body\":\"{filler}\",\"seq\":{seq}}}").into()
}

fn entries(range: std::ops::Range<u64>) -> Vec<Bytes> {
    range.map(entry).collect()
}

fn nodes(size: u64) -> MemoryNodes {
    let mut nodes = MemoryNodes::new();
    (0..size).for_each(|seq| nodes.push(leaf_hash(&entry(seq))));
    nodes
}

fn checkpoint(size: u64) -> Checkpoint {
    Checkpoint {
        origin: "candor.example/log".to_owned(),
        size: TreeSize(size),
        root: root_at(&nodes(size), TreeSize(size)).unwrap(),
        chain: ChainHash::of(&entry(size - 1)),
        keyset: [7; 32],
        sealed: Micros(1_700_000_000_000_000),
    }
}

/// Returns a note for this size with a dummy signature.
fn note(size: u64) -> String {
    let line = NoteSignature {
        name: "candor.example/log".to_owned(),
        key_id: [1; 4],
        blob: vec![2; 64],
    };
    let text = checkpoint(size).text();
    let signatures = vec![line];
    Note { text, signatures }.encode()
}

fn pos(index: u64) -> LogPos {
    LogPos {
        term: 2,
        leader: 1,
        index,
    }
}

/// The snapshot at a size, with the notes of two earlier ones.
fn manifest(size: u64) -> Manifest {
    let kept = [size / 4, size / 2].map(|size| (size, crc32c::crc32c(note(size).as_bytes())));
    Manifest {
        at: pos(size),
        membership: Bytes::from_static(b"members"),
        size: TreeSize(size),
        sealed: TreeSize(size / 2),
        kept: BTreeMap::from(kept),
        note: note(size),
    }
}

#[test]
fn a_manifest_round_trips_and_any_corruption_is_detected() {
    let manifest = manifest(40);
    let bytes = manifest.encode();
    assert_eq!(Manifest::decode(&bytes), Some(manifest));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert_eq!(Manifest::decode(&changed), None, "byte {at}");
        assert_eq!(Manifest::decode(&bytes[..at]), None, "cut at {at}");
    }
}

/// A start may use either marker, so neither may be behind the snapshot that the log starts after.
#[test]
fn a_snapshot_is_offered_once_both_markers_have_reached_it() {
    let disk = SimDisk::new();
    let shelf = SnapshotRegistry::load(&disk, None, TreeSize(0)).unwrap();
    let newest = || shelf.newest_manifest().map(|newest| newest.at);
    for size in [8, 16, 24] {
        shelf.sealed(manifest(size));
    }

    for (older, offered) in [
        (None, None),
        (Some(7), None),
        (Some(8), Some(8)),
        (Some(23), Some(8)),
        (Some(30), Some(24)),
    ] {
        shelf.durable(older.map(pos), TreeSize(40));
        assert_eq!(newest(), offered.map(pos), "older marker at {older:?}");
    }

    // A start loads the stored manifest, unless its marker is behind it.
    manifest(24).store(&disk, FILE).unwrap();
    for (applied, is_loaded) in [(23, false), (24, true)] {
        let shelf = SnapshotRegistry::load(&disk, Some(pos(applied)), TreeSize(40)).unwrap();
        assert_eq!(shelf.newest_manifest().is_some(), is_loaded);
    }
}

#[test]
fn the_log_is_purged_up_to_the_snapshot_of_the_previous_purge() {
    let mut pace = Schedule::new(100, 0);
    assert_eq!(pace.due(99, 5), None);
    assert_eq!(pace.due(100, 6), None, "nothing is that old yet");
    assert_eq!(pace.due(199, 8), None);
    assert_eq!(pace.due(230, 9), Some(6));
    assert_eq!(pace.due(329, 11), None);
    assert_eq!(pace.due(330, 12), Some(9));

    // Repeated restarts do not let the log grow without bound.
    assert_eq!(Schedule::new(100, 200).due(0, 3), Some(3));
    assert_eq!(Schedule::new(100, 150).due(0, 3), None);
    assert_eq!(Schedule::new(100, 60).due(39, 3), None);
}

/// The log after the snapshot is kept for a member that receives it, and a while longer.
#[tokio::test(start_paused = true)]
async fn the_log_is_retained_until_a_member_has_had_time_to_catch_up() {
    let disk = SimDisk::new();
    let shelf = SnapshotRegistry::load(&disk, None, TreeSize(0)).unwrap();
    let fetching = Some(Receiving::Fetching { done: 0, total: 9 });
    shelf.sent(4, pos(30), fetching);
    shelf.sent(5, pos(20), fetching);
    assert_eq!(shelf.retain_after(), Some(20));
    shelf.sent(5, pos(20), None);
    tokio::time::advance(GRACE / 2).await;
    assert_eq!(shelf.retain_after(), Some(20));
    tokio::time::advance(GRACE).await;
    assert_eq!(shelf.retain_after(), Some(30));
}

/// A node that restarts without notice is considered dead after a minute, however long the
/// installation takes.
#[tokio::test(start_paused = true)]
async fn a_node_restarts_to_install_only_after_the_leader_knows_or_stops_polling() {
    let disk = SimDisk::new();
    for leader_polls in [true, false] {
        let shelf = SnapshotRegistry::load(&disk, None, TreeSize(0)).unwrap();
        let offer = manifest(40);
        shelf.offered(1, offer.at, Some(Bytes::from(offer.encode())));
        shelf.update_progress(|progress| progress.stage = Stage::Installing);
        let early = tokio::time::timeout(INSTALL_NOTICE_TIMEOUT / 2, shelf.ready()).await;
        assert!(
            early.is_err(),
            "the node restarted without notifying the leader"
        );

        let before = Instant::now();
        if leader_polls {
            assert_eq!(shelf.offered(1, offer.at, None), Receiving::Installing);
        }
        shelf.ready().await;
        assert_eq!(before.elapsed() < INSTALL_NOTICE_TIMEOUT, leader_polls);
    }
}

#[test]
fn a_receiver_reports_its_progress_on_the_polled_snapshot() {
    let disk = SimDisk::new();
    let shelf = SnapshotRegistry::load(&disk, None, TreeSize(0)).unwrap();
    let poll = |size: u64, offer: bool| {
        let manifest = manifest(size);
        let bytes = offer.then(|| Bytes::from(manifest.encode()));
        shelf.offered(1, manifest.at, bytes)
    };
    let fetching = Receiving::Fetching { done: 0, total: 0 };
    assert_eq!(poll(40, false), Receiving::Unknown);
    assert_eq!(
        shelf.offered(1, pos(40), Some(Bytes::from_static(b"?"))),
        Receiving::Unknown
    );
    assert_eq!(poll(40, true), fetching);
    assert_eq!(poll(40, false), fetching);

    // A later snapshot from a new leader replaces the offer. An earlier one does not.
    assert_eq!(poll(80, false), Receiving::Unknown);
    assert_eq!(poll(80, true), fetching);
    assert_eq!(poll(40, true), fetching);

    // Fetching notes after the entries counts as progress.
    shelf.update_progress(|progress| progress.notes = 1);
    assert_ne!(poll(40, true), fetching);
    assert_eq!(
        shelf.offers().borrow().as_ref().unwrap().manifest.size,
        TreeSize(80)
    );
}

#[tokio::test(start_paused = true)]
async fn a_late_older_snapshot_does_not_replace_a_newer_one() {
    let env = SimEnv::new(SimDisk::new(), 1);
    let (wal, mut recovered) = Wal::open(&env, "raft", Limits::default()).unwrap();
    for (held, late, left) in [(None, 10, 10), (Some(20), 10, 20), (Some(20), 30, 30)] {
        if let Some(held) = held {
            manifest(held).store(env.disk(), FILE).unwrap();
        }

        let late = manifest(late);
        install::finish(&env, &wal, &mut recovered, &late)
            .await
            .unwrap();
        assert_eq!(
            Manifest::load(env.disk(), FILE).unwrap(),
            Some(manifest(left))
        );
    }
}
