//! Legal holds and the `append` right, on real clusters.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::common::{auditor, candor, output_text};
use candor_client::{
    ChangeOptions, Client, Error, FieldsWithParameters, HARDWARE_UNDISCLOSED, NewRecord, Recorded,
    SetOptions, WaitFor,
};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Model, Subject};
use candor_ledger::rules::{RULES_NEWEST, RULES_V2};
use candor_local::{Cluster, Setup, WAIT_TIMEOUT};
use candor_node::api::principal::Right;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

const HOUR: Duration = Duration::from_hours(1);

fn setup() -> Setup {
    Setup::new(env!("CARGO_BIN_EXE_candor"))
}

/// Runs a command that must succeed, and returns its output.
fn run(directory: &Path, arguments: &str) -> String {
    let mut command = candor(directory);
    let output = command.args(arguments.split(' ')).output().unwrap();
    let text = output_text(&output);
    assert!(output.status.success(), "{arguments}: {text}");
    text
}

fn decision(id: &str) -> Subject {
    Subject::Decision(id.to_owned())
}

fn committed() -> ChangeOptions {
    ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        ..ChangeOptions::default()
    }
}

/// Adds a record with a content, and returns the content's digest.
async fn add_content(client: &Client, subject: &Subject) -> [u8; 32] {
    let record = NewRecord::new(subject.clone(), "note", "example.note/1", "{}").unwrap();
    let record = record.with("prompt", "text/plain", "keep this");
    let recorded = client.add_record(record, committed()).await.unwrap();
    let Body::RecordAdd(body) = recorded.entry.body else {
        panic!("not a record");
    };
    body.content["prompt"].digest
}

