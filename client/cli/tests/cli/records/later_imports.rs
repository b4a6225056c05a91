//! What an import does about ids that are in use, erased persons and its own mistakes.

use std::fs;

use candor_local::Setup;
use candor_node::principal::Right;
use serde_json::Value;

use super::{assert_contains, cluster, command, run, run_failing};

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
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_retracted_once_by_a_writer_and_can_then_be_repeated() {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"));
    let setup = setup.principal("acme", "appender", &[Right::Append, Right::Read]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let config = fs::read_to_string(root.join("client.toml")).unwrap();
    let config = config.replace("service-a.token", "appender.token");
    fs::write(root.join("appender.toml"), config).unwrap();
    fs::write(root.join("rows.csv"), "id,repaid\n1,yes\n2,no\n").unwrap();
    let import = "record import rows.csv --map outcome.truth=repaid --set model=";
    let output = command(root, &format!("{import}wrong --output json")).stdout;
    let output: Value = serde_json::from_slice(&output).unwrap();
    let [first, last] = ["/entries/first", "/entries/last"].map(|it| output.pointer(it).unwrap());
    let why = "--reason wrong-model --approver anna";
    let retract = format!("record retract {first} {last} {why}");

    let denied = run_failing(root, &format!("{retract} --config appender.toml"));
    assert_contains(&denied, &["requires the right `write`"]);
    let close = "record add 1 --kind finding_step --field step=accept --config appender.toml";
    assert_contains(&run_failing(root, close), &["closing a finding requires"]);
    run_failing(root, &format!("record retract 1 {last} {why}"));
    let planned = run(root, &format!("{retract} --dry-run"));
    assert_contains(&planned, &["4 would be retracted"]);
    assert_contains(
        &run(root, &retract),
        &["4 retracted (2 decision, 2 outcome)"],
    );
    assert_contains(&run(root, &retract), &["0 retracted, 4 already"]);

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
