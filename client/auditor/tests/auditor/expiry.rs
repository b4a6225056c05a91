//! Audits ledgers with expiries from every kind of source, and their exports.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{UNJUDGED, VIOLATION};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::common::Fixture;
use crate::{grpc, online};
use candor_test_support::expired::{self, CASE};
use candor_test_support::indexed::{Indexed, person};
use candor_test_support::pack::pack;
use candor_test_support::sample::Sample;
use candor_test_support::witnessed::with_witnesses;

const AUDITOR: &str = env!("CARGO_BIN_EXE_candor-audit");
const TOKEN_FILE: &[&str] = &["--token-file", "token"];

/// Returns ledgers with a false declaration, each with the words that name its fault.
pub(crate) fn false_expiries() -> Vec<(Sample, &'static str)> {
    let mut early = expired::ledger("expiry", 30);
    expired::declare(&mut early, &[3, 5], UNJUDGED);

    let mut held = expired::ledger("expiry", 0);
    let seq = expired::hold(&mut held, "set");
    expired::declare(&mut held, &[3, 5, seq.0], UNJUDGED);

    let mut partial = expired::ledger("expiry", 0);
    expired::declare(&mut partial, &[3], UNJUDGED);
    vec![
        (early, "must be kept until"),
        (held, "under a legal hold"),
        (partial, "does not list"),
    ]
}

/// Writes a ledger as a plain, a compressed and an archived directory, and serves it as tiles and over
/// gRPC. Returns the arguments that name each.
fn sources(sample: &Sample) -> (Fixture, Vec<Vec<String>>) {
    let fixture = Fixture::from_sample(sample);
    let marker = "archived/000000000000-.index";
    compress(
        sample,
        &fixture.path("compressed"),
        "entries/000000000000",
        marker,
    );
    let index = "archived/000000000000-ab.index";
    compress(
        sample,
        &fixture.path("archived"),
        "../000000000000-ab",
        index,
    );

    let tiles = online::serve(online::honest(sample), 0);
    let node = grpc::serve_sample(sample);
    let sources = [
        vec!["node"],
        vec!["compressed"],
        vec!["archived", "--archive", "."],
        [&[tiles.as_str()], TOKEN_FILE].concat(),
        [&[node.as_str()], TOKEN_FILE].concat(),
    ];
    let own = |words: &Vec<&str>| words.iter().map(ToString::to_string).collect();
    (fixture, sources.iter().map(own).collect())
}

/// Writes a ledger directory whose first entry file is `STEM.jsonl.gz`, and an empty file `marker`.
fn compress(sample: &Sample, dir: &Path, stem: &str, marker: &str) {
    sample.write_folder(dir);
    let plain = dir.join("entries/000000000000.jsonl");
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&fs::read(&plain).unwrap()).unwrap();
    fs::write(
        dir.join(format!("{stem}.jsonl.gz")),
        encoder.finish().unwrap(),
    )
    .unwrap();

    fs::remove_file(plain.with_extension("offsets")).unwrap();
    fs::remove_file(plain).unwrap();
    fs::create_dir(dir.join("archived")).unwrap();
    fs::write(dir.join(marker), "").unwrap();
}

/// Returns the exit status and the JSON report of a command, in the fixture's directory.
fn run(fixture: &Fixture, command: &str, words: &[String]) -> (i32, Value) {
    let output = Command::new(AUDITOR)
        .args([command, "--trust", "policy", "--output", "json"])
        .args(words)
        .current_dir(fixture.path(""))
        .output()
        .unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    (output.status.code().unwrap(), report)
}

fn audit_each(sample: &Sample) -> Vec<(i32, Value)> {
    let (fixture, sources) = sources(sample);
    let audit = |words: &Vec<String>| run(&fixture, "ledger", words);
    sources.iter().map(audit).collect()
}

/// Verifies the export of all tenants up to an entry.
fn verify_export(sample: &Sample, to: u64) -> (i32, Value) {
    let fixture = Fixture::from_sample(sample);
    fs::create_dir(fixture.path("export")).unwrap();
    for (name, bytes) in pack(sample, 0, to, None) {
        fs::write(fixture.path("export").join(name), bytes).unwrap();
    }
    run(&fixture, "export", &["export".to_owned()])
}

#[test]
fn lines_stubs_and_any_mix_of_them_pass_from_every_source() {
    // The entries lie in a full block of 256 and in the last, which are verified differently.
    let mut sample = expired::ledger("expiry", 0);
    while sample.lines.len() < 260 {
        expired::note(&mut sample, "loan-of-bob");
    }
    let last = expired::note(&mut sample, CASE).0;
    let declared = expired::declare(&mut sample, &[3, 5, last], UNJUDGED);
    expired::remove(&mut sample, &declared);

    for stubs in [&[][..], &[3, 5, last], &[3], &[last]] {
        expired::set_stubs(&mut sample, stubs, declared.seq);
        let checked_by = if stubs.is_empty() {
            "audit"
        } else {
            "operator"
        };
        for (status, report) in audit_each(&sample) {
            assert_eq!(status, 0, "{stubs:?}: {report:#}");
            let expiry = &report["expiries"][0];
            assert_eq!(expiry["checked_by"], checked_by, "{stubs:?}");
            assert_eq!(expiry["entries"], 3);
            assert_eq!(expiry["counts"][0]["model"], "risk");
        }
    }
}

