//! `candor verify` and `candor-audit verify` on each kind of file: genuine, as people save it, and altered.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use candor_ledger::internal::base64;
use candor_ledger::tree::empty_root;
use candor_local::Setup;
use candor_node::api::principal::Right;
use candor_test_support::sample::{ORIGIN, Sample};
use serde_json::{Value, json};

use crate::common::{candor, output_text, shell};

/// An accidental change to a text file.
type Change = fn(&str) -> String;

const HARMLESS: [Change; 3] = [
    |text| format!("\u{feff}{}", text.replace('\n', "\r\n")),
    |text| format!("\n{}\n \n", text.replace('\n', " \n")),
    |text| format!("{} ", text.trim_end()),
];

const FUZZ: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../jepsen-tests/fuzz");
const REPORTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../auditor/tests/reports");

/// Asserts the exit status, and a part of the short or else the verbose output. JSON output must have
/// the same status, and the auditor's own program the same verdict.
#[track_caller]
fn expect(dir: &Path, arguments: &str, status: i32, part: &str) {
    let run_with = |mut command: Command, format| {
        command.current_dir(dir).args(["verify", format]);
        if !arguments.contains("--trust") {
            command.args(["--trust", "policy"]);
        }
        command.args(arguments.split(' ')).output().unwrap()
    };
    let run = |format| run_with(candor(dir), format);
    let text = run("--output=table");
    let json = run("--output=json");
    let mut printed = output_text(&text);
    let verdict = String::from_utf8_lossy(&text.stdout);
    let labels: Vec<_> = verdict
        .lines()
        .take(3)
        .map(|line| line[..14].trim())
        .collect();
    assert!(
        labels.is_empty() || labels == ["genuine", "answer", "rules kept"],
        "{verdict}"
    );
    assert!(
        verdict.lines().all(|line| line.chars().count() <= 120),
        "{verdict}"
    );
    if !printed.contains(part) {
        printed = output_text(&run("--verbose"));
    }

    assert_eq!(text.status.code(), Some(status), "{arguments}: {printed}");
    assert!(printed.contains(part), "{arguments}: {printed}");
    let report: Value = serde_json::from_slice(&json.stdout).unwrap();
    assert_eq!(report["exit_code"], status, "{arguments}: {report}");

    let audited = run_with(Command::new(auditor_program()), "--output=json");
    assert_eq!(audited.status.code(), Some(status), "{arguments}");
    let verdict: Value = serde_json::from_slice(&audited.stdout).unwrap();
    assert_eq!(without_age(&verdict), without_age(&report), "{arguments}");
}

/// Returns a verdict's text without the file's age in seconds, which grows between two runs.
fn without_age(verdict: &Value) -> String {
    let text = verdict.to_string();
    let parts = text.split("--max-age allows: ");
    let rest = parts.map(|part| part.split_once(", as of ").map_or(part, |(_, rest)| rest));
    rest.collect()
}

/// Returns the path of `candor-audit`, which a build of the workspace puts beside `candor`.
fn auditor_program() -> PathBuf {
    let program = Path::new(env!("CARGO_BIN_EXE_candor")).with_file_name("candor-audit");
    assert!(program.exists(), "run `cargo build --workspace` first");
    program
}

