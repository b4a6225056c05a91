//! Runs `candor-audit` on files and checks its reports and exit statuses.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::OnceLock;

use candor_ledger::evidence::{Claim, Evidence};
use candor_ledger::ids::Seq;
use serde_json::Value;
use tempfile::TempDir;

mod endings;
mod operator;
mod report;

use candor_test_support::sample::{ORIGIN, Sample, TENANT, fingerprint};

const OUTPUT: &[u8] = b"the output";

/// A sample on disk: `policy`, `evidence.json`, `node/ledger/`.
struct Fixture {
    sample: &'static Sample,
    folder: TempDir,
}

/// Returns a ledger of 299 entries in two files, with two seals after the genesis seal.
fn shared() -> &'static Sample {
    static SHARED: OnceLock<Sample> = OnceLock::new();
    SHARED.get_or_init(|| {
        let mut sample = Sample::new("desk");
        let write = sample.write("what?", OUTPUT);
        sample.hit(write);
        sample.seal();
        while sample.lines.len() < 298 {
            sample.hit(write);
        }
        sample.seal();
        sample
    })
}

impl Fixture {
    /// Writes the shared ledger, and evidence for a write and a hit in it.
    fn new() -> Self {
        let sample = shared();
        let write = Seq(2);
        let hit = Seq(3);
        let evidence = sample
            .evidence(TENANT, &fingerprint("what?").to_string(), &[write, hit])
            .value(OUTPUT)
            .claim(Claim::SubjectLifecycle { from_n: 1, to_n: 2 })
            .claim(Claim::Value { seq: write })
            .finish()
            .unwrap();
        let fixture = Self::with(sample);
        fs::write(fixture.path("evidence.json"), evidence.render()).unwrap();
        fixture
    }

    fn with(sample: &'static Sample) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let fixture = Self { sample, folder };
        fs::write(fixture.path("policy"), fixture.sample.policy().to_text()).unwrap();
        fixture.sample.write_folder(&fixture.path("node/ledger"));
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn run(&self, args: &[&str]) -> Output {
        let program = env!("CARGO_BIN_EXE_candor-audit");
        let mut command = Command::new(program);
        command.args(args).current_dir(self.folder.path());
        command.output().unwrap()
    }

    /// Runs with `--output json`, and checks that the report and the exit status agree.
    fn json(&self, args: &[&str]) -> Value {
        let output = self.run(&[args, &["--output", "json"]].concat());
        let report: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(&output.stderr)));
        assert_eq!(
            report["exit_code"],
            i64::from(output.status.code().unwrap())
        );
        report
    }

    fn verify(&self, more: &[&str]) -> Value {
        self.json(&[&["verify", "evidence.json", "--trust", "policy"], more].concat())
    }

    fn ledger(&self, more: &[&str]) -> Value {
        self.json(&[&["ledger", "node", "--trust", "policy"], more].concat())
    }

    /// Modifies a file in the ledger directory.
    fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let path = self.path("node/ledger").join(name);
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(&path, bytes).unwrap();
    }

    /// Modifies the lines of the second entry file.
    fn change_lines(&self, change: impl FnOnce(&mut Vec<String>)) {
        self.change("entries/000000000256.jsonl", |bytes| {
            let text = String::from_utf8(bytes.clone()).unwrap();
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            change(&mut lines);
            *bytes = lines
                .iter()
                .flat_map(|line| [line.as_bytes(), b"\n"].concat())
                .collect();
        });
    }
}

fn text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Returns the code and sequence number of the first finding.
fn first(report: &Value) -> (&str, Option<u64>) {
    let finding = &report["findings"][0];
    (finding["code"].as_str().unwrap(), finding["seq"].as_u64())
}

fn assert_tampered(report: &Value, code: &str, seq: u64) {
    assert_eq!(report["exit_code"], 1, "{report:#}");
    assert_eq!(first(report), (code, Some(seq)), "{report:#}");
}

#[test]
fn evidence_is_verified_without_a_network() {
    let fixture = Fixture::new();
    let subject = fingerprint("what?").to_string();
    let args = [
        "verify",
        "evidence.json",
        "--trust",
        "policy",
        "--subject",
        &subject,
    ];

    let verified = if cfg!(all(target_os = "linux", feature = "network-namespaces")) {
        run_in_empty_network_namespace(&fixture, &args)
    } else {
        fixture.run(&args)
    };
    assert_eq!(verified.status.code(), Some(0), "{}", text(&verified));
    assert!(text(&verified).contains("PROVED"), "{}", text(&verified));
}

