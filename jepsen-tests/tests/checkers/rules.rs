//! Tests each finding of each checker in isolation. Each run has one mutation that causes only that
//! finding, so without it the checker would accept the run.

mod order;
mod requests;
mod run;
mod signed;

use candor_jepsen::check::{self, Run, Verdict};
use serde_json::{Value, json};

use crate::mutations::{base, changed, extended, extended_then, last_entry, responses};
use crate::scenario::{RunFiles, Scenario};

/// A TTL that outlasts the scenario.
const LONG_MS: u64 = 3_600_000;

struct Rule {
    description: &'static str,
    /// The checkers that must fail, each with text that all of its findings must contain.
    expected: &'static [(&'static str, &'static str)],
    make: fn() -> RunFiles,
}

const fn rule(
    description: &'static str,
    expected: &'static [(&'static str, &'static str)],
    make: fn() -> RunFiles,
) -> Rule {
    Rule {
        description,
        expected,
        make,
    }
}

#[test]
fn each_finding_is_triggered_by_a_single_mutation() {
    let folder = tempfile::tempdir().unwrap();
    let mut rules = in_the_ledger();
    rules.extend(requests::all());
    rules.extend(order::all());
    rules.extend(signed::all());
    rules.extend(run::all());
    let mut problems = Vec::new();
    for (
        at,
        Rule {
            description,
            expected,
            make,
        },
    ) in rules.iter().enumerate()
    {
        let path = folder.path().join(at.to_string());
        make().write(&path);
        for check_result in check::check_all(&Run::read(&path).unwrap()) {
            let wanted = expected
                .iter()
                .find(|(name, _)| *name == check_result.checker);
            let is_right = match wanted {
                Some((_, text)) => {
                    let description = |finding: &String| finding.contains(text);
                    check_result.verdict != Verdict::True
                        && check_result.findings.iter().all(description)
                }
                // Signatures take 28 KB, so these runs are unsigned.
                None if check_result.checker == "signatures" => {
                    check_result.verdict == Verdict::Unknown
                }
                None => check_result.verdict == Verdict::True,
            };
            if !is_right {
                problems.push(format!(
                    "{description}: want {wanted:?}, got {check_result:?}"
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    println!("{} changes", rules.len());
}

/// Changes the entry that backs the last response.
fn last(run: &mut RunFiles, change: fn(&mut Value)) {
    run.rewrite(|entries| change(entries.last_mut().unwrap()));
}

/// Adds a result that the log expires by itself.
fn expired_by_the_log(scenario: &mut Scenario) {
    scenario.invoke(0, &scenario.revoke("k2", "A"));
    scenario.invoke(0, &scenario.set("k2", "S", 200));
    scenario.wait(1_500);
    scenario.tick();
}

fn in_the_ledger() -> Vec<Rule> {
    vec![
        rule(
            "An entry has no subject",
            &[
                ("chain", "no tenant or no subject"),
                ("exactly_once", "its ID has an entry for another operation"),
                ("ledger_order", "it records another operation"),
            ],
            || last_entry("subject", json!(5)),
        ),
        rule(
            "A second genesis",
            &[("chain", "the genesis entry is misplaced")],
            || {
                changed(|run| {
                    run.rewrite(|entries| {
                        let mut genesis = entries[0].clone();
                        genesis["time"] = entries.last().unwrap()["time"].clone();
                        entries.push(genesis);
                    });
                })
            },
        ),
        rule(
            "`subject_prev` is a string",
            &[("chain", "is not event")],
            || last_entry("subject_prev", json!("none")),
        ),
        rule(
            "An expiry refers to the wrong write",
            &[("ledger_order", "it refers to another write")],
            || {
                extended_then(expired_by_the_log, |run| {
                    last(run, |entry| entry["body"]["write_seq"] = json!(2));
                })
            },
        ),
        rule(
            "A result expires twice",
            &[("ledger_order", "it expires a result that is EXPIRED")],
            || {
                extended_then(expired_by_the_log, |run| {
                    run.rewrite(|entries| entries.push(entries.last().unwrap().clone()));
                })
            },
        ),
        rule("A correct expiry", &[], || extended(expired_by_the_log)),
        rule(
            "An entry has an unknown operation",
            &[
                ("exactly_once", "no operation requested it"),
                ("ledger_order", "is not understood"),
            ],
            || changed(|run| run.rewrite(|entries| append_with_op(entries, "cache.strange"))),
        ),
        rule(
            "An operation on models",
            &[
                ("exactly_once", "no operation requested it"),
                (
                    "ledger_order",
                    "is not modelled (model operation or result-only)",
                ),
            ],
            || changed(|run| run.rewrite(|entries| append_with_op(entries, "model.supersede"))),
        ),
        rule(
            "Every ledger is empty",
            &[
                ("chain", "has no entries"),
                ("checkpoints", ""),
                ("exactly_once", "there was nothing to check"),
                ("ledger_order", "there is no such entry: lost"),
                ("receipts", "is not in the ledger any more"),
                ("set_full", "is lost on nodes"),
            ],
            || changed(|run| run.chains.get_mut(&1).unwrap().clear()),
        ),
    ]
}

/// Appends a copy of the last entry with a new request ID and another operation.
fn append_with_op(entries: &mut Vec<Value>, op: &str) {
    let mut entry = entries.last().unwrap().clone();
    let id = entry["request_id"].as_str().unwrap().replace("-8", "-9");
    entry["request_id"] = json!(id);
    entry["op"] = json!(op);
    entries.push(entry);
}

/// An invalid directory is an error, never an empty run.
#[test]
fn an_invalid_run_directory_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("run");
    let mut run = base();
    run.write(&path);
    let read_error = |name: &str, text: Option<&str>| {
        let file = path.join(name);
        let before = std::fs::read(&file).ok();
        match text {
            Some(text) => std::fs::write(&file, text).unwrap(),
            None => std::fs::remove_file(&file).unwrap(),
        }

        let error = Run::read(&path).map(|_| ()).unwrap_err().to_string();
        match before {
            Some(before) => std::fs::write(&file, before).unwrap(),
            None => std::fs::remove_file(&file).unwrap(),
        }
        error
    };
    responses(&mut run).next().unwrap().seq += 1;

    let other = run.history.to_jsonl();
    for (name, text, description) in [
        ("run.json", None, "is missing"),
        ("run.json", Some("{}"), "missing field"),
        ("chain-1.jsonl", None, "is missing"),
        ("history.edn", None, "there is no history"),
        ("history.edn", Some("{:index 0}\n"), "line 1"),
        ("history.jsonl", Some(&*other), "differ"),
        ("receipts.jsonl", Some("{}\n"), "line 1"),
    ] {
        let error = read_error(name, text);
        assert!(error.contains(description), "{name}: {error}");
    }
    assert!(Run::read(&path).is_ok());
}
