//! `candor backup`: creating a backup under load, verifying it, and restoring a node from it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::{KillOnDrop, auditor, candor, log, output_text, with_nodes};
use candor_client::{Client, FieldsWithParameters, HARDWARE_UNDISCLOSED, SetOptions, WaitFor};
use candor_local::{Cluster, WAIT_TIMEOUT};
use candor_node::api::principal::Right;

#[cfg(feature = "server")]
mod continuous;
mod damage;
mod erased;
#[cfg(feature = "server")]
mod expiry;
pub(crate) mod fatal_bucket;
mod replaced;

const HOUR: Duration = Duration::from_hours(1);

fn fields(seed: u64) -> FieldsWithParameters {
    let request = format!(r#"{{"model": "m", "seed": {seed}, "messages": []}}"#);
    FieldsWithParameters::of_request(&request, "1", HARDWARE_UNDISCLOSED).unwrap()
}

fn output(seed: u64) -> String {
    format!("output {seed}").repeat(100)
}

/// Only the last write waits for its seal, which covers the others.
async fn write(client: &Client, seeds: std::ops::Range<u64>) {
    let end = seeds.end;
    for seed in seeds {
        let options = SetOptions {
            wait_for: (seed + 1 < end).then_some(WaitFor::Committed),
            ..SetOptions::default()
        };
        let set = client.set(&fields(seed), output(seed), HOUR, options).await;
        set.unwrap();
    }
}

/// Starts a cluster with a principal that has the `backup` right, and writes its configuration.
async fn start(nodes: u64, sections: &str) -> Cluster {
    let setup = with_nodes(nodes).principal("ops", "backup", &[Right::Backup]);
    let setup = setup.sections(sections);
    let cluster = setup.bootstrap().await.unwrap();
    let client = fs::read_to_string(cluster.root().join("client.toml")).unwrap();
    let backup = client.replace("service-a.token", "backup.token");
    fs::write(cluster.root().join("backup.toml"), backup).unwrap();
    cluster
}

async fn cluster() -> Cluster {
    start(3, "").await
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn run(folder: &Path, arguments: &str) -> String {
    let output = candor(folder).args(arguments.split(' ')).output().unwrap();
    assert!(
        output.status.success(),
        "{arguments}: {}",
        output_text(&output)
    );
    output_text(&output)
}

/// Runs a command that must fail, and returns its output.
pub(crate) fn refused(folder: &Path, arguments: &str) -> String {
    let output = candor(folder).args(arguments.split(' ')).output().unwrap();
    assert!(
        !output.status.success(),
        "{arguments}: {}",
        output_text(&output)
    );
    output_text(&output)
}

/// Starts a service, whose log is named after its command.
pub(crate) fn spawn(mut command: Command, arguments: &str) -> KillOnDrop {
    let name = format!("{}.log", arguments.split(' ').next().unwrap());
    let log = log(command.get_current_dir().unwrap(), &name);
    command.args(arguments.split(' ')).stdout(Stdio::null());
    KillOnDrop(command.stderr(log).spawn().unwrap())
}

pub(crate) fn wait_for(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + 2 * WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(300));
    }
}

/// Repeats a command until it prints `wanted`.
pub(crate) fn until(folder: &Path, arguments: &str, wanted: &str) {
    wait_for(wanted, || {
        let output = candor(folder).args(arguments.split(' ')).output();
        output_text(&output.unwrap()).contains(wanted)
    });
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            paths.extend(files(&path));
        } else {
            paths.push(path);
        }
    }
    paths
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_complete() {
    let cluster = start(1, "").await;
    let root = cluster.root();
    let client = Arc::new(cluster.client("service-a").unwrap());
    write(&client, 0..20).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let client = Arc::clone(&client);
        let stop = Arc::clone(&stop);
        async move {
            let mut seed = 1_000;
            while !stop.load(Ordering::Relaxed) {
                write(&client, seed..seed + 1).await;
                seed += 1;
            }
        }
    });
    let create = "backup create copy --config backup.toml";

    // Five of these fill a file.
    for seed in 100..106 {
        let fields = fields(seed);
        let long = output(seed).repeat(7_000);
        client.set_attested(&fields, &long, HOUR).await.unwrap();
    }

    let first = tokio::task::block_in_place(|| run(root, create));
    write(&client, 20..40).await;
    let second = tokio::task::block_in_place(|| run(root, create));
    stop.store(true, Ordering::Relaxed);
    writing.await.unwrap();
    assert!(
        first.contains("proved") && second.contains("proved"),
        "{first}{second}"
    );

    // Large outputs are split across files, which bounds memory use.
    let outputs = files(&root.join("copy/values"));
    let sizes = outputs.iter().map(|file| file.metadata().unwrap().len());
    let sizes: Vec<_> = sizes.collect();
    let all_long = 6 * 7_000 * u64::try_from(output(100).len()).unwrap();
    assert!(sizes.iter().sum::<u64>() > all_long, "{sizes:?}");
    assert!(sizes.iter().all(|size| *size < all_long), "{sizes:?}");

    run(
        root,
        "backup restore --from copy --folder restored --trust policy",
    );
    let again = refused(
        root,
        "backup restore --from copy --folder restored --trust policy",
    );
    assert!(again.contains("not empty"), "{again}");
    audit_ledger(root, "restored", "policy");
}

