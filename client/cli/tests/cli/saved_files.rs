//! Files as editors and email alter them. Each command must either treat such a file like the
//! original or report what is wrong with it.

use std::fs;
use std::path::Path;

use crate::common::{auditor, candor, output_text, single_node};

/// An accidental change to a text file.
type Change = fn(&str) -> Vec<u8>;

const CHANGES: [(&str, Change); 7] = [
    ("byte-order mark", |text| format!("\u{feff}{text}").into()),
    ("CRLF", |text| text.replace('\n', "\r\n").into()),
    ("spaces at line ends", |text| {
        text.replace('\n', "  \n").into()
    }),
    ("no final newline", |text| text.trim_end().into()),
    ("empty lines at the end", |text| {
        format!("{text}\n\n").into()
    }),
    ("UTF-16", |text| {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }),
    ("UTF-16, big-endian", |text| {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    }),
];

/// The text that an error must contain when a file is rejected.
const CAUSE: &str = "UTF-16";

/// Each file with a command that reads it. Commands marked `!` write entries or print times, so
/// only their exit status is compared.
const COMMANDS: &str = "
    node-1.toml        candor ops config check node-1.toml
    tokens             candor ops config check node-1.toml
    log.key            candor ops keys export-public log.key
    attest.key         candor ops keys export-public attest.key
    attest.key       ! candor audit attest SUBJECT --finding proved --key attest.key
    operator.token     candor cluster policy --node NODE --token-file operator.token
    policy             candor cluster policy --node NODE --token-file operator.token --trust policy
    client.toml        candor auditlog SUBJECT
    service-a.token    candor auditlog SUBJECT
    policy             candor auditlog SUBJECT
    checkpoint.note    candor auditlog SUBJECT
    kept.note        ! candor prove checkpoint --since kept.note
    private.toml     ! candor cache get --config private.toml --request request.json FIELDS
    tenant.key       ! candor cache get --config private.toml --request request.json FIELDS
    request.json     ! candor cache get --request request.json FIELDS
    prompt             candor cache get --prompt-file prompt --trim --model-name m FIELDS
    trace.jsonl      ! candor cache replay trace.jsonl --config private.toml
    certs/127.0.0.1/node.crt  candor ops config check tls.toml
    certs/127.0.0.1/node.key  candor ops config check tls.toml
    certs/127.0.0.1/ca.crt    candor ops config check tls.toml
    policy             candor-audit policy --check policy
    policy             candor-audit policy --export-c2sp policy
    policy             candor verify evidence.json --trust policy --output json
    evidence.json      candor verify evidence.json --trust policy --output json
    kept.note          candor-audit ledger copy --trust policy --since kept.note --output json
    policy             candor verify export --trust policy --output json
    export/export.json      candor verify export --trust policy --output json
    export/entries.jsonl    candor verify export --trust policy --output json
    export/checkpoint       candor verify export --trust policy --output json
    export/genesis.receipt  candor verify export --trust policy --output json
    export/policy.txt       candor verify export --trust policy --output json
    export/README.txt       candor verify export --trust policy --output json
