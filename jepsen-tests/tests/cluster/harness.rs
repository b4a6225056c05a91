//! Tests the harness itself: a cluster is initialized, serves, loses a node and stops.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_client::FingerprintFields;
use candor_ledger::entry::Op;

use super::common::new_cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_processes_serves_loses_nodes_and_settles() {
    let mut cluster = new_cluster().await;
    let client = cluster.client("service-a").unwrap();
    let fields = FingerprintFields {
        model_name: "model".to_owned(),
        model_version: "1".to_owned(),
        prompt_hash: "00".repeat(32),
        hardware_class: "cpu".to_owned(),
        ..FingerprintFields::default()
    };
    let ttl = Duration::from_hours(1);
    client.set_attested(&fields, "Paris", ttl).await.unwrap();

    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    let result: Option<String> = client.get_verified(&fields).await.unwrap();
    assert_eq!(result.as_deref(), Some("Paris"));
    cluster.start(leader).await.unwrap();

    // Another tenant cannot see the result.
    let stranger = cluster.client("service-g").unwrap();
    let result: Option<String> = stranger.get_verified(&fields).await.unwrap();
    assert_eq!(result, None);

    cluster.settle().await.unwrap();
    assert!(cluster.compare_ledgers().unwrap().files > 5);
    cluster.stop_all().await.unwrap();
    for node in cluster.nodes() {
        let log = cluster.log_text(node);
        assert!(!log.contains("did not end in time"), "node {node}:\n{log}");
    }

    let entries = cluster.entries(leader).unwrap();
    let actors: Vec<_> = entries
        .iter()
        .filter(|entry| {
            matches!(
                entry.op(),
                Op::CacheWrite | Op::CacheReadHit | Op::CacheReadMiss
            )
        })
        .map(|entry| (entry.tenant.as_str(), entry.actor.as_str()))
        .collect();
    let ours = ("acme", "service-a");
    let theirs = ("globex", "service-g");
    assert_eq!(actors, [ours, ours, theirs]);
}
