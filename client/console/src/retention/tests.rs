#![allow(clippy::unwrap_used, reason = "test")]

use std::collections::BTreeSet;
use std::time::Duration;

use candor_client::internal::{Verb, cases_in_scope};
use candor_ledger::internal::expiry::ExpiryRecord;
use candor_ledger::time::Micros;
use candor_test_support::mock::{self, lock};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::due::DuePages;
use super::expiry::recorder::Recorder as _;
use super::forecast::Forecast;
use super::minimums::Minimums;
use super::schedule::{Run, Schedule, ScheduleState};
use super::{Rules, early};
use crate::legacy::RETENTION as FILE;
use crate::reports::{ReportArgs, Sources};
use crate::sql::Engine;
use crate::testing::{Ledger, assert_contains, error_text, rows, tables, with_ledger};

fn time(text: &str) -> Micros {
    Micros::parse_typed(text).unwrap()
}

#[test]
fn the_later_of_the_longest_minimum_and_the_shortest_maximum_applies() {
    with_ledger(async |ledger| {
        let minimums = [('a', 15), ('b', 5), ('c', 25)];
        let maximums = [('x', 10), ('y', 30), ('z', 2)];
        let all = [minimums, maximums].concat();
        let rule = |rule @ &(name, days): &(char, u32)| {
            let at_most = maximums.contains(rule);
            format!(
                "[[rule]]\nname = '{name}'\ndays = {days}\nat_most = {at_most}\n\
                 where = \"purpose LIKE '%{name}%' -- a comment\"\n"
            )
        };
        ledger.write(FILE, &all.iter().map(rule).collect::<String>());

        let mut expected = Vec::new();
        for subset in 0..1 << all.len() {
            let chosen = all
                .iter()
                .enumerate()
                .filter(|(at, _)| subset >> at & 1 == 1);
            let names: String = chosen.map(|(_, (name, _))| *name).collect();

            // The rules match one record, and the content belongs to another of its case.
            let id = format!("case-{names}");
            ledger.add(json!({"id": id, "kind": "tool", "purpose": names}));
            ledger.add(json!({"id": id, "content": id}));
            let matching = |rules: [(char, u32); 3]| {
                rules
                    .into_iter()
                    .filter(|(name, _)| names.contains(*name))
                    .map(|(name, days)| (days, name))
                    .collect::<Vec<_>>()
            };
            let longest = matching(minimums).into_iter().max();
            let applying = longest.max(matching(maximums).into_iter().min());
            if let Some((days, name)) = applying.filter(|(days, _)| *days <= 15) {
                expected.push(format!("{id},{name},2025-05-{}T10:00:00Z", days + 14));
            }
        }

        let tables = tables(&ledger.replica().await).await;
        let rules = Rules::read(ledger.folder()).unwrap();
        let due = rules.due(&tables, time("2025-05-30"), None).await.unwrap();
        let mut due = rows(&due, "decision,rule,until");
        due.sort();
        expected.sort();
        assert_eq!(due, expected);
    });
}

#[test]
fn a_stored_maximum_that_a_shorter_one_overrides_keeps_its_cases_and_asks() {
    with_ledger(async |ledger| {
        let rules = "[[rule]]\nname = 'all'\ndays = 30\nat_most = true\n\
            [[rule]]\nname = 'loans'\ndays = 3650\nat_most = true\nwhere = \"category = 'loan'\"";
        ledger.write(FILE, rules);
        for id in ["chat", "loan"] {
            ledger.add(json!({"id": id, "category": id, "content": id}));
        }

        let tables = tables(&ledger.replica().await).await;
        let rules = Rules::read(ledger.folder()).unwrap();
        for (by, expected) in [
            ("2026-01-01", &["chat"][..]),
            ("2036-01-01", &["chat", "loan"]),
        ] {
            let due = rules.due(&tables, time(by), None).await.unwrap();
            assert_eq!(rows(&due, "decision"), expected);
        }
        let warnings = rules.check(&tables).await.unwrap().concat();
        assert_contains(
            &warnings,
            "can never apply, because `all` (at most 30 days)",
        );
    });
}

