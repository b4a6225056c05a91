//! What an import does about ids that are in use, erased persons and its own mistakes.

use std::fs;

use candor_node::api::principal::Right;
use serde_json::Value;

use super::{assert_contains, cluster, command, run, run_failing};
use crate::common::single_node;

#[tokio::test(flavor = "multi_thread")]
async fn a_later_file_neither_merges_with_other_decisions_nor_undoes_an_erasure() {
    let cluster = cluster().await;
    let root = cluster.root();
    let write = |name: &str, rows: &str| {
        let header = "id,timestamp,model,prediction,customer_id,nickname";
        fs::write(root.join(name), format!("{header}\n{rows}")).unwrap();
    };
    let march = "1,2024-01-05,cards,yes,c-1,Quill\n2,2024-01-05,cards,yes,c-2,Wren\n";
    write("march.csv", march);
    write(
        "homes.csv",
        "0,2024-01-05,homes,no,,a\n1,2024-01-05,homes,no,,b\n",
    );
    write("others.csv", "1,2024-01-05,cards,yes,c-9,Ash\n");

    let together = run_failing(root, "record import march.csv homes.csv");
    assert_contains(
        &together,
        &["the model `cards` in an earlier row", "--id-prefix"],
    );
    assert_contains(&run(root, "record import march.csv"), &["2 added"]);

    let others = run_failing(root, "record import others.csv");
    assert_contains(
        &others,
        &["another person in entry", "nothing was imported"],
    );
    assert_contains(
        &run(root, "record import homes.csv --id-prefix h-"),
        &["2 added"],
    );

    run(root, "erase --person c-1 --reason gdpr-17 --approver dpo");
    let april = march
        .replace("Quill", "Quilly")
        .replace("yes,c-2", "no,c-2")
        + "3,2024-02-01,cards,yes,c-1,Quill\n4,2099-01-01,cards,yes,c-1,Returned\n";
    write("april.csv", &april);
    let parts = [
        "in its erasable contents",
        "in `prediction`",
        "2 added, 0 already present, 0 rejected, 2 changed",
        "1 added without contents",
    ];
    assert_contains(&run_failing(root, "record import april.csv"), &parts);

    let added = run(
        root,
        "record import april.csv --on-change add --permanent nickname",
    );
    assert_contains(&added, &["2 added, 2 already", "1 added without contents"]);
    for (id, text, is_readable) in [
        (1, "Quill", false),
        (3, "Quill", false),
        (4, "Returned", true),
    ] {
        let shown = run(root, &format!("record show {id} --contents"));
        assert_eq!(shown.contains(text), is_readable, "{shown}");
    }

    for (cells, expected) in [
        ("1,on time", "1 added"),
        ("1.0,on time", "1 already present"),
        ("1.0,late", "1 changed"),
    ] {
        fs::write(
            root.join("paid.csv"),
            format!("id,action,truth,note\n2,paid,{cells}\n"),
        )
        .unwrap();
        let import = "record import paid.csv --kind outcome --on-change skip";
        assert_contains(&run(root, import), &[expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_retracted_once_by_a_writer_and_can_then_be_repeated() {
    let setup = single_node().principal("acme", "appender", &[Right::Append, Right::Read]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let config = fs::read_to_string(root.join("client.toml")).unwrap();
    let config = config.replace("service-a.token", "appender.token");
    fs::write(root.join("appender.toml"), config).unwrap();
    fs::write(root.join("rows.csv"), "id,repaid\n1,yes\n2,no\n").unwrap();

    let import = "record import rows.csv --map outcome.truth=repaid --set model=";
    let output = command(root, &format!("{import}wrong --output json")).stdout;
    let output: Value = serde_json::from_slice(&output).unwrap();
    let first = output.pointer("/entries/first").unwrap();
    let last = output.pointer("/entries/last").unwrap();
    let why = "--reason wrong-model --approver anna";
    let retract = format!("record retract {first} {last} {why}");

    let denied = run_failing(root, &format!("{retract} --config appender.toml"));
    assert_contains(&denied, &["requires the right `write`"]);
    let close = "record add 1 --kind finding_step --field step=accept --config appender.toml";
    assert_contains(&run_failing(root, close), &["closing a finding requires"]);
    run_failing(root, &format!("record retract 1 {last} {why}"));
    let unnamed = format!("record retract {first} {last} --dry-run --reason a\tb");
    assert_contains(&run_failing(root, &unnamed), &["--reason"]);

    let planned = run(root, &format!("{retract} --dry-run"));
    assert_contains(&planned, &["4 would be retracted"]);
    assert_contains(
        &run(root, &retract),
        &["4 retracted (2 decision, 2 outcome)"],
    );
    assert_contains(&run(root, &retract), &["0 retracted, 4 already"]);
    run(root, "prove range --out export");

    let audited = command(root, "audit mandates export --trust policy");
    let parts = [
        "2 cases with a violation were retracted",
        "As stated afterwards",
    ];
    assert_contains(&String::from_utf8_lossy(&audited.stdout), &parts);
    assert_eq!(audited.status.code(), Some(3));

    assert_contains(&run(root, &format!("{import}right")), &["4 added"]);
    let parts = [
        "retracted: decided, by model wrong",
        "Z  decided, by model right",
        "retracted an import",
    ];
    assert_contains(&run(root, "record show 1"), &parts);
    let found = run(root, "record find --kind decision");
    assert_eq!(found.matches("retracted").count(), 2, "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_import_shows_its_model_once_and_an_erasure_names_the_retracted_contents() {
    let cluster = single_node().bootstrap().await.unwrap();
    let root = cluster.root();
    let bounds = r#"[{"field": "confidence", "min": 80}, {"field": "risk", "one_of": ["low"]}]"#;
    fs::write(
        root.join("mandate.json"),
        format!(r#"{{"bounds": {bounds}}}"#),
    )
    .unwrap();

    let approved = command(root, "model approve m/1 mandate.json").stderr;
    assert_contains(&String::from_utf8_lossy(&approved), &["from 0 to 1"]);
    fs::write(root.join("rows.csv"), "id,holder,broker\n1,p-7,b-2\n").unwrap();
    let import = "record import rows.csv --set model=m --map person=";
    let output = command(root, &format!("{import}broker --output json")).stdout;
    let output: Value = serde_json::from_slice(&output).unwrap();
    let entry = output.pointer("/entries/first").unwrap();
    let why = "--reason wrong --approver anna";
    run(root, &format!("record retract {entry} {entry} {why}"));
    run(root, &format!("{import}holder --set model_version=1"));

    let shown = run(root, "record show 1");
    assert_eq!(shown.matches("limits on results: ").count(), 2, "{shown}");
    assert!(!shown.contains("\\n"), "{shown}");
    let erased = run(root, &format!("erase --person p-7 {why}"));
    assert_contains(&erased, &["is retracted and names another person"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_returns_in_a_later_export_is_news_and_an_old_export_is_not() {
    let cluster = cluster().await;
    let root = cluster.root();
    for (name, rows) in [
        ("april", "1,yes,0"),
        ("may", "1,no,1\n2,yes,0"),
        ("june", "1,yes,0\n2,yes,0\n3,yes,0"),
        ("july", "1,no,1\n4,yes,0"),
        ("history", "1,no,0\n1,no,1\n5,yes,0"),
    ] {
        fs::write(root.join(name), format!("id,prediction,late\n{rows}\n")).unwrap();
    }

    let options = "--set model=m --map outcome.truth=late";
    for (arguments, count, note) in [
        (
            "april may june --on-change add",
            "10 added",
            "are added again: june, line 2",
        ),
        (
            "june april may --on-change add",
            "0 added, 12",
            "not added again: may, line 2",
        ),
        (
            "july",
            "3 added",
            "not added again: line 2 (decision of `decision:1`);",
        ),
        ("history", "2 added", "4 already present"),
    ] {
        let output = command(root, &format!("record import {arguments} {options}"));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        assert_contains(&text, &[count, note]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_rows_are_imported_with_a_warning_unless_the_option_rejects_them() {
    let cluster = cluster().await;
    let root = cluster.root();
    let rows = "id,timestamp,model,prediction,note\n\
                1,2024-01-05,cards,yes\n\
                2,2024-01-05,cards,no,called back\n";
    fs::write(root.join("a.csv"), rows).unwrap();
    let warning = "warning: the last columns count as empty in line 2 ";

    let preview = run(root, "record import a.csv --dry-run");
    assert_contains(&preview, &[warning, "2 valid records"]);

    let strict = run_failing(root, "record import a.csv --reject-short-rows");
    assert_contains(&strict, &["line 2: the row has 4 cells", "1 added"]);

    let imported = run(root, "record import a.csv");
    assert_contains(&imported, &[warning, "1 added, 1 already present"]);
}
