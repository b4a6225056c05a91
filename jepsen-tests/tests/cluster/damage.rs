//! Damaged files: each is named when a read, a seal or a start touches it; the node stops leading,
//! sealing and serving it, and the other two go on.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use candor_client::Client;
use candor_client::operator::messages::{DamageKind, GetStatusResponse};
use candor_jepsen::harness::folders::flip;
use candor_jepsen::harness::{Cluster, PATIENCE};
use candor_ledger::entry::Op;

use super::common::{follower, founded_with, get, output, patient, set, untroubled};

const LINES: &str = "ledger/entries/000000000000.jsonl";

/// A cluster with a dozen results, so that early entries are not in the last block of their file.
async fn cluster() -> (Cluster, Client) {
    // Healing, which `heal.rs` is about, would be quicker than these tests look.
    let cluster = founded_with("\n[verifier]\nheal = false\n").await;
    let client = patient(&cluster, 1);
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
    flip(&cluster.folder(damaged).join(LINES), 40).unwrap();
    // Every seal takes the log's name from the first entry.
    set(&client, 100).await;
    let status = named(&cluster, damaged).await;
    let damage = &status.damages[0];
    assert_eq!(damage.kind(), DamageKind::Ledger);
    assert_eq!((damage.file.as_str(), damage.place), (LINES, 0));
    assert!(status.trouble.iter().any(|text| text.contains(LINES)));
    not_ready(&cluster, damaged);

    others_seal_without(&cluster, &client, damaged).await;
    // It is not given leadership, by name or by chance: nobody would lead for an election timeout.
    let asked = cluster.operator(leader).unwrap();
    let refused = asked.transfer_leadership(Some(damaged)).await.unwrap_err();
    assert_eq!(refused.code(), "MEMBERSHIP_REFUSED");
    assert_eq!(cluster.leader().await.unwrap(), leader);
    asked.transfer_leadership(None).await.unwrap();
    let mut others = cluster
        .nodes()
        .filter(|node| ![leader, damaged].contains(node));
    assert_eq!(cluster.leader().await.ok(), others.next());
    set(&client, 101).await;
    // Nor does it serve what is damaged, and it serves the rest.
    let itself = cluster.operator(damaged).unwrap();
    let refused = itself.list_entries(0).await.unwrap_err();
    assert_eq!(refused.code(), "STORAGE_DAMAGED");
    assert!(!itself.list_entries(1).await.unwrap().entries.is_empty());

    // With nobody else to take it, leadership stays where it is.
    let last = cluster.leader().await.unwrap();
    cluster.stop(leader).await.unwrap();
    let asked = cluster.operator(last).unwrap();
    let refused = asked.transfer_leadership(None).await.unwrap_err();
    assert_eq!(refused.code(), "MEMBERSHIP_REFUSED", "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_first_entry_is_damaged_leaves_sealing_to_another() {
    let (cluster, client) = cluster().await;
    let damaged = cluster.leader().await.unwrap();
    flip(&cluster.folder(damaged).join(LINES), 40).unwrap();
    // Acknowledged means sealed: by a leader whose files are whole.
    set(&client, 100).await;
    let status = named(&cluster, damaged).await;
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
    flip(&cluster.folder(damaged).join(LINES), start + 40).unwrap();
    // Seals do not touch it; the proof of a hit on it does.
    set(&client, 100).await;
    assert!(cluster.status(damaged).await.unwrap().damages.is_empty());
    get(&client, 0).await;
    let status = named(&cluster, damaged).await;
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
    let pack = candor_jepsen::harness::folders::files_below(&folder).unwrap();
    let pack = folder.join(pack.first().unwrap());
    let bytes = std::fs::read(&pack).unwrap();
    let value = output(0);
    let mut windows = bytes.windows(value.len());
    let at = windows.position(|found| found == value.as_bytes()).unwrap();
    flip(&pack, at).unwrap();

    get(&client, 0).await;
    let status = named(&cluster, damaged).await;
    assert_eq!(status.damages[0].kind(), DamageKind::Value);
    assert!(status.damages[0].file.starts_with("values/"));
    assert!(status.trouble.iter().any(|text| text.contains("values/")));
    // The ledger does not rest on it: the node is ready, and its cosignature is as good as before.
    assert!(
        cluster
            .http_get(damaged, "/readyz")
            .unwrap()
            .contains("ready\n")
    );
    let metrics = cluster.http_get(damaged, "/metrics").unwrap();
    assert!(metrics.contains(r#"candor_storage_damages_total{kind="value"} 1"#));
    cluster.settle().await.unwrap();
    cluster.same_ledgers().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_mends_what_it_can_derive_and_names_the_rest() {
    let (mut cluster, client) = cluster().await;
    let damaged = follower(&cluster).await;
    cluster.stop(damaged).await.unwrap();
    let lines = cluster.folder(damaged).join(LINES);
    flip(&lines, 40).unwrap();
    cluster.start(damaged).await.unwrap();
    let status = named(&cluster, damaged).await;
    let damage = &status.damages[0];
    assert_eq!((damage.file.as_str(), damage.place), (LINES, 0));
    not_ready(&cluster, damaged);
    others_seal_without(&cluster, &client, damaged).await;
    cluster.stop(damaged).await.unwrap();

    // What stands a second time in the marker is put back.
    flip(&lines, 40).unwrap();
    let tree = "ledger/tree/00-000000000000";
    flip(&cluster.folder(damaged).join(tree), 3).unwrap();
    cluster.start(damaged).await.unwrap();
    assert!(cluster.log_text(damaged).contains(tree));
    set(&client, 100).await;
    cluster.settle().await.unwrap();
    cluster.same_ledgers().unwrap();
    assert_eq!(cluster.status(damaged).await.unwrap().damages, []);
    untroubled(&cluster, damaged).await;
}

/// Files that are left to a person when a byte of them has changed, with what the node then says. Nobody
/// else has the log's keys, or knows what this node promised the others in its Raft log.
const LEFT: [(&str, [&str; 2]); 2] = [
    (
        "keys/log.key",
        ["candor keys install", "the log keys here are not those"],
    ),
    (
        "raft/",
        [
            "add a new node with an empty folder",
            "a start would refuse the Raft log",
        ],
    ),
];

/// Two places of each kind of file: near the start of the first one, and in the middle of the last.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_in_any_file_of_a_stopped_node_heals_or_is_left_to_a_person_by_name() {
    let mut cluster = founded_with("\n[verifier]\npause_s = 1\n").await;
    let client = patient(&cluster, 1);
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
        flip(&folder.join(&file), at).unwrap();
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
            flip(&folder.join(&file), at).unwrap();
        }
    }
    cluster.start(node).await.unwrap();
    untroubled(&cluster, node).await;
    get(&patient(&cluster, node), 0).await;
}

/// Starts a node with a changed byte in this file, and waits until nothing is wrong any more; or returns
/// what the node said, where that is for a person to mend.
async fn starts_and_heals(cluster: &mut Cluster, node: u64, file: &str) -> Option<String> {
    let left = LEFT.iter().find(|(left, _)| file.starts_with(left));
    let is_left = |said: &str| {
        let told = left.is_some_and(|(_, told)| told.iter().any(|told| said.contains(told)));
        told.then(|| said.to_owned())
    };
    if let Err(refused) = cluster.start(node).await {
        let log = format!("{refused:#}");
        let said = log.lines().last().and_then(is_left);
        return Some(said.unwrap_or_else(|| panic!("`{file}`: {log}")));
    }
    let until = Instant::now() + PATIENCE;
    loop {
        let trouble = cluster.status(node).await.unwrap().trouble.join(", ");
        if let Some(said) = is_left(&trouble) {
            return Some(said);
        }
        let wrong = match (trouble.is_empty(), cluster.settle().await) {
            (true, Ok(_)) => cluster.same_ledgers().err().map(|wrong| wrong.to_string()),
            (true, Err(wrong)) => Some(wrong.to_string()),
            (false, _) => Some(trouble),
        };
        let wrong = wrong?;
        assert!(Instant::now() < until, "`{file}`: {wrong}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// All files with something in them, in order.
fn files(folder: &Path) -> Vec<String> {
    let files = candor_jepsen::harness::folders::files_below(folder).unwrap();
    let files = files.into_iter().filter(|file| {
        let holds = folder.join(file).metadata().unwrap().len() > 0;
        holds && !file.starts_with("quarantine")
    });
    files
        .map(|file| file.to_str().unwrap().to_owned())
        .collect()
}

/// The name of a file without its numbers.
fn kind(file: &str) -> String {
    file.split(|digit: char| digit.is_ascii_digit())
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("#")
}

/// New checkpoints carry two nodes' lines, and not this one's.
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

/// Waits until a node has named damage of its own.
async fn named(cluster: &Cluster, node: u64) -> GetStatusResponse {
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
    let status = tokio::time::timeout(PATIENCE, looking).await;
    status.expect("the node names no damage")
}

fn not_ready(cluster: &Cluster, node: u64) {
    let answer = cluster.http_get(node, "/readyz").unwrap();
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(answer.contains(LINES), "{answer}");
    let metrics = cluster.http_get(node, "/metrics").unwrap();
    assert!(metrics.contains(r#"candor_storage_damages_total{kind="ledger"} 1"#));
}