#[test]
fn the_walk_of_the_replica_takes_the_cases_that_scope_does() {
    const CHATS: usize = 6;
    for seed in 0..4 {
        with_ledger(async move |ledger| {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut ids = BTreeSet::from(["nothing".to_owned()]);
            for chat in 0..CHATS {
                // Some chats share a session's ID.
                let session = format!("session-{}", rng.random_range(0..CHATS));
                let response = format!("chatcmpl-{chat}");
                ledger.add(json!({
                    "id": format!("chat-{chat}"), "kind": "inference", "capture": "gateway",
                    "model": format!("m{chat}"), "content": format!("words {chat}"),
                    "conversation": session, "response_id": response,
                }));
                for id in [session, response] {
                    if rng.random_bool(0.7) {
                        ids.insert(id);
                    }
                }
            }
            for id in &ids {
                let kind = if rng.random() { "review" } else { "outcome" };
                ledger.add(json!({"id": id, "kind": kind, "action": "confirm", "content": id}));
            }

            let replica = ledger.replica().await;
            let tables = tables(&replica).await;
            let mut strays = 0;
            for chat in 0..CHATS {
                let rule = format!("[[rule]]\nname = 'r'\ndays = 0\nwhere = \"model = 'm{chat}'\"");
                ledger.write(FILE, &rule);
                let rules = Rules::in_force(&replica, ledger.folder()).await.unwrap();
                let due = rules.due(&tables, time("2199-01-01"), None).await.unwrap();
                let mut due = rows(&due, "decision");
                due.sort();

                let id = format!("chat-{chat}");
                let trail = ledger
                    .client
                    .auditlog(&format!("decision:{id}"))
                    .await
                    .unwrap();
                let scope = cases_in_scope(&ledger.client, Verb::Retention, &[&trail]).await;
                let (mut taken, _) = scope.unwrap();
                strays += taken.len();
                taken.push(id);
                taken.sort();
                assert_eq!(due, taken, "seed {seed}");
            }
            assert!(strays > 0, "seed {seed} compares nothing");
        });
    }
}

#[test]
fn no_stated_time_shortens_a_minimum_lengthens_a_maximum_or_lifts_a_hold() {
    with_ledger(async |ledger| {
        let rules = "[[rule]]\nname = 'min'\ndays = 10\nwhere = \"purpose LIKE '%min%'\"\n\
            [[rule]]\nname = 'max'\ndays = 15\nat_most = true\nwhere = \"purpose LIKE '%max%'\"";
        ledger.write(FILE, rules);
        for purpose in ["min", "max", "minmax"] {
            for occurred in ["2001-01-01", "2100-01-01"] {
                let id = format!("{purpose}-{occurred}");
                ledger.add(
                    json!({"id": id, "purpose": purpose, "occurred": occurred, "content": id}),
                );
            }
        }

        let holds = json!([
            {"action": "lift", "occurred": "2100-01-01"},
            {"action": "set", "occurred": "2000-01-01"},
        ]);
        ledger.advance(Duration::from_secs(1));
        ledger.add_all(&json!({"id": "max-2001-01-01", "kind": "hold"}), &holds);
        let tables = tables(&ledger.replica().await).await;
        let rules = Rules::read(ledger.folder()).unwrap();
        let due = rules.due(&tables, time("2199-01-01"), None).await.unwrap();
        let expected = [
            "max-2001-01-01,max,2001-01-16T00:00:00Z,service",
            "min-2001-01-01,min,2025-05-24T10:00:00Z,",
            "min-2100-01-01,min,2025-05-24T10:00:00Z,",
            "minmax-2001-01-01,min,2025-05-24T10:00:00Z,",
            "max-2100-01-01,max,2025-05-29T10:00:00Z,",
            "minmax-2100-01-01,max,2025-05-29T10:00:00Z,",
        ];
        assert_eq!(rows(&due, "decision,rule,until,held_by"), expected);
    });
}

