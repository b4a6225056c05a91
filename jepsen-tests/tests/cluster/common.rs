//! Shared helpers: three-node clusters, clients with long timeouts, and numbered results.
#![allow(clippy::unwrap_used, reason = "test")]

use std::ops::Range;
use std::time::{Duration, Instant};

use candor_client::{Client, FingerprintFields, SetItem};
use candor_jepsen::harness::{Cluster, Setup, WAIT_TIMEOUT};
use candor_jepsen::workload::{self, TTL};

/// The node program.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_candor-jepsen");

/// Starts and initializes three nodes.
pub(crate) async fn new_cluster() -> Cluster {
    Setup::new(PROGRAM).bootstrap().await.unwrap()
}

/// Starts and initializes three nodes whose leader does not fail.
pub(crate) async fn steady_cluster() -> Cluster {
    Setup::new(PROGRAM)
        .without_failover()
        .bootstrap()
        .await
        .unwrap()
}

/// Starts and initializes one node, for tests to which replication adds nothing.
pub(crate) async fn single_node() -> Cluster {
    Setup::new(PROGRAM)
        .nodes(1)
        .without_failover()
        .bootstrap()
        .await
        .unwrap()
}

/// Starts and initializes three nodes with additional configuration.
pub(crate) async fn new_cluster_with(sections: &str) -> Cluster {
    let setup = Setup::new(PROGRAM).sections(sections);
    setup.bootstrap().await.unwrap()
}

/// Waits until a node has no alarms. Those for a busy disk or slow peer clear; corruption would
/// not.
pub(crate) async fn wait_for_no_alarms(cluster: &Cluster, node: u64) {
    let until = Instant::now() + WAIT_TIMEOUT;
    loop {
        let alarms = cluster.status(node).await.unwrap().trouble;
        if alarms.is_empty() {
            return;
        }
        assert!(Instant::now() < until, "{alarms:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns a node that is not the leader.
pub(crate) async fn follower(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().await.unwrap();
    cluster.nodes().find(|node| *node != leader).unwrap()
}

/// Creates a client with a long timeout that tries the node `first` first.
pub(crate) fn patient_client(cluster: &Cluster, first: u64) -> Client {
    let builder = cluster.client_builder("service-a", first).unwrap();
    builder.timeout(WAIT_TIMEOUT).build().unwrap()
}

pub(crate) async fn set(client: &Client, number: u32) {
    let fields = fields(number);
    let output = output(number);
    let set = client.set_attested(&fields, output, TTL).await;
    set.unwrap();
}

/// Sets many results under one seal.
pub(crate) async fn set_all(client: &Client, numbers: Range<u32>) {
    let items = numbers.map(|number| SetItem::new(&fields(number), output(number), TTL).unwrap());
    for set in client.set_batch(items.collect(), None, None).await.unwrap() {
        set.unwrap();
    }
}

/// Gets a result and asserts that it has the expected output.
pub(crate) async fn get(client: &Client, number: u32) {
    let result: Option<String> = client.get_verified(&fields(number)).await.unwrap();
    assert_eq!(result, Some(output(number)));
}

pub(crate) fn output(number: u32) -> String {
    format!("the output of prompt {number}")
}

pub(crate) fn fields(number: u32) -> FingerprintFields {
    workload::fields(&number.to_string())
}
