//! Checks a stored cluster run in `jepsen-tests/stored/`, and copies of it with one defect each.

use std::path::{Path, PathBuf};

use candor_jepsen::check::{self, Run, Verdict};
use serde_json::{Value, json};

use crate::orders;

/// A defect, and the checkers that must find it, each with part of its finding.
struct Damage {
    description: &'static str,
    apply: fn(&Path),
    expected_findings: &'static [(&'static str, &'static str)],
    /// Whether the history is still linearizable.
    orders: bool,
}

const DAMAGES: [Damage; 5] = [
    Damage {
        description: "an acknowledged set and all later entries are lost",
        apply: lose,
        expected_findings: &[
            (
                "set_full",
                "set acme/cc4949f7 7dfa817b -> written v2 is lost on nodes [1, 2, 3]",
            ),
            ("ledger_order", "there is no such entry: lost"),
            ("receipts", "entry 168 is not in the ledger any more"),
            ("checkpoints", "of size 170 is larger than every ledger"),
        ],
        orders: true,
    },
    Damage {
        description: "a lookup was served another result's value",
        apply: serve_another,
        expected_findings: &[
            (
                "cache_validity",
                "get acme/682ef582 -> hit cbbeeb1b v1: this output was never stored",
            ),
            (
                "ledger_order",
                "-> hit cbbeeb1b v1: it records hit 9c5087a4 v1",
            ),
            (
                "wgl",
                "key `acme/682ef582`: its 22 operations are not linearizable",
            ),
        ],
        orders: false,
    },
    Damage {
        description: "a node served a checkpoint of another history",
        apply: fork,
        expected_findings: &[
            (
                "checkpoints",
                "the checkpoint of size 63 does not match the ledger's root",
            ),
            (
                "checkpoints",
                "two texts of size 63, one from the receipt of [110]: forked",
            ),
            ("signatures", "the note of size 63: line 9 of the note"),
        ],
        orders: true,
    },
    Damage {
        description: "a lookup returned a result from before an acknowledged supersession",
        apply: serve_stale_result,
        expected_findings: &[
            (
                "cache_validity",
                "hit 2e8ec2a4 v2: its key was superseded, acknowledged at 8073.000 ms",
            ),
            (
                "ledger_order",
                "is at 129, although [222] completed earlier at 155",
            ),
            ("session", "its entry is 132, after the previous Some(155)"),
            (
                "wgl",
                "key `acme/13d84021`: its 20 operations are not linearizable",
            ),
        ],
        orders: false,
    },
    Damage {
        description: "a set that took effect is recorded as a definite failure",
        apply: deny,
        expected_findings: &[(
            "exactly_once",
            "entry Some(165), `cache.write`: no operation requested it",
        )],
        orders: true,
    },
];

#[test]
fn a_stored_run_is_valid_and_each_damaged_copy_fails_for_its_own_reason() {
    let good = Run::read(&stored()).unwrap();
    for check_result in check::check_all(&good) {
        let checker = check_result.checker;
        let findings = &check_result.findings;
        assert_eq!(
            check_result.verdict,
            Verdict::True,
            "{checker}: {findings:?}"
        );
    }

    for Damage {
        description,
        apply,
        expected_findings,
        orders,
    } in DAMAGES
    {
        let folder = copy_of_stored();
        apply(folder.path());
        let run = Run::read(folder.path()).unwrap();
        let check_results = check::check_all(&run);
        for check_result in &check_results {
            let checker = check_result.checker;
            let findings = &check_result.findings;
            let due = expected_findings.iter().filter(|(by, _)| *by == checker);
            for (_, part) in due.clone() {
                let is_reported = findings.iter().any(|finding| finding.contains(part));
                assert!(
                    is_reported,
                    "{description}: {checker} does not report `{part}`: {findings:?}"
                );
            }

            let expected = [Verdict::True, Verdict::False][usize::from(due.count() > 0)];
            assert_eq!(
                check_result.verdict, expected,
                "{description}: {checker}: {findings:?}"
            );
        }
        let (product, _) = orders::agree(&run.history, description);
        assert_eq!(product, orders, "{description}");
    }
}

