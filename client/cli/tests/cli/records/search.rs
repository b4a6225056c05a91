//! Finds records by any ID, by an API key, by a phrase, and by days in a time zone.

use std::fs;
use std::path::Path;

use candor_client::internal::{ClientExt as _, Outgoing, Writer};
use candor_client::{
    ChangeOptions, Client, ClientBuilder, Config, Deduplicator, NewRecord, PrivacyPolicy,
};
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Subject;
use candor_local::Setup;
use candor_local::directories::list_files;
use candor_node::api::principal::Right;
use candor_records::record::privacy::intake_policy;
use serde_json::{Value, json};

use super::{assert_contains, cluster, run, run_failing};
use crate::common::{candor, output_text};

const JSON: &str = "application/json";

fn call(case: &str, mut fields: Value) -> NewRecord {
    fields["model"] = "helper".into();
    let subject = Subject::Decision(case.to_owned());
    NewRecord::new(
        subject,
        "inference",
        "candor.inference/1",
        &fields.to_string(),
    )
    .unwrap()
}

/// Stores records as a gateway does.
async fn add(client: Client, records: Vec<NewRecord>) {
    let records = records
        .into_iter()
        .map(|record| Outgoing::new(client.parse_record(&record)))
        .collect();
    for outcome in Writer::for_gateway(&client)
        .add(records, ChangeOptions::default())
        .await
    {
        outcome.unwrap();
    }
}