#[test]
fn held_contents_are_marked_erased_ones_are_not_due_and_bad_rules_are_refused() {
    with_ledger(async |ledger| {
        for id in ["due", "held", "lifted", "erased"] {
            ledger.add(json!({"id": id, "occurred": "2001-01-01", "content": id}));
        }

        ledger.add(json!({"id": "no-content", "occurred": "2001-01-01"}));
        ledger.erase("erased", "erased");
        // Nodes take any action but `lift` for a hold.
        let holds = json!([
            {"id": "held", "action": "place"},
            {"id": "lifted", "action": "set"},
            {"id": "lifted", "action": "lift"},
        ]);
        ledger.add_all(&json!({"kind": "hold", "by": "legal"}), &holds);

        let tables = tables(&ledger.replica().await).await;
        let forecast = async |text: &str| {
            ledger.write(FILE, text);
            Forecast::compute(&Rules::read(ledger.folder())?, &tables).await
        };
        let example = include_str!("example.toml");
        let mistyped = "[[rule]]\npreset = 'nhs'\nwhere = \"category = 'laon'\"";
        let found = forecast(&format!("\u{feff}{example}\r\n{mistyped}"))
            .await
            .unwrap();
        assert_eq!(
            rows(&found.records, "decision,held_by"),
            ["due,", "held,legal", "lifted,"]
        );
        assert_eq!(
            (found.total.due, found.total.held, found.total.soon),
            (2, 1, 0)
        );
        assert_eq!(
            found.warnings,
            ["the rule `nhs` matches no entry: check its `where`"]
        );
        assert_eq!(
            (found.unmatched, forecast(mistyped).await.unwrap().unmatched),
            (0, 3)
        );
        assert!(forecast("").await.unwrap().records.is_empty());

        for (rule, expected) in [
            ("preset = 'fca'\ndays = 30", "less than the 1827 days"),
            ("preset = 'fda'", "unknown preset"),
            ("name = 'a'", "needs `days`"),
            ("days = 1", "needs a `name`"),
            ("name = \"a'--\"\ndays = 1", "invalid rule name"),
            ("name = 'a'\ndays = 1\nwehre = 'FALSE'", "unknown field"),
            (
                "name = 'a'\ndays = 1\nwhere = 'FALSE) OR (TRUE'",
                "invalid `where`",
            ),
        ] {
            assert_contains(
                &error_text(forecast(&format!("[[rule]]\n{rule}")).await),
                expected,
            );
        }
    });
}

#[test]
fn a_scheduled_run_is_repeated_hourly_until_it_succeeds() {
    let schedule = Schedule {
        every_days: 7,
        hour: 3,
        approver: "nightly".to_owned(),
        acts_as: "console".to_owned(),
        enabled_by: "dpo".to_owned(),
        enabled_at: Micros(0),
        entry: 0,
        next: Micros(0),
    };
    let mut state = ScheduleState {
        schedule: Some(schedule),
        runs: Vec::new(),
    };
    for (started, is_scheduled, error, next) in [
        (
            "2026-01-01T03:00:10Z",
            true,
            Some("down"),
            "2026-01-01T04:00:10Z",
        ),
        ("2026-01-01T03:30:00Z", false, None, "2026-01-01T04:00:10Z"),
        ("2026-01-01T04:00:20Z", true, None, "2026-01-08T03:00:00Z"),
        ("2026-01-08T03:00:00Z", true, None, "2026-01-15T03:00:00Z"),
    ] {
        let run = Run {
            started: time(started),
            is_scheduled,
            error: error.map(str::to_owned),
            ..Run::default()
        };
        state.start(&run);
        state.finish(&run);
        assert_eq!(
            state.schedule.as_ref().unwrap().next,
            time(next),
            "{started}"
        );
    }
}

/// Returns the due records of each page, as the letters of their cases. `retention due` must agree.
async fn pages(ledger: &Ledger, by: &str) -> anyhow::Result<Vec<String>> {
    let tables = tables(&ledger.replica().await).await;
    let rules = Rules::read(ledger.folder())?;
    let due = rules.due(&tables, time(by), None).await?;
    let mut listed = rows(&due, "decision");
    listed.sort();

    let mut pages = DuePages::new(&rules, &tables, time(by))?;

    let mut found = Vec::<String>::new();
    while let Some(page) = pages.next().await? {
        let cases = page.iter().map(|(subject, records)| {
            subject
                .trim_start_matches("decision:")
                .repeat(records.len())
        });
        found.push(cases.collect());
    }
    assert_eq!(listed.concat(), found.concat());
    Ok(found)
}