/// Writes an edited copy of a file as `copy`.
fn edit(dir: &Path, file: &str, change: impl Fn(&str) -> String) {
    let text = fs::read_to_string(dir.join(file)).unwrap();
    assert_ne!(change(&text), text, "{file}");
    fs::write(dir.join("copy"), change(&text)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_file_of_a_cluster_is_recognised_and_no_altered_one_passes() {
    let program = env!("CARGO_BIN_EXE_candor");
    let setup = Setup::plain(program).principal("ops", "backup", &[Right::Backup]);
    let mut cluster = setup.bootstrap().await.unwrap();
    let script = format!(
        r#"set -e; export CANDOR_CONFIG=client.toml; candor() {{ '{program}' "$@"; }}
        seq_of() {{ candor "$@" --output json | grep -m 1 '"seq"' | tr -dc 0-9; }}
        seq=$(seq_of record add loan-17 --field model=risk --field prediction=declined)
        candor prove receipt $seq --out receipt --output json > receipt.json
        candor ops keys generate --purpose attest --out attest.key
        candor prove receipt $(seq_of audit attest decision:loan-17 --key attest.key) --out attestation
        candor record show loan-17 --evidence evidence --html page
        candor evidence renew evidence --out renewed
        candor auditlog decision:loan-17 --output json > auditlog.json
        candor prove checkpoint --out checkpoint
        mkdir anchors; cp checkpoint anchors/$(sed -n 's/^sealed \(.*\)T.*/\1/p' checkpoint).checkpoint
        candor prove range --out export
        candor ops feed --once --allow-hidden > feed
        candor ops feed --once --allow-hidden --from $seq > later-feed
        sed s/service-a.token/backup.token/ client.toml > backup.toml
        candor backup create backup --config backup.toml"#
    );
    let made = shell(cluster.root(), &script);
    assert!(made.status.success(), "{}", output_text(&made));
    cluster.stop_all().await.unwrap();

    let dir = cluster.root();
    fs::write(dir.join("other"), Sample::new("other").policy().to_text()).unwrap();

    for (file, part) in [
        ("receipt", r#""prediction":"declined""#),
        ("receipt.json", "not its other members"),
        ("attestation", "attests: proved"),
        ("evidence", "an evidence file"),
        ("page", "a timeline page"),
        ("renewed", "an evidence file"),
        ("checkpoint", "a checkpoint"),
        ("feed", "0 are skipped"),
        ("later-feed", "unchanged and in order"),
        ("export", "an export"),
        ("backup", "a backup"),
        ("node-1", "a ledger directory"),
        ("anchors", "1 anchor"),
    ] {
        expect(dir, file, 0, part);
        expect(dir, &format!("{file} --max-age 0s"), 4, "too-old");
        expect(dir, &format!("{file} --trust other"), 4, "POLICY NOT MET");
    }

    saved_files_verify_or_name_the_cause(dir);
    altered_files_fail(dir);
    requests_and_policies_are_never_ignored(dir);
}

fn saved_files_verify_or_name_the_cause(dir: &Path) {
    for file in ["receipt", "evidence", "page", "checkpoint", "feed"] {
        for change in HARMLESS {
            edit(dir, file, change);
            expect(dir, "copy", 0, "PROVED");
        }

        let text = format!("\u{feff}{}", fs::read_to_string(dir.join(file)).unwrap());
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(dir.join("copy"), utf_16).unwrap();
        expect(dir, "copy", 3, "UTF-16");
    }

    for file in ["receipt", "evidence", "checkpoint", "feed"] {
        edit(dir, file, |text| text.replace('—', "ΓÇö"));
        expect(dir, "copy", 3, "another encoding");
    }
}

fn altered_files_fail(dir: &Path) {
    for file in ["receipt", "receipt.json", "evidence", "page", "feed"] {
        edit(dir, file, |text| text.replace("declined", "approved"));
        expect(dir, "copy", 1, "TAMPERED");
    }

    edit(dir, "checkpoint", |text| {
        text.replace("sealed 20", "sealed 21")
    });
    expect(dir, "copy", 1, "signature-bad");
    edit(dir, "evidence", |text| text.replace("declined", "approved"));
    let genuine = base64(&fs::read(dir.join("evidence")).unwrap());
    let forged = base64(&fs::read(dir.join("copy")).unwrap());
    edit(dir, "page", |text| text.replace(&genuine, &forged));
    expect(dir, "copy", 1, "entry-not-committed");
    for (command, status, part) in [
        ("grep -v declined feed", 1, "are missing"),
        ("sed 1d feed", 3, "cannot be verified alone"),
        ("sed '$d' feed", 3, "no checkpoint covers"),
        ("cat feed feed", 3, "goes back"),
        ("head -c 9000 evidence", 3, "cut off"),
        (r"tr '\n' '\r' < receipt", 3, "CR alone"),
        ("true", 3, "is empty"),
        ("echo hello", 3, "no file that Candor can verify"),
        ("cat auditlog.json", 3, "carries no proof"),
        ("cat export/export.json", 3, "verify the directory"),
        ("cat export/entries.jsonl", 3, "verify the directory"),
        ("cat policy", 3, "cannot vouch for itself"),
        ("cat attest.key", 3, "secret"),
    ] {
        assert!(shell(dir, &format!("{command} > copy")).status.success());
        expect(dir, "copy", status, part);
    }

    let unsealed = r#"{ cat feed; grep declined feed | sed "s/\"seq\":[0-9]*/\"seq\":$(grep -c '"seq"' feed)/"; } > copy"#;
    assert!(shell(dir, unsealed).status.success());
    expect(dir, "copy", 0, "no signature covers the 1 line after them");
    expect(dir, "copy --require complete", 4, "not-complete");
    assert!(
        shell(dir, "{ cat feed; head -c 40 feed; } > copy")
            .status
            .success()
    );
    expect(dir, "copy", 0, "no signature covers the 1 line after them");
    shell(
        dir,
        "cp -r backup damaged; cd backup; for f in entries/*; do LC_ALL=C sed s/declined/approved/ $f > ../damaged/$f; done",
    );
    expect(dir, "damaged", 1, "is corrupt");
}

fn requests_and_policies_are_never_ignored(dir: &Path) {
    expect(
        dir,
        "receipt --subject decision:loan-17 --max-age 1h",
        0,
        "PROVED",
    );
    expect(
        dir,
        "receipt --subject decision:loan-18",
        4,
        "other-subject",
    );
    expect(dir, "evidence --subject loan-17", 0, "PROVED");
    expect(dir, "evidence --subject loan-18", 4, "other-subject");
    expect(dir, "page --tenant rival", 4, "other-tenant");
    expect(dir, "later-feed --require complete", 4, "not-complete");
    expect(dir, "checkpoint --subject decision:loan-17", 3, "--subject");
    expect(dir, "receipt --person ann", 3, "against --person");
    expect(
        dir,
        "evidence --decision loan-17 --max-unwitnessed 1m",
        0,
        "PROVED",
    );
    expect(dir, "evidence --decision loan-18", 4, "other-subject");
    expect(dir, "evidence --until 2999-01-01", 4, "range-not-covered");
    for file in ["backup", "node-1", "checkpoint", "feed"] {
        expect(dir, &format!("{file} --origin other"), 4, "other-origin");
    }
    shell(dir, "cp policy backup/policy");
    for arguments in [
        "export --trust export/policy.txt",
        "export/genesis.receipt --trust export/policy.txt",
        "backup --trust backup/policy",
    ] {
        expect(dir, arguments, 4, "policy-of-the-export");
    }

    // The policy beside the file is used only through a configuration, and then with a note.
    let mut command = candor(dir);
    command.args(["verify", "receipt"]);
    assert_eq!(command.output().unwrap().status.code(), Some(3));
    let output = command
        .env("CANDOR_CONFIG", "client.toml")
        .output()
        .unwrap();
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    assert!(text.contains("note: trusting the policy of"), "{text}");
}

#[test]
fn stored_answers_reports_heads_and_tokens_verify_only_under_their_keys() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let copied = shell(dir, &format!("cp -r '{FUZZ}'/seeds '{REPORTS}' ."));
    assert!(copied.status.success(), "{}", output_text(&copied));
    let root = base64(&fs::read(format!("{FUZZ}/timestamp-root.der")).unwrap());
    let policy = fs::read_to_string(dir.join("seeds/policy/witnessed")).unwrap();
    fs::write(dir.join("policy"), format!("{policy}tsa notary {root}\n")).unwrap();

    let answer = "seeds/index_evidence/decision --trust seeds/policy/checked --decision";
    expect(dir, &format!("{answer} loan-17"), 0, "exactly 2 entries");
    expect(dir, &format!("{answer} loan-18"), 4, "a complete answer");
    let bare = answer.replace("--decision", "--subject loan-17");
    expect(dir, &bare, 0, "exactly 2 entries");
    expect(
        dir,
        "reports/person.html --trust reports/policy",
        0,
        "a report",
    );
    edit(dir, "reports/person.html", |text| {
        text.replace("<script", "<p")
    });
    expect(dir, "copy --trust reports/policy", 3, "no report data");

    let head = "seeds/note/head";
    let unaware = "--trust seeds/policy/cluster";
    expect(dir, head, 0, "the log's head key, a signed");
    expect(
        dir,
        &format!("{head} {unaware}"),
        4,
        "no head key or witness",
    );
    edit(dir, head, |text| text.replace("\n975\n", "\n976\n"));
    expect(dir, "copy", 1, "signature-bad");
    expect(dir, "seeds/note/checkpoint", 4, "not-witnessed");

    expect(dir, "seeds/timestamp/token", 3, "--checkpoint");
    let stamp = "seeds/timestamp/token --checkpoint seeds/note/checkpoint";
    expect(dir, stamp, 0, "according to time-stamp authority notary");
    expect(dir, &format!("{stamp} {unaware}"), 4, "timestamp-untrusted");
    let anchors = "mkdir a; cp seeds/note/checkpoint a/2026-12-26.checkpoint; \
        cp seeds/timestamp/token a/2026-12-26.notary.tst; { cat a/*.tst; echo; } > a/2026-12-26.sent";
    assert!(shell(dir, anchors).status.success());
    expect(dir, "a/2026-12-26.sent", 0, "a time-stamp token");
    expect(dir, "a", 0, "valid time stamps: 1");
    shell(
        dir,
        "for f in a/*.checkpoint; do sed '$d' $f > shorter; mv shorter $f; done",
    );
    expect(dir, "a/2026-12-26.notary.tst", 1, "other bytes");
    expect(dir, "a", 1, "timestamp-invalid");
}

#[test]
fn a_proof_of_misbehaviour_shows_tampering_only_if_the_notes_contradict_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let sample = Sample::of_hits("fork", 5);
    let dir = dir.path();
    fs::write(dir.join("policy"), sample.policy().to_text()).unwrap();
    fs::write(dir.join("other"), Sample::new("other").policy().to_text()).unwrap();
    let genuine = sample.checkpoint(sample.sealed());
    let note = sample.sign(&genuine, &[1, 2]);
    let root = genuine.root;
    let mut forked = genuine;
    forked.root = empty_root();
    for (second, status) in [(&note, 3), (&sample.sign(&forked, &[1, 2]), 1)] {
        let of_client = json!({
            "format": "candor.misbehaviour.v1", "origin": ORIGIN, "explanation": "",
            "notes": [note, second], "entry": null,
        });
        let of_watcher = json!({
            "format": "candor.misbehaviour.v2", "origin": ORIGIN, "explanation": "", "changes": [],
            "proof": {
                "type": "fork", "smaller": second, "larger": note, "root": root.to_string(), "path": [],
            },
        });
        for proof in [of_client, of_watcher] {
            fs::write(dir.join("proof"), proof.to_string()).unwrap();
            expect(dir, "proof", status, "a proof of misbehaviour");
            expect(dir, "proof --trust other", 4, "do not accept");
        }
    }
}
