//! Corrupted files are repaired automatically: one verifier pass finds them, peers supply the data,
//! and no client gets a wrong response meanwhile.
#![allow(clippy::unwrap_used, reason = "test")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_jepsen::harness::directories::{self, flip_bit};
use candor_jepsen::harness::{Cluster, WAIT_TIMEOUT};
use candor_ledger::tree::{NodeHash, leaf_hash, node_hash};
use candor_local::load::{Load, RoundContext, Workload};

use super::common::{get, new_cluster_with, patient_client, set};

/// Runs verifier passes back to back, so that corruption is found even in data that nobody reads.
const VERIFIER: &str = "\n[verifier]\npause_s = 1\n";

const LINES: &str = "ledger/entries/000000000000.jsonl";

/// The kinds of files that peers can restore, each with the offset to corrupt.
const KINDS: [(&str, usize); 6] = [
    (LINES, 40),
    ("ledger/entries/000000000000.offsets", 8),
    ("ledger/tree/00-000000000000", 3),
    ("ledger/tree/02-000000000000", 35),
    ("ledger/checkpoints", 100),
    ("values", 60),
];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn one_changed_byte_of_any_kind_heals_on_a_follower_and_on_the_leader_under_load() {
    let cluster = new_cluster_with(VERIFIER).await;
    let client = patient_client(&cluster, 1);
    for number in 0..12 {
        set(&client, number).await;
    }

    let load = Load::start(&[client], 1, Served);
    flips(&cluster).await;
    rewrites(&cluster).await;
    log_groups(&cluster).await;
    let served = load.finish().await.unwrap().len();
    // The last checkpoint of the load may be seconds away, and would overwrite a marker.
    cluster.settle().await.unwrap();
    rewritten_from_memory(&cluster).await;
    println!("{served} rounds of requests served meanwhile");
    for node in cluster.nodes() {
        let direct = patient_client(&cluster, node);
        for number in 0..12 {
            get(&direct, number).await;
        }
        let quarantined = std::fs::read_dir(cluster.folder(node).join("quarantine"));
        assert!(
            quarantined.is_ok_and(|mut quarantined| quarantined.next().is_some())
                || repairs(&cluster, node) == 0
        );
    }
    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
}

/// Corrupts each kind of file that peers have, on a follower and on the leader.
async fn flips(cluster: &Cluster) {
    for (kind, at) in KINDS {
        let leader = cluster.leader().await.unwrap();
        let follower = cluster.nodes().find(|node| *node != leader).unwrap();
        for (node, role) in [(follower, "a follower"), (leader, "the leader")] {
            let file = file_of(&cluster.folder(node), kind);
            let before = repairs(cluster, node);
            let was = std::fs::read(&file).unwrap();
            flip_bit(&file, at).unwrap();
            healed(cluster, node, before).await;
            let is = std::fs::read(&file).unwrap();

            // A repaired value is appended, and lookups find the new copy first.
            assert_eq!(
                was.get(at) == is.get(at),
                kind != "values",
                "{kind} of {role}"
            );
            println!("{kind} of {role}, byte {at}: healed");
        }
    }
}

/// Rewrites an entry together with every hash above it, on each node.
async fn rewrites(cluster: &Cluster) {
    for node in cluster.nodes() {
        let lines = cluster.folder(node).join(LINES);
        let before = repairs(cluster, node);
        let was = std::fs::read(&lines).unwrap();
        rewrite(&cluster.folder(node), 3);
        healed(cluster, node, before).await;
        let is = std::fs::read(&lines).unwrap();
        assert!(
            is.starts_with(&was),
            "the edit of node {node} is still there"
        );

        let log = cluster.log_text(node);
        assert!(log.contains(&format!("file=\"{LINES}\"")) && log.contains("seq=3"));
        println!("an entry of node {node}, with every hash above it: healed");
    }
}

/// Corrupts the Raft log in the middle of its oldest segment and at its end.
async fn log_groups(cluster: &Cluster) {
    for newest in [false, true] {
        for node in cluster.nodes() {
            let before = repairs(cluster, node);
            let (segment, at) = group_of(&cluster.folder(node), newest);
            flip_bit(&segment, at).unwrap();
            healed(cluster, node, before).await;
            assert!(!segment.exists(), "`{}` is still there", segment.display());
            println!("{} of node {node}, byte {at}: gone", segment.display());
        }
    }
}

