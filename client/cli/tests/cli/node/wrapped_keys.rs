//! Keys that a command unwraps. `.ci/kms` does the same with the clients of real services.

use std::fs;
use std::path::Path;

use super::{configure, start, wait_until};
use crate::common::{candor, free_ports, output_text, shell};

/// Wraps and unwraps, and counts its runs.
const ROT13: &str = r#"["sh","-c","echo>>runs;tr\tA-Za-z\tN-ZA-Mn-za-m"]"#;

fn attempt(folder: &Path, words: &str) -> (bool, String) {
    let mut command = candor(folder);
    command.env("CANDOR_CONFIG", "client.toml");
    let output = command.args(words.split(' ')).output().unwrap();
    (output.status.success(), output_text(&output))
}

fn run(folder: &Path, words: &str) -> String {
    let (succeeded, text) = attempt(folder, words);
    assert!(succeeded, "{words}: {text}");
    text
}

fn fail(folder: &Path, words: &str, expected: &str) -> String {
    let (succeeded, text) = attempt(folder, words);
    assert!(!succeeded && text.contains(expected), "{words}: {text}");
    text
}

fn create_wrapped_keys(folder: &Path) {
    run(folder, "ops keys generate --origin log.example/a --out log");
    run(
        folder,
        "ops keys generate --purpose tenant --tenant a --out ring",
    );
    let grant = "--tenant a --actor b --rights operate,read,write,audit";
    run(
        folder,
        &format!("ops keys token --file tokens {grant} --out operator.token"),
    );
    let wrap = "for f in log ring; do base64 < $f | tr A-Za-z N-ZA-Mn-za-m > $f.kms && rm $f; done";
    assert!(shell(folder, wrap).status.success());
}

fn configure_client(folder: &Path, port: u16, more: &str) {
    let text = format!(
        "endpoints = [\"http://127.0.0.1:{port}\"]\ntenant = \"a\"\npolicy_file = \"policy\"\n\
         token_file = \"operator.token\"\n{more}\n"
    );
    fs::write(folder.join("client.toml"), text).unwrap();
}

#[test]
fn wrapped_keys_are_used_and_rotated_without_ever_reaching_the_disk() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path();
    let first = free_ports(3);
    create_wrapped_keys(folder);
    configure(
        folder,
        first,
        &format!("log = \"log.kms\"\nunwrap_command = {ROT13}"),
    );

    let ring = format!("tenant_key_file = \"ring.kms\"\ntenant_key_unwrap_command = {ROT13}");
    let with_wrap = |wrap: &str| {
        let settings = format!("{ring}\ntenant_key_wrap_command = {wrap}");
        configure_client(folder, first + 1, &settings);
    };
    configure_client(folder, first + 1, &ring);
    let node = start(folder);
    run(folder, "cluster init --policy-out policy");
    run(
        folder,
        "record add first --field model=m --field person=ann",
    );

    let before = fs::read(folder.join("ring.kms")).unwrap();
    fail(
        folder,
        "ops keys tenant rotate",
        "set `tenant_key_wrap_command`",
    );
    with_wrap(r#"["echo", "something else"]"#);
    fail(
        folder,
        "ops keys tenant rotate",
        "does not unwrap to the same keys",
    );
    assert_eq!(fs::read(folder.join("ring.kms")).unwrap(), before);
    with_wrap(ROT13);
    run(folder, "ops keys tenant rotate");

    let commands = format!("--unwrap-command {ROT13} --wrap-command {ROT13}");
    run(
        folder,
        &format!("ops keys rotate --current log.kms --next next.kms {commands}"),
    );

    // The node still has the old file, and finds the new keys in its directory.
    drop(node);
    run(folder, "ops node recover --config node.toml");
    let _node = start(folder);
    wait_until("the node is ready", || {
        attempt(folder, "ops health --config node.toml").0
    });
    run(
        folder,
        "record add second --field model=m --field person=ann",
    );

    let found = run(folder, "record find --person ann");
    assert!(found.contains("2 found"), "{found}");
    let plain = shell(folder, "grep -rlE '^candor-(log|tenant)-key' .");
    assert_eq!(
        (plain.status.code(), output_text(&plain)),
        (Some(1), String::new())
    );

    fs::remove_file(folder.join("runs")).unwrap();
    for _ in 0..2 {
        candor_client::Config::read(&folder.join("client.toml")).unwrap();
    }
    assert_eq!(fs::read_to_string(folder.join("runs")).unwrap(), "\n");
}

#[test]
fn a_command_that_fails_is_named_and_its_error_has_no_secret() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path();
    create_wrapped_keys(folder);
    let secret = "c2VjcmV0".repeat(6);
    let noisy = format!(r#"["sh", "-c", "echo denied: {secret} >&2; exit 3"]"#);
    for (command, expected) in [
        ("[]", "the command is empty"),
        (r#"["./missing"]"#, "`./missing` cannot be started"),
        (r#"["true"]"#, "`true` printed nothing"),
        (r#"["sleep", "600"]"#, "`sleep` did not finish within 100ms"),
        (
            r#"["head", "-c", "999999", "/dev/zero"]"#,
            "printed more than",
        ),
        (&noisy, "failed with exit status: 3: denied: [redacted]"),
    ] {
        let timeout = if command.contains("sleep") {
            100
        } else {
            60_000
        };
        let keys = format!("unwrap_command = {command}\nunwrap_timeout_ms = {timeout}");
        configure(folder, 1, &format!("log = \"log.kms\"\n{keys}"));
        let text = fail(folder, "ops config check node.toml", expected);
        assert!(
            text.contains("keys.unwrap_command") && !text.contains(&secret),
            "{text}"
        );
    }

    let unwrap = format!("tenant_key_unwrap_command = {ROT13}");
    configure_client(folder, 1, &unwrap);
    fail(folder, "ops keys tenant show", "needs `tenant_key_file`");
    configure_client(
        folder,
        1,
        &format!("tenant_key_file = \"../ring.kms\"\n{unwrap}"),
    );
    shell(folder, "mkdir .candor-dev && mv client.toml .candor-dev");

    let output = candor(folder)
        .args(["ops", "keys", "tenant", "show"])
        .output();
    let text = output_text(&output.unwrap());
    assert!(text.contains("is not run from"), "{text}");
    assert!(!folder.join(".candor-dev/runs").exists());
}
