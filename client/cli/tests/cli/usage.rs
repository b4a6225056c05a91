//! Help texts, and error messages for invalid input.

use std::fs;

use crate::common::{candor, output_text};

const COMMANDS: [&[&str]; 34] = [
    &[],
    &["audit", "attest"],
    &["auditlog"],
    &["prove", "checkpoint"],
    &["cluster"],
    &["cluster", "add"],
    &["cluster", "init"],
    &["cluster", "remove"],
    &["cluster", "settle"],
    &["cluster", "status"],
    &["cluster", "transfer"],
    &["ops", "completions"],
    &["ops", "config"],
    &["ops", "config", "check"],
    &["ops", "config", "example"],
    &["dev"],
    &["evidence"],
    &["prove", "range"],
    &["cache", "get"],
    &["ops", "health"],
    &["ops", "keys"],
    &["ops", "keys", "export-public"],
    &["ops", "keys", "generate"],
    &["ops", "keys", "install"],
    &["ops", "keys", "token"],
    &["ops", "man-pages"],
    &["ops", "node"],
    &["prove", "receipt"],
    &["cache", "reinstate"],
    &["cache", "replay"],
    &["cache", "revoke"],
    &["cache", "set"],
    &["cache", "supersede"],
    &["cache", "supersede-model"],
];

#[test]
fn every_command_and_option_has_help() {
    let folder = tempfile::tempdir().unwrap();
    for words in COMMANDS {
        let output = candor(folder.path())
            .args(words)
            .arg("--help")
            .output()
            .unwrap();
        let text = output_text(&output);
        assert!(output.status.success(), "{words:?}: {text}");
        assert!(text.contains("Usage: candor"), "{words:?}: {text}");

        let first = text.lines().next().unwrap_or_default();
        assert!(first.contains(' '), "{words:?} starts with {first:?}");
        let undescribed = text
            .lines()
            .zip(text.lines().skip(1))
            .find(|(option, next)| {
                option.trim_start().starts_with("--")
                    && option.ends_with('>')
                    && next.trim().is_empty()
            });
        assert_eq!(undescribed, None, "{words:?} has an undocumented option");
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn invalid_input_exits_with_2_and_is_named_in_the_error() {
    let folder = tempfile::tempdir().unwrap();
    let exact = [
        "--model-name",
        "m",
        "--model-version",
        "1",
        "--prompt",
        "p",
        "--hardware-class",
        "c",
    ];
    let with = |first: &[&'static str], more: &[&'static str]| -> Vec<&'static str> {
        first.iter().chain(&exact).chain(more).copied().collect()
    };
    for (words, named) in [
        (vec!["fly"], "fly"),
        (vec!["ops", "completions", "cmd"], "cmd"),
        (vec!["cache", "get", "--temprature", "1"], "--temprature"),
        (vec!["cache", "set", "--ttl", "1", "-"], "--ttl"),
        (vec!["cache", "set", "--ttl", "0s", "-"], "--ttl"),
        (with(&["cache", "set"], &["--param", "seed"]), "--param"),
        (
            with(&["cache", "set"], &["--temperature", "warm"]),
            "temperature",
        ),
        (with(&["cache", "set"], &["--top-p", "1e99"]), "top_p"),
        (
            with(&["cache", "set"], &["--param", "n=2048.0", "--top-p", "x"]),
            "write `n=2048`",
        ),
        (
            with(
                &["cache", "set"],
                &["--param", "seed=1", "--param", "seed=2"],
            ),
            "`--param seed` is given twice",
        ),
        (
            with(&["cache", "set"], &["--model-checksum", "abc"]),
            "--model-checksum",
        ),
        (
            with(&["cache", "set"], &["--finish-reason", "too long"]),
            "finish_reason",
        ),
        (
            with(&["cache", "set"], &["--prompt-hash", "00"]),
            "--prompt",
        ),
        (vec!["cache", "set", "--model-name", "m"], "--model-version"),
        (vec!["cache", "set", "--pattern", "fuzzy"], "--pattern"),
        (
            vec![
                "cache",
                "set",
                "--pattern",
                "result-only",
                "--model-version",
                "1",
            ],
            "--computation-type",
        ),
        (vec!["cache", "revoke", "abcdef01"], "--reason"),
        (
            vec!["cache", "revoke", "abcdef01", "--reason", " "],
            "--reason",
        ),
        (
            vec![
                "cache",
                "revoke",
                "abcdef01",
                "--reason",
                "x",
                "--output-hash",
                "sha-256:00",
            ],
            "--output-hash",
        ),
        (
            vec!["cache", "supersede-model", "a", "b/1", "--reason", "x"],
            "NAME/VERSION",
        ),
        (vec!["prove", "receipt", "first"], "SEQ|REQUEST_ID"),
        (vec!["cluster", "add", "4"], "host:port"),
        (vec!["cluster", "add", "node-4:"], "host:port"),
        (
            vec!["cluster", "status", "--node", "localhost"],
            "host:port",
        ),
        (vec!["prove", "range"], "--out"),
        (
            vec!["evidence", "abcdef01", "--output", "mine"],
            "--out mine",
        ),
        (vec!["prove", "range", "--output=mine"], "--out mine"),
        (vec!["auditlog", "abcdef01", "--output", "a.txt"], "table"),
        (
            vec!["prove", "range", "--from", "monday", "--out", "e"],
            "--from",
        ),
        (
            vec!["prove", "range", "--to", "2026-13-01", "--out", "e"],
            "--to",
        ),
        (vec!["cache", "replay", "--clients", "0"], "--clients"),
        (vec!["cache", "replay", "--rate", "0"], "--rate"),
        (vec!["dev", "--nodes", "2"], "--nodes"),
        (vec!["dev", "--price-in", "1"], "--price-out"),
        (
            vec!["dev", "--price-in", "x", "--price-out", "1"],
            "--price-in",
        ),
        (vec!["ops", "keys", "generate", "--out", "k"], "--origin"),
        (
            vec![
                "ops",
                "keys",
                "generate",
                "--purpose",
                "tenant",
                "--out",
                "k",
            ],
            "--tenant",
        ),
        (
            vec![
                "ops",
                "keys",
                "generate",
                "--purpose",
                "attest",
                "--tenant",
                "a",
                "--out",
                "k",
            ],
            "--tenant",
        ),
        (
            vec![
                "ops", "keys", "token", "--file", "t", "--tenant", "a b", "--actor", "c",
            ],
            "--tenant",
        ),
        (
            vec![
                "ops", "keys", "token", "--file", "t", "--tenant", "a", "--actor", "c", "--rights",
                "fly",
            ],
            "fly",
        ),
    ] {
        let output = candor(folder.path()).args(&words).output().unwrap();
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(2), "{words:?}: {text}");
        assert!(
            text.contains(named),
            "{words:?} does not name {named}: {text}"
        );
        assert!(
            output.stdout.is_empty(),
            "{words:?} wrote to standard output: {text}"
        );
    }

    assert!(
        !folder.path().join("t").exists(),
        "a rejected token must not be written"
    );
}

