//! `candor backup`: made while a cluster writes, checked, and made into a node again.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use candor_client::{Client, FieldsWithParameters, HARDWARE_UNDISCLOSED};
use candor_local::{Cluster, PATIENCE, Setup};
use candor_node::principal::Right;
use common::{Installed, candor, said};

#[allow(dead_code, unreachable_pub, reason = "each test uses a part")]
#[path = "../common/mod.rs"]
mod common;
mod erased;
mod replaced;

const HOUR: Duration = Duration::from_hours(1);

fn fields(seed: u64) -> FieldsWithParameters {
    let request = format!(r#"{{"model": "m", "seed": {seed}, "messages": []}}"#);
    FieldsWithParameters::of_request(&request, "1", HARDWARE_UNDISCLOSED).unwrap()
}

fn output(seed: u64) -> String {
    format!("output {seed}").repeat(100)
}

async fn write(client: &Client, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let (fields, output) = (fields(seed), output(seed));
        let set = client.set_attested(&fields, &output, HOUR).await;
        set.unwrap();
    }
}

/// A cluster with a principal that may make backups, and a configuration for it.
async fn cluster() -> Cluster {
    let program = env!("CARGO_BIN_EXE_candor");
    let setup = Setup::new(program).principal("ops", "backup", &[Right::Backup]);
    let cluster = setup.found().await.unwrap();
    let client = fs::read_to_string(cluster.root().join("client.toml")).unwrap();
    let backup = client.replace("service-a.token", "backup.token");
    fs::write(cluster.root().join("backup.toml"), backup).unwrap();
    cluster
}

/// Runs a command that must succeed, and returns what it printed.
fn run(folder: &Path, arguments: &str) -> String {
    let output = candor(folder).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{arguments}: {}", said(&output));
    said(&output)
}

/// What a command says that must fail.
fn refused(folder: &Path, arguments: &str) -> String {
    let output = candor(folder).args(arguments.split(' ')).output().unwrap();
    assert!(!output.status.success(), "{arguments}: {}", said(&output));
    said(&output)
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_made_while_a_cluster_writes_is_whole_and_one_changed_bit_is_found() {
    let cluster = cluster().await;
    let root = cluster.root();
    let client = Arc::new(cluster.client("service-a").unwrap());
    write(&client, 0..20).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let (client, stop) = (Arc::clone(&client), Arc::clone(&stop));
        async move {
            let mut seed = 1_000;
            while !stop.load(Ordering::Relaxed) {
                write(&client, seed..seed + 1).await;
                seed += 1;
            }
        }
    });
    let create = "backup create copy --config backup.toml";
    for seed in 100..105 {
        let (fields, long) = (fields(seed), output(seed).repeat(7_000));
        client.set_attested(&fields, &long, HOUR).await.unwrap();
    }
    let first = tokio::task::block_in_place(|| {
        // The first run is cut off: where its files of entries should go lies something else.
        fs::create_dir(root.join("copy")).unwrap();
        fs::write(root.join("copy/entries"), "").unwrap();
        refused(root, create);
        fs::remove_file(root.join("copy/entries")).unwrap();
        let begun = root.join("copy/checkpoints/000000000000");
        let written = fs::metadata(&begun).unwrap().ino();
        let none = refused(root, "backup verify copy --trust policy");
        assert!(none.contains("no run has ended yet"), "{none}");
        let first = run(root, create);
        assert_eq!(fs::metadata(&begun).unwrap().ino(), written, "made anew");
        first
    });
    write(&client, 20..40).await;
    let second = tokio::task::block_in_place(|| run(root, create));
    stop.store(true, Ordering::Relaxed);
    writing.await.unwrap();
    assert!(
        first.contains("proved") && second.contains("proved"),
        "{first}{second}"
    );

    // No more than fits into memory is stored at once, however long the outputs are.
    let outputs = files(&root.join("copy/values"));
    assert!(outputs.len() > 2, "{outputs:?}");

    let verify = "backup verify copy --trust policy";
    let whole = run(root, verify);
    assert!(whole.contains("proved"), "{whole}");
    let kinds = ["manifest", "entries/", "checkpoints/", "values/"];
    let copy = root.join("copy");
    for kind in kinds {
        let of_kind = |path: &&PathBuf| {
            path.strip_prefix(&copy)
                .unwrap()
                .to_str()
                .unwrap()
                .starts_with(kind)
        };
        let found = files(&copy);
        let file = found.iter().filter(of_kind).max().unwrap();
        let bytes = fs::read(file).unwrap();
        let mut changed = bytes.clone();
        changed[bytes.len() / 2] ^= 1;
        fs::write(file, changed).unwrap();
        let said = refused(root, verify);
        let name = file.strip_prefix(root).unwrap().to_str().unwrap();
        assert!(
            said.contains(name) && said.contains("damaged"),
            "{name}: {said}"
        );
        fs::write(file, bytes).unwrap();
    }

    run(
        root,
        "backup restore --from copy --folder restored --trust policy",
    );
    let again = refused(
        root,
        "backup restore --from copy --folder restored --trust policy",
    );
    assert!(again.contains("not empty"), "{again}");
    audited(root, "restored", "policy");
}