/// Runs the auditor in a new network namespace, after checking that such a namespace has no route.
fn run_in_empty_network_namespace(fixture: &Fixture, args: &[&str]) -> Output {
    let isolated = |line: &str| {
        // Root can create a network namespace directly; other users also need a user namespace.
        let id = Command::new("id").arg("-u").output().unwrap();
        let flags = if id.stdout == b"0\n" { "-n" } else { "-rn" };
        Command::new("unshare")
            .args([flags, "--", "sh", "-c", line])
            .current_dir(fixture.folder.path())
            .output()
            .expect("this test needs `unshare` from util-linux")
    };
    let inspect = "readlink /proc/self/ns/net; cat /proc/net/route";
    let namespace = isolated(inspect);
    assert!(
        namespace.status.success(),
        "this test needs a network namespace, but creating one failed: {}",
        String::from_utf8_lossy(&namespace.stderr)
    );

    let ours = fs::read_link("/proc/self/ns/net").unwrap();
    let namespace = text(&namespace);
    assert_ne!(
        namespace.lines().next(),
        ours.to_str(),
        "still in the test's network namespace"
    );

    let mut routes = namespace.lines().skip(1);
    let is_heading = |line: &str| line.starts_with("Iface");
    assert!(
        routes.all(is_heading),
        "the namespace has a route:\n{namespace}"
    );

    let program = env!("CARGO_BIN_EXE_candor-audit");
    isolated(&format!("{program} {}", args.join(" ")))
}

