//! Findings about the order of operations.

use candor_jepsen::history::{Event, Miss, OpResult};
use serde_json::json;

use super::{LONG_MS, Rule, last, rule};
use crate::mutations::{extended, extended_then, last_at, last_response, number};
use crate::scenario::{RunFiles, Scenario};
use crate::world::output;

#[expect(clippy::too_many_lines, reason = "a list")]
pub(super) fn all() -> Vec<Rule> {
    vec![
        rule(
            "An unknown operation took effect before it was invoked",
            &[("ledger_order", "completed earlier at")],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke_unknown(2, &scenario.set("k4", "E", LONG_MS), true);
                        scenario.invoke(1, &scenario.get("k2"));
                    },
                    |run| last_at(run, 4),
                )
            },
        ),
        rule(
            "A renewal is marked as replayed, and took effect before it was invoked",
            &[("ledger_order", "completed earlier at")],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke(0, &scenario.set("k4", "E", LONG_MS));
                        scenario.invoke(1, &scenario.get("k2"));
                    },
                    |run| {
                        last_at(run, 4);
                        last_response(run, |response| {
                            response.replayed = true;
                            response.size = None;
                        });
                    },
                )
            },
        ),
        rule(
            "A client's responses go backwards and are marked as replayed",
            &[
                ("ledger_order", "completed earlier at"),
                ("session", "its entry is"),
            ],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke(0, &scenario.get("k2"));
                        scenario.invoke(0, &scenario.get("k2"));
                        scenario.swap_last_two_responses();
                    },
                    |run| last_response(run, |response| response.replayed = true),
                )
            },
        ),
        rule(
            "A value was served under a checkpoint that does not cover its write",
            &[("cache_validity", "is not covered by the checkpoint")],
            || extended(|scenario| drop(scenario.invoke(1, &scenario.get("k4")))),
        ),
        rule(
            "A revoked output was served at the instant when its reinstatement was invoked",
            &[],
            || {
                extended_then(
                    |scenario| {
                        scenario.seal();
                        scenario.invoke(0, &scenario.revoke("k4", "E"));
                        scenario.invoke(2, &scenario.reinstate("k4", "E"));
                        scenario.invoke(1, &scenario.get("k4"));
                    },
                    |run| {
                        let events = &mut run.history.events;
                        let from = events.len() - 4;
                        let times: Vec<u64> =
                            events[from..].iter().map(|item| item.time_ns).collect();
                        events[from..].rotate_left(2);
                        for (event, at) in events[from..].iter_mut().zip([0, 1, 1, 2]) {
                            event.time_ns = times[at];
                        }
                        number(run);
                    },
                )
            },
        ),
        rule(
            "A revoked output was served after two overlapping revocations with a \
                 reinstatement between them",
            &[
                ("cache_validity", "it was revoked"),
                ("ledger_order", "it records"),
                ("wgl", "not linearizable"),
            ],
            served_after_the_second_revocation,
        ),
        rule(
            "A result was reported as expired too early, long after an earlier reinstatement",
            &[("ledger_order", "it records"), ("ttl", "at the earliest")],
            || {
                let mut run = extended(|scenario| {
                    scenario.invoke(0, &scenario.revoke("k4", "E"));
                    scenario.invoke(0, &scenario.reinstate("k4", "E"));
                    scenario.invoke(0, &scenario.set("k4", "E", LONG_MS));
                    scenario.invoke(1, &scenario.get("k4"));
                });
                missed_instead(&mut run);
                run
            },
        ),
    ]
}

/// Builds two revocations, the first completing after the second, with a reinstatement between
/// them.
fn served_after_the_second_revocation() -> RunFiles {
    let mut scenario = Scenario::base();
    scenario.invoke(2, &scenario.revoke("k4", "E"));
    scenario.invoke(0, &scenario.reinstate("k4", "E"));
    scenario.invoke(0, &scenario.revoke("k4", "E"));
    scenario.seal();
    scenario.invoke(1, &scenario.get("k4"));
    let mut run = scenario.stored();

    // The first revocation completes after the second, but before the lookup is invoked.
    let events = &mut run.history.events;
    let first = events.len() - 8;
    let late = events.remove(first + 1);
    let at = events.len() - 2;
    let time_ns = events[at - 1].time_ns;
    events.insert(at, Event { time_ns, ..late });
    number(&mut run);

    let write_seq = run.chains[&1]
        .iter()
        .rposition(|line| line.contains("cache.write\""))
        .unwrap();
    hit_instead_of_the_last_miss(&mut run, u64::try_from(write_seq).unwrap());
    run
}

fn hit_instead_of_the_last_miss(run: &mut RunFiles, write_seq: u64) {
    let digest = format!("sha3-256:{}", output("E"));
    run.rewrite(|entries| {
        let last = entries.last_mut().unwrap();
        last["op"] = json!("cache.read_hit");
        last["body"] = json!({"output_hash": digest, "version": 1, "write_seq": write_seq});
    });
    last_response(run, |response| {
        response.result = OpResult::Hit {
            output: output("E"),
            version: 1,
            write_seq,
        };
    });
}

/// Turns the last lookup into an expired miss, in both the history and the ledger.
fn missed_instead(run: &mut RunFiles) {
    last(run, |entry| {
        entry["op"] = json!("cache.read_miss");
        entry["body"] = json!({"reason": "expired"});
    });
    let expired = Miss::Expired;
    last_response(run, |response| response.result = OpResult::Missed(expired));
}