#[test]
fn an_early_held_or_partial_expiry_is_tampering() {
    for (sample, words) in false_expiries() {
        let (status, report, _) = Fixture::from_sample(&sample).audit("node", &[]);
        let problem = report["findings"][0]["problem"].to_string();
        assert!(status == 1 && problem.contains(words), "{report:#}");
    }
}

#[test]
fn false_counts_are_a_remark_until_their_removal_makes_them_tampering() {
    let mut sample = expired::ledger("expiry", 0);
    let declared = expired::declare(&mut sample, &[3, 5], VIOLATION);
    let (status, report, _) = Fixture::from_sample(&sample).audit("node", &[]);
    assert_eq!(status, 0, "{report:#}");
    assert!(report["caveats"].to_string().contains("misstates"));

    expired::remove(&mut sample, &declared);
    for (status, report) in audit_each(&sample) {
        assert_eq!(status, 1, "{report:#}");
        assert_eq!(report["findings"][0]["code"], "expiry-counts-false");
        assert_eq!(report["expiries"][0]["checked_by"], "operator");
    }
}

#[test]
fn a_line_that_was_removed_without_an_expiry_is_tampering() {
    let mut sample = expired::ledger("expiry", 0);
    let declared = expired::declare(&mut sample, &[3, 5], UNJUDGED);
    let assert_tampered = |sample: &Sample| {
        let export = verify_export(sample, sample.sealed().0 - 1);
        for (status, report) in audit_each(sample).into_iter().chain([export]) {
            assert_eq!(status, 1, "{report:#}");
        }
    };

    expired::set_stubs(&mut sample, &[3, 5], declared.seq);
    assert_tampered(&sample);

    // Another case can pass neither for a part of a true expiry, nor for one of its own.
    expired::remove(&mut sample, &declared);
    expired::set_stubs(&mut sample, &[3, 4, 5], declared.seq);
    assert_tampered(&sample);
    expired::set_stubs(&mut sample, &[4], Seq(1_000));
    assert_tampered(&sample);
}

#[test]
fn a_policy_with_a_checker_needs_its_head_between_declaration_and_removal() {
    let (mut sample, declared) = expired::after_removal("expiry");
    expired::set_stubs(&mut sample, &[3, 5], declared.seq);
    let fixture = Fixture::from_sample(&sample);
    let witnesses = with_witnesses(&sample.policy()).to_text();
    let checker = witnesses.lines().find(|line| line.starts_with("checker "));
    let policy = sample.policy().with_lines(checker.unwrap()).unwrap();
    fs::write(fixture.path("policy"), policy.to_text()).unwrap();
    let audit = |size: TreeSize, more: &[&str]| {
        let seconds = sample.entries.last().unwrap().time.as_seconds() + 1;
        fs::write(
            fixture.path("head"),
            sample.head_at(size, &[("c", seconds)]),
        )
        .unwrap();
        let (status, report, _) = fixture.audit("node", &[&["--heads", "head"], more].concat());
        json!([status, report["expiries"][0]["checked_by"]])
    };

    let between = TreeSize(declared.seq.0 + 2);
    assert_eq!(audit(between, &[]), json!([0, "checker"]));
    assert_eq!(audit(sample.sealed(), &[]), json!([4, "operator"]));
    let accept = ["--accept-expiries-before", "100"];
    assert_eq!(audit(sample.sealed(), &accept), json!([0, "operator"]));
}

#[test]
fn the_replay_for_a_complete_answer_can_accept_an_expiry_that_no_checker_saw() {
    let (mut sample, declared) = expired::after_removal("expiry");
    expired::set_stubs(&mut sample, &[3, 5], declared.seq);
    let fixture = Fixture::from_sample(&sample);
    let policy = with_witnesses(&sample.policy());
    fs::write(fixture.path("policy"), policy.to_text()).unwrap();

    // Any file will do that has this ledger's checkpoint: only the replay's findings matter.
    let mut file = Indexed::honest().file(&[person("ann")]);
    file.note.clone_from(&sample.notes[&sample.sealed().0]);
    fs::write(fixture.path("answer.json"), file.render()).unwrap();

    for (seq, is_refused) in [("1", true), ("100", false)] {
        let accept = "--accept-expiries-before";
        let words = ["answer.json", "--replay", "node", accept, seq].map(str::to_owned);
        let (_, report) = run(&fixture, "verify", &words);
        assert!(report.is_object(), "{seq}");
        let has_finding = report.to_string().contains("expiry-not-vouched");
        assert_eq!(has_finding, is_refused, "{report:#}");
    }
}

#[test]
fn an_export_with_stubs_says_what_expired_and_is_not_complete() {
    let (mut sample, declared) = expired::after_removal("expiry");
    expired::set_stubs(&mut sample, &[3, 5], declared.seq);
    for (to, words) in [
        (sample.sealed().0 - 1, "cases: 1 "),
        (declared.seq.0, "only the exporter says"),
    ] {
        let (status, report) = verify_export(&sample, to);
        assert_eq!((status, &report["hidden"]), (0, &json!(2)), "{report:#}");
        assert_ne!(report["tests"]["complete"]["verdict"], "proved");
        assert!(report["caveats"].to_string().contains(words), "{report:#}");
    }
}
