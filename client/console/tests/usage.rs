//! Tests of the command line that need no cluster.
#![allow(clippy::unwrap_used, reason = "test")]

use std::process::Command;

/// Runs the console, and returns whether it succeeded and what it printed.
fn console(arguments: &str) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("client.toml"),
        "endpoints = [\"http://127.0.0.1:1\"]\ntenant = \"acme\"\npolicy_file = \"policy\"\n",
    )
    .unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_candor-console"))
        .args(arguments.split(' '))
        .current_dir(folder.path())
        .env_remove("CANDOR_CONFIG")
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(printed).unwrap())
}

#[test]
fn saved_queries_are_listed_and_errors_name_their_cause() {
    let (succeeded, list) = console("query");
    assert!(succeeded, "{list}");
    for expected in ["overrides", "--param person=...", "name as recorded"] {
        assert!(list.contains(expected), "{expected}: {list}");
    }
    for (arguments, cause) in [
        ("query --param person", "name=value"),
        ("check", "candor dev"),
        ("check --config gone.toml", "gone.toml"),
        ("check --config client.toml", "policy"),
        ("follow --entries 1", "64"),
        ("serve --tls-key console.key", "--tls-certificate"),
    ] {
        let (succeeded, output) = console(arguments);
        assert!(
            !succeeded && output.contains(cause),
            "{arguments}: {output}"
        );
    }
}

#[test]
fn the_former_subcommand_and_flag_still_work_but_are_hidden() {
    assert_eq!(console("ask --with person=anna"), console("query"));
    let (succeeded, output) = console("sql SELECT --with person");
    assert!(!succeeded && output.contains("name=value"), "{output}");
    assert!(!console("--help").1.contains("  ask"));
    assert!(!console("query --help").1.contains("--with"));
}
