//! Key rotation on a real cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use candor_client::operator::messages::{GetKeysResponse, InstallKeysRequest, RotateKeysRequest};
use candor_client::{ChangeOptions, Client, NewRecord, Recorded};
use candor_ledger::checkpoint::{Checkpoint, assemble_note};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::NodeId;
use candor_ledger::policy::Policy;
use candor_ledger::signature::{CosignerKey, SigningKeys};
use candor_local::load::{Load, Pacer, RoundContext, Workload};
use candor_local::{Cluster, Setup, WAIT_TIMEOUT, directories};
use candor_node::api::principal::Right;
use candor_node::cluster::keys::authorization::authorize;
use candor_test_support::witnessed::with_witnesses;
use tokio::sync::RwLock;
use tokio::task::{JoinHandle, block_in_place};
use tokio::time::{Instant, sleep};

use crate::common::{candor, output_text};

/// The node that joins after the first rotation and misses the second.
const LATE: u64 = 4;

/// Sealed records, at a pace that leaves the processor to the nodes.
struct Records {
    pacer: Pacer,
    /// Locked for writing while the load is paused.
    gate: Arc<RwLock<()>>,
}

impl Workload for Records {
    type Answer = Recorded;

    async fn round(&self, turn: RoundContext<'_, Recorded>) -> anyhow::Result<()> {
        self.pacer.wait().await;
        let _running = self.gate.read().await;
        let subject = Subject::Decision(format!("load-{}-{}", turn.worker, turn.round));
        let record = NewRecord::new(subject, "note", "example.note/1", "{}")?;
        let recorded = turn.client.add_record(record, ChangeOptions::default());
        turn.answers.push(recorded.await?);
        Ok(())
    }
}

/// INV-1, INV-4, INV-8. Node 1 copies its configured keys, node 2 keeps them off its disk, node 3
/// has them installed, and node 4 has them encrypted with a passphrase.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn two_rotations_under_load_survive_killed_leaders_and_the_first_policy_verifies_all() {
    let mut cluster = start_cluster().await;
    run(
        &cluster,
        "record add loan-1 --field model=m --field prediction=no",
    );
    run(&cluster, "evidence decision:loan-1 --out old.json");
    run(&cluster, "prove receipt 0 --out old.receipt");
    run(&cluster, "prove range --out old-export");

    let clients = [cluster.client("service-a").unwrap()];
    let pacer = Pacer::new(Duration::from_millis(40));
    let gate = Arc::default();
    let mut load = Load::start(&clients, 4, Records { pacer, gate });
    load.wait_for(8).await.unwrap();

    first_rotation(&mut cluster, &mut load).await;
    add_late_node(&mut cluster).await;
    second_rotation(&mut cluster, &mut load).await;
    load.wait_for(8).await.unwrap();
    let acknowledged = load.finish().await.unwrap();

    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
    let lines = cluster.lines(LATE).unwrap();
    for recorded in &acknowledged {
        let seq = usize::try_from(recorded.seq().0).unwrap();
        assert_eq!(lines[seq], recorded.line);
    }

    let entries = cluster.entries(LATE).unwrap();
    let rotations = entries
        .iter()
        .filter(|entry| matches!(entry.body, Body::Keys(_)));
    assert_eq!(rotations.count(), 2);
    let signers = acknowledged
        .iter()
        .map(|recorded| recorded.sealed.as_ref().unwrap());
    let signers: BTreeSet<_> = signers
        .map(|sealed| sealed.checkpoint.checkpoint().keyset)
        .collect();
    assert_eq!(signers.len(), 3, "one client follows both rotations");
    println!("{} records acknowledged, all present", acknowledged.len());

    the_first_policy_verifies_everything(&cluster);
    retired_keys_are_refused(&cluster, &clients[0]).await;
    only_the_keys_in_force_are_on_disk(&cluster);
    cluster.check_no_panics().unwrap();
}

