//! What several of these tests do: three nodes, patient clients, results known by a number.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::{Duration, Instant};

use candor_client::{Client, FingerprintFields};
use candor_jepsen::harness::{Cluster, PATIENCE, Setup};
use candor_jepsen::workload::{self, TTL};

/// What nodes run.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_candor-jepsen");

/// Three nodes that serve.
pub(crate) async fn founded() -> Cluster {
    Setup::new(PROGRAM).found().await.unwrap()
}

/// The same, with more in their configuration.
pub(crate) async fn founded_with(sections: &str) -> Cluster {
    let setup = Setup::new(PROGRAM).sections(sections);
    setup.found().await.unwrap()
}

/// Waits until a node names no trouble. A busy disk or a slow answer passes; damage would stay.
pub(crate) async fn untroubled(cluster: &Cluster, node: u64) {
    let until = Instant::now() + PATIENCE;
    loop {
        let trouble = cluster.status(node).await.unwrap().trouble;
        if trouble.is_empty() {
            return;
        }
        assert!(Instant::now() < until, "{trouble:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Whoever does not lead.
pub(crate) async fn follower(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().await.unwrap();
    cluster.nodes().find(|node| *node != leader).unwrap()
}

/// A client that asks this node first, and waits for as long as a cluster may take.
pub(crate) fn patient(cluster: &Cluster, first: u64) -> Client {
    let builder = cluster.client_builder("service-a", first).unwrap();
    builder.timeout(PATIENCE).build().unwrap()
}

pub(crate) async fn set(client: &Client, number: u32) {
    let (fields, output) = (fields(number), output(number));
    let set = client.set_attested(&fields, output, TTL).await;
    set.unwrap();
}

/// Demands the right answer.
pub(crate) async fn get(client: &Client, number: u32) {
    let found: Option<String> = client.get_verified(&fields(number)).await.unwrap();
    assert_eq!(found, Some(output(number)));
}

pub(crate) fn output(number: u32) -> String {
    format!("the output of prompt {number}")
}

pub(crate) fn fields(number: u32) -> FingerprintFields {
    workload::fields(&number.to_string())
}