";

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn files_are_read_regardless_of_editor_changes_or_the_error_names_the_cause() {
    let cluster = single_node().bootstrap().await.unwrap();
    let root = cluster.root();
    let run = |line: &str| {
        let mut words = line.split_whitespace();
        let mut command = match words.next() {
            Some("candor") => candor(root),
            _ => auditor(root),
        };
        command.env("CANDOR_CONFIG", "client.toml");
        command.args(words).output().unwrap()
    };
    let fields = "--model-version 1 --hardware-class undisclosed";
    write_samples(root);
    for line in [
        "candor ops certs init 127.0.0.1".to_owned(),
        "candor ops keys generate --purpose attest --out attest.key".to_owned(),
        "candor ops keys generate --purpose tenant --tenant acme --out tenant.key".to_owned(),
        format!("candor cache set --ttl 1h --request request.json {fields} output"),
        format!("candor cache set --ttl 1h --prompt 2+2? --model-name m {fields} output"),
        format!(
            "candor cache set --ttl 1h --config private.toml --request request.json {fields} output"
        ),
        "candor prove checkpoint --out kept.note".to_owned(),
        "candor prove range --from 0 --out export".to_owned(),
    ] {
        let output = run(&line);
        assert!(output.status.success(), "{line}: {}", output_text(&output));
    }

    let subject = subject_in(root);
    let output = run(&format!("candor evidence {subject} --out evidence.json"));
    assert!(output.status.success(), "{}", output_text(&output));
    crate::common::shell(root, "mkdir copy && cp -r node-1/ledger copy/ledger");

    let mut failures = Vec::new();
    for line in COMMANDS.lines().filter(|line| !line.trim().is_empty()) {
        let (file, command) = line.trim().split_once(' ').unwrap();
        let (exactly, command) = match command.trim().strip_prefix("! ") {
            Some(command) => (false, command),
            None => (true, command.trim()),
        };
        let command = command
            .replace("NODE", cluster.client_address(1))
            .replace("SUBJECT", &subject)
            .replace("FIELDS", fields);
        let path = root.join(file);
        let clean = fs::read_to_string(&path).unwrap();
        let expected = run(&command);
        assert!(
            expected.status.success(),
            "{command}: {}",
            output_text(&expected)
        );
        for (name, change) in CHANGES {
            fs::write(&path, change(&clean)).unwrap();
            let output = run(&command);
            let same =
                output.status == expected.status && (!exactly || output.stdout == expected.stdout);
            let is_refused = name.starts_with(CAUSE) && !output.status.success();
            let is_named = is_refused && output_text(&output).contains(CAUSE);
            if !same && !is_named {
                failures.push(format!(
                    "{file}, {name}: {command}\n{}",
                    output_text(&output)
                ));
            }
        }
        fs::write(&path, clean).unwrap();
    }

    assert!(failures.is_empty(), "{}", failures.join("\n\n"));

    // A trailing newline changes the prompt's hash, and the miss explains that.
    fs::write(root.join("prompt"), "2+2?\n").unwrap();
    let missed = run(&format!(
        "candor cache get --prompt-file prompt --model-name m {fields}"
    ));
    let words = output_text(&missed);
    assert_eq!(missed.status.code(), Some(3), "{words}");
    assert!(words.contains("use `--trim` to strip it"), "{words}");
}

fn write_samples(root: &Path) {
    let write = |name: &str, text: &str| fs::write(root.join(name), text).unwrap();
    write(
        "request.json",
        "{\n  \"model\": \"m\",\n  \"prompt\": \"What is 2 + 2?\"\n}\n",
    );
    write("prompt", "2+2?");
    write("output", "4\n");
    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    let key = "tenant_key_file = \"tenant.key\"\n";
    write(
        "private.toml",
        &(client.replace("checkpoint.note", "private.note") + key),
    );

    let node = fs::read_to_string(root.join("node-1.toml")).unwrap();
    let files = ["certificate", "key", "ca"]
        .into_iter()
        .zip(["node.crt", "node.key", "ca.crt"]);
    let lines = files.map(|(key, file)| format!("{key} = \"certs/127.0.0.1/{file}\"\n"));
    write(
        "tls.toml",
        &(node + "\n[tls]\n" + &lines.collect::<String>()),
    );

    let trace = include_str!("../../../examples/data/trace.jsonl");
    let lines: Vec<&str> = trace.lines().take(2).collect();
    write("trace.jsonl", &(lines.join("\n") + "\n"));
}

/// Returns the subject of the first write in the export.
fn subject_in(root: &Path) -> String {
    let entries = fs::read_to_string(root.join("export/entries.jsonl")).unwrap();
    let write = entries
        .lines()
        .find(|line| line.contains("\"cache.write\""));
    let entry: serde_json::Value = serde_json::from_str(write.unwrap()).unwrap();
    entry["subject"].as_str().unwrap().to_owned()
}
