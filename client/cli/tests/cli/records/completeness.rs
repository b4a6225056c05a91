//! Proves complete answers and absence with a real cluster and `candor ops anchor`.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use candor_client::{Error, IndexOptions, IndexQuery};
use candor_ledger::entry::{Entry, Subject, reserved};
use candor_ledger::index::{IndexEvidence, Run};
use candor_ledger::tree::empty_root;
use candor_local::{Cluster, WAIT_TIMEOUT};
use candor_node::api::principal::Right;
use serde_json::Value;

use super::{assert_contains, command, run, run_failing};
use crate::common::{KillOnDrop, candor, free_ports, log, output_text, single_node};

const ANN: &str = "ann@example.com";

pub(super) async fn cluster(rules: u32) -> (Cluster, u16) {
    let setup = single_node()
        .rules(rules)
        .principal(
            reserved::TENANT,
            "anchor",
            &[Right::Anchor, Right::AuditAll],
        )
        .principal("rival", "rival", &[Right::Read, Right::Write])
        .principal("acme", "appender", &[Right::Append]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let port = free_ports(1) + 1;
    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    let client = format!("index = \"http://127.0.0.1:{port}\"\n{client}");
    for (actor, tenant) in [
        ("anchor", reserved::TENANT),
        ("rival", "rival"),
        ("appender", "acme"),
    ] {
        let own = client
            .replace("service-a", actor)
            .replace("\"acme\"", &format!("\"{tenant}\""));
        fs::write(root.join(format!("{actor}-client.toml")), own).unwrap();
    }

    fs::write(root.join("client.toml"), &client).unwrap();
    fs::write(
        root.join("keyed.toml"),
        format!("tenant_key_file = \"tenant.key\"\n{client}"),
    )
    .unwrap();
    run(
        root,
        "ops keys generate --purpose tenant --tenant acme --out tenant.key",
    );

    let anchor = "client = \"anchor-client.toml\"\nstate = \"anchor\"\n[index]\n";
    fs::write(
        root.join("anchor.toml"),
        format!("{anchor}listen = \"127.0.0.1:{port}\"\n"),
    )
    .unwrap();
    (cluster, port)
}

fn switch_to_tls(root: &Path, port: u16) {
    run(root, "ops certs init localhost");
    let edit = |name: &str, old: &str, new: &str| {
        let text = fs::read_to_string(root.join(name)).unwrap();
        fs::write(root.join(name), text.replace(old, new)).unwrap();
    };
    let ca = "ca_file = \"certs/ca.crt\"";
    let own =
        "certificate_file = \"certs/localhost/node.crt\"\nkey_file = \"certs/localhost/node.key\"";
    edit(
        "anchor.toml",
        "[index]",
        &format!("[index]\nhost = \"localhost\"\n{ca}\n{own}"),
    );
    for name in ["client.toml", "keyed.toml"] {
        let secured = format!("https://localhost:{port}\"\n{ca}");
        edit(name, &format!("http://127.0.0.1:{port}\""), &secured);
    }
}

pub(super) fn start_anchor(root: &Path, port: u16) -> KillOnDrop {
    let mut anchor = candor(root);
    let anchor = anchor
        .args(["ops", "anchor"])
        .stderr(log(root, "anchor.log"))
        .spawn();
    let anchor = KillOnDrop(anchor.unwrap());
    let start = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        let log = fs::read_to_string(root.join("anchor.log")).unwrap();
        assert!(start.elapsed() < WAIT_TIMEOUT, "{log}");
        std::thread::sleep(Duration::from_millis(20));
    }
    anchor
}

/// Writes `proof.json`, and returns the subjects of the matches, oldest first.
fn find(root: &Path, filter: &str) -> Vec<String> {
    let printed = run(
        root,
        &format!("record find {filter} --evidence proof.json --output json"),
    );
    let printed: Value = serde_json::from_str(&printed).unwrap();
    let entries = printed["entries"].as_array().unwrap().iter().rev();
    entries
        .map(|entry| entry["subject"].as_str().unwrap().to_owned())
        .collect()
}

/// Verifies `proof.json`, and asserts the exit status and parts of the report.
fn verify(root: &Path, flags: &str, status: i32, parts: &[&str]) {
    let output = command(
        root,
        &format!("verify proof.json --trust policy --verbose {flags}"),
    );
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(status), "{flags}: {text}");
    assert_contains(&text, parts);
}

fn decide(root: &Path, id: &str, more: &str) {
    run(root, &format!("record add {id} --field model=risk {more}"));
}

