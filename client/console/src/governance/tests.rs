#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Question, Rating};
use candor_test_support::mock::TENANT;
use serde_json::{Value, json};

use super::{Judge, Summaries, Tally};
use crate::replica::Replica;
use crate::replica::outline::Span;
use crate::sql::{Engine, Tables, saved};
use crate::testing::{Ledger, flip, rows, tables, with_ledger};

mod long_cases;

fn approve(ledger: &Ledger, subject: &str) {
    let mandate = json!({
        "requires": {"fields": ["prediction"]},
        "bounds": [{"field": "confidence", "min": "0.8", "review_within_hours": 1}],
        "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
    });
    ledger.add(json!({
        "id": subject, "kind": "model", "by": "risk", "event": "deployment_approved",
        "occurred": "2020-01-01", "mandate": mandate,
    }));
}

fn decide(ledger: &Ledger, decisions: &Value) {
    let good = json!({"model": "m", "model_version": "1", "prediction": "no", "confidence": 0.9});
    ledger.add_all(&good, decisions);
}

/// Updates the summaries, and returns the cases with each rating, from best to worst.
async fn verdicts(ledger: &Ledger, replica: &Replica, summaries: &mut Summaries) -> [String; 4] {
    let tables = tables(replica).await;
    let snapshot = replica.snapshot().unwrap();
    let judge = Judge::load(&snapshot, ledger.folder()).unwrap();
    let all = summaries.update(&judge, &snapshot).await.unwrap();
    let mut verdicts = [const { String::new() }; 4];
    for (answer, verdict) in Rating::ALL.into_iter().zip(&mut verdicts) {
        let sql = format!(
            "{} ORDER BY seq",
            all.newest(None, None, answer, 9).unwrap()
        );
        let ids = rows(
            &tables.query(&sql, Vec::new(), None).await.unwrap(),
            "decision",
        );
        assert_eq!(
            all.tally(None).unwrap().count(None, answer),
            u64::try_from(ids.len()).unwrap()
        );
        *verdict = ids.join(" ");
    }
    verdicts
}

/// Returns the tally of a process that has just started.
async fn tally(ledger: &Ledger, replica: &Replica, period: Option<Span>) -> anyhow::Result<Tally> {
    let snapshot = replica.snapshot()?;
    let mut summaries = Summaries::default();
    let judge = Judge::load(&snapshot, ledger.folder())?;
    summaries.update(&judge, &snapshot).await?.tally(period)
}

#[test]
fn verdicts_follow_later_records_approvers_and_the_passing_of_time() {
    follow_verdicts(false);
}

#[test]
fn stored_verdicts_follow_later_segments_across_restarts() {
    follow_verdicts(true);
}

fn follow_verdicts(is_stored: bool) {
    with_ledger(async move |ledger| {
        let mut summaries = Summaries::default();
        let mut expect = async |step: &str, expected: [&str; 4]| {
            if is_stored {
                ledger.fill_segment();
                summaries = Summaries::default();
            }
            let found = verdicts(&ledger, &ledger.replica().await, &mut summaries).await;
            assert_eq!(found, expected, "{step}");
        };
        approve(&ledger, "model:m/1");

        let decisions = json!([
            {"id": "2021", "occurred": "2021-01-01"},
            {"id": "2023", "occurred": "2023-01-01"},
            {"id": "today"},
            {"id": "unsure", "confidence": 0.5},
            {"id": "new", "model_version": "2", "occurred": "2021-01-01"},
        ]);
        decide(&ledger, &decisions);
        ledger.add(json!({"id": "no-decision", "kind": "outcome"}));

        // A record of this kind would have a finding in any case.
        ledger.add(json!({"id": "candor.tenant", "kind": "candor.tenant", "policy": {"outcome": "failed"}}));
        expect(
            "no list of approvers",
            ["", "", "2021 2023 today unsure", "new"],
        )
        .await;

        ledger.write("approvers", "\u{feff}# Model risk\r\nrisk\r\n");
        expect("approvers", ["today", "2021 2023", "unsure", "new"]).await;

        ledger.advance(Duration::from_hours(2));
        expect("a deadline", ["today", "2021 2023", "", "unsure new"]).await;

        approve(&ledger, "model:m/2");
        expect(
            "a missed review, a backdated approval",
            ["today", "2021 2023 new", "", "unsure"],
        )
        .await;

        ledger.add(json!({"id": "unsure", "kind": "review", "by": "anna", "occurred": "2025-05-14T10:30:00Z"}));
        expect(
            "a backdated review",
            ["today", "2021 2023 new", "", "unsure"],
        )
        .await;

        let rollback = json!({"id": "model:m/1", "kind": "model", "event": "rollback", "occurred": "2022-01-01"});
        ledger.add(rollback);
        expect(
            "a backdated withdrawal",
            ["", "2021 new", "", "2023 today unsure"],
        )
        .await;

        ledger.add(json!({"id": "2021", "kind": "review", "by": "bob"}));
        expect(
            "a review without authority",
            ["", "new", "", "2023 today unsure 2021"],
        )
        .await;

        let first = Micros::parse_typed("2023-01-01").unwrap().0;
        let last = Micros::parse_typed("2024-01-01").unwrap().0;
        let year = Some(Span { first, last });
        let replica = ledger.replica().await;
        let tally = tally(&ledger, &replica, year).await.unwrap();
        assert_eq!(
            Rating::ALL.map(|rating| tally.count(Some(Question::Approved), rating)),
            [0, 0, 0, 1]
        );
    });
}

