//! Compares what is stored about cases that grow with a judgement of each as a whole.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_records::case::Case;
use candor_records::judge::mandate::Rating;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{approve, decide};
use crate::governance::results::CaseResults;
use crate::governance::{Judge, ResultChange, Summaries, Summary, Tally};
use crate::replica::Snapshot;
use crate::replica::snapshot::parse_entries;
use crate::testing::{Ledger, with_ledger};

/// The stored results, each by its encoded removal.
type Results = BTreeMap<Vec<u8>, Vec<u8>>;

fn apply(results: &mut Results, change: &ResultChange) {
    let removal = match change {
        ResultChange::Review(seq, _) => ResultChange::Review(*seq, None),
        ResultChange::Required(seq, _) => ResultChange::Required(*seq, None),
        ResultChange::Word(seq, _) => ResultChange::Word(*seq, None),
        ResultChange::Truth(id, _) => ResultChange::Truth(id.clone(), None),
        ResultChange::Unapproved(seq, _) => ResultChange::Unapproved(*seq, None),
    };
    let encode = |change| postcard::to_extend(change, Vec::new()).unwrap();
    let key = encode(&removal);
    let value = encode(change);
    if key == value {
        results.remove(&key);
    } else {
        results.insert(key, value);
    }
}

/// Returns a record that is as the mandate wants it, unless it is one of the `odd` ones.
fn random_record(rng: &mut StdRng, turn: u32, is_odd: bool) -> Value {
    let recent = turn.saturating_sub(rng.random_range(0..4));
    let call = json!({
        "kind": "inference", "model": "m", "model_version": "1", "capture": "gateway",
        "span_id": format!("span-{turn}"), "prediction": "no", "confidence": 0.9,
    });
    let tool = json!({
        "kind": "tool", "tool": "read", "capture": "gateway", "mcp_server": "files",
        "call_id": format!("call-{recent}"), "parent_span_id": format!("span-{recent}"),
    });
    let usual = [
        (&call, json!({})),
        (
            &call,
            json!({"requested_tools": ["read"], "mcp_server": null}),
        ),
        (&tool, json!({})),
        (&tool, json!({"capture": "telemetry"})),
        (&tool, json!({"mcp_transport": "stdio"})),
        (&tool, json!({"kind": "outcome", "truth": turn.to_string()})),
    ];
    let odd = [
        (&call, json!({"confidence": 0.5})),
        (&call, json!({"confidence": 0.5, "review_required": true})),
        (&call, json!({"prediction": null})),
        (&call, json!({"model_version": "2"})),
        (&call, json!({"model_version": null})),
        (&call, json!({"occurred": "2021-01-01"})),
        (&call, json!({"requested_tools": ["write"]})),
        (&call, json!({"kind": "decision", "confidence": null})),
        (&tool, json!({"tool": "write"})),
        (
            &tool,
            json!({"tool": "mcp__files__read", "mcp_server": null}),
        ),
        (
            &tool,
            json!({"tool": "mcp__files__read", "mcp_server": null}),
        ),
        (
            &tool,
            json!({"kind": "review", "by": "anna", "action": "confirm", "capture": null}),
        ),
        (
            &tool,
            json!({"kind": "review", "by": "anna", "action": "stop", "capture": null}),
        ),
    ];

    let chosen = if is_odd {
        odd.choose(rng)
    } else {
        usual.choose(rng)
    };
    let (base, changes) = chosen.unwrap();
    let mut record = base.as_object().unwrap().clone();
    record.extend(changes.as_object().unwrap().clone());
    record.retain(|_, value| !value.is_null());
    record.into()
}