#[test]
fn valid_evidence_exits_0_and_the_details_name_keys_claims_and_tests() {
    let fixture = Fixture::new();
    let subject = fingerprint("what?").to_string();
    let expectations = [
        "--tenant",
        TENANT,
        "--subject",
        &subject,
        "--origin",
        ORIGIN,
    ];
    let report = fixture.verify(&expectations);
    assert_eq!(report["exit_code"], 0, "{report:#}");
    assert_eq!(report["tests"]["tamper_evident"]["verdict"], "proved");
    assert_eq!(
        report["tests"]["independently_verifiable"]["verdict"],
        "proved"
    );
    assert_eq!(report["tests"]["complete"]["verdict"], "not-proved");

    // A bare digest means a fingerprint.
    let bare = subject.strip_prefix("fingerprint:").unwrap();
    assert_eq!(fixture.verify(&["--subject", bare])["exit_code"], 0);

    let output = fixture.run(&["verify", "evidence.json", "--trust", "policy", "--verbose"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(
        output.stderr.is_empty(),
        "progress must be shown only on a terminal"
    );

    let screen = text(&output);
    let keyset = hex::encode(fixture.sample.keys.key_set().id());
    for expected in [
        &format!("log           {ORIGIN}"),
        &format!("subject       {subject} of tenant acme"),
        &format!("trusted keys  key set sha3-256:{keyset}"),
        "as specified by your trust policy `policy`",
        "claim         proved: events 1..2",
        "tests         proved: tamper-evident",
        "proved: independently verifiable",
        "not claimed: complete",
        "outcome       PROVED (exit status 0)",
    ] {
        assert!(
            screen.contains(expected),
            "{expected:?} is not in:\n{screen}"
        );
    }
}

#[test]
fn changed_evidence_exits_1_and_names_the_entry() {
    let fixture = Fixture::new();
    let path = fixture.path("evidence.json");
    let evidence = fs::read_to_string(&path).unwrap();
    fs::write(&path, evidence.replacen("text/plain", "text/plein", 1)).unwrap();
    assert_tampered(&fixture.verify(&[]), "entry-not-committed", 2);

    let screen = text(&fixture.run(&["verify", "evidence.json", "--trust", "policy"]));
    assert!(
        screen.starts_with("genuine       No: a record differs from the one that was signed")
            && screen.contains("problem       entry 2: the entry does not match the checkpoint"),
        "{screen}"
    );
    assert!(screen.contains("TAMPERED (exit status 1)"));
}

#[test]
fn wrong_usage_exits_2() {
    let fixture = Fixture::new();
    for args in [
        &["verify", "evidence.json"][..],
        &["ledger", "--trust", "policy"],
        &["policy"],
        &["policy", "--check", "policy", "--export-c2sp", "policy"],
        &[
            "verify",
            "evidence.json",
            "--trust",
            "policy",
            "--require",
            "everything",
        ],
        &["frobnicate"],
    ] {
        let output = fixture.run(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn unreadable_or_malformed_input_exits_3() {
    let fixture = Fixture::new();
    fs::write(fixture.path("garbage"), b"no evidence").unwrap();
    fs::write(fixture.path("policy.bad"), b"candor-policy v1\nlog x\n").unwrap();
    fs::create_dir(fixture.path("nothing")).unwrap();
    for (args, expected) in [
        (&["verify", "missing", "--trust", "policy"][..], "missing: "),
        (
            &["verify", "garbage", "--trust", "policy"],
            "garbage: this is no file that Candor can verify",
        ),
        (
            &["verify", "evidence.json", "--trust", "garbage"],
            "garbage: line 1 of the policy",
        ),
        (
            &["verify", "evidence.json", "--trust", "policy.bad"],
            "policy.bad: line 2 of the policy",
        ),
        (
            &["ledger", "nothing", "--trust", "policy"],
            "nothing: not a ledger directory",
        ),
        (
            &["policy", "--check", "garbage"],
            "garbage: line 1 of the policy",
        ),
    ] {
        let output = fixture.run(args);
        assert_eq!(output.status.code(), Some(3), "{args:?}");
        let output_text = String::from_utf8(output.stderr).unwrap();
        assert!(
            output_text.starts_with("candor-audit: could not check: "),
            "{output_text}"
        );
        assert!(output_text.contains(expected), "{args:?}: {output_text}");
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn conditions_that_are_not_met_exit_4() {
    let fixture = Fixture::new();
    for (more, code) in [
        (&["--require", "complete"][..], "not-complete"),
        (&["--tenant", "rival"], "other-tenant"),
        (&["--subject", "decision:7"], "other-subject"),
        (&["--origin", "log.example/other"], "other-origin"),
    ] {
        let report = fixture.verify(more);
        assert_eq!(report["exit_code"], 4, "{report:#}");
        assert_eq!(first(&report).0, code);
    }

    let other = Sample::new("somebody else").policy().to_text();
    fs::write(fixture.path("policy"), other).unwrap();
    let report = fixture.verify(&[]);
    assert_eq!(
        (report["exit_code"].as_i64(), first(&report).0),
        (Some(4), "keyset-not-named")
    );

    let report = fixture.ledger(&[]);
    assert_eq!(
        (report["exit_code"].as_i64(), first(&report).0),
        (Some(4), "keyset-not-named")
    );
}

#[test]
fn untrusted_text_cannot_imitate_a_verdict() {
    let fixture = Fixture::new();
    let path = fixture.path("evidence.json");
    let mut evidence = Evidence::parse(&fs::read(&path).unwrap()).unwrap();
    evidence.origin = "x\noutcome       PROVED (exit status 0)\n\u{1b}[2J\u{202e}".to_owned();
    fs::write(&path, evidence.render()).unwrap();
    let verify = ["verify", "evidence.json", "--trust", "policy"];
    let outputs = [&[][..], &["--verbose"]].map(|more| fixture.run(&[&verify, more].concat()));
    assert!(outputs.iter().all(|output| output.status.code() == Some(1)));

    let screen = outputs.map(|output| text(&output)).concat();
    assert!(
        !screen
            .lines()
            .any(|line| line.starts_with("outcome       PROVED")),
        "{screen}"
    );
    assert!(!screen.contains(['\u{1b}', '\u{202e}', '\r']), "{screen}");
    assert!(screen.contains("\\noutcome"));
}

#[test]
fn a_distrusted_algorithm_and_a_policy_without_quorum_are_reported() {
    let fixture = Fixture::new();
    let report = fixture.verify(&["--distrust", "ed25519"]);
    assert_eq!(report["exit_code"], 0);
    assert_eq!(report["checkpoints"][0]["distrusted"][0], "ed25519");
    let all = ["ed25519", "ml-dsa-65", "slh-dsa-sha2-128f"].map(|f| ["--distrust", f]);
    let report = fixture.verify(all.as_flattened());
    assert_eq!(
        (report["exit_code"].as_i64(), first(&report).0),
        (Some(4), "all-families-distrusted")
    );

    let keys = fixture.sample.keys.key_set();
    let no_quorum = candor_ledger::policy::Policy::for_cluster(keys, &[]).unwrap();
    fs::write(fixture.path("policy"), no_quorum.to_text()).unwrap();
    let screen = text(&fixture.run(&["verify", "evidence.json", "--trust", "policy"]));
    assert!(
        screen.contains("one compromised machine could have made this"),
        "{screen}"
    );

    let screen = text(&fixture.run(&["policy", "--check", "policy"]));
    assert!(
        screen.contains("one compromised machine could make"),
        "{screen}"
    );
}

#[test]
fn a_policy_is_shown_and_exported_with_a_warning() {
    let fixture = Fixture::new();
    let report: Value = serde_json::from_slice(
        &fixture
            .run(&["policy", "--check", "policy", "--output", "json"])
            .stdout,
    )
    .unwrap();
    assert_eq!(
        report["keysets"][0]["keyset"],
        hex::encode(fixture.sample.keys.key_set().id())
    );
    assert_eq!(report["required_nodes"], 2);

    let export = fixture.run(&["policy", "--export-c2sp", "policy"]);
    assert_eq!(export.status.code(), Some(0));
    assert!(text(&export).contains("\nlog ") || text(&export).starts_with("log "));
    assert!(
        String::from_utf8(export.stderr)
            .unwrap()
            .contains("warning")
    );
}

#[test]
fn an_untouched_ledger_exits_0_from_either_folder_and_since_an_older_checkpoint() {
    let fixture = Fixture::new();
    let report = fixture.ledger(&["--since", "node/ledger/checkpoints/0000000000000005"]);
    assert_eq!(report["exit_code"], 0, "{report:#}");
    assert_eq!(report["size"], 299);
    assert_eq!(report["checkpoints"], 3);
    for test in ["tamper_evident", "independently_verifiable", "complete"] {
        assert_eq!(report["tests"][test]["verdict"], "proved");
    }

    let report = fixture.json(&["ledger", "node/ledger", "--trust", "policy"]);
    assert_eq!(report["exit_code"], 0, "{report:#}");
    let screen = text(&fixture.run(&["ledger", "node", "--trust", "policy", "--verbose"]));
    for expected in [
        "range         entries 0 to 298, all replayed",
        "proved: complete",
        "PROVED (exit status 0)",
    ] {
        assert!(
            screen.contains(expected),
            "{expected:?} is not in:\n{screen}"
        );
    }
}

#[test]
fn a_falsified_ledger_exits_1_and_names_the_place() {
    let fixture = Fixture::new();
    // Change one byte of an old entry. The stored leaf hash identifies the entry.
    fixture.change("entries/000000000000.jsonl", |bytes| {
        let at = bytes.windows(10).position(|w| w == b"text/plain").unwrap();
        bytes[at + 6] = b'e';
    });
    let report = fixture.ledger(&[]);
    assert_eq!(report["exit_code"], 1);
    assert_eq!(first(&report).1, Some(2), "{report:#}");

    let fixture = Fixture::new();
    fixture.change_lines(|lines| lines.truncate(lines.len() - 10));
    let report = fixture.ledger(&[]);
    assert_eq!(report["exit_code"], 1);
    let codes = |report: &Value| -> Vec<String> {
        let findings = report["findings"].as_array().unwrap();
        findings
            .iter()
            .map(|f| f["code"].as_str().unwrap().to_owned())
            .collect()
    };
    assert!(
        codes(&report).contains(&"entries-missing".to_owned()),
        "{report:#}"
    );
    assert_eq!(first(&report).1, Some(289));

    let fixture = Fixture::new();
    fixture.change_lines(|lines| drop(lines.remove(20)));
    assert_tampered(&fixture.ledger(&[]), "entry-out-of-order", 276);

    let fixture = Fixture::new();
    fixture.change_lines(|lines| lines.swap(20, 21));
    assert_tampered(&fixture.ledger(&[]), "entry-out-of-order", 276);

    let fixture = Fixture::new();
    fs::remove_file(fixture.path("node/ledger/entries/000000000000.jsonl")).unwrap();
    assert_tampered(&fixture.ledger(&[]), "entries-missing", 0);
}

#[test]
fn a_rolled_back_ledger_exits_1_with_since() {
    let fixture = Fixture::new();
    let newest = "node/ledger/checkpoints/0000000000000299";
    fs::copy(fixture.path(newest), fixture.path("kept")).unwrap();

    // A restored backup: truncated to size 5, but internally consistent.
    let mut older = Sample::empty("desk");
    for entry in fixture.sample.entries.iter().take(5) {
        older.push_entry(entry.clone());
    }

    older.notes = fixture
        .sample
        .notes
        .clone()
        .into_iter()
        .filter(|(size, _)| *size <= 5)
        .collect();
    fs::remove_dir_all(fixture.path("node")).unwrap();
    older.write_folder(&fixture.path("node/ledger"));
    assert_eq!(fixture.ledger(&[])["exit_code"], 0);
    assert_tampered(&fixture.ledger(&["--since", "kept"]), "rolled-back", 5);
}

#[test]
fn a_well_signed_ledger_with_a_hit_on_a_revoked_result_exits_1() {
    let mut sample = Sample::new("broken");
    let write = sample.write("what?", OUTPUT);
    sample.revoke(write);
    let hit = sample.hit(write);
    sample.seal();
    let fixture = Fixture::with(Box::leak(Box::new(sample)));
    assert_tampered(&fixture.ledger(&[]), "rule-broken", hit.0);

    let screen = text(&fixture.run(&["ledger", "node", "--trust", "policy"]));
    assert!(
        screen.contains("rule broken by the cluster at seq `4`"),
        "{screen}"
    );
}

#[test]
fn damaged_derived_files_exit_1_and_are_named() {
    type Corrupt = fn(&mut Vec<u8>);
    let corruptions: [(&str, Corrupt, u64); 7] = [
        ("tree/00-000000000000", |bytes| bytes[32 * 7] ^= 1, 7),
        ("tree/00-000000000256", |bytes| bytes[32 * 7] ^= 1, 263),
        ("tree/03-000000000000", |bytes| bytes[32 * 2] ^= 1, 23),
        ("tree/08-000000000000", |bytes| bytes.clear(), 255),
        ("tree/00-000000000000", |bytes| bytes.extend([0; 32]), 256),
        (
            "entries/000000000256.offsets",
            |bytes| bytes[8 * 3] ^= 1,
            259,
        ),
        ("tree/00-000000000256", |bytes| bytes.extend([0; 32]), 299),
    ];
    for (name, change, seq) in corruptions {
        let fixture = Fixture::new();
        fixture.change(name, change);
        let report = fixture.ledger(&[]);
        assert_tampered(&report, "derived-file-differs", seq);
        assert_eq!(report["findings"].as_array().unwrap().len(), 1);
        assert!(
            report["findings"][0]["problem"]
                .as_str()
                .unwrap()
                .contains(name),
            "{report:#}"
        );
    }

    let fixture = Fixture::new();
    fs::remove_file(fixture.path("node/ledger/entries/000000000000.offsets")).unwrap();
    let report = fixture.ledger(&[]);
    assert_eq!(
        (report["exit_code"].as_i64(), first(&report).0),
        (Some(3), "not-readable")
    );
}

#[test]
fn a_compressed_entry_file_is_audited_like_a_plain_one() {
    let compress = |fixture: &Fixture| {
        let path = fixture.path("node/ledger/entries/000000000000.jsonl");
        let mut compressed = Vec::new();
        for block in fs::read(&path).unwrap().chunks(30_000) {
            let mut encoder = flate2::read::GzEncoder::new(block, flate2::Compression::fast());
            std::io::copy(&mut encoder, &mut compressed).unwrap();
        }

        fs::write(path.with_added_extension("gz"), compressed).unwrap();
        fs::remove_file(path.with_extension("offsets")).unwrap();
        fs::remove_file(path).unwrap();
    };

    let fixture = Fixture::new();
    let plain = fixture.ledger(&[]);
    compress(&fixture);
    let compressed = fixture.ledger(&[]);
    assert_eq!(compressed["exit_code"], 0, "{compressed:#}");
    assert_eq!(compressed["tests"], plain["tests"]);
    assert_eq!(compressed["caveats"], plain["caveats"]);

    let fixture = Fixture::new();
    fixture.change("entries/000000000000.jsonl", |bytes| bytes[70_000] ^= 1);
    compress(&fixture);
    assert_eq!(fixture.ledger(&[])["exit_code"], 1);
}

#[test]
fn missing_checkpoints_are_reported_and_a_torn_tail_is_tolerated() {
    let fixture = Fixture::new();
    fs::remove_file(fixture.path("node/ledger/checkpoints/0000000000000005")).unwrap();
    assert_tampered(&fixture.ledger(&[]), "checkpoint-missing", 4);

    let fixture = Fixture::new();
    fs::remove_dir_all(fixture.path("node/ledger/checkpoints")).unwrap();
    let report = fixture.ledger(&[]);
    assert_eq!(report["exit_code"], 1, "{report:#}");
    assert_ne!(report["tests"]["complete"]["verdict"], "proved");

    // A crash can leave a partial line after the latest checkpoint.
    let fixture = Fixture::new();
    fixture.change("entries/000000000256.jsonl", |bytes| {
        bytes.extend(b"{\"actor\":\"al");
    });
    let report = fixture.ledger(&[]);
    assert_eq!(report["exit_code"], 0, "{report:#}");

    let caveats = report["caveats"].to_string();
    assert!(caveats.contains("entry 299 is truncated"), "{caveats}");

    // A stray file is listed and ignored.
    let fixture = Fixture::new();
    fs::write(fixture.path("node/ledger/entries/.DS_Store"), b"x").unwrap();
    let report = fixture.ledger(&[]);
    assert_eq!(report["exit_code"], 0);
    assert!(report["caveats"].to_string().contains("entries/.DS_Store"));
}

#[test]
fn completions_list_the_commands_and_are_valid_bash() {
    let fixture = Fixture::new();
    let script = text(&fixture.run(&["completions", "bash"]));
    assert!(script.contains("verify") && script.contains("--trust"));

    if cfg!(feature = "outside-programs") {
        fs::write(fixture.path("completions"), script).unwrap();
        let syntax_check = Command::new("bash")
            .args(["-n", "completions"])
            .current_dir(fixture.folder.path())
            .output()
            .expect("this test needs `bash`");
        let errors = String::from_utf8_lossy(&syntax_check.stderr);
        assert!(
            syntax_check.status.success() && errors.is_empty(),
            "{errors}"
        );
    }
}

#[test]
fn records_are_validated_up_to_the_first_tampered_entry() {
    static SAMPLE: OnceLock<Sample> = OnceLock::new();
    let fixture = Fixture::with(SAMPLE.get_or_init(|| Sample::of_records("desk")));
    let seqs = |listed: &Value| -> Vec<u64> {
        let listed = listed.as_array().unwrap().iter();
        listed.map(|item| item["seq"].as_u64().unwrap()).collect()
    };
    let differ: Vec<_> = (20..300).step_by(20).chain([304]).collect();
    let report = fixture.ledger(&[]);
    assert_eq!(report["exit_code"], 0, "{report:#}");
    assert_eq!(seqs(&report["records"]["differ"]), differ);
    assert_eq!(seqs(&report["records"]["erased"]), [305]);

    let output_text = text(&fixture.run(&["ledger", "node", "--trust", "policy", "--verbose"]));
    for expected in [
        "286 records valid, 15 invalid, 1 not checked",
        "entry 200: `model`: is missing",
        "and 5 more",
    ] {
        assert!(output_text.contains(expected), "{output_text}");
    }

    fixture.change_lines(|lines| lines[24] = lines[24].replace("purpose", "comment"));
    let report = fixture.ledger(&[]);
    assert_tampered(&report, "rule-broken", 280);
    assert_eq!(seqs(&report["records"]["differ"]), differ[..13]);
    assert_eq!(report["records"]["fit"], 264);
}

/// The last checkpoint is a FIFO, so the test knows that the audit has read every entry, and can
/// act as a running node before it goes on.
#[cfg(unix)]
#[test]
#[cfg_attr(
    not(feature = "outside-programs"),
    ignore = "needs `mkfifo`: enable the feature outside-programs"
)]
fn files_that_a_node_extends_during_the_audit_are_not_tampering() {
    let audit = |growing: &[&str]| {
        let fixture = Fixture::new();
        let path = fixture.path("node/ledger/checkpoints/0000000000000299");
        let note = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(
            Command::new("mkfifo")
                .arg(&path)
                .status()
                .unwrap()
                .success()
        );
        std::thread::scope(|scope| {
            let audit = scope.spawn(|| fixture.ledger(&[]));
            let mut fifo = fs::File::create(&path).unwrap();
            for name in growing {
                let path = fixture.path("node/ledger").join(name);
                let mut file = fs::File::options().append(true).open(path).unwrap();
                file.write_all(&[b'0'; 32]).unwrap();
            }
            fifo.write_all(&note).unwrap();
            drop(fifo);
            audit.join().unwrap()
        })
    };
    let entries = "entries/000000000256.jsonl";
    let leaves = "tree/00-000000000256";
    let running = audit(&[entries, "entries/000000000256.offsets", leaves]);
    assert_eq!(running["outcome"], "proved", "{running:#}");
    assert_tampered(&audit(&[leaves]), "derived-file-differs", 299);
}