#[test]
fn an_approval_that_was_pruned_is_not_evidenced() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        approve(&ledger, "model:m/1");
        while ledger.end() < Seq(64) {
            ledger.add(json!({"id": "filler", "kind": "outcome"}));
        }

        decide(
            &ledger,
            &json!([{"id": "approved"}, {"id": "other", "model": "x"}]),
        );
        let replica = ledger.replica().await;
        let mut summaries = Summaries::default();
        assert_eq!(
            verdicts(&ledger, &replica, &mut summaries).await,
            ["approved", "", "", "other"]
        );
        replica.remove(Seq(64)).unwrap();
        assert_eq!(
            verdicts(&ledger, &replica, &mut summaries).await,
            ["", "", "approved other", ""]
        );
    });
}

#[test]
fn a_start_judges_only_what_is_new_and_a_changed_file_is_rebuilt_not_believed() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        approve(&ledger, "model:m/1");
        decide(&ledger, &json!([{"id": "good"}]));
        ledger.fill_segment();
        decide(&ledger, &json!([{"id": "bad", "model": "x"}]));
        ledger.fill_segment();
        let started = async || {
            let replica = ledger.replica().await;
            verdicts(&ledger, &replica, &mut Summaries::default()).await
        };
        assert_eq!(started().await, ["good", "", "", "bad"]);

        for name in [".tally", ".verdicts"] {
            let files = ledger.derived(name);
            std::fs::copy(files.first().unwrap(), files.get(1).unwrap()).unwrap();
            assert_eq!(started().await, ["good", "", "", "bad"], "moved {name}");
            for position in [0, 45, usize::MAX] {
                for file in &files {
                    flip(file, position);
                }
                assert_eq!(started().await, ["good", "", "", "bad"], "changed {name}");
            }
        }

        // Reading one of the old segments would fail.
        decide(&ledger, &json!([{"id": "new"}]));
        ledger.damage_segment(0);
        ledger.damage_segment(64);
        let replica = ledger.replica().await;
        let found = tally(&ledger, &replica, None).await.unwrap();
        assert_eq!(
            Rating::ALL.map(|rating| found.count(None, rating)),
            [2, 0, 0, 1]
        );
        ledger.write("approvers", "board");
        assert!(tally(&ledger, &replica, None).await.is_err());
    });
}

#[test]
fn an_erasure_reaches_the_findings_of_a_stored_case() {
    with_ledger(async |ledger| {
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "event": "deployment_approved",
            "mandate": {"requires": {"contents": ["key"]}},
        }));
        decide(&ledger, &json!([{"id": "a", "content": "why"}]));
        ledger.fill_segment();
        let reasons = async || {
            let replica = ledger.replica().await;
            let mut summaries = Summaries::default();
            let tables = tables(&replica).await;
            let judge = Judge::load(&tables.snapshot, ledger.folder()).unwrap();
            let all = summaries.update(&judge, &tables.snapshot).await.unwrap();
            let question = Question::Reconstructable;
            let tally = all.tally(None).unwrap();
            assert_eq!(tally.count(Some(question), Rating::Yes), 1);

            let cases = all.newest(None, Some(question), Rating::Yes, 9).unwrap();
            let found = judge.findings(&tables, (&cases, Vec::new()), |finding| {
                finding.question == question
            });
            rows(&[found.await.unwrap()], "reason").concat()
        };
        assert_eq!(reasons().await, "everything required is recorded");
        ledger.erase("a", "why");
        assert!(reasons().await.contains("contents have since been erased"));
    });
}

