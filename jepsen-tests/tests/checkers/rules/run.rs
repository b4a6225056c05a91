//! Findings about the run as a whole.

use candor_jepsen::history::{Event, EventKind, Fault, OpError, OpResult, Process, Response, Step};
use candor_ledger::time::Micros;
use serde_json::json;

use super::{Rule, rule};
use crate::mutations::{
    add, again, changed, continues_after_info, error, get_of, last_response, number,
};
use crate::scenario::RunFiles;

pub(super) fn all() -> Vec<Rule> {
    let mut all = without_operations();
    all.extend(in_the_run());
    all
}

#[expect(clippy::too_many_lines, reason = "a list")]
fn in_the_run() -> Vec<Rule> {
    vec![
        rule(
            "A fault stops that never started",
            &[("well_formed", "stops but was not active")],
            || changed(|run| fault_after_the_first(run, "partition", Step::Stop, vec![1])),
        ),
        rule(
            "A fault ends on one node and lasts on another",
            &[("liveness", "never ended")],
            || changed(|run| fault_after_the_first(run, "kill", Step::Start, vec![2])),
        ),
        rule(
            "A call failed without an error code",
            &[("liveness", "has no error code")],
            || changed(|run| error(run, "")),
        ),
        rule(
            "A call exceeded its time limit",
            &[("liveness", "not within")],
            || {
                changed(|run| {
                    let get = get_of(run);
                    add(run, 90, vec![EventKind::Invoke(get)]);
                    time_out_last(run, 20_000);
                })
            },
        ),
        rule(
            "The plan requires no operations",
            &[("coverage", "the plan requires nothing")],
            || changed(|run| run.plan["demands"]["ok"] = json!(0)),
        ),
        rule(
            "The plan requires an unknown operation",
            &[("coverage", "which is not an operation")],
            || changed(|run| run.plan["demands"]["ok_of"]["fetch"] = json!(0)),
        ),
        rule(
            "A lookup is repeated in the ledger under its id",
            &[],
            || changed(|run| run.rewrite(|entries| again(entries, "cache.read_miss"))),
        ),
        rule("An error code that is not a valid EDN keyword", &[], || {
            changed(|run| error(run, "not a: code"))
        }),
        rule(
            "One node returned unverifiable responses, and another then responded correctly",
            &[("alarms", "returned 3 unverifiable responses")],
            || {
                changed(|run| {
                    let last = "the root is another";
                    run.blamed = vec![json!({"endpoint": "http://n2", "answers": 3, "last": last})];
                })
            },
        ),
        rule(
            "A removed node has a forked ledger",
            &[("chain", "forked")],
            || {
                changed(|run| {
                    left_early(run);
                    let last = run.left.get_mut(&9).unwrap().last_mut().unwrap();
                    *last = last.replace("sha3-256:", "sha3-256:0");
                })
            },
        ),
        rule("A removed node has a prefix of the ledger", &[], || {
            changed(left_early)
        }),
        rule(
            "The ledger's time jumped ten minutes ahead of the harness's clock",
            &[("ttl", "the ledger's time is")],
            || {
                changed(|run| {
                    let mut time = Micros(0);
                    run.rewrite(|entries| {
                        let last = entries.last_mut().unwrap();
                        time = Micros::parse(last["time"].as_str().unwrap()).unwrap();
                        time.0 += 600_000_000;
                        last["time"] = json!(time.to_string());
                    });
                    last_response(run, |response| {
                        response.time_us = Some(time.0);
                        if let OpResult::Written { expires_us, .. } = &mut response.result {
                            *expires_us += 600_000_000;
                        }
                    });
                })
            },
        ),
    ]
}

fn left_early(run: &mut RunFiles) {
    let mut ledger = run.chains[&1].clone();
    ledger.truncate(5);
    run.left.insert(9, ledger);
    run.plan["left"] = json!([9]);
}

const MALFORMED_BY_RESULT: [(&str, &str); 12] = malformed("is not a result of `set`");
const MALFORMED_AFTER_INFO: [(&str, &str); 12] = malformed("continues after `:info`");

/// Returns the findings for a history that is malformed for this reason, so that no checker has
/// operations.
const fn malformed(reason: &'static str) -> [(&'static str, &'static str); 12] {
    const NOTHING: &str = "there was nothing to check";
    [
        ("alarms", NOTHING),
        ("cache_validity", NOTHING),
        ("coverage", ""),
        ("exactly_once", NOTHING),
        ("ledger_order", NOTHING),
        ("liveness", "no change was acknowledged"),
        ("receipts", "that operation has no response"),
        ("session", NOTHING),
        ("set_full", NOTHING),
        ("ttl", NOTHING),
        ("well_formed", reason),
        ("wgl", NOTHING),
    ]
}

/// Returns the cases with malformed histories.
fn without_operations() -> Vec<Rule> {
    vec![
        rule(
            "A response does not match its invocation",
            &MALFORMED_BY_RESULT,
            || {
                changed(|run| {
                    last_response(run, |response| {
                        *response = Response::new(response.seq, OpResult::Proved);
                    });
                })
            },
        ),
        rule(
            "A process continues after `:info`",
            &MALFORMED_AFTER_INFO,
            || changed(continues_after_info),
        ),
    ]
}

fn fault_after_the_first(run: &mut RunFiles, name: &str, step: Step, nodes: Vec<u64>) {
    let events = &mut run.history.events;
    let is_fault = |kind: &EventKind| matches!(kind, EventKind::Fault(_));
    let first = events
        .iter()
        .position(|event| is_fault(&event.kind))
        .unwrap();
    let mut fault = events[first].clone();
    assert_eq!(fault.process, Process::Nemesis);

    let name = name.to_owned();
    fault.kind = EventKind::Fault(Fault { name, step, nodes });
    events.insert(first + 1, fault);
    number(run);
}

/// Completes the last invocation with an error after `millis`.
fn time_out_last(run: &mut RunFiles, millis: u64) {
    let last = run.history.events.last().unwrap().clone();
    let EventKind::Invoke(invocation) = &last.kind else {
        panic!("the last event must be an invocation")
    };

    let failure = OpError {
        f: invocation.f(),
        error: "UNAVAILABLE".to_owned(),
        request: None,
    };
    let time_ns = last.time_ns + millis * 1_000_000;
    let kind = EventKind::Info(failure);
    run.history.events.push(Event {
        index: u64::MAX,
        time_ns,
        kind,
        ..last
    });
    number(run);
}