async fn start_cluster() -> Cluster {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .principal("ops", "backup", &[Right::Backup])
        // The late node must catch up from a snapshot.
        .raft("purge_bytes = 65536")
        .sections("[sealing]\ninterval_when_waiting_ms = 150\n");
    let mut cluster = setup.create().unwrap();
    configure_keys(&cluster, 1, "log = \"log.key\"");
    configure_keys(&cluster, 2, "log = \"log.key\"\ncopy = false");
    cluster.start_all().await.unwrap();
    cluster.bootstrap().await.unwrap();
    cluster
}

fn configure_keys(cluster: &Cluster, node: u64, lines: &str) {
    fs::remove_file(cluster.folder(node).join("keys/log.key")).unwrap();
    let path = cluster.root().join(format!("node-{node}.toml"));
    let config = fs::read_to_string(&path).unwrap();
    fs::write(
        path,
        config.replace("[keys]\n", &format!("[keys]\n{lines}\n")),
    )
    .unwrap();
}

/// Kills the leader when one node has the keys, when all have them, and after the entry.
async fn first_rotation(cluster: &mut Cluster, load: &mut Load<Records>) {
    let current = keys(cluster, "log.key");
    let next = generate(cluster, "second.key");
    let leader = cluster.leader().await.unwrap();
    let operator = cluster.operator(leader).unwrap();

    // The token alone, or with keys of the caller's choice, installs nothing.
    let refused = operator.install_keys(installation(&next, &next)).await;
    assert_eq!(refused.unwrap_err().code(), "PERMISSION_DENIED");
    install(cluster, leader, &current, &next).await;
    let refused = operator.rotate_keys(rotation(&current, &next, &[])).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("does not hold key set"), "{refused}");
    restart(cluster, leader, load).await;

    for node in cluster.nodes() {
        install(cluster, node, &current, &next).await;
    }
    let leader = cluster.leader().await.unwrap();
    restart(cluster, leader, load).await;

    let (leader, rotating) = start_rotation(cluster, rotation(&current, &next, &[]), 2).await;
    rotating.abort();
    restart(cluster, leader, load).await;
    let report = run(
        cluster,
        "ops keys rotate --current log.key --next second.key",
    );
    assert!(
        report.contains("node 2: has the new keys; replace"),
        "{report}"
    );
}

async fn add_late_node(cluster: &mut Cluster) {
    assert_eq!(cluster.create_node().unwrap(), LATE);
    let passphrase = cluster.root().join("passphrase");
    fs::write(&passphrase, "correct horse\n").unwrap();
    fs::set_permissions(&passphrase, fs::Permissions::from_mode(0o600)).unwrap();
    run(
        cluster,
        "ops keys encrypt second.key --passphrase-file passphrase --out second.age",
    );
    configure_keys(
        cluster,
        LATE,
        "log = \"second.age\"\npassphrase_file = \"passphrase\"",
    );
    cluster.start(LATE).await.unwrap();
    cluster.add_learner(LATE).await.unwrap();
    until_ready(cluster, LATE).await;
    assert!(cluster.log_text(LATE).contains("a snapshot is installed"));
}

