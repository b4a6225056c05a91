//! What has expired leaves every backup, and no restore brings it back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, Client};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Expiring, ExpiryRecord, Positions, Removal};
use candor_ledger::rules::roles::{Role, RoleChange};
use candor_local::{Cluster, Setup};
use candor_node::api::principal::Right;
use candor_records::judge::settings::Section;
use candor_records::value::json::to_canonical;
use serde_json::json;

use super::erased::is_on_disk;
use super::{audit_ledger, fields, files, output, refused, run, spawn, until, wait_for, write};
use crate::common::candor;

const CASE: &str = "loan-that-ends";
/// The seed of a cached result whose output expires with it.
const ALONE: u64 = 7;
/// The seed of one that shares its output with a result that stays.
const SHARING: u64 = 8;

async fn start() -> Cluster {
    let administer = &[Right::Read, Right::Write, Right::Audit, Right::Admin];
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .without_failover()
        .principal("ops", "backup", &[Right::Backup])
        .principal("acme", "lead", administer)
        .principal("acme", "second", administer);
    let cluster = setup.bootstrap().await.unwrap();

    let root = cluster.root();
    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    for (file, token) in [("backup.toml", "backup"), ("feed.toml", "operator")] {
        let config = client.replace("service-a", token).replace("acme", "ops");
        fs::write(root.join(file), config).unwrap();
    }

    let rules = json!({"expire": true, "grace_days": 0, "rule": [{"name": "all", "days": 0}]});
    let rules = to_canonical(rules.as_object().unwrap());
    let lead = cluster.client("lead").unwrap();
    let saved = lead.record_setting(Section::Retention, 1, rules).await;
    saved.unwrap();
    let second = cluster.client("second").unwrap();
    record(&second, ExpiryRecord::Confirmation(1)).await;
    let grant = RoleChange::grant(Role::Expire, "service-a");
    lead.change_role(&grant).await.unwrap();
    cluster
}

async fn record(client: &Client, record: ExpiryRecord) -> Seq {
    let fields = record.to_object();
    let added = client.add_reserved(record.subject(), record.kind(), fields, Vec::new());
    Box::pin(added).await.unwrap().seq()
}

async fn read(client: &Client, subjects: &[Subject]) -> (Vec<Entry>, Expiring) {
    let mut events = Vec::new();
    for subject in subjects {
        let trail = client.auditlog(&subject.to_string()).await.unwrap();
        events.extend(trail.entries);
    }
    events.sort_by_key(|event| event.entry.seq);

    let mut expiring = Expiring::new("acme");
    for event in &events {
        expiring.push(&event.line);
    }
    let entries = events.into_iter().map(|event| event.entry).collect();
    (entries, expiring)
}

async fn erase_contents(client: &Client, subjects: &[Subject]) {
    let (_, expiring) = read(client, subjects).await;
    for (subject, facts) in expiring.subjects().unwrap() {
        for digest in facts.values_to_erase(candor_runtime::now()) {
            let options = ChangeOptions::default();
            let erased = client.erase(subject, digest, "retention:all", "dpo", options);
            Box::pin(erased).await.unwrap();
        }
    }
}

async fn expire(client: &Client, subjects: &[Subject]) {
    let (entries, expiring) = read(client, subjects).await;
    let mut lists = Positions::default();
    for list in expiring.lists() {
        lists.push(record(client, ExpiryRecord::List(list)).await);
    }

    let first_list = lists.first().unwrap();
    let counts = candor_records::judge::expiry::count(std::iter::empty(), first_list, &entries);
    let declaration = expiring.declaration(lists, 1, Some("all"), counts);
    let removal = Removal {
        floor_ms: declaration.floor_ms,
        totals: declaration.totals(),
        declaration: record(client, ExpiryRecord::Declaration(declaration)).await,
    };
    record(client, ExpiryRecord::Removal(removal)).await;
}

/// Counts which of the case's ID and the expired output a folder has. Its files may vanish meanwhile.
fn traces(folder: &Path) -> usize {
    let files = files(folder).into_iter();
    let contents: Vec<_> = files.filter_map(|file| fs::read(file).ok()).collect();
    let is_found = |text: &&String| {
        let contains = |bytes: &Vec<u8>| memchr::memmem::find(bytes, text.as_bytes()).is_some();
        contents.iter().any(contains)
    };
    [CASE.to_owned(), output(ALONE)]
        .iter()
        .filter(is_found)
        .count()
}

