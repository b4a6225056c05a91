//! Imports, shows, proves and erases decision records from the command line.

use std::fs;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use crate::common::{candor, output_text, with_nodes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{
    ChangeOptions, Client, FieldsWithParameters, HARDWARE_UNDISCLOSED, NewRecord, Search,
};
use candor_ledger::entry::Subject;
use candor_local::directories::list_files;
use candor_local::{Cluster, WAIT_TIMEOUT};
use candor_node::api::principal::Right;

mod agreement;
mod answer_property;
mod cache_property;
mod cached_results;
mod completeness;
mod costs;
mod interruptions;
mod journal;
mod later_imports;
mod personal_data;
mod search;
mod tenant_keys;

const HOUR: Duration = Duration::from_hours(1);

async fn cluster() -> Cluster {
    cluster_with_nodes(1).await
}

async fn cluster_with_nodes(nodes: u64) -> Cluster {
    let setup = with_nodes(nodes).principal("ops", "backup", &[Right::Backup]);
    let cluster = setup.bootstrap().await.unwrap();
    let client = fs::read_to_string(cluster.root().join("client.toml")).unwrap();
    let backup = client.replace("service-a.token", "backup.token");
    fs::write(cluster.root().join("backup.toml"), backup).unwrap();
    cluster
}

fn command(folder: &Path, arguments: &str) -> Output {
    let mut command = candor(folder);
    let command = command.env("CANDOR_CONFIG", "client.toml");
    command.args(arguments.split(' ')).output().unwrap()
}

/// Runs a command that must succeed, and returns its output.
fn run(folder: &Path, arguments: &str) -> String {
    let output = command(folder, arguments);
    assert!(
        output.status.success(),
        "{arguments}: {}",
        output_text(&output)
    );
    output_text(&output)
}

/// Runs a command that must fail, and returns its output.
fn run_failing(folder: &Path, arguments: &str) -> String {
    let output = command(folder, arguments);
    assert!(
        !output.status.success(),
        "{arguments}: {}",
        output_text(&output)
    );
    output_text(&output)
}

fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in {text}");
    }
}