/// Kills the leader between the handover's seal and its checkpoint, and as soon as the new keys have
/// signed.
async fn second_rotation(cluster: &mut Cluster, load: &mut Load<Records>) {
    let current = keys(cluster, "second.key");
    let next = generate(cluster, "third.key");
    for node in 1..LATE {
        install(cluster, node, &current, &next).await;
    }

    // Two of four members can commit, since the learner has no vote, but cannot seal. The pause
    // ensures that the handover is the seal that gets stuck.
    let paused = Arc::clone(&load.work().gate).write_owned().await;
    cluster.settle().await.unwrap();
    let absent = cluster.leader().await.unwrap() % 3 + 1;
    cluster.kill(absent).unwrap();
    cluster.kill(LATE).unwrap();
    let request = rotation(&current, &next, &[absent, LATE]);
    let (leader, rotating) = start_rotation(cluster, request, 3).await;
    until(async || {
        let entries = cluster.entries(leader).ok()?;
        let mut bodies = entries.iter().rev().map(|entry| &entry.body);
        let last_two = (bodies.next()?, bodies.next()?);
        matches!(last_two, (Body::Seal(_), Body::Keys(_))).then_some(())
    })
    .await;
    assert_eq!(
        view(cluster, leader).await.unwrap().keysets[1].last_size,
        None
    );
    drop(paused);
    rotating.abort();
    cluster.kill_all().unwrap();
    for node in 1..LATE {
        cluster.start(node).await.unwrap();
    }

    let leader = until(async || {
        let leader = cluster.leader().await.ok()?;
        let operator = cluster.operator(leader).ok()?;
        let rotated = operator.rotate_keys(rotation(&current, &next, &[])).await;
        rotated.ok().map(|_| leader)
    })
    .await;
    restart(cluster, leader, load).await;

    cluster.start(LATE).await.unwrap();
    until(async || {
        let alarms = cluster.status(LATE).await.ok()?.trouble.concat();
        alarms.contains("missed a rotation").then_some(())
    })
    .await;
    let report = run(cluster, "ops keys rotate --next third.key");
    assert!(report.contains("node 4: has the new keys"), "{report}");
    until_ready(cluster, LATE).await;
}