#[test]
fn a_run_lists_each_case_once_and_reads_no_segment_that_has_nothing_due() {
    with_ledger(async |ledger| {
        let rule = "[[rule]]\nname = 'r'\ndays = 10\nwhere = \"purpose = 'trial'\"";
        ledger.write(FILE, rule);
        for segment in ["ab", "bc", "k", "e"] {
            for (id, position) in segment.chars().zip(0..) {
                let purpose = if id == 'k' { "kept" } else { "trial" };
                let content = format!("{segment}{position}");
                ledger.add(json!({"id": id, "purpose": purpose, "content": content}));
            }
            if segment == "e" {
                ledger.erase("e", "e0");
            }
            ledger.fill_segment();
        }

        assert!(pages(&ledger, "2025-05-23").await.unwrap().is_empty());
        assert_eq!(pages(&ledger, "2025-05-25").await.unwrap(), ["abb", "c"]);
        for (id, content) in [("a", "ab0"), ("b", "ab1"), ("b", "bc0")] {
            ledger.erase(id, content);
        }
        assert_eq!(pages(&ledger, "2025-05-25").await.unwrap(), ["c"]);
        ledger.erase("c", "bc1");
        assert!(pages(&ledger, "2025-05-25").await.unwrap().is_empty());

        // Reading any segment would fail.
        for first in [0, 64, 128, 192] {
            ledger.damage_segment(first);
        }
        assert!(pages(&ledger, "2025-05-25").await.unwrap().is_empty());
        ledger.damage_segment(128);

        // A later entry, or another rule, makes an old record due.
        ledger.write(FILE, &rule.replace("trial", "kept"));
        assert_eq!(pages(&ledger, "2025-05-25").await.unwrap(), ["k"]);
        ledger.write(FILE, rule);
        assert!(pages(&ledger, "2025-05-25").await.unwrap().is_empty());
        ledger.add(json!({"id": "k", "kind": "tool", "purpose": "trial"}));
        assert_eq!(pages(&ledger, "2025-05-25").await.unwrap(), ["k"]);
    });
}

#[test]
fn contents_whose_erasure_a_restore_has_lost_are_due_again() {
    with_ledger(async |mut ledger| {
        ledger.write(FILE, "[[rule]]\nname = 'r'\ndays = 10");
        ledger.add(json!({"id": "a", "content": "a"}));
        ledger.fill_segment();
        let backup = lock(&ledger.cluster).fork();
        ledger.erase("a", "a");
        assert!(pages(&ledger, "2025-05-25").await.unwrap().is_empty());

        ledger.cluster = backup.shared();
        let endpoint = mock::serve(&ledger.cluster).await;
        ledger.client = mock::client(&[&ledger.cluster], &[endpoint]);
        ledger.fill_segment();
        assert_eq!(pages(&ledger, "2025-05-25").await.unwrap(), ["a"]);
    });
}

#[test]
fn a_scheduled_run_waits_only_for_a_recent_one_of_its_own_actor() {
    with_ledger(async |ledger| {
        for (minutes, by, is_scheduled, must_wait) in [
            (0, "app", true, false),
            (0, "console", false, false),
            (0, "console", true, false),
            (1, "console", true, true),
            (60, "console", true, false),
        ] {
            ledger.advance(Duration::from_mins(minutes));
            let run =
                json!({"id": "t", "kind": "console_task", "by": by, "scheduled": is_scheduled});
            ledger.add(run);
            let seq = ledger.end().0 - 1;

            let snapshot = ledger.replica().await.snapshot().unwrap();
            let line = snapshot.lines_at(vec![seq]).unwrap().remove(&seq).unwrap();
            let claim = candor_ledger::entry::Entry::parse(line.as_bytes()).unwrap();
            let waits = super::schedule::follows_another_run(&snapshot, &claim).unwrap();
            assert_eq!(waits, must_wait, "{by} after {minutes} minutes");
        }
    });
}

const WEEK: Duration = Duration::from_hours(7 * 24);

fn keep_loans(ledger: &Ledger, revision: u64, days: u32) {
    let rules = json!({"rule": [{"name": "loans", "days": days, "category": "loan"}]});
    ledger.set("retention", revision, &rules);
}

async fn due_now(ledger: &Ledger) -> Vec<String> {
    let replica = ledger.replica().await;
    let rules = Rules::in_force(&replica, ledger.folder()).await.unwrap();
    let tables = tables(&replica).await;
    let due = rules
        .due(&tables, tables.snapshot.checkpoint.sealed(), None)
        .await;
    rows(&due.unwrap(), "decision")
}