/// Waits until a node can serve.
async fn ready(root: &Path, node: u64) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        let config = format!("node-{node}.toml");
        let asked = candor(root).args(["health", "--config", &config]).output();
        let asked = asked.unwrap();
        if asked.status.success() {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "{}", said(&asked));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits for a word in a node's log.
async fn says(cluster: &Cluster, node: u64, words: &str) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !cluster.log_text(node).contains(words) {
        let is_late = tokio::time::Instant::now() > deadline;
        assert!(!is_late, "node {node} never says `{words}`");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// A client that asks this node alone, with the policy that the node states now.
fn client_of(cluster: &Cluster, node: u64) -> Client {
    let (root, at) = (cluster.root(), cluster.client_address(node));
    let policy = format!("cluster --node {at} --token-file operator.token policy --out policy.new");
    tokio::task::block_in_place(|| run(root, &policy));
    let client = format!(
        "endpoints = [\"http://{at}\"]\ntenant = \"acme\"\ntoken_file = \"service-a.token\"\n\
         policy_file = \"policy.new\"\n"
    );
    fs::write(root.join("new.toml"), client).unwrap();
    Client::from_config(&root.join("new.toml")).unwrap()
}

async fn holds(client: &Client, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let found: Option<String> = client.get_verified(&fields(seed)).await.unwrap();
        assert_eq!(found, Some(output(seed)), "{seed}");
    }
}

fn audited(folder: &Path, ledger: &str, policy: &str) {
    let audit = Installed::copy()
        .auditor(folder)
        .args(["ledger", ledger, "--trust", policy])
        .output()
        .unwrap();
    assert!(audit.status.success(), "{}", said(&audit));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_serves_what_was_stored_takes_new_entries_and_gets_company() {
    let mut cluster = cluster().await;
    write(&cluster.client("service-a").unwrap(), 0..20).await;
    let root = cluster.root().to_owned();
    run(&root, "backup create copy --config backup.toml");
    cluster.stop_all().await.unwrap();

    let node = cluster.make_node().unwrap();
    let restore = format!("backup restore --from copy --folder node-{node} --trust policy");
    run(&root, &restore);
    let early = refused(&root, &format!("node --config node-{node}.toml"));
    assert!(early.contains("candor node recover"), "{early}");
    let recover = format!("node recover --config node-{node}.toml");
    let told = run(&root, &recover);
    assert!(
        told.contains("--alone") && told.contains("nodes 1, 2, 3"),
        "{told}"
    );
    run(&root, &format!("{recover} --alone"));
    cluster.start(node).await.unwrap();
    ready(&root, node).await;

    let client = client_of(&cluster, node);
    holds(&client, 0..20).await;
    write(&client, 20..30).await;
    let other = cluster.make_node().unwrap();
    cluster.start(other).await.unwrap();
    cluster.add(other).await.unwrap();
    holds(&client, 0..30).await;
    client_of(&cluster, node);
    // Returns when both have vouched for a checkpoint, which the audit asks for.
    write(&client, 30..31).await;
    cluster.stop_all().await.unwrap();
    for node in [node, other] {
        audited(&root, &format!("node-{node}"), "policy.new");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_lost_majority_one_node_goes_on_and_a_lost_one_is_refused() {
    let mut cluster = cluster().await;
    write(&cluster.client("service-a").unwrap(), 0..20).await;
    let root = cluster.root().to_owned();
    cluster.kill_all().unwrap();
    let recover = "node recover --config node-2.toml --alone";
    run(&root, recover);
    cluster.start(2).await.unwrap();
    ready(&root, 2).await;
    let client = client_of(&cluster, 2);
    holds(&client, 0..20).await;
    write(&client, 20..30).await;

    cluster.start(1).await.unwrap();
    says(&cluster, 1, "was removed from this cluster").await;
    let busy = refused(&root, recover);
    assert!(busy.contains("folder"), "{busy}");
    write(&client, 30..40).await;
    cluster.stop_all().await.unwrap();
    audited(&root, "node-2", "policy.new");
}
