//! Finds the results that were cached for a decision, and proves them.

use std::fs;
use std::path::Path;

use candor_ledger::entry::reserved;
use candor_ledger::rules::{RULES_V1, RULES_V5};
use candor_local::{Cluster, Setup};
use candor_node::api::principal::Right;
use serde_json::Value;

use super::completeness::start_anchor;
use super::{assert_contains, command, run, run_failing};
use crate::common::{free_ports, output_text, single_node};

/// A part of the note that a scan of the ledger prints.
const SCANNED: &str = "read one by one";

async fn cluster(setup: Setup) -> Cluster {
    let setup = setup.principal("acme", "reader", &[Right::Read]).principal(
        "acme",
        "outsider",
        &[Right::AuditAll],
    );
    let cluster = setup.bootstrap().await.unwrap();
    let client = fs::read_to_string(cluster.root().join("client.toml")).unwrap();
    for actor in ["service-a", "reader", "outsider"] {
        let own = client.replace("service-a", actor);
        fs::write(cluster.root().join(format!("{actor}.toml")), own).unwrap();
    }
    fs::write(cluster.root().join("output"), "4").unwrap();
    cluster
}

/// Caches a result for a decision, and returns its fingerprint.
fn set(root: &Path, prompt: &str, decision: &str) -> String {
    let fields = "--model-name m --model-version 1 --hardware-class c --ttl 1h";
    let line = format!("cache set output {fields} --prompt {prompt} --decision {decision}");
    run(root, &line).lines().next().unwrap().to_owned()
}

/// Returns the results of `loan-17`, whether the list is partial, and whether entries were scanned.
fn results(root: &Path, actor: &str) -> (Vec<String>, bool, bool) {
    let line = format!("auditlog decision:loan-17 --output json --config {actor}.toml");
    let output = command(root, &line);
    assert!(output.status.success(), "{}", output_text(&output));
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    let subject = |result: &Value| result["subject"].as_str().unwrap().to_owned();
    let subjects = printed["results"].as_array().unwrap().iter().map(subject);
    let is_scanned = output_text(&output).contains(SCANNED);
    (
        subjects.collect(),
        printed["results_partial"] == true,
        is_scanned,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_listed_without_reading_the_ledger() {
    let cluster = cluster(single_node()).await;
    let root = cluster.root();
    run(root, "record add loan-17 --field model=risk");
    let all = vec![set(root, "b", "loan-17"), set(root, "a", "loan-17")];
    set(root, "c", "loan-18");
    for actor in ["reader", "outsider"] {
        assert_eq!(results(root, actor), (all.clone(), false, false));
    }
    let text = run(root, "auditlog decision:loan-17");
    assert!(text.contains("no others is not proved"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_evidence_of_an_older_value_says_what_it_can_prove() {
    let cluster = cluster(single_node().rules(RULES_V5)).await;
    let root = cluster.root();
    run(
        root,
        "ops keys generate --purpose tenant --tenant acme --out ring.key",
    );
    let keyless = fs::read_to_string(root.join("client.toml")).unwrap();
    let keyed = format!("tenant_key_file = \"ring.key\"\n{keyless}");
    fs::write(root.join("client.toml"), &keyed).unwrap();
    let fingerprint = set(root, "a", "loan-17");

    // An active value is renewed in the form that it has, and its bar holds in the other.
    run(root, "cluster upgrade");
    set(root, "a", "loan-17");
    run(root, &format!("cache revoke {fingerprint} --reason wrong"));
    let again = "cache set output --model-name m --model-version 1 --hardware-class c --prompt a";
    assert_contains(&run_failing(root, again), &["output_revoked"]);

    let evidence = format!("evidence {fingerprint} --out e.json");
    let exported = run(root, &format!("{evidence} --contents"));
    assert_contains(
        &exported,
        &["version 1", "without a key of its own", "PROVED"],
    );
    let exported = run(root, &format!("{evidence} --value --plain-text plain"));
    assert_contains(&exported, &["encrypted with your tenant key"]);
    assert_eq!(fs::read_to_string(root.join("plain")).unwrap(), "4");

    // A file with an output can be renewed like any other.
    let newer = set(root, "b", "loan-18");
    run(root, "cache supersede-model m/1 m/2 --reason biased");
    run(root, &format!("evidence {newer} --contents --out e.json"));
    run(root, "evidence renew e.json --out renewed.json");
    let verdict = run(root, "verify renewed.json --trust policy --verbose");
    assert_contains(&verdict, &["| 4", "biased"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn results_that_the_nodes_do_not_index_are_found_or_declared_missing() {
    let setup = single_node().rules(RULES_V1);
    let rights = [Right::Anchor, Right::AuditAll];
    let cluster = cluster(setup.principal(reserved::TENANT, "anchor", &rights)).await;
    let root = cluster.root();
    let before = set(root, "b", "loan-17");
    let leader = cluster.operator(cluster.leader().await.unwrap()).unwrap();
    leader.upgrade_rules().await.unwrap();
    let all = vec![before, set(root, "a", "loan-17")];
    // This node lists both. One whose state an earlier release built would lack the first.
    assert_eq!(results(root, "reader"), (all.clone(), true, false));

    let text = run(root, "auditlog decision:loan-17 --config reader.toml");
    assert!(text.contains("INCOMPLETE"), "{text}");
    for actor in ["service-a", "outsider"] {
        assert_eq!(results(root, actor), (all.clone(), false, true));
    }

    let port = free_ports(1) + 1;
    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    let anchor = client.replace("service-a", "anchor");
    fs::write(
        root.join("as-anchor.toml"),
        anchor.replace("\"acme\"", "\"_anchor\""),
    )
    .unwrap();

    let index = format!("[index]\nlisten = \"127.0.0.1:{port}\"\n");
    let anchor = format!("client = \"as-anchor.toml\"\nstate = \"anchor\"\n{index}");
    fs::write(root.join("anchor.toml"), anchor).unwrap();
    let _anchor = start_anchor(root, port);
    for actor in ["reader", "outsider"] {
        let own = client.replace("service-a", actor);
        let indexed = format!("index = \"http://127.0.0.1:{port}\"\n{own}");
        fs::write(root.join("indexed.toml"), indexed).unwrap();
        assert_eq!(results(root, "indexed"), (all.clone(), false, false));
    }
}
