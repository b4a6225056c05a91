//! What searches cost, in entries and in bytes.

use std::fs;

use candor_client::{ChangeOptions, Client, NewRecord, Search};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_local::Setup;
use serde_json::{Value, json};

use super::run;

#[tokio::test(flavor = "multi_thread")]
async fn a_search_costs_an_entry_for_a_thousand_records_and_a_day_fetches_only_its_own() {
    let cluster = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .without_failover()
        .bootstrap()
        .await
        .unwrap();
    let root = cluster.root();
    let rows = (0..1_100).map(|number| {
        let day = if number < 3 { "03-02" } else { "05-09" };
        let row = json!({
            "decision": format!("loan-{number}"), "model": "risk", "prediction": "approved",
            "occurred": format!("2026-{day}T10:00:00Z"), "explanation": format!("reason {number}."),
        });
        row.to_string()
    });
    fs::write(root.join("rows.jsonl"), rows.collect::<Vec<_>>().join("\n")).unwrap();
    run(root, "record import rows.jsonl");

    // A page has at most 500 entries, so the node has sent none of the newer ones.
    let client = Client::from_config(&root.join("client.toml")).unwrap();
    let day =
        Micros::parse_typed("2026-03-02").unwrap()..=Micros::parse_typed_end("2026-03-02").unwrap();
    let page = client
        .find_in_period(&Search::default(), day)
        .await
        .unwrap();
    assert_eq!(page.entries.len(), 3);
    assert!(page.next.is_none());

    let find = |flags: &str| -> Value {
        serde_json::from_str(&run(root, &format!("record find --output json {flags}"))).unwrap()
    };
    assert_eq!(
        find("--phrase teapot --model risk")["searched"]["records"],
        1_100
    );
    assert_eq!(
        find("--kind content_search")["entries"]
            .as_array()
            .unwrap()
            .len(),
        2
    );

    let subject = Subject::Decision("candor-searches".to_owned());
    let forged = NewRecord::new(
        subject,
        "content_search",
        "candor.content_search/1",
        r#"{"candor_read":[7]}"#,
    )
    .unwrap();
    let client = client.with_permanent_fields(&["candor_read".to_owned()]);
    let refusal = client
        .add_record(forged, ChangeOptions::default())
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("only the nodes"), "{refusal}");
}
