//! Kills real processes with SIGKILL and damages their directories.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use candor_client::{Client, Lookup};
use candor_jepsen::harness::{Cluster, WAIT_TIMEOUT, directories};
use candor_jepsen::workload::{self, Acknowledged, RequestKind, get_all, seed};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Op};
use candor_ledger::ids::RequestId;
use candor_ledger::rules::{MemoryState, evolve};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::common::new_cluster;

const ROUNDS: u32 = 20;
/// The round that truncates a file.
const CUT: u8 = 1;

/// INV-1, INV-3, INV-7: every request acknowledged before a crash of all nodes is present
/// afterwards, once.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn nothing_acknowledged_is_lost_when_all_nodes_are_killed_at_once_twenty_times() {
    let mut rng = Rng::seed_from_u64(seed());
    let started = Instant::now();
    let mut cluster = new_cluster().await;
    let clients = three_clients(&cluster);
    let mut load = workload::start("crashes", &clients, 4);
    for _ in 0..ROUNDS {
        load.wait_for(rng.random_range(8..40)).await.unwrap();
        // Crash at a random point between or during seals.
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..150))).await;
        cluster.kill_all().unwrap();
        cluster.start_all().await.unwrap();
    }

    load.wait_for(40).await.unwrap();
    let failed = load.failed_rounds();
    let acknowledged = load.finish().await.unwrap();

    cluster.settle().await.unwrap();
    let same = cluster.compare_ledgers().unwrap();
    let present = present(&cluster.entries(1).unwrap(), &acknowledged);
    println!(
        "{ROUNDS} crashes of all three in {:.1?}: {} requests acknowledged, {present} found, \
             {failed} failed calls; three identical ledgers of {} files, {} bytes",
        started.elapsed(),
        acknowledged.len(),
        same.files,
        same.bytes
    );
    assert_eq!(
        present,
        acknowledged.len(),
        "acknowledged requests were lost"
    );
    all_values_are_served(&clients[0], &acknowledged).await;
}

/// INV-5: the persisted state is derived from the ledger and never contains more than it.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_deleted_damaged_or_stale_state_is_rebuilt_from_the_ledger() {
    let mut rng = Rng::seed_from_u64(seed());
    let mut cluster = new_cluster().await;
    let clients = three_clients(&cluster);
    let mut acknowledged = run_load(&clients, "first", 60).await;
    cluster.settle().await.unwrap();
    cluster.stop(3).await.unwrap();
    let old = cluster.root().join("old-state");
    directories::copy(&cluster.folder(3).join("state"), &old).unwrap();

    let old_size = replay_state(&cluster, 3, None).size;
    cluster.start(3).await.unwrap();
    acknowledged.extend(run_load(&clients, "second", 60).await);

    for round in 0..3_u8 {
        cluster.settle().await.unwrap();
        cluster.kill_all().unwrap();
        let state = |node| cluster.folder(node).join("state");
        fs::remove_dir_all(state(1)).unwrap();
        damage(&state(2), round, &mut rng);
        directories::replace(&state(3), &old).unwrap();
        cluster.start_all().await.unwrap();

        // Each node logs its state's digest at its marker's size. Recompute it here.
        for node in cluster.nodes() {
            let line = opened(&cluster, node);
            let want = replay_state(&cluster, node, Some(size_in(&line)));
            assert!(
                line.contains(&want.digest),
                "wrong state, expected {want:?}:\n{line}"
            );

            let origin = match (node, round) {
                // In a truncated file, the engine finds either an older store or none.
                (2, CUT) => "origin=",
                (3, _) => &format!("Loaded {{ size: TreeSize({old_size}) }}"),
                _ => "Rebuilt",
            };
            assert!(line.contains(origin), "want {origin}:\n{line}");
        }

        // The nodes must keep deciding alike: different states would produce different entries.
        acknowledged.extend(run_load(&clients, &format!("round {round}"), 30).await);
        all_values_are_served(&clients[usize::from(round)], &acknowledged).await;
    }

    cluster.settle().await.unwrap();
    let same = cluster.compare_ledgers().unwrap();
    let present = present(&cluster.entries(2).unwrap(), &acknowledged);
    println!(
        "{} requests acknowledged, {present} found; three identical ledgers of {} files, {} bytes",
        acknowledged.len(),
        same.files,
        same.bytes
    );
    assert_eq!(present, acknowledged.len());
}