/// Sets or lifts a hold, without waiting for a seal.
async fn hold(client: &Client, subject: &Subject, action: &str) -> Result<Recorded, Error> {
    let fields = format!(r#"{{"action": "{action}", "approver": "legal"}}"#);
    let schema = candor_records::schema_of("hold");
    let record = NewRecord::new(subject.clone(), "hold", &schema, &fields).unwrap();
    client.add_record(record, committed()).await
}

fn fields(output: &str) -> FieldsWithParameters {
    let request = format!(r#"{{"model": "m", "messages": [{{"content": "{output}"}}]}}"#);
    FieldsWithParameters::of_request(&request, "1", HARDWARE_UNDISCLOSED).unwrap()
}

/// Caches an output for a decision, and returns its digest.
async fn cache(client: &Client, id: &str, output: &str, ttl: Duration) -> [u8; 32] {
    let mut options = SetOptions::default();
    options.told.decision = Some(id.to_owned());
    let fields = fields(output);
    client.set(&fields, output, ttl, options).await.unwrap();
    sha3_256(output.as_bytes())
}

/// Erases a value in the name of a subject that has nothing to do with it.
async fn erase(client: &Client, digest: [u8; 32]) -> Result<Recorded, Error> {
    let subject = decision("unrelated");
    let erasure = client.erase(&subject, digest, "gdpr-17", "dpo", committed());
    erasure.await
}

async fn assert_held(client: &Client, digest: [u8; 32], hold: &Recorded) {
    let error = erase(client, digest).await.unwrap_err();
    assert_eq!(error.code(), "LEGAL_HOLD", "{error}");
    let subject = &hold.entry.subject;
    let seq = hold.entry.seq;
    let named = format!("`{subject}`, which is under a legal hold (entry {seq})");
    assert!(error.to_string().contains(&named), "{error}");
}

fn is_stored(cluster: &Cluster, node: u64, text: &str) -> bool {
    let tenants = fs::read_dir(cluster.root().join(format!("node-{node}/values"))).unwrap();
    let mut packs = tenants.flat_map(|tenant| fs::read_dir(tenant.unwrap().path()).unwrap());
    packs.any(|pack| {
        String::from_utf8_lossy(&fs::read(pack.unwrap().path()).unwrap()).contains(text)
    })
}

/// Audits a node's directory, with and without the fast paths.
async fn audit(cluster: &mut Cluster) {
    cluster.settle().await.unwrap();
    cluster.stop_all().await.unwrap();
    for flags in [&[][..], &["--no-fast-path"]] {
        let mut auditor = auditor(cluster.root());
        auditor.args(["ledger", "node-1", "--trust", "policy"]);
        let output = auditor.args(flags).output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_refuse_to_erase_held_values_before_and_after_the_upgrade_to_rules_3() {
    let mut cluster = setup().rules(RULES_V2).bootstrap().await.unwrap();
    let client = cluster.client("service-a").unwrap();
    let loan = decision("loan/1");
    let model = Subject::Model(Model {
        name: "m".to_owned(),
        version: "1".to_owned(),
    });

    // The oldest content is beyond the first pages of the subject's index.
    let mut values = vec![add_content(&client, &loan).await];
    join_all((0..70).map(|_| add_content(&client, &loan))).await;
    values.push(cache(&client, "loan/1", "early", HOUR).await);
    let card = add_content(&client, &model).await;
    let free = add_content(&client, &decision("loan-2")).await;
    let model_hold = hold(&client, &model, "set").await.unwrap();
    assert_held(&client, card, &model_hold).await;

    let loan_hold = hold(&client, &loan, "set").await.unwrap();
    assert_held(&client, values[0], &loan_hold).await;
    values.push(add_content(&client, &loan).await);
    values.push(cache(&client, "loan/1", "late", HOUR).await);
    for value in &values {
        assert_held(&client, *value, &loan_hold).await;
    }

    erase(&client, free).await.unwrap();

    let leader = cluster.leader().await.unwrap();
    let operator = cluster.operator(leader).unwrap();
    let upgraded = operator.upgrade_rules().await.unwrap();
    assert_eq!(
        (upgraded.rules, upgraded.seq.is_some()),
        (RULES_NEWEST, true)
    );

    // The next leader must find the holds in its own files.
    cluster.stop(leader).await.unwrap();
    cluster.start(leader).await.unwrap();
    for value in &values {
        assert_held(&client, *value, &loan_hold).await;
    }

    hold(&client, &loan, "lift").await.unwrap();
    for value in values {
        erase(&client, value).await.unwrap();
    }
    assert_held(&client, card, &model_hold).await;
    audit(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_that_races_with_a_hold_is_never_recorded_after_it() {
    let mut cluster = setup().bootstrap().await.unwrap();
    assert_eq!(cluster.status(1).await.unwrap().rules, RULES_NEWEST);
    let client = &cluster.client("service-a").unwrap();
    let race = |number| async move {
        let subject = decision(&format!("loan-{number}"));
        let digest = add_content(client, &subject).await;
        let (hold, erasure) = tokio::join!(hold(client, &subject, "set"), erase(client, digest));
        match erasure {
            Ok(erasure) => assert!(erasure.entry.seq < hold.unwrap().entry.seq),
            Err(error) => assert_eq!(error.code(), "LEGAL_HOLD", "{error}"),
        }
    };
    join_all((0..40).map(race)).await;
    audit(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_append_right_adds_results_and_holds_but_takes_nothing_away() {
    let setup = setup().principal("acme", "appender", &[Right::Append]);
    let cluster = setup.bootstrap().await.unwrap();
    // A follower forwards the requests, with the caller's rights.
    let follower = cluster.leader().await.unwrap() % 3 + 1;
    let client = cluster.client_builder("appender", follower).unwrap();
    let client = client.build().unwrap();
    let loan = decision("loan-1");
    hold(&client, &loan, "set").await.unwrap();

    let digest = cache(&client, "loan-2", "output", HOUR).await;
    let fingerprint = client.fingerprint(&fields("output")).unwrap();
    let revoked = client.revoke(fingerprint, digest, "wrong", committed());
    for error in [
        revoked.await.unwrap_err(),
        erase(&client, digest).await.unwrap_err(),
        hold(&client, &loan, "lift").await.unwrap_err(),
    ] {
        assert_eq!(error.code(), "PERMISSION_DENIED", "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_output_is_removed_only_after_its_hold_is_lifted() {
    let sections = "[values]\nremove_expired_after_s = 1\n[sealing]\nmax_silence_ms = 1000\n";
    let cluster = setup().nodes(1).without_failover().sections(sections);
    let cluster = cluster.bootstrap().await.unwrap();
    let client = cluster.client("service-a").unwrap();
    let loan = decision("loan-1");
    let removed = async |text| {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while is_stored(&cluster, 1, text) {
            assert!(Instant::now() < deadline, "{}", cluster.log_text(1));
            sleep(Duration::from_millis(100)).await;
        }
    };
    hold(&client, &loan, "set").await.unwrap();

    let ttl = Duration::from_millis(1);
    let held = cache(&client, "loan-1", "held output", ttl).await;
    // A pass removes values in the order of their digests, so it reaches this one later.
    let mut texts = (0..1_000).map(|number| format!("free output {number}"));
    let free = texts.find(|text| sha3_256(text.as_bytes()) > held).unwrap();
    cache(&client, "loan-2", &free, ttl).await;
    removed(&free).await;
    assert!(is_stored(&cluster, 1, "held output"));
    hold(&client, &loan, "lift").await.unwrap();
    removed("held output").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_repeat_an_erasure_under_a_hold_that_it_does_not_see_lifted() {
    let setup = setup().principal("ops", "backup", &[Right::Backup]);
    let mut cluster = setup.nodes(1).without_failover().bootstrap().await.unwrap();
    let root = cluster.root().to_owned();
    let client = cluster.client("service-a").unwrap();
    let config = fs::read_to_string(root.join("client.toml")).unwrap();
    let config = config.replace("service-a.token", "backup.token");
    fs::write(root.join("backup.toml"), config).unwrap();
    let one = decision("one");
    let two = decision("two");
    hold(&client, &one, "set").await.unwrap();
    hold(&client, &two, "set").await.unwrap();

    let first = cache(&client, "one", "first output", HOUR).await;
    let second = cache(&client, "two", "second output", HOUR).await;
    run(&root, "backup create copy --config backup.toml");
    hold(&client, &one, "lift").await.unwrap();
    let from = erase(&client, first).await.unwrap().entry.seq;
    hold(&client, &two, "lift").await.unwrap();
    erase(&client, second).await.unwrap();
    cache(&client, "three", "sealed", HOUR).await;

    let export = format!("prove range --out later --from {from} --config client.toml");
    run(&root, &export);
    cluster.stop_all().await.unwrap();

    let node = cluster.create_node().unwrap();
    let restore = "backup restore --from copy --trust policy --reapply-from later";
    let text = run(&root, &format!("{restore} --folder node-{node}"));
    assert!(text.contains("because of a legal hold: 1"), "{text}");
    let config = format!("--config node-{node}.toml");
    run(
        &root,
        &format!("ops node recover {config} --force-new-cluster"),
    );
    cluster.start(node).await.unwrap();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !cluster.log_text(node).contains("recovery is complete") {
        assert!(Instant::now() < deadline, "{}", cluster.log_text(node));
        sleep(Duration::from_millis(100)).await;
    }

    assert!(cluster.log_text(node).contains("erasure is not repeated"));
    assert!(is_stored(&cluster, node, "first output"));
    assert!(!is_stored(&cluster, node, "second output"));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn held_outputs_that_are_no_longer_served_survive_the_replacement_of_all_nodes() {
    let mut cluster = setup()
        .raft("purge_bytes = 65536")
        .bootstrap()
        .await
        .unwrap();
    let client = cluster.client("service-a").unwrap();
    let chat = decision("chat");
    let held = hold(&client, &chat, "set").await.unwrap();
    let expired = cache(&client, "chat", "expired output", Duration::from_millis(1)).await;
    assert_held(&client, expired, &held).await;

    // A later turn caches its answer under an ID of its own, and then joins the case.
    let revoked = cache(&client, "turn-2", "revoked output", HOUR).await;
    let call = r#"{"model": "m", "capture": "gateway", "trace_id": "turn-2"}"#;
    let call = NewRecord::new(
        chat,
        "inference",
        &candor_records::schema_of("inference"),
        call,
    );
    client.add_record(call.unwrap(), committed()).await.unwrap();
    let fingerprint = client.fingerprint(&fields("revoked output")).unwrap();
    client
        .revoke(fingerprint, revoked, "wrong", committed())
        .await
        .unwrap();
    assert_held(&client, revoked, &held).await;

    // Otherwise the new nodes would get the outputs with the Raft log.
    let leader = cluster.leader().await.unwrap();
    let last = cluster.status(leader).await.unwrap().last_log_index;
    let filler = decision("filler");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for node in 1..=3 {
        while cluster.status(node).await.unwrap().purged_index <= last {
            assert!(Instant::now() < deadline, "node {node} keeps its log");
            join_all((0..10).map(|_| add_content(&client, &filler))).await;
        }
    }

    for old in 1..=3 {
        let new = cluster.create_node().unwrap();
        cluster.start(new).await.unwrap();
        cluster.add(new).await.unwrap();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !cluster.log_text(new).contains("fetched the values") {
            assert!(Instant::now() < deadline, "{}", cluster.log_text(new));
            sleep(Duration::from_millis(100)).await;
        }
        for text in ["expired output", "revoked output"] {
            assert!(
                is_stored(&cluster, new, text),
                "node {new} lacks the {text}"
            );
        }

        cluster.remove(old, new).await.unwrap();
        cluster.stop(old).await.unwrap();
    }
}