/// Returns a record of a conversation in which people take part.
fn random_exchange(rng: &mut StdRng, turn: u32) -> Value {
    let start = Micros::parse_typed("2025-05-14T10:00:00Z").unwrap();
    let minutes = (turn * 3).saturating_sub(rng.random_range(0..20));
    let lately = start.plus_millis(u64::from(minutes) * 60_000).to_string();
    let used = |kind: &str, version: &str, confidence: f64| {
        json!({
            "kind": kind, "model": "m", "model_version": version, "prediction": "no",
            "confidence": confidence,
        })
    };
    let mut overridden = used("decision", "1", 0.5);
    let members = overridden.as_object_mut().unwrap();
    members.insert("human_decision".to_owned(), json!("yes"));

    let records = [
        used("inference", "1", 0.5),
        used("inference", "3", 0.9),
        used("decision", "1", 0.5),
        overridden,
        json!({"kind": "review", "by": "anna", "action": "confirm"}),
        json!({"kind": "review", "by": "anna", "action": "confirm", "occurred": lately}),
        json!({"kind": "review", "by": "anna", "action": "override", "prediction": "yes"}),
        json!({"kind": "review", "action": "confirm"}),
    ];
    records.choose(rng).unwrap().clone()
}

async fn compare(ledger: &Ledger, snapshot: &Snapshot, summaries: &mut Summaries, ids: &[String]) {
    let judge = Judge::load(snapshot, ledger.folder()).unwrap();
    let stored = summaries.update(&judge, snapshot).await.unwrap();
    let mut stored_tally = stored.tally(None).unwrap();
    stored_tally.0.retain(|_, cases| *cases > 0);
    let mut stored_results = Results::new();
    let replay = summaries.replay_results(snapshot, |change| apply(&mut stored_results, &change));
    replay.await.unwrap();

    let mut tally = Tally::default();
    let mut results = Results::new();
    let mut copies = BTreeSet::new();
    let cases: HashMap<_, _> = snapshot.cases(ids.to_vec(), u64::MAX).unwrap();
    for (id, seqs) in cases {
        let entries = parse_entries(&seqs, &snapshot.lines_at(seqs.clone()).unwrap()).unwrap();
        let case = Case::new(&entries);
        let judgement = judge.judge_case(&case, judge.as_of).unwrap();
        tally.add(Summary::from_judgement(&judgement));
        copies.extend(case.copies().keys().map(|seq| seq.0));
        copies.extend(case.repeats().keys().map(|seq| seq.0));

        let whole = CaseResults::new(&case, &judge.models.approvals, Some(&judgement));
        for change in whole.changes_since(CaseResults::default(), &id) {
            apply(&mut results, &change);
        }
    }

    let size = snapshot.tail.seqs.end;
    assert_eq!(stored_tally.0, tally.0, "at {size}");
    assert!(stored_results == results, "at {size}");
    let marked = snapshot.copies.in_parts(0..size);
    assert_eq!(marked, Vec::from_iter(copies), "at {size}");
}

#[test]
fn a_growing_case_has_the_answers_results_and_copies_of_the_whole() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let outcome = json!([{"kind": "outcome", "within_hours": 1}]);
        for (version, tool, records) in [
            ("1", "read", json!([])),
            ("2", "write", json!([])),
            ("3", "read", outcome),
        ] {
            let mandate = json!({
                "requires": {"fields": ["prediction"], "records": records}, "tools": [tool],
                "bounds": [{"field": "confidence", "min": "0.8", "review_within_hours": 1}],
                "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
            });
            ledger.add(json!({
                "id": format!("model:m/{version}"), "kind": "model", "by": "risk",
                "event": "deployment_approved", "occurred": "2020-01-01", "mandate": mandate,
            }));
        }

        let replica = ledger.replica().await;
        let mut summaries = Summaries::default();
        let mut rng = StdRng::seed_from_u64(72);
        let ids = ["a", "b", "c", "d", "e", "f"].map(str::to_owned);
        let shares = [(0, 0), (4, 0), (10, 0), (40, 0), (0, 40), (10, 80)];
        for turn in 0..160 {
            for (id, (odd_percent, exchange_percent)) in ids.iter().zip(shares) {
                let is_odd = turn >= 64 && rng.random_range(0..100) < odd_percent;
                let mut record = if rng.random_range(0..100) < exchange_percent {
                    random_exchange(&mut rng, turn)
                } else {
                    random_record(&mut rng, turn, is_odd)
                };
                record
                    .as_object_mut()
                    .unwrap()
                    .insert("id".to_owned(), json!(id));
                ledger.add(record);
            }

            ledger.advance(Duration::from_mins(3));
            if turn >= 64 && turn % 4 == 0 {
                ledger.seal();
                replica.refresh().await.unwrap();
                compare(&ledger, &replica.snapshot().unwrap(), &mut summaries, &ids).await;
            }
        }
    });
}