/// The ledger registers no keys here. `agreement` has one that does.
#[tokio::test(flavor = "multi_thread")]
async fn all_entries_under_a_name_are_proved_to_its_tenant_alone() {
    let (cluster, port) = cluster(3).await;
    let root = cluster.root();
    let replay = format!(
        "--replay grpc://{} --token-file anchor.token",
        cluster.client_address(1)
    );
    let person = format!("--person {ANN}");
    let anchor = start_anchor(root, port);

    assert_eq!(find(root, &person), [""; 0], "a tenant without entries");
    verify(
        root,
        &format!("{person} {replay}"),
        0,
        &["no entry", "your own replay"],
    );

    decide(
        root,
        "1",
        &format!("--field person={ANN} --field email={ANN}"),
    );
    decide(root, "2", "--field person=bob --field model_version=v4");
    decide(
        root,
        "3",
        &format!("--field person={ANN} --config rival-client.toml"),
    );
    decide(
        root,
        "4",
        "--kind inference --field observed_model=risk-0806",
    );
    strangers_are_refused_before_any_run(&cluster, port).await;
    assert_eq!(find(root, &person), ["decision:1"]);
    verify(
        root,
        &format!("{person} --require complete"),
        4,
        &["exactly 1 entry", "the operator's word"],
    );
    verify(root, "--person bob", 4, &["other-name"]);
    other_names_are_found(root);
    decide(root, "6", "--config rival-client.toml");
    strangers_are_refused_before_any_run(&cluster, port).await;

    // The index is rebuilt from the ledger, and then also knows the keyed pseudonym.
    drop(anchor);
    fs::write(root.join("anchor/index/leaves"), "lost").unwrap();
    decide(
        root,
        "5",
        &format!("--field person={ANN} --config keyed.toml"),
    );
    run(
        root,
        &format!("erase {person} --reason gdpr-17 --approver dpo --config keyed.toml"),
    );
    switch_to_tls(root, port);

    let _anchor = start_anchor(root, port);
    let keyless = run_failing(root, &format!("record find {person} --evidence proof.json"));
    assert_contains(&keyless, &["tenant_key_file"]);
    assert_eq!(
        find(root, &format!("{person} --config keyed.toml")),
        ["decision:1", "decision:5"]
    );
    verify(root, &person, 4, &["keyed-pseudonym-unknown"]);

    let keyed = format!("{person} --tenant-key tenant.key {replay}");
    verify(root, &keyed, 0, &["exactly 2 entries", "gdpr-17"]);

    record_a_false_run(&cluster).await;
    verify(root, &keyed, 1, &["index-false"]);
    let ledger = replay.replace("--replay", "audit ledger --verbose --trust policy");
    assert_contains(&run_failing(root, &ledger), &["index-false", "TAMPERED"]);
}

fn other_names_are_found(root: &Path) {
    assert_eq!(
        find(root, "--model risk --model-version v4"),
        ["decision:2"]
    );
    assert_eq!(
        find(root, "--model risk --model-version risk-0806"),
        ["decision:4"]
    );
    assert_eq!(find(root, "--decision 3"), [""; 0]);
    assert_eq!(
        find(root, &format!("--fingerprint {}", "0".repeat(64))),
        [""; 0]
    );
    assert_eq!(find(root, "--model risk --entries 1..").len(), 3);
    verify(root, "--model risk", 4, &["range-not-covered"]);

    let two = run_failing(
        root,
        "record find --decision 1 --kind review --evidence proof.json",
    );
    assert_contains(&two, &["exactly one of"]);
}

/// Called with entries that no run covers: first all of the tenant's, then only another's.
async fn strangers_are_refused_before_any_run(cluster: &Cluster, port: u16) {
    let runs = async || {
        cluster.settle().await.unwrap();
        cluster
            .entries(1)
            .unwrap()
            .iter()
            .filter_map(Run::of)
            .count()
    };
    let before = runs().await;
    let options = IndexOptions::new(format!("http://127.0.0.1:{port}"));
    for actor in ["rival", "appender"] {
        let client = cluster
            .client_builder(actor, 1)
            .unwrap()
            .tenant("acme")
            .build()
            .unwrap();
        let refused = client
            .index_evidence(&IndexQuery::decision("1"), &options)
            .await;
        let Err(Error::Rejected { code, endpoint, .. }) = refused else {
            panic!("{actor}: {refused:?}");
        };
        assert_eq!(code, "PERMISSION_DENIED");
        assert!(endpoint.ends_with(&port.to_string()), "{endpoint}");
    }
    assert_eq!(runs().await, before);
}

async fn record_a_false_run(cluster: &Cluster) {
    let file = IndexEvidence::parse(&fs::read(cluster.root().join("proof.json")).unwrap()).unwrap();
    let mut entries = file
        .entries
        .iter()
        .map(|source| Entry::parse(source.line.as_bytes()).unwrap());
    let mut run = entries.find_map(|entry| Run::of(&entry)).unwrap().unwrap();
    (run.leaves, run.root) = (0, empty_root());
    let anchor = cluster.client("anchor").unwrap();
    let subject = Subject::Decision("index".into());
    let added = anchor.add_reserved(subject, reserved::INDEX, run.to_record(), Vec::new());
    let added = added.await.unwrap().seq();

    // The audits that follow read node 1, which may lag.
    cluster
        .client_builder("anchor", 1)
        .unwrap()
        .build()
        .unwrap()
        .receipt(added)
        .await
        .unwrap();
}