fn assert_restored_without_traces(root: &Path, folder: &str, arguments: &str) {
    run(
        root,
        &format!("backup restore --trust policy --folder {folder} {arguments}"),
    );
    assert_eq!(traces(&root.join(folder)), 0, "{folder}");
    assert!(is_on_disk(&root.join(folder), &output(0)), "{folder}");
    audit_ledger(root, folder, "policy");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_reaches_running_and_stopped_backups_and_no_copy_brings_it_back() {
    let mut cluster = Box::pin(start()).await;
    let root = &cluster.root().to_owned();
    let client = cluster.client("service-a").unwrap();
    write(&client, 0..1).await;
    fs::write(root.join("note"), "a secret").unwrap();
    let add = format!("record add {CASE} --field model=m --content note=note --config client.toml");
    run(root, &add);

    let mut subjects = vec![Subject::Decision(CASE.to_owned())];
    let second = Duration::from_secs(1);
    for (seed, text) in [(ALONE, output(ALONE)), (SHARING, output(0))] {
        let cached = fields(seed);
        client.set_attested(&cached, &text, second).await.unwrap();
        subjects.push(Subject::Fingerprint(client.fingerprint(&cached).unwrap()));
    }

    // These two stop before the erasures, which then reach them only as stubs.
    for name in ["stopped", "stale"] {
        run(root, &format!("backup create {name} --config backup.toml"));
        assert_eq!(traces(&root.join(name)), 2);
    }
    let config = "client = \"backup.toml\"\nstate = \"anchor\"\n\
                  [backup]\nto = \"running\"\ninterval = \"200ms\"\n";
    fs::write(root.join("anchor.toml"), config).unwrap();
    let anchor = spawn(candor(root), "ops anchor --config anchor.toml");
    until(root, "backup list running", "restored on trial: 2");

    // After a miss, the log adds no entry of its own about the deadline.
    tokio::time::sleep(second).await;
    for seed in [ALONE, SHARING] {
        let found: Option<String> = client.get_verified(&fields(seed)).await.unwrap();
        assert_eq!(found, None);
    }
    erase_contents(&client, &subjects).await;

    let feed = |name: &str| {
        let flags = "--once --config feed.toml";
        run(
            root,
            &format!("ops feed --cursor {name}.cursor --out {name}.jsonl {flags}"),
        );
        run(root, &format!("verify {name}.jsonl --trust policy"));
        fs::read_to_string(root.join(format!("{name}.jsonl"))).unwrap()
    };
    feed("lines");
    assert_eq!(traces(&root.join("running")), 2);
    expire(&client, &subjects).await;
    wait_for("the anchor's generation", || {
        traces(&root.join("running")) == 0
    });
    drop(anchor);

    until(root, "ops feed --once --config feed.toml", "\"stub\"");
    assert!(feed("lines").contains(CASE));
    assert!(!feed("stubs").contains(CASE));
    let created = run(root, "backup create stopped --config backup.toml");
    assert!(created.contains("have expired: 1;"), "{created}");
    run(root, "backup create new --config backup.toml");
    cluster.stop_all().await.unwrap();

    for name in ["running", "stopped", "new"] {
        assert_eq!(traces(&root.join(name)), 0, "{name}");
        run(root, &format!("backup verify {name} --trust policy"));
        let arguments = format!("--from {name} --scratch .");
        assert_restored_without_traces(root, &format!("from-{name}"), &arguments);
    }
    for source in ["lines.jsonl", "stubs.jsonl", "node-1", "stopped"] {
        let arguments = format!("--from stale --reapply-from {source}");
        assert_restored_without_traces(root, &format!("by-{source}"), &arguments);
    }

    let restore = "backup restore --trust policy --generation 1";
    let refusal = refused(root, &format!("{restore} --from stopped --folder early"));
    assert!(refusal.contains("no such generation"), "{refusal}");

    // Going back in a backup that never learned of the expiry cannot repeat it.
    let arguments = "--from stale --reapply-from stubs.jsonl --folder back";
    let warned = run(root, &format!("{restore} {arguments}"));
    assert!(warned.contains("an expiry is among"), "{warned}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_brings_back_an_expired_case_only_if_asked_to() {
    let cluster = Box::pin(start()).await;
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    let import = |name: &str, rows: &str| {
        let text = format!("id,model,prediction,occurred\n{rows}");
        fs::write(root.join(name), text).unwrap();
        format!("record import {name} --config client.toml")
    };

    let row = format!("{CASE},my model,approved,2020-03-15T10:00:00Z\n");
    let old = import("old.csv", &row);
    run(root, &old);
    let subjects = [Subject::Decision(CASE.to_owned())];
    erase_contents(&client, &subjects).await;
    expire(&client, &subjects).await;

    let refusal = refused(root, &old);
    assert!(refusal.contains("expired up to 2020-03"), "{refusal}");
    assert!(refusal.contains("nothing was imported"), "{refusal}");

    let rows = "later,my model,approved,2020-04-01T10:00:00Z\n\
                other,another,approved,2020-03-15T10:00:00Z\n";
    run(root, &import("new.csv", rows));

    run(root, &format!("{old} --allow-expired"));
    let (entries, _) = read(&client, &subjects).await;
    assert_eq!(entries.len(), 1);
}