#[test]
fn a_long_case_is_extended_without_its_old_entries_until_its_first_review() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        approve(&ledger, "model:m/1");
        let call = json!({"id": "chat", "kind": "inference", "capture": "telemetry"});
        decide(&ledger, &std::iter::repeat_n(call.clone(), 130).collect());

        let replica = ledger.replica().await;
        let mut summaries = Summaries::default();
        let mut counts = async || {
            ledger.seal();
            replica.refresh().await?;
            let snapshot = replica.snapshot()?;
            let judge = Judge::load(&snapshot, ledger.folder())?;
            let tally = summaries.update(&judge, &snapshot).await?.tally(None)?;
            anyhow::Ok(Rating::ALL.map(|rating| tally.count(None, rating)))
        };
        assert_eq!(counts().await.unwrap(), [1, 0, 0, 0]);

        ledger.damage_segment(0);
        ledger.damage_segment(64);
        let unsure = json!({"id": "chat", "kind": "inference", "confidence": 0.5});
        decide(&ledger, &json!([call, unsure]));
        assert_eq!(counts().await.unwrap(), [0, 0, 1, 0]);
        ledger.advance(Duration::from_hours(2));
        assert_eq!(counts().await.unwrap(), [0, 0, 0, 1]);

        ledger.add(json!({"id": "chat", "kind": "review", "by": "anna"}));
        assert!(counts().await.is_err());
    });
}

#[test]
fn a_review_on_each_turn_is_judged_without_the_old_turns() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        approve(&ledger, "model:m/1");
        let uses = json!([
            {"id": "chat", "kind": "inference", "capture": "telemetry", "confidence": 0.5},
            {"id": "agent", "kind": "inference", "capture": "telemetry", "confidence": 0.5},
            {"id": "agent", "confidence": 0.5},
        ]);
        let reviews = json!([{"id": "chat"}, {"id": "agent"}]);
        let review = || ledger.add_all(&json!({"kind": "review", "by": "anna"}), &reviews);
        for _ in 0..70 {
            decide(&ledger, &uses);
            review();
        }

        let replica = ledger.replica().await;
        let mut summaries = Summaries::default();
        let mut counts = async || {
            ledger.seal();
            replica.refresh().await.unwrap();
            let snapshot = replica.snapshot().unwrap();
            let judge = Judge::load(&snapshot, ledger.folder()).unwrap();
            let stored = summaries.update(&judge, &snapshot).await.unwrap();
            let tally = stored.tally(None).unwrap();
            Rating::ALL.map(|rating| tally.count(None, rating))
        };
        assert_eq!(counts().await, [2, 0, 0, 0]);

        for first in [0, 64, 128, 192] {
            ledger.damage_segment(first);
        }
        decide(&ledger, &uses);
        assert_eq!(counts().await, [0, 0, 2, 0]);
        review();
        assert_eq!(counts().await, [2, 0, 0, 0]);
        ledger.advance(Duration::from_hours(2));
        assert_eq!(counts().await, [2, 0, 0, 0]);

        decide(&ledger, &uses);
        ledger.advance(Duration::from_hours(2));
        review();
        assert_eq!(counts().await, [0, 0, 0, 2]);
    });
}