fn the_first_policy_verifies_everything(cluster: &Cluster) {
    run(cluster, "evidence decision:loan-1 --out new.json");
    run(cluster, "evidence renew old.json --out renewed.json");
    run(cluster, "prove range --out export");
    let config = fs::read_to_string(cluster.root().join("client.toml")).unwrap();
    let config = config.replace("service-a.token", "backup.token");
    fs::write(cluster.root().join("backup.toml"), config).unwrap();
    run(cluster, "backup create backup --config backup.toml");
    let node = cluster.client_address(1);
    for audit in [
        "verify old.json",
        "verify new.json",
        "verify renewed.json",
        "verify export",
        "audit ledger node-4/ledger",
        &format!("audit ledger grpc://{node} --token-file operator.token"),
    ] {
        run(cluster, &format!("{audit} --trust policy"));
    }

    let current = run(cluster, "cluster policy --trust policy");
    assert_eq!(current.matches("\nkeyset ").count(), 3, "{current}");
    // An auditor who accepts only the newest keys needs the renewed file.
    let reported = run(cluster, "cluster policy");
    let newest = reported.lines().filter(|line| !line.contains(" until "));
    let newest: Vec<_> = newest.collect();
    fs::write(cluster.root().join("newest"), newest.join("\n") + "\n").unwrap();
    run(cluster, "verify renewed.json --trust newest");
    fail(cluster, "verify old.json --trust newest");

    let old = fs::read_to_string(cluster.root().join("old.json")).unwrap();
    fs::write(
        cluster.root().join("forged.json"),
        old.replace(r#"\"no\""#, r#"\"yes\""#),
    )
    .unwrap();
    let refused = fail(cluster, "evidence renew forged.json");
    assert!(refused.contains("fails verification"), "{refused}");
    receipts_and_exports_are_renewed(cluster);
    a_policy_keeps_its_lines_and_gains_a_pin(cluster);
}

fn receipts_and_exports_are_renewed(cluster: &Cluster) {
    for old in ["old.receipt", "old-export"] {
        fail(cluster, &format!("verify {old} --trust newest"));
        run(cluster, &format!("evidence renew {old} --out re-{old}"));
        run(cluster, &format!("verify re-{old} --trust newest"));
    }
    let entries = |dir| fs::read(cluster.root().join(dir).join("entries.jsonl")).unwrap();
    assert_eq!(entries("old-export"), entries("re-old-export"));
    let refused = fail(cluster, "evidence renew old-export/checkpoint");
    assert!(
        refused.contains("candor prove checkpoint --since"),
        "{refused}"
    );
}

fn a_policy_keeps_its_lines_and_gains_a_pin(cluster: &Cluster) {
    let first = fs::read_to_string(cluster.root().join("policy")).unwrap();
    let (unpinned, pin) = first.split_once("\npin ").unwrap();
    let own = format!("{unpinned}\n# checked by phone\n");
    fs::write(cluster.root().join("own"), &own).unwrap();
    let updated = run(cluster, "cluster policy --trust own");
    assert!(
        updated.contains(pin) && updated.contains("# checked by phone"),
        "{updated}"
    );

    // No witness has seen this ledger.
    let witnessed = with_witnesses(&Policy::parse(&first).unwrap());
    fs::write(cluster.root().join("own"), witnessed.to_text()).unwrap();
    let refused = fail(cluster, "cluster policy --trust own --timeout 5s");
    assert!(refused.contains("do not cover the update"), "{refused}");
}

/// A thief has a retired set and every node's cosigner key.
async fn retired_keys_are_refused(cluster: &Cluster, client: &Client) {
    let latest = client.checkpoint(None).await.unwrap();
    let forge = |file| {
        let keys = keys(cluster, file);
        let checkpoint = Checkpoint {
            keyset: keys.key_set().id(),
            ..latest.checkpoint().clone()
        };
        let text = checkpoint.text();
        let cosign = |node| {
            let key = fs::read_to_string(cluster.folder(node).join("keys/cosigner.key")).unwrap();
            let key = CosignerKey::parse_secret_text(&key).unwrap();
            let time = checkpoint.sealed.as_seconds();
            (NodeId(node), key.sign(text.as_bytes(), time).unwrap())
        };
        let cosignatures: BTreeMap<_, _> = cluster.nodes().map(cosign).collect();
        let signatures = keys.sign(text.as_bytes(), &mut |bytes| bytes.fill(1));
        assemble_note(&text, &signatures.unwrap(), &cosignatures)
    };
    let reported = Policy::parse(&run(cluster, "cluster policy")).unwrap();
    for policy in [client.current_policy(), reported] {
        assert!(policy.check(&forge("third.key")).accepted().is_some());
        assert!(policy.check(&forge("second.key")).accepted().is_none());
        assert!(policy.check(&forge("log.key")).accepted().is_none());
    }

    // These start from the first policy.
    fs::write(
        cluster.root().join("forged.note"),
        forge("log.key").encode(),
    )
    .unwrap();
    let refused = fail(cluster, "prove checkpoint --since forged.note");
    assert!(
        refused.contains("does not meet the trust policy"),
        "{refused}"
    );

    let refused = fail(
        cluster,
        "ops keys rotate --current third.key --next second.key",
    );
    assert!(refused.contains("cannot return"), "{refused}");
    let refused = fail(
        cluster,
        "ops keys rotate --current second.key --next fourth.key",
    );
    assert!(refused.contains("is in force"), "{refused}");
    assert!(!cluster.root().join("fourth.key").exists());
}

fn only_the_keys_in_force_are_on_disk(cluster: &Cluster) {
    let secret = |file| {
        let text = keys(cluster, file).to_secret_text();
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("secret ed25519 "));
        (file, line.unwrap().to_owned())
    };
    let secrets = ["log.key", "second.key", "third.key"].map(secret);
    let mut plain = Vec::new();
    let mut encrypted = Vec::new();
    for path in directories::list_files(cluster.root()).unwrap() {
        let name = path.to_str().unwrap().to_owned();
        let bytes = fs::read(cluster.root().join(&path)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let held = secrets.iter().filter(|(_, secret)| text.contains(secret));
        plain.extend(
            held.filter(|(file, _)| **file != name)
                .map(|(file, _)| format!("{name} {file}")),
        );
        encrypted.extend(
            name.split_once("/keys/log-")
                .map(|(node, _)| node.to_owned()),
        );
    }

    let expected = [
        "node-1/keys/log.key third.key",
        "node-3/keys/log.key third.key",
    ];
    assert_eq!(plain, expected);
    assert_eq!(encrypted, ["node-2", "node-4"]);
}

/// Kills a node, starts it again, and waits until the load is served.
async fn restart(cluster: &mut Cluster, node: u64, load: &mut Load<Records>) {
    cluster.kill(node).unwrap();
    cluster.start(node).await.unwrap();
    load.wait_for(8).await.unwrap();
}

/// Requests a rotation, and returns the leader as soon as its ledger names `count` key sets.
async fn start_rotation(
    cluster: &Cluster,
    request: RotateKeysRequest,
    count: usize,
) -> (u64, JoinHandle<()>) {
    until(async || {
        let leader = cluster.leader().await.ok()?;
        let operator = cluster.operator(leader).ok()?;
        let request = request.clone();
        let rotating = tokio::spawn(async move { drop(operator.rotate_keys(request).await) });
        loop {
            let has_ended = rotating.is_finished();
            if view(cluster, leader).await?.keysets.len() == count {
                return Some((leader, rotating));
            }
            if has_ended {
                return None;
            }
        }
    })
    .await
}

async fn install(cluster: &Cluster, node: u64, current: &SigningKeys, next: &SigningKeys) {
    let operator = cluster.operator(node).unwrap();
    until(async || {
        operator
            .install_keys(installation(current, next))
            .await
            .ok()
    })
    .await;
}

fn installation(current: &SigningKeys, next: &SigningKeys) -> InstallKeysRequest {
    InstallKeysRequest {
        secret_keys: String::clone(&next.to_secret_text()),
        authorization: authorize(current, next.key_set()).into(),
    }
}

fn rotation(current: &SigningKeys, next: &SigningKeys, skipped: &[u64]) -> RotateKeysRequest {
    RotateKeysRequest {
        keyset_id: next.key_set().id().to_vec().into(),
        authorization: authorize(current, next.key_set()).into(),
        reason: "test".to_owned(),
        skipped_nodes: skipped.to_vec(),
    }
}

async fn view(cluster: &Cluster, node: u64) -> Option<GetKeysResponse> {
    cluster.operator(node).ok()?.keys().await.ok()
}

async fn until_ready(cluster: &Cluster, node: u64) {
    until(async || cluster.http_get(node, "/readyz").ok()).await;
}

async fn until<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(result) = attempt().await {
            return result;
        }
        assert!(Instant::now() < deadline, "timed out");
        sleep(Duration::from_millis(50)).await;
    }
}

fn keys(cluster: &Cluster, file: &str) -> SigningKeys {
    let text = fs::read_to_string(cluster.root().join(file)).unwrap();
    SigningKeys::parse_secret_text(&text).unwrap()
}

fn generate(cluster: &Cluster, file: &str) -> SigningKeys {
    let origin = keys(cluster, "log.key").key_set().origin().to_owned();
    run(
        cluster,
        &format!("ops keys generate --origin {origin} --out {file}"),
    );
    keys(cluster, file)
}

fn execute(cluster: &Cluster, arguments: &str) -> std::process::Output {
    let mut command = candor(cluster.root());
    command.env("CANDOR_CONFIG", "client.toml");
    block_in_place(|| command.args(arguments.split(' ')).output().unwrap())
}

/// Runs a command that must succeed, and returns its standard output.
fn run(cluster: &Cluster, arguments: &str) -> String {
    let output = execute(cluster, arguments);
    assert!(
        output.status.success(),
        "{arguments}: {}",
        output_text(&output)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command that must fail, and returns all its output.
fn fail(cluster: &Cluster, arguments: &str) -> String {
    let output = execute(cluster, arguments);
    let text = output_text(&output);
    assert!(!output.status.success(), "{arguments}: {text}");
    text
}
