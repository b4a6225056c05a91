//! Clients without a configuration file, and the choice among several ledgers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Search};

use crate::common::{candor, output_text, single_node};

const ADD: &str = "record add loan-1 --field model=m --field person=anna --field branch=north";

/// Runs a command with these variables. Returns its output, as an error if it fails.
fn run(folder: &Path, line: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let mut command = candor(folder);
    command
        .args(line.split(' '))
        .envs(variables.iter().copied());
    let output = command.output().unwrap();
    let text = output_text(&output);
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_needs_only_an_address_a_token_a_policy_and_a_key_as_values_or_files() {
    let cluster = single_node().bootstrap().await.unwrap();
    let root = cluster.root();
    run(
        root,
        "ops keys generate --purpose tenant --tenant acme --out key",
        &[],
    )
    .unwrap();
    let address = format!("candor://{}", cluster.client_address(1));
    // As a shell's `$(cat FILE)` gives it.
    let text = |name: &str| {
        fs::read_to_string(root.join(name))
            .unwrap()
            .trim_end()
            .to_owned()
    };
    let [token, policy, key] = ["service-a.token", "policy", "key"].map(text);

    let values = [
        ("CANDOR_ADDRESS", address.as_str()),
        ("CANDOR_TOKEN", &token),
        ("CANDOR_POLICY", &policy),
        ("CANDOR_TENANT_KEY", &key),
    ];
    let files = [
        ("CANDOR_ADDRESS", address.as_str()),
        ("CANDOR_TOKEN_FILE", "service-a.token"),
        ("CANDOR_POLICY_FILE", "policy"),
        ("CANDOR_TENANT_KEY_FILE", "key"),
        ("CANDOR_PERMANENT_FIELDS", "region, branch"),
    ];
    run(root, ADD, &values).unwrap();
    run(root, ADD, &files).unwrap();

    let builder = || {
        Client::builder()
            .address(&address)
            .timeout(Duration::from_mins(1))
    };
    let from_values = builder()
        .token(&token)
        .policy(&policy)
        .tenant_key_text(&key);
    let from_files = builder()
        .token_file(root.join("service-a.token"))
        .policy_file(root.join("policy"))
        .tenant_key_file(root.join("key"));
    let search = Search {
        person: Some("anna".to_owned()),
        ..Search::default()
    };
    for builder in [from_values, from_files] {
        let found = builder.build().unwrap().find_all(&search).await.unwrap();
        let lines = found.iter().map(|found| format!("{:?}", found.entry));
        let mut is_permanent: Vec<_> = lines.map(|line| line.contains("north")).collect();
        is_permanent.sort_unstable();
        assert_eq!(is_permanent, [false, true]);
    }

    check_refusals(root, &values);
}

/// `values` are the address, the token, the policy and the key.
fn check_refusals(root: &Path, values: &[(&str, &str); 4]) {
    let [_, (_, token), _, (_, key)] = *values;
    let with = |variable| [values.as_slice(), &[variable]].concat();
    let instead = |place: usize, variable| {
        let mut variables = values.to_vec();
        variables[place] = variable;
        variables
    };
    for (variables, expected) in [
        (values[..3].to_vec(), "CANDOR_TENANT_KEY"),
        (values[..2].to_vec(), "CANDOR_POLICY"),
        (values[1..].to_vec(), "CANDOR_ADDRESS"),
        // A ledger that is only found must not take the place of the missing address.
        (vec![values[3]], "CANDOR_ADDRESS"),
        (instead(1, ("CANDOR_TOKEN_FILE", token)), "path of a file"),
        (
            instead(3, ("CANDOR_TENANT_KEY_FILE", key)),
            "path of a file",
        ),
        (with(("CANDOR_CONFIG", "client.toml")), "unset one"),
        (with(("CANDOR_POLICY_FILE", "policy")), "mutually exclusive"),
    ] {
        let error = run(root, ADD, &variables).unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert!(
            !error.contains(token) && !error.contains("secret "),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_does_not_choose_between_a_stopped_development_cluster_and_a_directory() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let dev = single_node().folder(folder.join(".candor-dev"));
    let mut cluster = dev.bootstrap().await.unwrap();
    let program = env!("CARGO_BIN_EXE_candor").as_ref();
    let ledger = candor_client::LocalLedger::open_with(&folder.join("ledger"), program).await;
    let ledger = ledger.unwrap();
    assert!(
        run(folder, "token whoami", &[])
            .unwrap()
            .contains("service-a")
    );

    cluster.stop(1).await.unwrap();
    let error = run(folder, ADD, &[]).unwrap_err();
    assert!(
        error.contains("./ledger") && error.contains(".candor-dev"),
        "{error}"
    );
    let gateway = "gateway --listen 127.0.0.1:0 --upstream http://127.0.0.1:9";
    assert_eq!(run(folder, gateway, &[]), Err(error));
    run(folder, &format!("{ADD} --config ledger"), &[]).unwrap();

    // Neither takes the place of an address.
    let address = [("CANDOR_ADDRESS", "candor://127.0.0.1:9")];
    for (line, expected) in [
        (ADD, "CANDOR_POLICY"),
        ("ops keys tenant rotate", "needs a file"),
    ] {
        let error = run(folder, line, &address).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    ledger.close().await;
}
