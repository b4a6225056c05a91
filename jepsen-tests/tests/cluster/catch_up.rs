//! A node that was down beyond the Raft log's retention and a new node catch up by verified
//! snapshot, while clients write, leaders are killed and a peer serves forged data.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use candor_client::Client;
use candor_jepsen::harness::{Cluster, Setup, WAIT_TIMEOUT};
use candor_jepsen::workload::{self, Acknowledged, Load, get_all};
use candor_ledger::tree::leaf_hash;

/// The minimum that a node accepts, so the log is purged after about 100 requests.
const PURGE: &str = "purge_bytes = 65536";
/// The forger has the lowest ID, so peers try it first.
const FORGER: u64 = 1;
const CHANGED: usize = 5;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn an_absent_and_a_new_node_catch_up_despite_killed_leaders_and_a_forging_peer() {
    let started = Instant::now();
    let mut cluster = Setup::new(env!("CARGO_BIN_EXE_candor-jepsen"))
        .raft(PURGE)
        .bootstrap()
        .await
        .unwrap();
    let clients = clients(&cluster);
    let mut load = workload::start("catch-up", &clients, 3);
    load.wait_for(30).await.unwrap();

    let absent = lead_elsewhere(&cluster).await;
    cluster.kill(absent).unwrap();

    // Wait until both logs are purged beyond the absent node, then forge an entry on node 1.
    let last = cluster.status(FORGER).await.unwrap().last_log_index;
    for node in (1..=3).filter(|node| *node != absent) {
        purged_above(&cluster, node, last, &mut load).await;
    }

    // Startup restores each file's last block from the marker, so the forgery must be before it.
    while cluster.status(FORGER).await.unwrap().ledger_size < 300 {
        load.wait_for(20).await.unwrap();
    }
    cluster.stop(FORGER).await.unwrap();
    let patches = change(&cluster.folder(FORGER));
    cluster.start(FORGER).await.unwrap();
    load.wait_for(20).await.unwrap();

    let joining = cluster.create_node().unwrap();
    cluster.start(joining).await.unwrap();
    cluster.add(joining).await.unwrap();
    cluster.start(absent).await.unwrap();
    for _ in 0..2 {
        let leader = cluster.leader().await.unwrap();
        cluster.kill(leader).unwrap();
        load.wait_for(20).await.unwrap();
        cluster.start(leader).await.unwrap();
    }

    load.wait_for(40).await.unwrap();
    let failed = load.failed_rounds();
    let acknowledged = load.finish().await.unwrap();

    let log = cluster.log_text(joining);
    let refused = "a peer sent entries that do not match the signed checkpoint node=1";
    assert!(log.contains(refused), "the forger was not logged");
    for node in [absent, joining] {
        let log = cluster.log_text(node);
        assert!(
            log.contains("a snapshot is installed"),
            "node {node} did not install a snapshot"
        );
    }

    cluster.stop(FORGER).await.unwrap();
    for patch in patches {
        patch.undo();
    }
    cluster.start(FORGER).await.unwrap();
    cluster.settle().await.unwrap();
    let same = cluster.compare_ledgers().unwrap();
    let present = present(&cluster, joining, &acknowledged);
    println!(
        "{:.1?}: {} requests acknowledged, {present} found, {failed} failed calls; four \
             identical ledgers of {} files, {} bytes",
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

    let names: Vec<String> = acknowledged.iter().map(|item| item.name.clone()).collect();
    for some in names.chunks(50).take(4) {
        get_all(&clients[0], some).await.unwrap();
    }
    cluster.stop_all().await.unwrap();
}

fn clients(cluster: &Cluster) -> [Client; 2] {
    [("service-a", 1), ("service-b", 2)].map(|(actor, first)| {
        let builder = cluster.client_builder(actor, first).unwrap();
        builder.timeout(Duration::from_secs(10)).build().unwrap()
    })
}

/// Makes node 2 or 3 lead, and returns the other one.
async fn lead_elsewhere(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().await.unwrap();
    if leader == FORGER {
        let operator = cluster.operator(leader).unwrap();
        operator.transfer_leadership(Some(2)).await.unwrap();
        return 3;
    }
    5 - leader
}

async fn purged_above(cluster: &Cluster, node: u64, index: u64, load: &mut Load) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let status = cluster.status(node).await.unwrap();
        if status.purged_index > index {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "node {node} did not purge its log: {status:?}"
        );
        load.wait_for(20).await.unwrap();
    }
}

/// Forges one entry and its leaf, so that the node does not notice.
fn change(folder: &Path) -> Vec<Patch> {
    let entries = folder.join("ledger/entries/000000000000.jsonl");
    let leaves = fs::read_dir(folder.join("ledger/tree")).unwrap();
    let mut leaves: Vec<PathBuf> = leaves.map(|entry| entry.unwrap().path()).collect();
    leaves.sort();
    let leaves = leaves.remove(0);
    let mut lines = fs::read(&entries).unwrap();
    let ends = lines.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
    let ends: Vec<usize> = ends.map(|(at, _)| at).take(CHANGED + 1).collect();
    let start = ends[CHANGED - 1] + 1;
    let end = ends[CHANGED];
    lines[start + 20] ^= 1;

    let leaf = leaf_hash(&lines[start..end]).0;
    vec![
        Patch::make(&entries, start, &lines[start..end]),
        Patch::make(&leaves, CHANGED * 32, &leaf),
    ]
}

/// A reversible change to a file that may grow afterwards.
struct Patch {
    file: PathBuf,
    at: usize,
    before: Vec<u8>,
}

impl Patch {
    fn make(file: &Path, at: usize, bytes: &[u8]) -> Self {
        let before = fs::read(file).unwrap()[at..][..bytes.len()].to_vec();
        let file = file.to_owned();
        let patch = bytes;
        Self::put(&file, at, patch);
        Self { file, at, before }
    }

    fn undo(&self) {
        Self::put(&self.file, self.at, &self.before);
    }

    fn put(file: &Path, at: usize, bytes: &[u8]) {
        let mut contents = fs::read(file).unwrap();
        contents[at..][..bytes.len()].copy_from_slice(bytes);
        fs::write(file, contents).unwrap();
    }
}

/// Counts the acknowledged requests that have an entry in a node's ledger.
fn present(cluster: &Cluster, node: u64, acknowledged: &[Acknowledged]) -> usize {
    let entries = cluster.entries(node).unwrap();
    let ids: std::collections::BTreeSet<_> = entries
        .iter()
        .filter_map(|entry| entry.request_id)
        .collect();
    acknowledged
        .iter()
        .filter(|item| ids.contains(&item.id))
        .count()
}
