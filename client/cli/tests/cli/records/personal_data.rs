//! Personal data stays out of the ledger, and `erase --person` reaches all of it.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use candor_client::{Client, FieldsWithParameters, HARDWARE_UNDISCLOSED, Metadata, SetOptions};
use serde_json::Value;

use super::{
    HOUR, assert_contains, cluster, cluster_with_nodes, command, find_text, run, run_failing,
};
use crate::common::candor;

const PEOPLE: &str = "decision_id,model,prediction,customer_id,last_name,email,region,timestamp\n\
                      loans/1,m,manual review,C-9,Quillfeather,orla@example.org,north,2013-03-04T10:00:00Z\n\
                      loans/2,m,approved,C-9,Quillfeather,orla@example.org,north,2013-04-04T10:00:00Z\n\
                      loans/3,m,refusé,C-1,Talbotashby,wren@example.org,south,2013-04-30T23:00:00Z\n";

fn json(root: &Path, arguments: &str) -> Value {
    serde_json::from_slice(&command(root, &format!("{arguments} --output json")).stdout).unwrap()
}

fn preview_and_import(root: &Path) {
    fs::write(root.join("people.csv"), PEOPLE).unwrap();
    let preview = run(
        root,
        "record import people.csv --permanent region --dry-run",
    );
    let row = |column: &str| {
        preview
            .lines()
            .find(|line| line.trim().starts_with(column))
            .unwrap()
    };
    assert_contains(row("email"), &["erasable", "orla@example.org"]);
    assert_contains(row("customer_id"), &["person", "pseudonym", "sha3-256:"]);
    assert_contains(row("region"), &["permanent", "north | south"]);
    assert_contains(
        &run(root, "record import people.csv --permanent region"),
        &["3 added"],
    );
}

fn find_by_time_and_id(root: &Path) {
    let april = run(root, "record find --from 2013-04-01 --to 2013-04-30");
    assert_contains(
        &april,
        &[
            "2 found",
            "2013-04-30T23:00:00Z",
            "model=m  prediction=refusé",
        ],
    );
    for id in ["loans/1", "decision:loans/1", "deadbeef42"] {
        run(root, &format!("evidence {id} --out evidence.json"));
    }
    assert!(!run_failing(root, "auditlog loan-0").contains("fingerprint"));
}

fn assert_only_labels_are_in_plain_text(root: &Path, input_hash: &str) {
    for text in ["Quillfeather", "orla@", "C-9", "falconry", input_hash] {
        assert_eq!(
            find_text(
                &root.join("node-1"),
                &format!("{text}{}", if text == "C-9" { "\"" } else { "" })
            ),
            None,
            "{text}"
        );
    }

    for text in ["manual review", "refusé", "north", "b-7"] {
        assert!(
            find_text(&root.join("node-1/ledger"), text).is_some(),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_is_erased_across_a_new_tenant_key_except_under_a_hold() {
    let cluster = cluster().await;
    let root = cluster.root();
    preview_and_import(root);

    run(
        root,
        "ops keys generate --purpose tenant --tenant acme --out tenant.key",
    );
    let config = root.join("client.toml");
    let settings = "tenant_key_file = \"tenant.key\"\npermanent_fields = [\"branch\"]\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + settings).unwrap();
    assert_contains(
        &run(root, "record import people.csv"),
        &["0 added, 3 already"],
    );

    let input_hash = "ab".repeat(32);
    let fields = format!(
        "--field modelId=m --field userId=C-9 --field branch=b-7 --field hobby=falconry --field inputHash={input_hash}"
    );
    run(root, &format!("record add deadbeef42 {fields}"));
    let client = Client::from_config(&config).unwrap();
    let request = FieldsWithParameters::of_request(
        r#"{"model": "m", "prompt": "p"}"#,
        "1",
        HARDWARE_UNDISCLOSED,
    )
    .unwrap();
    let told = Metadata {
        decision: Some("deadbeef42".to_owned()),
        ..Metadata::default()
    };
    client
        .set(
            &request,
            "Dear Orla",
            HOUR,
            SetOptions {
                told,
                ..SetOptions::default()
            },
        )
        .await
        .unwrap();
    assert_only_labels_are_in_plain_text(root, &input_hash);
    find_by_time_and_id(root);

    run(
        root,
        "record add loans/2 --kind hold --field action=set --field approver=legal",
    );
    let names_them = "erase --person customer-58213 --reason for-Customer_58213 --approver dpo";
    assert_contains(
        &run_failing(root, names_them),
        &["would stay in the ledger"],
    );

    let erase = "erase --person C-9 --reason gdpr-17 --approver dpo";
    assert_contains(
        &run_failing(root, erase),
        &["the output of entry", "loans%2F2: under a legal hold"],
    );
    assert_eq!(client.get_verified::<String>(&request).await.unwrap(), None);

    let contents =
        |id: &str| json(root, &format!("record show {id} --contents"))["contents"].to_string();
    assert_eq!([contents("loans/1"), contents("deadbeef42")], ["[]", "[]"]);
    assert_contains(&contents("loans/2"), &["Quillfeather"]);

    run(
        root,
        "record add loans/2 --kind hold --field action=lift --field approver=legal",
    );
    assert_contains(
        &run(root, erase),
        &["erased     texts", "ledger entries stay unless they expire"],
    );
    assert_eq!(contents("loans/2"), "[]");
    assert_contains(&contents("loans/3"), &["Talbotashby"]);
    assert_contains(
        &run_failing(root, &erase.replace("C-9", "C-0")),
        &["found nothing"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn two_imports_at_once_and_an_import_after_an_earlier_release_add_each_row_once() {
    let cluster = cluster_with_nodes(3).await;
    let root = cluster.root();
    // Release 821061c stored these fields for the first row.
    let mut earlier = candor_client::NewRecord::new(
        candor_records::parse_subject("0").unwrap(),
        "decision",
        "candor.decision/1",
        r#"{"model": "m"}"#,
    )
    .unwrap();
    earlier.record.insert("region".to_owned(), "north".into());

    let client = cluster.client("service-a").unwrap();
    client
        .add_record(earlier, candor_client::ChangeOptions::default())
        .await
        .unwrap();

    let rows: Vec<_> = (0..600).map(|id| format!("{id},m,north")).collect();
    fs::write(
        root.join("rows.csv"),
        format!("id,model,region\n{}\n", rows.join("\n")),
    )
    .unwrap();
    let start = |file: &str| {
        let mut import = candor(root);
        import
            .env("CANDOR_CONFIG", "client.toml")
            .args(["record", "import", file, "--output", "json"]);
        import
            .stdin(fs::File::open(root.join("rows.csv")).unwrap())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let added = [start("rows.csv"), start("-")].map(|import| {
        let output: Value =
            serde_json::from_slice(&import.wait_with_output().unwrap().stdout).unwrap();
        output["added"].as_u64().unwrap()
    });
    assert_eq!(added.iter().sum::<u64>(), 599, "{added:?}");
    assert_contains(
        &run(root, "record find --model m --limit 2000"),
        &["600 found"],
    );
}