/// Waits until a node can serve.
async fn ready(root: &Path, node: u64) {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    loop {
        let config = format!("node-{node}.toml");
        let health = candor(root)
            .args(["ops", "health", "--config", &config])
            .output();
        let health = health.unwrap();
        if health.status.success() {
            return;
        }

        assert!(
            tokio::time::Instant::now() < deadline,
            "{}",
            output_text(&health)
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until a node's log contains `words`.
async fn wait_for_log(cluster: &Cluster, node: u64, words: &str) {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while !cluster.log_text(node).contains(words) {
        let is_late = tokio::time::Instant::now() > deadline;
        assert!(!is_late, "node {node} never logged `{words}`");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Builds a client that uses only this node, with the node's current trust policy.
fn client_of(cluster: &Cluster, node: u64) -> Client {
    let root = cluster.root();
    let at = cluster.client_address(node);
    let policy = format!("cluster --node {at} --token-file operator.token policy --out policy.new");
    tokio::task::block_in_place(|| run(root, &policy));
    let client = format!(
        "endpoints = [\"http://{at}\"]\ntenant = \"acme\"\ntoken_file = \"service-a.token\"\n\
         policy_file = \"policy.new\"\n"
    );
    fs::write(root.join("new.toml"), client).unwrap();
    Client::from_config(&root.join("new.toml")).unwrap()
}

async fn assert_cached(client: &Client, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let found: Option<String> = client.get_verified(&fields(seed)).await.unwrap();
        assert_eq!(found, Some(output(seed)), "{seed}");
    }
}

fn audit_ledger(folder: &Path, ledger: &str, policy: &str) {
    let audit = auditor(folder)
        .args(["ledger", ledger, "--trust", policy])
        .output()
        .unwrap();
    assert!(audit.status.success(), "{}", output_text(&audit));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_serves_old_results_accepts_writes_and_adds_a_member() {
    let mut cluster = cluster().await;
    write(&cluster.client("service-a").unwrap(), 0..20).await;
    let root = cluster.root().to_owned();
    run(&root, "backup create copy --config backup.toml");
    cluster.stop_all().await.unwrap();

    let node = cluster.create_node().unwrap();
    let restore = format!("backup restore --from copy --folder node-{node} --trust policy");
    run(&root, &restore);
    let early = refused(&root, &format!("ops node --config node-{node}.toml"));
    assert!(early.contains("candor ops node recover"), "{early}");

    // Only the marker's name tells an interrupted restore from this one.
    let marker = |name: &str| root.join(format!("node-{node}/{name}"));
    fs::rename(marker("restored"), marker("restoring")).unwrap();
    let half_made = refused(&root, &format!("ops node --config node-{node}.toml"));
    assert!(half_made.contains("restore again"), "{half_made}");

    // A retry deletes only what a restore wrote.
    fs::write(marker("feed.jsonl"), "the last copy").unwrap();
    let occupied = refused(&root, &restore);
    assert!(occupied.contains("it contains `feed.jsonl`"), "{occupied}");
    fs::remove_file(marker("feed.jsonl")).unwrap();
    run(&root, &restore);
    let recover = format!("ops node recover --config node-{node}.toml");
    let text = run(&root, &recover);
    assert!(
        text.contains("--force-new-cluster") && text.contains("nodes 1, 2, 3"),
        "{text}"
    );
    run(&root, &format!("{recover} --force-new-cluster"));
    cluster.start(node).await.unwrap();
    ready(&root, node).await;

    // Before any request, the restored node has no snapshot to send yet.
    let client = client_of(&cluster, node);
    let other = cluster.create_node().unwrap();
    cluster.start(other).await.unwrap();
    cluster.add(other).await.unwrap();
    assert_cached(&client, 0..20).await;
    write(&client, 20..30).await;
    assert_cached(&client, 0..30).await;
    client_of(&cluster, node);

    // The write returns once both nodes have cosigned a checkpoint, which the audit requires.
    write(&client, 30..31).await;
    cluster.stop_all().await.unwrap();
    for node in [node, other] {
        audit_ledger(&root, &format!("node-{node}"), "policy.new");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_quorum_loss_one_node_recovers_and_a_removed_one_is_rejected() {
    let mut cluster = cluster().await;
    // A recovery needs a marker, and a new node writes its first only after half a second.
    cluster.stop_all().await.unwrap();
    cluster.start_all().await.unwrap();

    write(&cluster.client("service-a").unwrap(), 0..20).await;
    let root = cluster.root().to_owned();
    cluster.kill_all().unwrap();
    let recover = "ops node recover --config node-2.toml --force-new-cluster";
    run(&root, recover);
    cluster.start(2).await.unwrap();
    ready(&root, 2).await;

    let client = client_of(&cluster, 2);
    assert_cached(&client, 0..20).await;
    write(&client, 20..30).await;

    cluster.start(1).await.unwrap();
    wait_for_log(&cluster, 1, "was removed from this cluster").await;
    let busy = refused(&root, recover);
    assert!(busy.contains("another process is using"), "{busy}");
    write(&client, 30..40).await;
    cluster.stop_all().await.unwrap();
    audit_ledger(&root, "node-2", "policy.new");
}