fn three_clients(cluster: &Cluster) -> [Client; 3] {
    [("service-a", 1), ("service-b", 2), ("service-a", 3)].map(|(actor, first)| {
        // Calls outlast a crash by retrying with the same request ID.
        let settings = cluster.client_builder(actor, first).unwrap();
        let settings = settings.retries_max(1_000_000).timeout(WAIT_TIMEOUT);
        settings.build().unwrap()
    })
}

async fn run_load(clients: &[Client], name: &str, requests: u64) -> Vec<Acknowledged> {
    let mut load = workload::start(name, clients, 4);
    load.wait_for(requests).await.unwrap();
    load.finish().await.unwrap()
}

/// Counts the acknowledged requests that have an entry of the right kind; exactly one for a set.
fn present(entries: &[Entry], acknowledged: &[Acknowledged]) -> usize {
    let mut by_id: BTreeMap<RequestId, Vec<Op>> = BTreeMap::new();
    for entry in entries {
        if let Some(id) = entry.request_id {
            by_id.entry(id).or_default().push(entry.op());
        }
    }

    let is_found = |item: &&Acknowledged| match (item.kind, by_id.get(&item.id)) {
        (_, None) => false,
        (RequestKind::Set, Some(ops)) => {
            assert_eq!(ops[..], [Op::CacheWrite], "{item:?} has unexpected entries");
            true
        }
        (RequestKind::Get, Some(ops)) => ops.iter().all(|op| *op == Op::CacheReadHit),
        (RequestKind::Miss, Some(ops)) => ops.iter().all(|op| *op == Op::CacheReadMiss),
    };
    acknowledged.iter().filter(is_found).count()
}

async fn all_values_are_served(client: &Client, acknowledged: &[Acknowledged]) {
    let sets = acknowledged
        .iter()
        .filter(|item| item.kind == RequestKind::Set);
    let names: Vec<String> = sets.map(|item| item.name.clone()).collect();
    let responses = get_all(client, &names).await.unwrap();
    assert_eq!(responses.len(), names.len());
    for (name, response) in names.into_iter().zip(responses) {
        match response {
            Lookup::Hit(verified) => assert_eq!(&verified.value()[..], name.as_bytes()),
            Lookup::Miss(missed) => panic!("the value of `{name}` was lost: {missed:?}"),
        }
    }
}

/// Corrupts the store's largest file: throughout, by truncating it, or in its header.
fn damage(state: &Path, how: u8, rng: &mut Rng) {
    let stores = fs::read_dir(state).unwrap();
    let files = stores.flat_map(|store| fs::read_dir(store.unwrap().path()).unwrap());
    let files = files
        .map(|file| file.unwrap().path())
        .filter(|path| path.is_file());
    let written = |path: &Path| {
        fs::read(path)
            .unwrap()
            .iter()
            .filter(|byte| **byte != 0)
            .count()
    };
    let file = files.max_by_key(|path| written(path)).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    match how {
        0 => {
            for at in (0..written).step_by(199) {
                bytes[at] ^= rng.random_range(1..=u8::MAX);
            }
        }
        CUT => bytes.truncate(written / 2),
        _ => {
            for byte in bytes.iter_mut().take(64) {
                *byte ^= rng.random_range(1..=u8::MAX);
            }
        }
    }
    fs::write(&file, bytes).unwrap();
}

/// Returns the log line about a node's state at its last start.
fn opened(cluster: &Cluster, node: u64) -> String {
    let log = cluster.log_text(node);
    let mut lines = log.lines().filter(|line| line.contains("ledger opened"));
    lines.next_back().unwrap().to_owned()
}

fn size_in(line: &str) -> usize {
    let (_, rest) = line.split_once("size `").unwrap();
    rest.split_once('`').unwrap().0.parse().unwrap()
}

#[derive(Debug)]
struct ReplayedState {
    size: usize,
    digest: String,
}

/// Replays a node's first `size` entries, or all of them.
fn replay_state(cluster: &Cluster, node: u64, size: Option<usize>) -> ReplayedState {
    let lines = cluster.lines(node).unwrap();
    let size = size.unwrap_or(lines.len());
    let mut state = MemoryState::new();
    for line in &lines[..size] {
        let entry = Entry::parse(line).unwrap();
        let changes = evolve(&state, &entry, line).unwrap();
        state.apply(&changes);
    }

    let digest = TaggedDigest::sha3(state.digest().0).to_string();
    let digest = digest.trim_start_matches("sha3-256:").to_owned();
    ReplayedState { size, digest }
}