#[test]
fn a_missing_or_invalid_file_exits_with_1_and_is_named_in_the_error() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(
        folder.path().join("odd.toml"),
        "endpoints = []\ncolour = 3\n",
    )
    .unwrap();
    fs::write(folder.path().join("bad.jsonl"), "{}\n").unwrap();
    for (words, named) in [
        (vec!["cache", "get", "abcdef01"], "candor dev"),
        (
            vec!["cache", "get", "abcdef01", "--config", "gone.toml"],
            "gone.toml",
        ),
        (
            vec!["cache", "get", "abcdef01", "--config", "odd.toml"],
            "colour",
        ),
        (vec!["cluster", "status"], "--node"),
        (
            vec![
                "cluster",
                "status",
                "--node",
                "127.0.0.1:1",
                "--token-file",
                "gone",
            ],
            "gone",
        ),
        (vec!["ops", "node", "--config", "gone.toml"], "gone.toml"),
        (vec!["ops", "config", "check", "odd.toml"], "colour"),
        (vec!["cache", "replay", "bad.jsonl"], "line 1"),
        (vec!["ops", "keys", "export-public", "gone.key"], "gone.key"),
    ] {
        let output = candor(folder.path()).args(&words).output().unwrap();
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(1), "{words:?}: {text}");
        assert!(
            text.contains(named),
            "{words:?} does not name {named}: {text}"
        );
        assert!(
            output.stdout.is_empty(),
            "{words:?} wrote to standard output: {text}"
        );
    }

    let output = candor(folder.path())
        .args(["cache", "get", "abcdef01", "--output", "json"])
        .output()
        .unwrap();
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["schema_version"], 1);
    assert_eq!(error["error"]["code"], "CONFIG");
}