#[test]
fn a_ledger_with_the_bytes_of_a_torn_write_is_a_finding() {
    let folder = copy_of_stored();
    let chain = folder.path().join("chain-2.jsonl");
    let mut bytes = std::fs::read(&chain).unwrap();
    let in_last_entry = bytes.len() - 10;
    bytes[in_last_entry] = 0xf8;
    std::fs::write(chain, bytes).unwrap();

    let results = check::check_all(&Run::read(folder.path()).unwrap());
    let chain = results.iter().find(|result| result.checker == "chain");
    assert_eq!(chain.unwrap().verdict, Verdict::False);
}

/// To check other runs too: `CANDOR_RUNS=DIR:DIR cargo test -p candor-jepsen --test checkers
/// order`.
#[test]
fn both_searches_find_an_order_for_the_stored_run() {
    let named = std::env::var_os("CANDOR_RUNS").unwrap_or_else(|| stored().into());
    for folder in std::env::split_paths(&named) {
        let run = Run::read(&folder).unwrap();
        let name = folder.display().to_string();
        assert_eq!(orders::agree(&run.history, &name), (true, true), "{name}");
        println!("{name}: both find an order");
    }
}

fn stored() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("stored/sim-2")
}

fn copy_of_stored() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for entry in std::fs::read_dir(stored()).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), folder.path().join(entry.file_name())).unwrap();
    }
    folder
}

/// Rewrites a file line by line.
fn edit(file: &Path, change: impl FnOnce(&mut Vec<String>)) {
    let text = std::fs::read_to_string(file).unwrap();
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    change(&mut lines);
    std::fs::write(file, lines.join("\n") + "\n").unwrap();
}

/// Rewrites the events with these indexes.
fn edit_events<const N: usize>(
    folder: &Path,
    indexes: [u64; N],
    change: impl FnOnce([&mut Value; N]),
) {
    edit(&folder.join("history.jsonl"), |lines| {
        let place = |index: u64| usize::try_from(index).unwrap();
        let mut events = indexes.map(|index| {
            let event: Value = serde_json::from_str(&lines[place(index)]).unwrap();
            assert_eq!(event["index"], json!(index));
            event
        });
        change(events.each_mut());
        for (index, event) in indexes.into_iter().zip(events) {
            lines[place(index)] = event.to_string();
        }
    });
}

fn lose(folder: &Path) {
    for node in 1..=3 {
        let chain = folder.join(format!("chain-{node}.jsonl"));
        edit(&chain, |lines| lines.truncate(165));
    }
}

fn serve_another(folder: &Path) {
    edit_events(folder, [302, 305], |[one, other]| {
        one["value"]["output"] = other["value"]["output"].clone();
    });
}

fn fork(folder: &Path) {
    edit(&folder.join("checkpoints.jsonl"), |lines| {
        let mut seen: Value = serde_json::from_str(&lines[2]).unwrap();
        let note = seen["note"].as_str().unwrap();
        let mut parts: Vec<String> = note.split('\n').map(str::to_owned).collect();
        let first = if parts[2].starts_with('A') { "B" } else { "A" };
        parts[2].replace_range(..1, first);
        seen["note"] = json!(parts.join("\n"));
        lines[2] = seen.to_string();
    });
}

fn serve_stale_result(folder: &Path) {
    edit_events(folder, [243, 294], |[before, later]| {
        std::mem::swap(&mut before["value"], &mut later["value"]);
    });
}

fn deny(folder: &Path) {
    edit_events(folder, [312], |[response]| {
        response["type"] = json!("fail");
        response["error"] = json!("INVALID_FIELD");
        response["value"] = json!({});
    });
}