#[test]
fn retracted_records_leave_stored_verdicts_totals_and_views() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        approve(&ledger, "model:m/1");
        let first = ledger.end().0;
        let decisions = json!([
            {"id": "wrong", "model": "x", "source_id": "row-1"},
            {"id": "again", "model": "x", "source_id": "row-2"},
            {"id": "other", "model": "x", "source_id": "row-3"},
            {"id": "live", "model": "x"},
        ]);
        decide(&ledger, &decisions);
        ledger.fill_segment();

        let state = async |replica: &Replica| {
            let verdicts = verdicts(&ledger, replica, &mut Summaries::default()).await;
            let tables = tables(replica).await;
            let sql = "SELECT decision FROM decisions ORDER BY seq";
            let listed = tables.query(sql, Vec::new(), None).await.unwrap();
            let parts = tables.snapshot.parts();
            let totals = parts.flat_map(|part| crate::totals::stored(part).unwrap());
            let counted: u32 = totals.map(|total| total.decisions).sum();
            let listed = rows(&listed, "decision").join(" ");
            format!("{} | {listed} | {counted}", verdicts.join(","))
        };
        let replica = ledger.replica().await;
        let all = "wrong again other live";
        assert_eq!(state(&replica).await, format!(",,,{all} | {all} | 4"));

        // Each lists entries that it has no say over.
        for (id, at) in [("wrong", 0), ("again", 1), ("live", 3)] {
            let listed = [first + at, first + 2, 1 << 40];
            ledger.add(json!({"id": id, "kind": "import_retraction", "retracted_entries": listed}));
        }

        decide(&ledger, &json!([{"id": "again"}]));
        ledger.seal();
        replica.refresh().await.unwrap();
        let expected = ",again,,other live | other live again | 3";
        assert_eq!(state(&replica).await, expected);
        ledger.fill_segment();
        for _ in 0..2 {
            assert_eq!(state(&ledger.replica().await).await, expected);
        }
    });
}

async fn saved_rows(tables: &Tables, name: &str, columns: &str) -> String {
    let query = saved::find(name).unwrap();
    let result = tables
        .query(query.sql, query.all_time().unwrap(), None)
        .await;
    rows(&result.unwrap(), columns).join(" ")
}

#[test]
fn the_queue_holds_each_required_review_until_it_is_made_or_retracted() {
    with_ledger(async |ledger| {
        let replica = ledger.replica().await;
        let engine = Engine::new(crate::REPORT_LIMITS).unwrap();
        let current = async |tenant| {
            ledger.seal();
            replica.refresh().await.unwrap();
            engine
                .tables(&replica.snapshot().unwrap(), tenant, None)
                .await
                .unwrap()
        };
        let queue = async |tables: Tables, columns| {
            saved_rows(&tables, "waiting-for-review", columns).await
        };

        approve(&ledger, "model:m/1");
        let imported = ledger.end().0;
        let decisions = json!([
            {"id": "imported", "confidence": 0.5, "source_id": "row"},
            {"id": "flagged", "review_required": true},
            {"id": "unsure", "confidence": 0.5},
            {"id": "claimed", "confidence": 0.5, "override": true, "human_decision": "yes"},
            {"id": "sure"},
        ]);
        decide(&ledger, &decisions);
        let older = current(Some(TENANT)).await;
        ledger.fill_segment();
        let all = "imported unsure claimed flagged";
        assert_eq!(queue(current(Some(TENANT)).await, "decision").await, all);

        let later = json!([
            {"id": "unsure", "kind": "review", "by": "anna", "action": "stop"},
            {"id": "imported", "kind": "import_retraction", "retracted_entries": [imported]},
        ]);
        ledger.add_all(&json!({}), &later);
        ledger.advance(Duration::from_hours(2));
        assert_eq!(
            queue(current(Some(TENANT)).await, "decision,due,overdue").await,
            "claimed,2025-05-14T11:00:00Z,true flagged,,false"
        );
        assert_eq!(
            queue(older, "decision").await,
            all,
            "a result keeps to its checkpoint"
        );
        assert_eq!(
            queue(current(None).await, "decision").await,
            "claimed flagged"
        );

        for file in ledger.derived(".results") {
            flip(&file, usize::MAX);
        }
        let restarted = tables(&replica).await;
        let overrides = saved_rows(&restarted, "overrides", "decision,model,action,after").await;
        assert_eq!(overrides, "claimed,m,override,yes unsure,m,stop,");
        assert_eq!(queue(restarted, "decision").await, "claimed flagged");
    });
}

#[test]
fn a_call_that_a_later_segment_repeats_counts_once_in_stored_totals_and_views() {
    with_ledger(async |ledger| {
        let call = |capture: &str| {
            json!({"id": "chat", "kind": "inference", "model": capture, "capture": capture,
                "response_id": "chatcmpl-0123456789"})
        };
        let state = async |replica: &Replica| {
            let tables = tables(replica).await;
            let listed = tables
                .query("SELECT model FROM calls", Vec::new(), None)
                .await
                .unwrap();
            let parts = tables.snapshot.parts();
            let totals = parts.flat_map(|part| crate::totals::stored(part).unwrap());
            let counted: u32 = totals.map(|total| total.calls).sum();
            format!("{} | {counted}", rows(&listed, "model").join(" "))
        };

        ledger.add(call("telemetry"));
        ledger.fill_segment();
        let replica = ledger.replica().await;
        assert_eq!(state(&replica).await, "telemetry | 1");

        ledger.add(call("gateway"));
        ledger.seal();
        replica.refresh().await.unwrap();
        assert_eq!(state(&replica).await, "gateway | 1");
        ledger.fill_segment();
        for _ in 0..2 {
            assert_eq!(state(&ledger.replica().await).await, "gateway | 1");
        }
    });
}
