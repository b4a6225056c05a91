//! Findings about the relationship between entries and requests.

use candor_jepsen::history::{EventKind, Invocation};
use serde_json::{Value, json};

use super::{LONG_MS, Rule, last, rule};
use crate::mutations::{changed, extended, extended_then, last_at, last_response, number};
use crate::scenario::{RunFiles, Scenario};
use crate::world::output;

pub(super) fn all() -> Vec<Rule> {
    let mut all = about_actors();
    all.extend(about_invocations());
    all.extend(about_ids());
    all
}

fn about_actors() -> Vec<Rule> {
    vec![
        rule(
            "The log wrote a result by itself",
            &[("exactly_once", "the log never appends this by itself")],
            || changed(|run| last(run, |entry| entry["actor"] = json!("log"))),
        ),
        rule(
            "An actor outside the run wrote a result",
            &[("exactly_once", "the actor is not part of the run")],
            || changed(|run| last(run, |entry| entry["actor"] = json!("stranger"))),
        ),
        rule(
            "An entry has no request ID",
            &[
                ("exactly_once", "has no request ID"),
                ("ledger_order", "it belongs to another request"),
                ("set_full", "is lost on nodes"),
            ],
            || changed(|run| last(run, |entry| entry["request_id"] = Value::Null)),
        ),
        rule(
            "Only an entry's receipt was requested, not the entry",
            &[("exactly_once", "no operation requested it")],
            || {
                let mut scenario = Scenario::base();
                let seq = scenario.invoke(0, &scenario.get("k2")).seq;
                scenario.seal();
                scenario.invoke(1, &Invocation::Receipt { seq });
                let mut run = scenario.stored();
                let events = &mut run.history.events;
                let at = events.len() - 4;
                events.drain(at..at + 2);
                number(&mut run);
                run
            },
        ),
    ]
}

fn about_invocations() -> Vec<Rule> {
    vec![
        rule(
            "The stored output differs from the requested one",
            &[
                ("exactly_once", "its ID has an entry for another operation"),
                ("ledger_order", "it records another operation"),
            ],
            || {
                changed(|run| {
                    last_invocation(run, |invocation| {
                        if let Invocation::Set {
                            output: invocation, ..
                        } = invocation
                        {
                            *invocation = output("other");
                        }
                    });
                })
            },
        ),
        rule(
            "The stored TTL differs from the requested one",
            &[
                ("exactly_once", "its ID has an entry for another operation"),
                ("ledger_order", "it records another operation"),
            ],
            || {
                changed(|run| {
                    last_invocation(run, |invocation| {
                        if let Invocation::Set { ttl_ms, .. } = invocation {
                            *ttl_ms += 1;
                        }
                    });
                })
            },
        ),
    ]
}

#[expect(clippy::too_many_lines, reason = "a list")]
fn about_ids() -> Vec<Rule> {
    vec![
        rule(
            "One request ID got responses with two entries",
            &[
                ("exactly_once", "one request, two entries"),
                ("ledger_order", "it belongs to another request"),
            ],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke(1, &scenario.get("k1"));
                        scenario.invoke_twice(0, &scenario.set("k4", "E", LONG_MS));
                    },
                    |run| last_response(run, |response| response.seq -= 1),
                )
            },
        ),
        rule(
            "A response refers to another request's entry",
            &[
                ("ledger_order", "it belongs to another request"),
                ("set_full", "is lost on nodes"),
            ],
            || {
                changed(|run| {
                    last_response(run, |response| {
                        response.request = Some("019e2600-0000-7000-8000-0000000000ff".to_owned());
                    });
                })
            },
        ),
        rule(
            "The entry with an unknown change's ID is for another operation",
            &[("exactly_once", "its ID has an entry for another operation")],
            || {
                extended_then(
                    |scenario| scenario.invoke_unknown(1, &scenario.set("k4", "E", LONG_MS), true),
                    |run| last(run, |entry| entry["body"]["ttl_ms"] = json!(1_000)),
                )
            },
        ),
        rule(
            "An unknown lookup's ID has entries for two different operations",
            &[("exactly_once", "was used for different operations")],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke(0, &scenario.get("k2"));
                        scenario.invoke_unknown(1, &scenario.get("k2"), true);
                    },
                    |run| {
                        run.rewrite(|entries| {
                            let mut other = entries.last().unwrap().clone();
                            let digest = other["subject"].as_str().unwrap().replace('a', "b");
                            other["subject"] = json!(digest);
                            other["op"] = json!("cache.read_miss");
                            other["body"] = json!({"reason": "absent"});
                            entries.push(other);
                        });
                    },
                )
            },
        ),
        rule(
            "A response refers to a seal",
            &[
                ("exactly_once", "no operation requested it"),
                ("ledger_order", "it is a `ledger.seal`"),
            ],
            || {
                extended_then(Scenario::seal, |run| {
                    last_response(run, |response| {
                        response.request = None;
                        response.seq += 1;
                    });
                })
            },
        ),
        rule(
            "One entry backs two operations",
            &[("exactly_once", "two operations, one entry")],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke(0, &scenario.get("k2"));
                        scenario.invoke(1, &scenario.get("k2"));
                    },
                    |run| {
                        run.rewrite(|entries| drop(entries.pop()));
                        last_response(run, |response| {
                            response.seq -= 1;
                            (response.request, response.time_us) = (None, None);
                        });
                        make_concurrent(run);
                    },
                )
            },
        ),
        rule(
            "An entry precedes its invocation",
            &[("exactly_once", "no operation requested it")],
            || {
                extended_then(
                    |scenario| {
                        scenario.invoke_unknown(1, &scenario.get("k2"), true);
                        scenario.invoke(0, &scenario.get("k2"));
                    },
                    |run| last_at(run, 4),
                )
            },
        ),
        rule(
            "A receipt is for another entry than the requested one",
            &[("receipts", "it received entry")],
            || {
                extended_then(
                    |scenario| drop(scenario.invoke(1, &Invocation::Receipt { seq: 2 })),
                    |run| {
                        last_invocation(run, |invocation| {
                            *invocation = Invocation::Receipt { seq: 3 };
                        });
                    },
                )
            },
        ),
        rule("A retried change gets the same response", &[], || {
            extended(|scenario| {
                scenario.invoke_twice(0, &scenario.revoke("k4", "E"));
                scenario.invoke(1, &scenario.get("k4"));
            })
        }),
    ]
}

/// Makes the last two operations concurrent.
fn make_concurrent(run: &mut RunFiles) {
    let events = &mut run.history.events;
    let at = events.len() - 3;
    let times = [events[at].time_ns, events[at + 1].time_ns];
    events.swap(at, at + 1);
    (events[at].time_ns, events[at + 1].time_ns) = (times[0], times[1]);
    number(run);
}

fn last_invocation(run: &mut RunFiles, change: impl FnOnce(&mut Invocation)) {
    let invocation = run.history.events.iter_mut().filter_map(|event| {
        if let EventKind::Invoke(invocation) = &mut event.kind {
            return Some(invocation);
        }
        None
    });
    change(invocation.last().unwrap());
}