/// Runs a search in Los Angeles. In an argument, `~` stands for a space.
fn find(root: &Path, arguments: &str) -> Value {
    let output = candor(root)
        .envs([
            ("CANDOR_CONFIG", "client.toml"),
            ("TZ", "America/Los_Angeles"),
        ])
        .args(["record", "find", "--output", "json"])
        .args(
            arguments
                .split_whitespace()
                .map(|word| word.replace('~', " ")),
        )
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn cases(items: &Value) -> String {
    let subjects = items
        .as_array()
        .unwrap()
        .iter()
        .map(|item| item["subject"].as_str().unwrap());
    subjects
        .collect::<Vec<_>>()
        .join(" ")
        .replace("decision:", "")
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_found_by_any_id_by_their_key_and_by_a_local_day() {
    let cluster = cluster().await;
    let root = cluster.root();
    assert_eq!(cases(&find(root, "")["entries"]), "");

    let config = Config::read(&root.join("client.toml")).unwrap();
    let policy = PrivacyPolicy::strict(&["event_id".to_owned()]);
    let builder = ClientBuilder::from(config).privacy_policy(policy);
    let client = builder.build().unwrap();
    let proxied = json!({
        "occurred": "2026-04-29T01:30:00Z", "response_id": "chatcmpl-7", "trace_id": "ab".repeat(16),
        "call_id": client.session_key("my session"),
        "credential_pseudonym": client.credential_pseudonym(&[b"sk-invented".to_vec()]),
    });
    let reported = json!({
        "occurred": "2999-01-01T00:00:00Z", "conversation": "chat 9", "event_id": 4711,
        "api_key_id": hex::encode(sha256_parts(&[b"sk-invented"])),
    });
    add(
        client,
        vec![call("proxied", proxied), call("reported", reported)],
    )
    .await;
    run(root, "record add own --kind shipment");
    fs::write(root.join("api-key"), "Bearer sk-invented\n").unwrap();

    let traceparent = format!("00-{}-00f067aa0ba902b7-01", "AB".repeat(16));
    for (arguments, expected) in [
        ("", "own reported proxied"),
        ("chatcmpl-7", "proxied"),
        ("chatcmpl-7 --model other", ""),
        ("my~session", "proxied"),
        (&traceparent, "proxied"),
        ("chat~9", "reported"),
        ("4711", "reported"),
        ("--api-key-file api-key", "reported proxied"),
        ("--to 2026-04-28", ""),
        // Nothing can have occurred after it was recorded.
        ("--from 2998-01-01", ""),
        ("--to 2998-01-01", "own reported proxied"),
        (
            "--from 2026-04-28 --to 2026-04-28 --timezone local",
            "proxied",
        ),
    ] {
        assert_eq!(
            cases(&find(root, arguments)["entries"]),
            expected,
            "{arguments}"
        );
    }

    let limited = run(root, "record find 4711 --max-records 1");
    assert_contains(&limited, &["1 found"]);
    let in_india = run(root, "record find proxied --timezone Asia/Kolkata");
    assert_contains(&in_india, &["2026-04-29T07:00:00+05:30"]);
}

/// A long chat with a complaint in its third turn, a streamed answer, and two without text.
fn conversations() -> Vec<NewRecord> {
    let mut messages = vec![json!({"role": "system", "content": "Be kind. ".repeat(3_000)})];
    let mut records = Vec::new();
    for text in ["Hello", "Listen", "Zoë’s kettle was\nBILLED twice!", "Bye"] {
        messages.push(json!({"role": "user", "content": text}));
        let body = json!({"messages": messages})
            .to_string()
            .replace('ë', r"\u00eb");
        records.push(call("long", json!({"person": "ann"})).with("prompt", JSON, body));
    }

    let events = ["Zoë's ket", "tle was billed", " once."].map(|text| {
        format!(
            "data: {}\n\n",
            json!({"choices": [{"index": 0, "delta": {"content": text}}]})
        )
    });
    records.extend([
        call("streamed", json!({"person": "bob"})).with(
            "answer",
            "text/event-stream",
            events.concat(),
        ),
        call("image", json!({})).with("answer", "image/png", &b"\x89PNG\r\n\x1a\n\0\xff"[..]),
        call("bare", json!({})),
    ]);
    records
}

#[tokio::test(flavor = "multi_thread")]
async fn a_phrase_search_needs_the_right_states_its_gaps_and_stores_no_phrase() {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .without_failover()
        .principal("acme", "analyst", &[Right::Entries])
        .principal("acme", "examiner", &[Right::Audit]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let config = fs::read_to_string(root.join("client.toml")).unwrap();
    for actor in ["analyst", "examiner"] {
        let config = config.replace("service-a.token", &format!("{actor}.token"));
        fs::write(root.join(format!("{actor}.toml")), config).unwrap();
    }
    add(
        Client::from_config(&root.join("client.toml")).unwrap(),
        conversations(),
    )
    .await;
    let search = |more: &str| find(root, &format!("--phrase zoe's~kettle~was~billed {more}"));

    let all = search("");
    assert_eq!(cases(&all["hits"]), "streamed long");
    assert_eq!(all["hits"][1]["excerpt"], "Zoë’s kettle was BILLED twice!");
    assert_eq!(all["not_searched"], json!({"not_stored": 1, "not_text": 1}));
    assert_eq!(all["unsearched_before"], Value::Null);
    let recorded = &find(root, "--kind content_search")["entries"][0];
    assert_eq!(recorded["seq"], all["search_entry"]);
    let fields = &recorded["body"]["record"];
    assert_eq!([&fields["entries"], &fields["searched_cases"]], [6, 3]);
    assert_contains(
        &run(root, "record show image"),
        &["service-a searched the contents"],
    );

    for limit in ["--max-records 2", "--limit 1"] {
        let first = search(limit);
        let rest = search(&format!("--before {}", first["unsearched_before"]));
        assert_eq!(
            [cases(&first["hits"]), cases(&rest["hits"])],
            ["streamed", "long"]
        );
    }

    // Only a case that is shown gets an entry, and a view of all its turns gets one.
    let events = || {
        let timeline = run(root, "record show long --output json");
        timeline.matches("record.read").count()
    };
    let before = events();
    assert_eq!(cases(&search("--limit 1")["hits"]), "streamed");
    assert!(before > 0 && events() == before);
    run(root, "record show long --contents");
    assert_eq!(events(), before + 1);

    assert_eq!(
        cases(&search("--person ann --config examiner.toml")["hits"]),
        "long"
    );
    let refusal = run_failing(root, "record find --phrase kettle --config analyst.toml");
    assert_contains(&refusal, &["may not read contents"]);

    run(
        root,
        "erase --person ann --reason request --approver officer",
    );
    let rest = search("--model helper");
    assert_eq!(cases(&rest["hits"]), "streamed");
    assert_eq!(rest["not_searched"]["erased"], 4);
    for file in list_files(root).unwrap() {
        let bytes = fs::read(&file).unwrap_or_default();
        assert_eq!(
            memchr::memmem::find(&bytes, b"kettle"),
            None,
            "{}",
            file.display()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_whose_custom_field_an_earlier_release_kept_permanent_is_known_again() {
    let cluster = cluster().await;
    let config = || Config::read(&cluster.root().join("client.toml")).unwrap();
    let record = |branch: &str| call("a", json!({ "branch": branch }));
    let earlier = ClientBuilder::from(config()).privacy_policy(intake_policy());
    add(earlier.build().unwrap(), vec![record("b-7")]).await;

    let client = ClientBuilder::from(config()).build().unwrap();
    let mut known = Deduplicator::new(client);
    let duplicates = known.find_duplicates(&[record("b-8"), record("b-7")]).await;
    assert_eq!(duplicates.unwrap(), [false, true]);
}