#[test]
fn completions_list_the_commands_and_are_valid_bash() {
    let folder = tempfile::tempdir().unwrap();
    for shell in ["bash", "fish", "zsh"] {
        let output = candor(folder.path())
            .args(["ops", "completions", shell])
            .output()
            .unwrap();
        assert!(output.status.success(), "{shell}: {}", output_text(&output));
        let script = String::from_utf8(output.stdout).unwrap();
        for word in ["supersede-model", "as-of", "export-public"] {
            assert!(script.contains(word), "the {shell} script lacks {word}");
        }
        fs::write(folder.path().join(shell), script).unwrap();
    }

    #[cfg(feature = "outside-programs")]
    {
        let parsed = crate::common::shell(folder.path(), "bash -n ./bash");
        assert!(
            parsed.status.success() && parsed.stderr.is_empty(),
            "{}",
            output_text(&parsed)
        );
    }
}

#[test]
fn every_command_has_a_manual_page() {
    let folder = tempfile::tempdir().unwrap();
    let output = candor(folder.path())
        .args(["ops", "man-pages", "man/man1"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
    for words in COMMANDS {
        let name = ["candor"].iter().chain(words).copied().collect::<Vec<_>>();
        let name = name.join("-");
        let page = folder.path().join(format!("man/man1/{name}.1"));
        let page = fs::read_to_string(page).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(page.contains(&format!(".TH {name} 1")), "{name}");
    }
}

#[test]
fn the_example_configuration_is_valid_and_an_invalid_edit_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let example = candor(folder.path())
        .args(["ops", "config", "example"])
        .output()
        .unwrap();
    fs::write(folder.path().join("node.toml"), &example.stdout).unwrap();
    fs::write(folder.path().join("tokens"), "").unwrap();
    let check = |name: &str| {
        candor(folder.path())
            .args(["ops", "config", "check", name])
            .output()
            .unwrap()
    };
    let output = check("node.toml");
    assert!(output.status.success(), "{}", output_text(&output));

    let edited = String::from_utf8(example.stdout)
        .unwrap()
        .replace("127.0.0.1", "0.0.0.0");
    fs::write(folder.path().join("edited.toml"), edited).unwrap();
    let output = check("edited.toml");
    assert_eq!(output.status.code(), Some(1));
    assert!(
        output_text(&output).contains("listen.client"),
        "{}",
        output_text(&output)
    );
}

/// Covers errors that would stop a node from starting, or two nodes from running side by side.
#[test]
fn config_check_reads_referenced_files_and_compares_the_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    let node = |id: u16, first: u16, more: &str| {
        format!(
            "[node]\nid = {id}\nfolder = \"node-{first}\"\n[listen]\nclient = \"127.0.0.1:{first}\"\n\
             peer = \"127.0.0.1:{}\"\nhttp = \"127.0.0.1:{}\"\n{more}",
            first + 1,
            first + 2
        )
    };
    let keys = |file: &str| format!("[keys]\ntokens = \"{file}\"\n");
    write("tokens", "");
    write("broken", "\nnonsense\n");
    fs::create_dir(folder.path().join("folder")).unwrap();
    write("1.toml", &node(1, 7401, &keys("tokens")));
    write("2.toml", &node(2, 7411, &keys("tokens")));
    write("same-id.toml", &node(1, 7421, &keys("tokens")));
    write("same-port.toml", &node(3, 7402, &keys("tokens")));
    write("no-tokens.toml", &node(1, 7401, &keys("gone")));
    write("folder.toml", &node(1, 7401, &keys("folder")));
    write("broken.toml", &node(1, 7401, &keys("broken")));

    let filter = keys("tokens") + "[log]\nfilter = \"inof\"\n";
    write("filter.toml", &node(1, 7401, &filter));
    let archive = keys("tokens") + "[archive]\nlocation = \"unmounted\"\n";
    write("archive.toml", &node(1, 7401, &archive));
    write("key.toml", "[node]\nid = 1\n模型 = 2\n");
    write("word.toml", &node(1, 7401, "[log]\nformat = \"模型\"\n"));
    let check = |files: &[&str]| {
        let words = ["ops", "config", "check"].iter().chain(files);
        candor(folder.path()).args(words).output().unwrap()
    };
    let valid = check(&["1.toml", "2.toml"]);
    assert!(valid.status.success(), "{}", output_text(&valid));
    assert_eq!(output_text(&valid).lines().count(), 2);
    for (files, named) in [
        (
            &["1.toml", "same-id.toml"][..],
            "`node.id` is 1, which `1.toml`",
        ),
        (
            &["1.toml", "same-port.toml"],
            "127.0.0.1:7402, which `1.toml`",
        ),
        (&["no-tokens.toml"], "gone"),
        (&["folder.toml"], "folder"),
        (&["broken.toml"], "line 2"),
        (&["filter.toml"], "`inof`"),
        (&["archive.toml"], "unmounted`, which is not an existing"),
        (&["key.toml"], "line 3"),
        (&["word.toml"], "模型"),
    ] {
        let output = check(files);
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(1), "{files:?}: {text}");
        assert!(text.contains(named), "{files:?}: {text}");
        let is_plain = !text.contains("\\n") && !text.contains("\\u") && text.lines().count() == 1;
        assert!(is_plain, "{files:?}: {text}");
        assert!(
            text.matches("line ").count() <= 1,
            "the line number is repeated: {text}"
        );
    }
}

