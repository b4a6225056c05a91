//! What a gateway's journal does with records that the ledger rejects, and with erased ones.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{
    ChangeOptions, Client, FieldsWithParameters, GetOptions, HARDWARE_UNDISCLOSED, Lookup,
    NewRecord, Search,
};
use candor_journal::{DeadLetters, Journal, PendingRecord, Recorder};
use candor_ledger::entry::Subject;
use candor_local::WAIT_TIMEOUT;
use candor_node::api::principal::Right;
use serde_json::{Value, json};

use super::{HOUR, assert_contains, command, find_text, run, run_failing};
use crate::common::single_node;

const ERASE: &str = "--reason gdpr-17 --approver dpo";

fn json(root: &Path, arguments: &str) -> Value {
    serde_json::from_slice(&command(root, &format!("{arguments} --output json")).stdout).unwrap()
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Journals a call as the gateway does.
async fn call(journal: &Journal, decision: &str, mut fields: Value, contents: &[(&str, &str)]) {
    let number = journal.begin("{}".to_owned()).await.unwrap();
    fields["model"] = "clerk".into();
    fields["source"] = journal.name().into();
    fields["source_seq"] = number.into();
    let content = |(role, text): &(&str, &str)| {
        let media_type = if text.starts_with("data:") {
            "text/event-stream"
        } else {
            "text/plain"
        };
        (
            (*role).to_owned(),
            media_type.to_owned(),
            STANDARD.encode(text),
        )
    };
    let record = PendingRecord {
        subject: decision.to_owned(),
        kind: "inference".to_owned(),
        record: fields.to_string(),
        contents: contents.iter().map(content).collect(),
    };
    journal.end(number, vec![record]).await.unwrap();
}

/// Returns the roles of the contents that `record show` prints.
fn roles(root: &Path, arguments: &str) -> Vec<String> {
    let shown = json(root, &format!("record show {arguments} --contents"));
    let contents = shown["contents"].as_array().unwrap().iter();
    contents
        .map(|content| content["role"].as_str().unwrap().to_owned())
        .collect()
}

/// Caches an answer and reads it once. Returns its request and the entry of the hit.
async fn hit(client: &Client) -> (FieldsWithParameters, u64) {
    let request = r#"{"model": "clerk", "prompt": "p"}"#;
    let request = FieldsWithParameters::of_request(request, "1", HARDWARE_UNDISCLOSED).unwrap();
    client
        .set_attested(&request, "Dear Orla", HOUR)
        .await
        .unwrap();
    let Lookup::Hit(hit) = client.get(&request, GetOptions::default()).await.unwrap() else {
        panic!("expected a hit");
    };
    (request, hit.provenance().read_seq.0)
}

/// Fills the journal while no recorder runs, and erases some of what waits in it.
async fn fill(root: &Path, journal: &Journal, read_seq: u64) {
    let prompt = [("request", "Quillfeather")];
    let huge = "x".repeat(9 << 20);
    let events = r#"data: {"choices": [{"delta": {"content": "Hello"}}]}"#;
    let stream = [("answer", events), ("answer_text", "Hello")];
    let ids = json!({
        "request_id": "mine", "span_id": "ours", "provider_request_id": "req_1",
        "response_id": "chatcmpl-1", "observed_model": "clerk-0613",
    });
    call(journal, "streamed", ids, &stream).await;
    call(
        journal,
        "repeated",
        json!({ "response_id": "chatcmpl-1" }),
        &[],
    )
    .await;
    call(
        journal,
        "large",
        json!({}),
        &[("context", &huge), ("answer", "a")],
    )
    .await;
    call(journal, "invalid", json!({ "status": "fine" }), &prompt).await;
    call(
        journal,
        "invalid-anna",
        json!({ "status": "fine", "person": "anna" }),
        &prompt,
    )
    .await;
    call(journal, "ledger", json!({}), &[]).await;
    call(journal, "served", json!({ "read_seq": read_seq }), &prompt).await;
    call(journal, "bert-1", json!({ "person": "bert" }), &prompt).await;
    call(journal, "bert-1", json!({}), &prompt).await;
    call(journal, "bert-held", json!({ "person": "bert" }), &prompt).await;

    run(
        root,
        "record add bert-held --kind hold --field action=set --field approver=legal",
    );
    for target in ["served", "--person bert"] {
        let erased = run_failing(root, &format!("erase {target} {ERASE}"));
        assert_contains(&erased, &["will arrive without their contents"]);
    }
    call(journal, "bert-later", json!({ "person": "bert" }), &prompt).await;
}

fn calls_are_found_by_any_id(root: &Path) {
    for id in ["mine", "ours", "req_1"] {
        let shown = run(root, &format!("record show {id} --contents"));
        assert_contains(&shown, &["Timeline of decision streamed", "| Hello"]);
        assert!(!shown.contains("data:"), "{shown}");
    }

    assert_eq!(roles(root, "mine --raw"), ["answer", "answer_text"]);
    let both = [
        "is the response_id of entry",
        "decision streamed",
        "decision repeated",
    ];
    assert_contains(&run(root, "record show chatcmpl-1"), &both);
    assert_contains(
        &run_failing(root, "record show chatcmpl-1 --html a.html"),
        &["several"],
    );
    assert_contains(
        &run_failing(root, "record show chatcmpl-2"),
        &["no call with that ID"],
    );
    for filter in [
        "--observed-model",
        "--model",
        "--model clerk --model-version",
    ] {
        let found = run(root, &format!("record find {filter} clerk-0613"));
        assert_contains(&found, &["decision:streamed", "1 found"]);
    }
}

async fn dead_letters_are_retried_erased_and_dropped(root: &Path, journal: &Journal) {
    let listed = json(root, "gateway dead-letters list");
    let listed = listed["dead_letters"].as_array().unwrap();
    let subjects: Vec<_> = listed.iter().map(|letter| &letter["subject"]).collect();
    assert_eq!(subjects, ["large", "invalid", "invalid-anna", "ledger"]);
    let large = listed[0]["id"].as_str().unwrap();
    let invalid = listed[1]["id"].as_str().unwrap();
    let shown = run(root, &format!("gateway dead-letters show {large}"));
    assert_contains(&shown, &["`context` (9437184 bytes)"]);

    let letters = DeadLetters::of(&root.join("gateway"));
    let file = letters.file(invalid).unwrap();
    fs::write(
        &file,
        fs::read_to_string(&file)
            .unwrap()
            .replace("\"fine\"", "\"ok\""),
    )
    .unwrap();
    run(
        root,
        &format!("gateway dead-letters retry {invalid} {large}"),
    );
    run(root, &format!("erase --person anna {ERASE}"));
    let erased = listed[2]["id"].as_str().unwrap();
    wait_until("one is recorded, and one has lost its contents", || {
        letters.queued().ids().unwrap().is_empty()
            && journal.dead_letter_count() == 3
            && letters.read(erased).unwrap().reason.contains("erased")
    })
    .await;
    assert!(!letters.read(large).unwrap().contents.is_empty());
    for text in ["Quillfeather", &STANDARD.encode("Quillfeather"), "\"anna"] {
        assert_eq!(find_text(&root.join("gateway"), text), None, "{text}");
    }
    assert_contains(
        &run(root, "gateway dead-letters drop --all"),
        &["3 dropped"],
    );
    wait_until("none remains", || journal.dead_letter_count() == 0).await;

    run(root, "record add barrier --field model=m");
    assert_contains(
        &run(root, "record find --decision invalid --kind inference"),
        &["1 found"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_stops_the_recorder_and_none_brings_erased_contents_back() {
    let setup = single_node().principal("acme", "logger", &[Right::Append]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    let (request, read_seq) = hit(&client).await;
    let journal = Arc::new(Journal::open(&root.join("gateway")).unwrap());
    fill(root, &journal, read_seq).await;

    let recorder = Recorder::new(client.clone(), Arc::clone(&journal));
    let recording = tokio::spawn(async move { recorder.run().await });
    wait_until("the journal drains", || journal.pending_count() == 0).await;
    run(root, "record add barrier --field model=m");
    let search = Search {
        actor: Some("service-a".to_owned()),
        ..Search::default()
    };
    let entries = client.find_records(&search).await.unwrap().entries;
    let number = |line: &[u8]| {
        serde_json::from_slice::<Value>(line).unwrap()["body"]["record"]["source_seq"].as_u64()
    };
    let mut numbers: Vec<_> = entries
        .iter()
        .filter_map(|item| number(&item.line))
        .collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=11).collect::<Vec<_>>());

    assert_eq!(roles(root, "large"), ["answer"]);
    for (decision, count) in [
        ("served", 0),
        ("bert-1", 0),
        ("bert-held", 1),
        ("bert-later", 1),
    ] {
        assert_eq!(roles(root, decision).len(), count, "{decision}");
    }

    wait_until("the answer that `served` got is erased", || {
        json(
            root,
            &format!("auditlog {}", client.fingerprint(&request).unwrap()),
        )
        .to_string()
        .contains("value.erase")
    })
    .await;
    assert_eq!(client.get_verified::<String>(&request).await.unwrap(), None);
    client
        .set_attested(&request, "A new answer", HOUR)
        .await
        .unwrap();

    calls_are_found_by_any_id(root);
    dead_letters_are_retried_erased_and_dropped(root, &journal).await;
    recording.abort();

    // Whoever may only append must not be able to have the gateway erase.
    let subject = Subject::Decision("erasure-requests".to_owned());
    let forged = NewRecord::new(subject, "erasure", "candor.erasure/1", "{}").unwrap();
    let logger = cluster.client("logger").unwrap();
    let refused = logger.add_record(forged, ChangeOptions::default()).await;
    assert_eq!(refused.unwrap_err().code(), "PERMISSION_DENIED");
}