/// Corrupts the files that a node can rewrite from memory.
async fn rewritten_from_memory(cluster: &Cluster) {
    // This runs without load, which would overwrite both before the verifier saw them.
    for (file, at) in [
        ("raft/vote", 20),
        ("raft/vote", 4096 + 20),
        ("marker.0", 40),
        ("marker.1", 40),
    ] {
        for node in cluster.nodes() {
            let path = cluster.folder(node).join(file);
            let before = repairs(cluster, node);
            if path.metadata().unwrap().len() > u64::try_from(at).unwrap() {
                flip_bit(&path, at).unwrap();
                healed(cluster, node, before).await;
                println!("{file} of node {node}, byte {at}: rewritten");
            }
        }
    }
}

/// Sets and gets results, and asserts that each response is correct.
struct Served;

impl Workload for Served {
    type Answer = ();

    async fn round(&self, turn: RoundContext<'_, ()>) -> anyhow::Result<()> {
        let number = 100 + u32::try_from(turn.round)?;
        set(turn.client, number).await;
        get(turn.client, number).await;
        get(turn.client, number % 12).await;
        turn.answers.push(());
        // Leave some CPU for the verifier and the repairs.
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(())
    }
}

/// Waits until a node has made a repair and reports no more corruption.
async fn healed(cluster: &Cluster, node: u64, before: u64) {
    let poll = async {
        loop {
            if repairs(cluster, node) > before
                && cluster
                    .status(node)
                    .await
                    .is_ok_and(|status| status.damages.is_empty())
                && cluster.http_get(node, "/readyz").is_ok()
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let healed = tokio::time::timeout(WAIT_TIMEOUT, poll).await;
    healed.expect("the corruption was not found or not repaired");
}

fn repairs(cluster: &Cluster, node: u64) -> u64 {
    let metrics = cluster.http_get(node, "/metrics").unwrap();
    let mut lines = metrics.lines();
    let line = lines.find_map(|line| line.strip_prefix("candor_verifier_repairs_total "));
    line.unwrap().parse().unwrap()
}

/// Returns the file itself, or the first file under a directory.
fn file_of(folder: &Path, kind: &str) -> PathBuf {
    let path = folder.join(kind);
    if path.is_file() {
        return path;
    }
    path.join(directories::list_files(&path).unwrap().first().unwrap())
}

/// Locates a Raft log group: the middle one of the oldest segment, or the last of the newest.
fn group_of(folder: &Path, newest: bool) -> (PathBuf, usize) {
    let raft = folder.join("raft");
    let mut segments = directories::list_files(&raft).unwrap();
    segments.retain(|path| path.extension().is_some_and(|kind| kind == "wal"));
    let segment = if newest {
        segments.last()
    } else {
        segments.first()
    };
    let path = raft.join(segment.unwrap());
    let bytes = std::fs::read(&path).unwrap();
    let begins = |at: &usize| bytes.get(*at..).unwrap().starts_with(b"candwl");
    let groups: Vec<usize> = (0..bytes.len()).step_by(512).filter(begins).collect();
    let group = if newest {
        groups.last()
    } else {
        groups.get(groups.len() / 2)
    };

    // Use its header, since a group that only closes the log has no records.
    (path, group.unwrap() + 20)
}

/// Edits an entry as someone with disk access would: with its leaf and every complete tree node
/// above it, so that all files agree.
fn rewrite(folder: &Path, seq: usize) {
    use std::os::unix::fs::FileExt as _;
    let path = folder.join(LINES);
    let lines = std::fs::read(&path).unwrap();
    let mut all = lines.split_inclusive(|byte| *byte == b'\n');
    let start: usize = all.by_ref().take(seq).map(<[u8]>::len).sum();
    flip_bit(&path, start + 40).unwrap();
    let edited = std::fs::read(&path).unwrap();
    let line = edited.get(start..).unwrap().split(|byte| *byte == b'\n');
    let mut hash = leaf_hash(line.into_iter().next().unwrap());
    for level in 0.. {
        let path = folder.join(format!("ledger/tree/{level:02}-000000000000"));
        let index = seq >> level;
        let Ok(file) = std::fs::File::options().read(true).write(true).open(path) else {
            return;
        };

        let at = |index: usize| u64::try_from(index * 32).unwrap();
        if file.metadata().unwrap().len() <= at(index) {
            return;
        }
        file.write_all_at(&hash.0, at(index)).unwrap();
        let mut sibling = [0; 32];
        if file.read_exact_at(&mut sibling, at(index ^ 1)).is_err() {
            return;
        }

        let sibling = NodeHash(sibling);
        hash = match index % 2 {
            0 => node_hash(&hash, &sibling),
            _ => node_hash(&sibling, &hash),
        };
    }
}