/// Verifies evidence as an outsider would: in an empty directory, with only the trust policy.
fn verify_evidence(root: &Path, evidence: &str) -> String {
    let empty = tempfile::tempdir().unwrap();
    for name in [evidence, "policy"] {
        fs::copy(root.join(name), empty.path().join(name)).unwrap();
    }

    let verify = ["verify", evidence, "--trust", "policy", "--verbose"];
    let audit = candor(empty.path()).args(verify).output().unwrap();
    assert!(audit.status.success(), "{}", output_text(&audit));
    output_text(&audit)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_is_shown_by_its_id_and_proved_to_outsiders() {
    let cluster = cluster().await;
    let root = cluster.root();
    let model = "record add model:credit-risk/4.2.0 --kind model --field event=";
    let unapproved = "warning: `deployed` has no `deployment_approved` before it";
    assert_contains(&run(root, &format!("{model}deployed")), &[unapproved]);
    assert_contains(
        &run(root, "record add 1 --kind reveiw"),
        &["warning: kind `reveiw`"],
    );
    run(
        root,
        &format!("{model}training_completed --field training_data=loans-2025q4"),
    );
    run(
        root,
        &format!("{model}deployment_approved --field actor=risk-board"),
    );
    fs::write(root.join("reason.txt"), "Income was proved by letter.").unwrap();
    for record in [
        "--field model=credit-risk --field model_version=4.2.0 --field prediction=declined --field confidence=0.91",
        "--kind review --field reviewer=u-4 --field action=override --field prediction=approved --content reason=reason.txt",
        "--kind outcome --field action=paid-out --field system=core-banking",
    ] {
        run(root, &format!("record add loan-17 {record}"));
    }

    let timeline = run(root, "record show loan-17 --contents --evidence loan.json");
    let parts = [
        "declined, by model credit-risk 4.2.0",
        "u-4 overrode the decision: approved",
        "reason: Income was proved by letter.",
        "paid-out, in core-banking",
        "training data: loans-2025q4",
        "actor: risk-board",
        unapproved,
    ];
    assert_contains(&timeline, &parts);
    assert_contains(&verify_evidence(root, "loan.json"), &["3 records valid"]);

    // The same timeline as HTML, with a script in it that must be escaped.
    fs::write(root.join("note.txt"), "<script>alert(1)</script>").unwrap();
    run(
        root,
        "record add loan-17 --kind outcome --field action=notified --content note=note.txt",
    );
    run(root, "record show loan-17 --contents --html loan.html");
    let page = fs::read_to_string(root.join("loan.html")).unwrap();
    assert_contains(&page, &["u-4 overrode the decision: approved", "alert(1)"]);
    assert_eq!(page.matches("<script").count(), 1, "only the page's data");

    let (_, evidence) = page.split_once("base64,").unwrap();
    let evidence = STANDARD
        .decode(evidence.split('"').next().unwrap())
        .unwrap();
    fs::write(root.join("page.json"), evidence).unwrap();
    assert_contains(&verify_evidence(root, "page.json"), &["4 records valid"]);

    // Genuine evidence inside a page does not vouch for the page's text.
    fs::write(root.join("edited.html"), page.replace("overrode", "upheld")).unwrap();
    let edited = command(root, "verify edited.html --verbose");
    let text = output_text(&edited);
    assert_eq!(edited.status.code(), Some(1), "{text}");
    assert_contains(&text, &["text-changed"]);
}

/// Covers each step's inputs, its policy and its outcome.
#[tokio::test(flavor = "multi_thread")]
async fn every_step_of_an_agent_run_is_shown_by_its_id_and_proved_to_outsiders() {
    let cluster = cluster().await;
    let root = cluster.root();
    let of_model =
        r#""model": "small", "model_version": "7", "policy": "claims/12", "parent_span_id": "a1""#;
    let steps = [
        r#""kind": "agent", "agent": "claims-helper", "span_id": "a1""#.to_owned(),
        format!(
            r#""kind": "inference", {of_model}, "span_id": "b1", "prompt": "What does claim 81 lack?""#
        ),
        r#""kind": "tool", "tool": "look-up", "authority": "claims-team", "parent_span_id": "b1""#
            .to_owned(),
        format!(
            r#""kind": "inference", {of_model}, "span_id": "b2", "context": "The claim and its papers.""#
        ),
        format!(
            r#""kind": "decision", {of_model}, "span_id": "b3", "prediction": "ask-for-papers""#
        ),
        r#""kind": "outcome", "action": "letter-sent", "system": "mail""#.to_owned(),
    ];
    let lines = steps.map(|step| format!(r#"{{"decision": "run-3", {step}}}"#));
    fs::write(root.join("run.jsonl"), lines.join("\n")).unwrap();
    assert_contains(&run(root, "record import run.jsonl"), &["6 added"]);

    let timeline = run(root, "record show run-3 --contents --evidence run.json");
    let parts = [
        "ask-for-papers, by model small 7",
        "  claims-helper started",
        "    called model small 7",
        "prompt: What does claim 81 lack?",
        "      called tool look-up",
        "context: The claim and its papers.",
        "letter-sent, in mail",
    ];
    assert_contains(&timeline, &parts);
    assert_contains(&verify_evidence(root, "run.json"), &["6 records valid"]);
}

/// Returns the same table of decisions in several file formats and encodings.
fn file_formats() -> Vec<(&'static str, Vec<u8>)> {
    let plain = "decision_id,timestamp,model,confidence,prediction,note\n\
                 imp-1,2026-03-31T14:05:00Z,credit-risk,0.91,declined,\"called, twice\"\n\
                 imp-2,2026-04-01T09:30:00Z,credit-risk,0.5,approved,\n";
    let german = "Kreditentscheidungen M\u{e4}rz;;;;;\r\n;;;;;\r\n\
                  Decision ID;Timestamp;Model;Confidence;Prediction;Note\r\n\
                  imp-1;31.03.2026 14:05;credit-risk;0,91;declined;called, twice\r\n\r\n\
                  imp-2;01.04.2026 09:30;credit-risk;50 %;approved;\r\n;;;;;\r\n";
    let lines = r#"{"decisionId": "imp-1", "timestamp": "2026-03-31T16:05:00+02:00", "modelId": "credit-risk", "confidence": 0.91, "prediction": "declined", "note": "called, twice"}

{"decisionId": "imp-2", "timestamp": 1775035800, "modelId": "credit-risk", "confidence": 0.50, "prediction": "approved", "note": null}
"#;
    let list = format!(" [{} ]\n", lines.trim_end().replace("\n\n", "\n,"));
    let utf_16 = |text: &str| {
        let units = text.encode_utf16().flat_map(u16::to_le_bytes);
        [0xff, 0xfe].into_iter().chain(units).collect()
    };
    vec![
        ("plain", plain.into()),
        (
            "with a byte-order mark and CRLF",
            format!("\u{feff}{}", plain.replace('\n', "\r\n")).into(),
        ),
        (
            "UTF-16",
            utf_16(
                &plain
                    .replace(',', "\t")
                    .replace("\"called\t twice\"", "called, twice"),
            ),
        ),
        ("German", german.into()),
        ("JSON lines", lines.into()),
        ("a JSON list", list.into()),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_imports_as_the_same_records_in_every_format_without_duplicates() {
    let cluster = cluster().await;
    let root = cluster.root();
    for (at, (format_name, bytes)) in file_formats().into_iter().enumerate() {
        fs::write(root.join("table"), bytes).unwrap();
        let text = run(root, "record import table");
        let expected = if at == 0 {
            "2 added, 0 already present"
        } else {
            "0 added, 2 already present"
        };
        assert!(text.contains(expected), "{format_name}: {text}");
    }

    let odd = "decision_id,timestamp,model,confidence\nodd-1,01/02/2026,m,0.5\nodd-2,2026-02-01,m,high\n\
               odd-3,2026-02-01,m,0.5\n";
    fs::write(root.join("odd.csv"), odd).unwrap();
    let text = run_failing(root, "record import odd.csv");
    for part in [
        "1 added",
        "line 2: ",
        "--dates day-first",
        "line 3: ",
        "`high` is not a number",
    ] {
        assert!(text.contains(part), "no `{part}` in {text}");
    }

    fs::write(
        root.join("odd.json"),
        r#"[{"decision_id": "odd-4", "score": 1e999}, 5, "a, b"]"#,
    )
    .unwrap();
    let text = run_failing(root, "record import odd.json");
    for part in ["0 added", "item 1: ", "item 2: ", "item 3: "] {
        assert!(text.contains(part), "no `{part}` in {text}");
    }

    let found = run(root, "record find --model credit-risk");
    assert!(found.contains("2 found"), "{found}");

    // Field names from a published schema.
    let published = r#"{"eventType": "training_completed", "modelId": "fraud", "modelVersion": "2", "trainingDataRef": "cards-2025"}
{"decisionId": "pay-1", "modelId": "fraud", "modelVersion": "2", "riskTier": "HIGH", "prediction": "blocked", "alternativePredictions": [{"prediction": "passed", "confidence": 0.2}], "inputFeatures": {"amount": 120.5}, "overrideReason": "He was abroad", "tokenUsage": {"input": 5}, "salesRegion": "north"}
"#;
    fs::write(root.join("published.jsonl"), published).unwrap();
    for text in ["2 added", "2 already present"] {
        let imported = run(root, "record import published.jsonl");
        assert!(imported.contains(text), "{imported}");
    }

    let timeline = run(root, "record show pay-1 --contents");
    for part in [
        "training data: cards-2025",
        "alternative predictions: confidence 0.2, prediction passed",
        "features: amount 120.5",
        "override reason: He was abroad",
        "sales region: north",
    ] {
        assert!(timeline.contains(part), "no `{part}` in {timeline}");
    }
}

/// Returns a file below `folder` that contains `text`, if there is one.
fn find_text(folder: &Path, text: &str) -> Option<String> {
    let found = list_files(folder).unwrap().into_iter().find(|file| {
        // A file may be deleted during the search.
        let bytes = fs::read(folder.join(file)).unwrap_or_default();
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    });
    found.map(|file| file.display().to_string())
}

async fn write(client: &Client, seed: u64, output: &str) -> FieldsWithParameters {
    let request = format!(r#"{{"model": "m", "seed": {seed}, "messages": []}}"#);
    let fields = FieldsWithParameters::of_request(&request, "1", HARDWARE_UNDISCLOSED).unwrap();
    client.set_attested(&fields, output, HOUR).await.unwrap();
    fields
}

/// Keeps writing until no file on any node contains `text`.
async fn write_until_erased(cluster: &Cluster, client: &Client, text: &str) {
    let remaining_file = || {
        let mut nodes = cluster.nodes();
        nodes.find_map(|node| find_text(&cluster.folder(node), text))
    };
    let deadline = tokio::time::Instant::now() + 2 * WAIT_TIMEOUT;
    let mut seed = 100;
    while let Some(file) = remaining_file() {
        let is_late = tokio::time::Instant::now() > deadline;
        assert!(!is_late, "the text is still in {file}");
        write(client, seed, "another").await;
        seed += 1;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pagination_continues_after_the_client_has_seen_a_newer_checkpoint() {
    let cluster = cluster().await;
    let client = cluster.client("service-a").unwrap();
    let subject = Subject::Decision("loan-1".to_owned());
    let record = NewRecord::new(subject, "note", "acme.note/1", "{}").unwrap();
    for added in client
        .add_records(vec![record; 501], ChangeOptions::default())
        .await
    {
        added.unwrap();
    }

    let search = Search {
        decision: Some("loan-1".to_owned()),
        ..Search::default()
    };
    let first = client.find_records(&search).await.unwrap();
    write(&client, 1, "sealed later").await;
    let second = client.find_more(&first.next.unwrap()).await.unwrap();
    assert_eq!(first.entries.len() + second.entries.len(), 501);
    assert_eq!(second.checkpoint, first.checkpoint);
}

const PLANTED: &str = "Anna Example lives at 7 Planted Road";

#[tokio::test(flavor = "multi_thread")]
async fn erased_values_are_on_no_node_and_in_no_backup_and_old_proofs_stay_valid() {
    let mut cluster = cluster_with_nodes(3).await;
    let root = cluster.root().to_owned();
    let client = cluster.client("service-a").unwrap();
    let fields = write(&client, 1, PLANTED).await;
    let fingerprint = client.fingerprint(&fields).unwrap();
    fs::write(root.join("prompt"), PLANTED).unwrap();
    run(
        &root,
        "record add loan-9 --field model=m --content prompt=prompt",
    );

    let search = Search {
        decision: Some("loan-9".to_owned()),
        ..Search::default()
    };
    let seq = client.find_records(&search).await.unwrap().entries[0].seq();

    // Once the key is erased, no copy of the encrypted contents can be read.
    let key = client.read_content(seq, "key").await.unwrap().value;
    let secret = std::str::from_utf8(&key).unwrap().lines().last().unwrap();
    run(&root, "backup create copy --config backup.toml");
    run(&root, &format!("evidence {fingerprint} --out before.json"));
    for text in [PLANTED, secret] {
        for folder in ["node-3", "copy"] {
            assert!(find_text(&root.join(folder), text).is_some(), "{folder}");
        }
    }

    cluster.stop(3).await.unwrap();
    for subject in ["loan-9", &fingerprint.to_string()] {
        let erase = format!("erase {subject} --reason gdpr-17 --approver dpo");
        if subject == "loan-9" {
            let hold = "record add loan-9 --kind hold --field approver=legal --field action=";
            run(&root, &format!("{hold}set"));
            assert_contains(&run_failing(&root, &erase), &["under a legal hold"]);
            run(&root, &format!("{hold}lift"));
            let other = run_failing(&root, &format!("{erase} --role other"));
            assert_contains(&other, &["no content of this subject has"]);
        }
        run(&root, &erase);
        assert_contains(&run(&root, &erase), &["nothing left to erase"]);
    }

    cluster.start(3).await.unwrap();
    write_until_erased(&cluster, &client, PLANTED).await;
    write_until_erased(&cluster, &client, secret).await;

    // Both the updated backup and a new one omit the erased values.
    for location in ["copy", "new"] {
        let text = run(
            &root,
            &format!("backup create {location} --config backup.toml"),
        );
        assert!(!text.contains("missing"), "{text}");
        assert_eq!(find_text(&root.join(location), PLANTED), None, "{location}");
        assert_eq!(find_text(&root.join(location), secret), None, "{location}");
        run(&root, &format!("backup verify {location} --trust policy"));
    }

    let found: Option<String> = client.get_verified(&fields).await.unwrap();
    assert_eq!(found, None);
    client.read_content(seq, "prompt").await.unwrap_err();
    let timeline = run(&root, "record show loan-9 --contents --evidence after.json");
    assert_contains(
        &timeline,
        &["prompt: erased with the approval of dpo; reason: gdpr-17"],
    );
    verify_evidence(&root, "before.json");
    assert_contains(&verify_evidence(&root, "after.json"), &["erased"]);
}
