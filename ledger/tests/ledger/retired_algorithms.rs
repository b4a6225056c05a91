//! Policies that retire a signature algorithm from a date. The sample ledger's clock says 2025, and
//! so do its witnesses'.

use candor_ledger::anchoring::{AuditOptions, LinkedTimestamp, OutsideProofs, VerifiedTimestamp};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::replay::Replay;
use candor_ledger::time::Micros;
use candor_ledger::verify::{ExpectedEvidence, Outcome, verify_checkpoint, verify_evidence_file};
use candor_test_support::sample::Sample;
use candor_test_support::witnessed::with_witnesses;
use serde_json::Value;

use crate::replay::codes;

const ED25519: &str = "retire ed25519 2026-01-10";
const RETIRED: Option<&str> = Some("algorithm-retired");

/// A token of these tests is its day in January 2026.
fn stamp(day: u8) -> VerifiedTimestamp {
    let time = Micros::parse_typed(&format!("2026-01-{day:02}")).unwrap();
    VerifiedTimestamp::new("clock", time)
}

fn sample() -> (Sample, Seq) {
    let mut sample = Sample::new("retired");
    let write = sample.write("loan-17", b"declined");
    sample.seal();
    (sample, write)
}

fn stamped(sample: &Sample, note: &str, size: TreeSize, day: u8) -> OutsideProofs {
    let mut proofs = sample.proofs(&[&sample.head(sample.sealed(), &["a", "c"])]);
    let linked = LinkedTimestamp::new(note.to_owned(), vec![day], sample.path_from(size));
    proofs.timestamps.push(linked);
    proofs
}

#[test]
fn a_retired_algorithm_counts_only_for_entries_whose_signatures_were_stamped_before_its_date() {
    let (sample, write) = sample();
    let code = |policy: &Policy, lines: &str, proofs: &OutsideProofs| {
        let policy = policy
            .with_lines(&format!("tsa clock AAAA\n{lines}"))
            .unwrap();
        assert_eq!(Policy::parse(&policy.to_text()).as_ref(), Ok(&policy));
        let mut options = AuditOptions::default();
        options.timestamps = Some(|token, _, _| Ok(stamp(token[0])));
        let file = sample.evidence_file(write, &[], proofs);
        let expected = ExpectedEvidence::default();
        let (report, _) = verify_evidence_file(&file, &policy, &expected, &options);
        assert_eq!(
            report.outcome == Outcome::Proved,
            report.findings.is_empty()
        );
        report.findings.last().map(|finding| finding.code)
    };
    let size = sample.sealed();
    let policy = sample.policy();
    let note = &sample.notes[&size.0];
    let timely = stamped(&sample, note, size, 9);
    let late = stamped(&sample, note, size, 11);
    let too_small = stamped(&sample, &sample.notes[&2], TreeSize(2), 9);
    let unsigned = stamped(&sample, &sample.head(size, &[]), size, 9);
    for policy in [&policy, &with_witnesses(&policy)] {
        assert_eq!(code(policy, ED25519, &timely), None);
        for proofs in [&late, &too_small, &unsigned] {
            assert_eq!(code(policy, ED25519, proofs), RETIRED);
        }
    }

    // The log's other signatures go on counting, unlike those of nodes and of these witnesses.
    assert_eq!(code(&policy, "retire ml-dsa-65 2026-01-10", &late), None);
    let log_alone = Policy::for_cluster(sample.keys.key_set(), &[]).unwrap();
    assert_eq!(code(&log_alone, ED25519, &late), None);
    let witnessed = with_witnesses(&log_alone);
    assert_eq!(code(&witnessed, ED25519, &late), Some("not-witnessed"));

    let all =
        format!("{ED25519}\nretire ml-dsa-65 2026-01-10\nretire slh-dsa-sha2-128f 2026-01-10");
    assert_eq!(code(&log_alone, &all, &late), RETIRED);
    assert_eq!(code(&log_alone, &all, &timely), None);
}

#[test]
fn only_a_witness_whose_own_algorithm_is_not_retired_shows_that_entries_are_older() {
    let vectors: Value = serde_json::from_str(include_str!("../vectors/note.json")).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let witness = &vectors["tree_witness"];
    let policy = Policy::parse(&text(&vectors["policy"])).unwrap();
    let code = |line: &str, retired: &str| {
        let lines = format!("witness lattice {}\n{retired}", text(&witness["vkey"]));
        let note = text(&vectors["witnessed_note"]) + &text(&witness[line]);
        let policy = policy.with_lines(&lines).unwrap();
        let options = AuditOptions::default();
        let note = note.as_bytes();
        let proofs = OutsideProofs::default();
        let verdict = verify_checkpoint(note, &[], &proofs, TreeSize(13), &policy, &options);
        verdict.findings.first().map(|finding| finding.code)
    };

    // Both witnesses cosigned on 2025-05-14.
    assert_eq!(code("line", "retire ed25519 2025-05-15"), None);
    assert_eq!(code("line", "retire ed25519 2025-05-14"), RETIRED);
    assert_eq!(code("timeless_line", "retire ed25519 2025-05-15"), RETIRED);
    let both = "retire ed25519 2025-05-15\nretire ml-dsa-44 2040-01-01";
    assert_eq!(code("line", both), RETIRED);
}

#[test]
fn a_replay_needs_the_same_time_stamp() {
    let (sample, _) = sample();
    let policy = sample.policy().with_lines(ED25519).unwrap();
    let size = sample.sealed();
    let signed = &sample.notes[&size.0];
    let unsigned = &sample.head(size, &[]);
    for (note, day, expected) in [
        (signed, 9, None),
        (signed, 11, RETIRED),
        (unsigned, 9, RETIRED),
    ] {
        let mut replay = Replay::new(&policy);
        replay.push_timestamp("an anchor", note.as_bytes(), stamp(day));
        for line in &sample.lines {
            replay.push_entry(line, &mut |_, _, _| ());
            if let Some(note) = sample.notes.get(&replay.size().0) {
                replay.push_checkpoint("a checkpoint", note.as_bytes());
            }
        }
        assert_eq!(codes(&replay.finish()), expected.as_slice());
    }
}

#[test]
fn a_retire_line_names_one_known_algorithm_and_a_date() {
    let policy = Sample::empty("lines").policy();
    for (lines, problem) in [
        ("retire rsa 2030-01-01", "expected `retire ed25519|"),
        ("retire ed25519", "<YYYY-MM-DD>"),
        ("retire ed25519 2030-02-30", "<YYYY-MM-DD>"),
        ("retire ed25519 2030-01-01T12:00:00Z", "<YYYY-MM-DD>"),
        (
            "retire ed25519 2030-01-01\nretire ed25519 2031-01-01",
            "duplicate",
        ),
    ] {
        let error = policy.with_lines(lines).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}