#[test]
fn a_token_is_appended_to_a_file_without_a_final_newline_and_saved_with_mode_600() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = tempfile::tempdir().unwrap();
    let tokens = folder.path().join("tokens");
    let token_file = folder.path().join("a.token");
    let token = |out: &[&str]| {
        let words = "ops keys token --file tokens --tenant acme --actor a".split(' ');
        let output = candor(folder.path()).args(words).args(out).output();
        output.unwrap()
    };
    assert!(token(&[]).status.success());

    let first = fs::read_to_string(&tokens).unwrap();
    fs::write(&tokens, first.trim_end()).unwrap();

    let output = token(&["--out", "a.token"]);
    assert!(output.status.success() && output.stdout.is_empty());
    let both = fs::read_to_string(&tokens).unwrap();
    assert!(
        both.starts_with(&first) && both.lines().count() == 2,
        "{both}"
    );

    let mode = fs::metadata(&token_file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(
        fs::read_to_string(&token_file)
            .unwrap()
            .starts_with("candor_")
    );

    // An existing `--out` file or an invalid token file leaves the token file unchanged.
    assert!(!token(&["--out", "a.token"]).status.success());
    assert_eq!(fs::read_to_string(&tokens).unwrap(), both);
    fs::write(&tokens, "shopping list").unwrap();
    assert!(output_text(&token(&[])).contains("tokens"));
    assert_eq!(fs::read_to_string(&tokens).unwrap(), "shopping list");
}

#[test]
fn a_secret_has_mode_600_and_is_never_overwritten_or_printed() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| candor(folder.path()).args(words).output().unwrap();
    let generate = [
        "ops",
        "keys",
        "generate",
        "--origin",
        "log.example/a",
        "--out",
        "log.key",
    ];
    assert!(run(&generate).status.success());

    let key = folder.path().join("log.key");
    assert_eq!(
        fs::metadata(&key).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert!(!run(&generate).status.success(), "never overwritten");

    let public = run(&["ops", "keys", "export-public", "log.key"]);
    let line = String::from_utf8(public.stdout).unwrap();
    assert!(line.starts_with("keyset log.example/a 1 "), "{line}");
    assert_eq!(line.split_whitespace().count(), 6, "{line}");
    let secret = fs::read_to_string(&key).unwrap();
    let secrets = secret.lines().filter(|line| line.starts_with("secret "));
    for word in secrets.filter_map(|line| line.split(' ').next_back()) {
        assert!(!line.contains(word), "a secret was printed");
    }

    let install = [
        "ops",
        "keys",
        "install",
        "--log-key",
        "log.key",
        "--folder",
        "node-1",
    ];
    assert!(run(&install).status.success());

    let installed = folder.path().join("node-1/keys/log.key");
    assert_eq!(
        fs::metadata(installed).unwrap().permissions().mode() & 0o777,
        0o600
    );

    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let refused = run(&["ops", "keys", "export-public", "log.key"]);
    assert!(
        output_text(&refused).contains("mode 644"),
        "{}",
        output_text(&refused)
    );
}
