//! Corrupted files are reported when a read, seal or start touches them. The node stops leading,
//! sealing and serving that data, and the other two continue.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use candor_client::Client;
use candor_client::operator::messages::{DamageKind, GetStatusResponse};
use candor_jepsen::harness::directories::flip_bit;
use candor_jepsen::harness::{Cluster, WAIT_TIMEOUT};
use candor_ledger::entry::Op;

use super::common::{
    follower, get, new_cluster_with, output, patient_client, set, wait_for_no_alarms,
};

const LINES: &str = "ledger/entries/000000000000.jsonl";

/// Starts a cluster with 12 results, so that early entries are not in their file's last block.
async fn cluster() -> (Cluster, Client) {
    // Disable repair (tested in `heal.rs`), which would be faster than these checks.
    let cluster = new_cluster_with("\n[verifier]\nheal = false\n").await;
    let client = patient_client(&cluster, 1);
    for number in 0..12 {
        set(&client, number).await;
    }
    cluster.settle().await.unwrap();
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_first_entry_is_damaged_neither_seals_nor_leads() {
    let (mut cluster, client) = cluster().await;
    let leader = cluster.leader().await.unwrap();
    let others = cluster.nodes().filter(|node| *node != leader);
    let damaged = others.last().unwrap();
    flip_bit(&cluster.folder(damaged).join(LINES), 40).unwrap();

    // Every seal reads the log's origin from the first entry.
    set(&client, 100).await;
    let status = wait_for_damage(&cluster, damaged).await;
    let damage = &status.damages[0];
    assert_eq!(damage.kind(), DamageKind::Ledger);
    assert_eq!((damage.file.as_str(), damage.place), (LINES, 0));
    assert!(status.trouble.iter().any(|text| text.contains(LINES)));
    not_ready(&cluster, damaged);

    others_seal_without(&cluster, &client, damaged).await;
    // It must not become leader, explicitly or by chance, or there would be none for an election
    // timeout.
    let operator = cluster.operator(leader).unwrap();
    let refused = operator
        .transfer_leadership(Some(damaged))
        .await
        .unwrap_err();
    assert_eq!(refused.code(), "MEMBERSHIP_REFUSED");
    assert_eq!(cluster.leader().await.unwrap(), leader);
    operator.transfer_leadership(None).await.unwrap();

    let mut others = cluster
        .nodes()
        .filter(|node| ![leader, damaged].contains(node));
    assert_eq!(cluster.leader().await.ok(), others.next());
    set(&client, 101).await;

    // It refuses to serve the damaged entry, but serves the rest.
    let itself = cluster.operator(damaged).unwrap();
    let refused = itself.list_entries(0).await.unwrap_err();
    assert_eq!(refused.code(), "STORAGE_DAMAGED");
    assert!(!itself.list_entries(1).await.unwrap().entries.is_empty());

    // With no eligible successor, leadership stays where it is.
    let last = cluster.leader().await.unwrap();
    cluster.stop(leader).await.unwrap();
    let operator = cluster.operator(last).unwrap();
    let refused = operator.transfer_leadership(None).await.unwrap_err();
    assert_eq!(refused.code(), "MEMBERSHIP_REFUSED", "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_first_entry_is_damaged_leaves_sealing_to_another() {
    let (cluster, client) = cluster().await;
    let damaged = cluster.leader().await.unwrap();
    flip_bit(&cluster.folder(damaged).join(LINES), 40).unwrap();
    // An acknowledged set is sealed, by a leader whose files are intact.
    set(&client, 100).await;
    let status = wait_for_damage(&cluster, damaged).await;
    assert_eq!(status.damages[0].file, LINES);
    not_ready(&cluster, damaged);
    others_seal_without(&cluster, &client, damaged).await;
    assert_ne!(cluster.leader().await.unwrap(), damaged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_reads_a_damaged_entry_hands_over_and_the_read_is_served() {
    let (cluster, client) = cluster().await;
    let damaged = cluster.leader().await.unwrap();
    let entries = cluster.entries(damaged).unwrap();
    let write = entries
        .iter()
        .position(|entry| entry.op() == Op::CacheWrite);
    let write = write.unwrap();
    let bytes = std::fs::read(cluster.folder(damaged).join(LINES)).unwrap();
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').take(write);
    let start: usize = lines.map(<[u8]>::len).sum();
    flip_bit(&cluster.folder(damaged).join(LINES), start + 40).unwrap();

    // Seals do not read that entry, but the proof of a hit does.
    set(&client, 100).await;
    assert!(cluster.status(damaged).await.unwrap().damages.is_empty());
    get(&client, 0).await;
    let status = wait_for_damage(&cluster, damaged).await;
    let damage = &status.damages[0];
    assert_eq!(damage.file, LINES);
    assert_eq!(damage.place, u64::try_from(write).unwrap());
    others_seal_without(&cluster, &client, damaged).await;
    assert_ne!(cluster.leader().await.unwrap(), damaged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_damaged_value_withholds_it_and_another_serves_it() {
    let (cluster, client) = cluster().await;
    let damaged = cluster.leader().await.unwrap();
    let folder = cluster.folder(damaged).join("values");
    let pack = candor_jepsen::harness::directories::list_files(&folder).unwrap();
    let pack = folder.join(pack.first().unwrap());
    let bytes = std::fs::read(&pack).unwrap();
    let value = output(0);
    let mut windows = bytes.windows(value.len());
    let at = windows
        .position(|window| window == value.as_bytes())
        .unwrap();
    flip_bit(&pack, at).unwrap();

    get(&client, 0).await;
    let status = wait_for_damage(&cluster, damaged).await;
    assert_eq!(status.damages[0].kind(), DamageKind::Value);
    assert!(status.damages[0].file.starts_with("values/"));
    assert!(status.trouble.iter().any(|text| text.contains("values/")));

    // The ledger does not depend on values, so the node stays ready and keeps cosigning.
    assert!(
        cluster
            .http_get(damaged, "/readyz")
            .unwrap()
            .contains("ready\n")
    );

    let metrics = cluster.http_get(damaged, "/metrics").unwrap();
    assert!(metrics.contains(r#"candor_storage_damages_total{kind="value"} 1"#));
    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_repairs_what_it_can_derive_and_reports_the_rest() {
    let (mut cluster, client) = cluster().await;
    let damaged = follower(&cluster).await;
    cluster.stop(damaged).await.unwrap();
    let lines = cluster.folder(damaged).join(LINES);
    flip_bit(&lines, 40).unwrap();
    cluster.start(damaged).await.unwrap();
    let status = wait_for_damage(&cluster, damaged).await;
    let damage = &status.damages[0];
    assert_eq!((damage.file.as_str(), damage.place), (LINES, 0));
    not_ready(&cluster, damaged);
    others_seal_without(&cluster, &client, damaged).await;
    cluster.stop(damaged).await.unwrap();

    // Data that is duplicated in the marker is restored.
    flip_bit(&lines, 40).unwrap();
    let tree = "ledger/tree/00-000000000000";
    flip_bit(&cluster.folder(damaged).join(tree), 3).unwrap();
    cluster.start(damaged).await.unwrap();
    assert!(cluster.log_text(damaged).contains(tree));
    set(&client, 100).await;
    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
    assert_eq!(cluster.status(damaged).await.unwrap().damages, []);
    wait_for_no_alarms(&cluster, damaged).await;
}

/// Files whose corruption needs an operator, with the node's messages. No peer has the log keys, or
/// knows what this node promised in its Raft log.
const NEEDS_OPERATOR: [(&str, [&str; 2]); 2] = [
    (
        "keys/log.key",
        [
            "candor ops keys install",
            "the log keys on this node do not match",
        ],
    ),
    (
        "raft/",
        [
            "add a new node with an empty directory",
            "cannot restart until a snapshot replaces it",
        ],
    ),
];

/// Corrupts two places per kind of file: near the start of the first, and in the middle of the
/// last.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_corrupted_byte_in_any_file_of_a_stopped_node_is_repaired_or_reported() {
    let mut cluster = new_cluster_with("\n[verifier]\npause_s = 1\n").await;
    let client = patient_client(&cluster, 1);
    for number in 0..12 {
        set(&client, number).await;
    }

    let node = follower(&cluster).await;
    cluster.settle().await.unwrap();
    cluster.stop(node).await.unwrap();
    let folder = cluster.folder(node);
    let kinds: BTreeSet<String> = files(&folder).iter().map(|file| kind(file)).collect();
    for (kind_of, in_last) in kinds.iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let mut files = files(&folder)
            .into_iter()
            .filter(|file| kind(file) == *kind_of);
        let file = if in_last {
            files.next_back()
        } else {
            files.next()
        };
        let Some(file) = file else { continue };
        let len = usize::try_from(folder.join(&file).metadata().unwrap().len()).unwrap();
        let at = if in_last { len / 2 } else { 40.min(len - 1) };
        flip_bit(&folder.join(&file), at).unwrap();

        let left = starts_and_heals(&mut cluster, node, &file).await;
        println!(
            "`{file}`, byte {at}: {}",
            left.as_deref().unwrap_or("healed")
        );
        let is_believed = left.is_none() && file == "keys/log.key";
        assert!(!is_believed, "byte {at} of the log's keys");
        if cluster.pid(node).is_some() {
            cluster.stop(node).await.unwrap();
        }

        if left.is_some() {
            flip_bit(&folder.join(&file), at).unwrap();
        }
    }

    cluster.start(node).await.unwrap();
    wait_for_no_alarms(&cluster, node).await;
    get(&patient_client(&cluster, node), 0).await;
}

/// Starts a node with a corrupted file and waits until it is repaired. Returns the node's message
/// instead if an operator is needed.
async fn starts_and_heals(cluster: &mut Cluster, node: u64, file: &str) -> Option<String> {
    let left = NEEDS_OPERATOR
        .iter()
        .find(|(left, _)| file.starts_with(left));
    let needs_operator = |message: &str| {
        let expected = left.is_some_and(|(_, expected)| {
            expected.iter().any(|expected| message.contains(expected))
        });
        expected.then(|| message.to_owned())
    };
    if let Err(refused) = cluster.start(node).await {
        let log = format!("{refused:#}");
        let message = log.lines().last().and_then(needs_operator);
        return Some(message.unwrap_or_else(|| panic!("`{file}`: {log}")));
    }

    let until = Instant::now() + WAIT_TIMEOUT;
    loop {
        let alarms = cluster.status(node).await.unwrap().trouble.join(", ");
        if let Some(message) = needs_operator(&alarms) {
            return Some(message);
        }

        let error = match (alarms.is_empty(), cluster.settle().await) {
            (true, Ok(_)) => cluster
                .compare_ledgers()
                .err()
                .map(|error| error.to_string()),
            (true, Err(error)) => Some(error.to_string()),
            (false, _) => Some(alarms),
        };
        let error = error?;
        assert!(Instant::now() < until, "`{file}`: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Lists all non-empty files, in order.
fn files(folder: &Path) -> Vec<String> {
    let files = candor_jepsen::harness::directories::list_files(folder).unwrap();
    let files = files.into_iter().filter(|file| {
        let holds = folder.join(file).metadata().unwrap().len() > 0;
        holds && !file.starts_with("quarantine")
    });
    files
        .map(|file| file.to_str().unwrap().to_owned())
        .collect()
}

/// Strips the numbers from a file's name.
fn kind(file: &str) -> String {
    file.split(|digit: char| digit.is_ascii_digit())
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("#")
}

/// Asserts that new checkpoints are cosigned by the other two nodes only.
async fn others_seal_without(cluster: &Cluster, client: &Client, damaged: u64) {
    for number in 200..203 {
        set(client, number).await;
        get(client, number).await;
    }
    let newest = client.checkpoint(None).await.unwrap();
    let vouched: Vec<u64> = newest.vouched().iter().map(|node| node.0).collect();
    let others: Vec<u64> = cluster.nodes().filter(|node| *node != damaged).collect();
    assert_eq!(vouched, others);
}

/// Waits until a node reports corruption.
async fn wait_for_damage(cluster: &Cluster, node: u64) -> GetStatusResponse {
    let looking = async {
        loop {
            if let Ok(status) = cluster.status(node).await
                && !status.damages.is_empty()
                && cluster.log_text(node).contains("damage was found")
            {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let status = tokio::time::timeout(WAIT_TIMEOUT, looking).await;
    status.expect("the node reports no corruption")
}

fn not_ready(cluster: &Cluster, node: u64) {
    let response = cluster.http_get(node, "/readyz").unwrap_err().to_string();
    assert!(response.starts_with("status 503"), "{response}");
    assert!(response.contains(LINES), "{response}");
    let metrics = cluster.http_get(node, "/metrics").unwrap();
    assert!(metrics.contains(r#"candor_storage_damages_total{kind="ledger"} 1"#));
}