#[test]
fn any_way_out_of_a_minimum_takes_a_week_in_the_settings_and_in_a_new_file() {
    let at_once = json!({"name": "all", "days": 0, "at_most": true});
    for change in [
        json!([{"name": "loans", "days": 0, "category": "loan"}]),
        json!([{"name": "loans", "days": 1_827, "category": "laon"}, at_once]),
        json!([at_once]),
    ] {
        with_ledger(async move |ledger| {
            ledger.add(json!({"id": "a", "category": "loan", "content": "a"}));
            keep_loans(&ledger, 1, 1_827);
            ledger.set("safeguards", 1, &json!({"minimum_periods": true}));
            ledger.set("retention", 2, &json!({"rule": change}));
            assert!(due_now(&ledger).await.is_empty(), "{change}");

            ledger.advance(WEEK);
            assert_eq!(due_now(&ledger).await, ["a"], "{change}");
            keep_loans(&ledger, 3, 30);
            assert!(due_now(&ledger).await.is_empty());
        });
    }

    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a", "content": "a"}));
        for rules in [
            "",
            "[[rule]]\npreset = 'fca'",
            "[[rule]]\nname = 'fca'\ndays = 0",
        ] {
            ledger.write(FILE, rules);
            assert!(due_now(&ledger).await.is_empty(), "{rules}");
        }
        ledger.advance(WEEK);
        assert_eq!(due_now(&ledger).await, ["a"]);
    });
}

#[test]
fn the_week_starts_when_a_second_administrator_confirms() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a", "category": "loan", "content": "a"}));
        ledger.propose_expiry(&json!({"rule": [{"name": "loans", "days": 1_827}]}));
        ledger.set("safeguards", 1, &json!({"minimum_periods": true}));
        let grant = json!({"id": "candor.roles", "kind": "candor.role", "role": "administer", "holder": "olga"});
        ledger.add_all(&grant, &json!([{"action": "grant"}, {"action": "revoke"}]));
        keep_loans(&ledger, 2, 0);
        ledger.advance(WEEK * 2);
        assert!(due_now(&ledger).await.is_empty());

        ledger.record(&ExpiryRecord::Confirmation(2)).await.unwrap();
        assert!(due_now(&ledger).await.is_empty());
        ledger.advance(WEEK);
        assert_eq!(due_now(&ledger).await, ["a"]);
    });
}

#[test]
fn only_an_erasure_within_a_minimum_is_found_even_if_the_rule_was_gone_for_a_moment() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "old", "category": "loan", "content": "old"}));
        keep_loans(&ledger, 1, 5);
        ledger.advance(WEEK);
        ledger.add(json!({"id": "new", "category": "loan", "content": "new"}));
        ledger.add(json!({"id": "other", "category": "card", "content": "other"}));
        ledger.erase("old", "old");
        ledger.erase("other", "other");

        // An earlier release saved this change, without the safeguard.
        keep_loans(&ledger, 2, 0);
        assert_eq!(due_now(&ledger).await, ["new"]);
        let entry = ledger.end().0;
        ledger.erase("new", "new");
        keep_loans(&ledger, 3, 5);

        let replica = ledger.replica().await;
        let snapshot = replica.snapshot().unwrap();
        let minimums = Minimums::load(&replica, ledger.folder()).await.unwrap();
        let engine = Engine::new(crate::REPORT_LIMITS).unwrap();
        for _ in 0..2 {
            let found = early::find(&minimums, &snapshot, &engine).await.unwrap();
            let erasures = found.get("loans").unwrap();
            assert_eq!((erasures.count, erasures.first), (1, entry));
        }

        let sources = Sources {
            client: &ledger.client,
            engine: &engine,
            snapshot: &snapshot,
            folder: ledger.folder(),
            config: &ledger.config(),
        };
        for (category, is_listed) in [("loan", true), ("card", false)] {
            let mut args = ReportArgs::default();
            args.filter.category = Some(category.to_owned());
            args.no_proof = true;
            let report = Box::pin(args.report(&sources, None)).await.unwrap();
            assert_eq!(
                report.html.contains("erased within the minimum period"),
                is_listed
            );
        }
    });
}
