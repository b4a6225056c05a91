#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::collections::BTreeMap;

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, Nonce, RecordAdd, Subject};
use candor_ledger::ids::Seq;
use serde_json::json;

use super::Answer::{No, NotEvidenced, Yes};
use super::Question::{Approved, Authorised, Reconstructable, Usual, WithinBounds};
use super::*;

/// A governed case: an evaluation, an approval, a decision, its review and its outcome.
fn governed() -> Value {
    let mandate = json!({
        "category": "loan", "until": "2026-06-30",
        "requires": {"fields": ["policy"], "records": [{"kind": "outcome", "within_hours": 24}]},
        "bounds": [
            {"field": "prediction", "one_of": ["approved", "declined"]},
            {"field": "confidence", "min": "0.9", "review_within_hours": 2},
            {"guardrail": "bias", "one_of": ["passed"]},
        ],
        "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
        "reference": {"data": "sha256:00", "limits": [{"field": "confidence", "alpha": "0.05", "min": "0.5"}]},
    });
    json!([
        {"kind": "model", "by": "risk", "event": "evaluation_completed", "occurred": "2026-01-01T00:00:00Z",
         "evaluations": [{"metric": "auc", "passed": true}]},
        {"kind": "model", "by": "risk", "event": "deployment_approved", "occurred": "2026-02-01T00:00:00Z",
         "artifact": "sha256:ab", "mandate": mandate},
        {"kind": "decision", "by": "service", "occurred": "2026-03-01T10:00:00Z", "model": "m", "model_version": "1",
         "model_checksum": "AB", "category": "loan", "prediction": "declined", "confidence": "0.6",
         "policy": {"id": "p", "outcome": "ok"}, "guardrails": [{"name": "bias", "verdict": "passed"}]},
        {"kind": "review", "by": "anna", "occurred": "2026-03-01T11:00:00Z"},
        {"kind": "outcome", "by": "service", "occurred": "2026-03-01T12:00:00Z"},
    ])
}

fn judged(records: &Value, as_of: &str) -> Judgement {
    let entry = |(seq, record): (u64, &Value)| {
        let kind = record["kind"].as_str().unwrap();
        let subject = if kind == "model" {
            "model:m/1"
        } else {
            "decision:d"
        };
        Entry {
            seq: Seq(seq),
            prev: ChainHash([0; 32]),
            time: Micros::parse_typed("2026-12-01").unwrap(),
            tenant: "acme".to_owned(),
            subject: Subject::parse(subject).unwrap(),
            n: 1,
            subject_prev: None,
            actor: record["by"].as_str().unwrap().to_owned(),
            request_id: None,
            nonce: Nonce([0; 16]),
            body: Body::RecordAdd(Box::new(RecordAdd {
                kind: kind.to_owned(),
                schema: String::new(),
                record: crate::json::to_canonical(record.as_object().unwrap()),
                content: BTreeMap::new(),
                request: [0; 32],
            })),
        }
    };
    let entries: Vec<_> = (0..).zip(records.as_array().unwrap()).map(entry).collect();
    let mut approvals = Approvals::default();
    for entry in &entries {
        approvals.add(entry);
    }
    let is_case = |entry: &&Entry| matches!(entry.subject, Subject::Decision(_));
    let case: Vec<_> = entries.iter().filter(is_case).collect();
    let approvers = ["risk".to_owned(), "service".to_owned()];
    judge(
        &case,
        &approvals,
        &approvers,
        Micros::parse_typed(as_of).unwrap(),
    )
}

#[test]
fn each_change_to_a_governed_case_gets_its_own_answer() {
    let judgement = judged(&governed(), "2026-12-02");
    let answers = Question::ALL.map(|question| judgement.answer(question));
    assert_eq!(answers, [Yes; 5], "{judgement}");
    let late_rollback = json!({"kind": "model", "by": "risk", "event": "rollback", "occurred": "2026-02-15T00:00:00Z"});
    for (pointer, value, question, answer) in [
        ("/0/evaluations/0/passed", json!(false), Approved, No),
        ("/1/occurred", json!("2026-04-01T00:00:00Z"), Approved, No),
        ("/1/mandate/until", json!("2026-02-28"), Approved, No),
        ("/1/mandate/until", json!("soon"), Approved, NotEvidenced),
        ("/2/category", json!("mortgage"), Approved, No),
        ("/2/model_version", json!("2"), Approved, No),
        ("/2/model_version", Value::Null, Approved, NotEvidenced),
        ("/2/model_checksum", json!("cd"), Approved, No),
        ("/2/model_checksum", Value::Null, Approved, NotEvidenced),
        ("/4", late_rollback, Approved, No),
        ("/1/by", json!("intern"), Authorised, No),
        ("/1/by", json!("service"), Authorised, No),
        ("/2/by", json!("stranger"), Authorised, No),
        ("/3/by", json!("service"), Authorised, No),
        ("/2/policy", Value::Null, Reconstructable, No),
        ("/4/kind", json!("other"), Reconstructable, No),
        ("/4/occurred", Value::Null, Reconstructable, NotEvidenced),
        ("/2/prediction", json!("maybe"), WithinBounds, No),
        ("/2/prediction", Value::Null, WithinBounds, NotEvidenced),
        ("/2/policy/outcome", json!("Violated"), WithinBounds, No),
        ("/2/policy/outcome", json!("eh"), WithinBounds, NotEvidenced),
        ("/2/guardrails/0/verdict", json!("eh"), WithinBounds, No),
        ("/2/guardrails", Value::Null, WithinBounds, NotEvidenced),
        (
            "/3/occurred",
            json!("2026-03-01T12:00:01Z"),
            WithinBounds,
            No,
        ),
        ("/1/mandate", Value::Null, WithinBounds, NotEvidenced),
        ("/2/confidence", json!("0.49"), Usual, No),
    ] {
        let mut records = governed();
        *records.pointer_mut(pointer).unwrap() = value;
        let judgement = judged(&records, "2026-12-02");
        assert_eq!(judgement.answer(question), answer, "{pointer}: {judgement}");
        assert_eq!(judgement.governed() == Yes, question == Usual, "{pointer}");
    }
}

#[test]
fn only_the_order_of_the_ledger_proves_that_an_approval_came_first() {
    let mut records = governed();
    records.as_array_mut().unwrap().swap(1, 2);
    let judgement = judged(&records, "2026-12-02");
    assert_eq!(judgement.answer(Approved), NotEvidenced);
    assert_eq!(judgement.findings[0].cites, [Seq(2)]);
}

#[test]
fn a_missing_review_is_a_violation_only_after_its_deadline() {
    let mut records = governed();
    records.as_array_mut().unwrap().remove(3);
    let answer = |as_of| judged(&records, as_of).answer(WithinBounds);
    assert_eq!(answer("2026-03-01T12:00:00Z"), NotEvidenced);
    assert_eq!(answer("2026-03-01T12:00:01Z"), No);
}

#[test]
fn a_mandate_that_could_be_misread_is_refused() {
    for (mandate, error) in [
        (json!({"bound": []}), "unknown field `bound`"),
        (
            json!({"bounds": [{"field": "a"}]}),
            "bound 1 needs `one_of`",
        ),
        (json!({"bounds": [{"max": 1}]}), "either `field` or"),
        (
            json!({"bounds": [{"field": "a", "max": "NaN"}]}),
            "not a number",
        ),
    ] {
        let message = Mandate::parse(&mandate).unwrap_err();
        assert!(message.contains(error), "{message}");
    }
}

#[test]
fn the_statistics_match_their_definitions() {
    let labels = [("a", 700), ("b", 200), ("c", 100)].map(|(label, n)| vec![label.to_owned(); n]);
    let histogram = Histogram::of("prediction", &labels.concat()).unwrap();
    let observed = BTreeMap::from([(Some(0), 550), (Some(1), 300), (Some(2), 150)]);
    assert!((histogram.psi(&observed) - 0.096_994).abs() < 1e-6);

    let numbers: Vec<_> = (1..=99).map(|number| number.to_string()).collect();
    let limit = |tail, alpha| Limit::of("n", &numbers, tail, alpha).map(|limit| limit.to_json());
    assert_eq!(limit(Tail::High, 0.05).unwrap()["max"], 95.0);
    assert_eq!(limit(Tail::Low, 0.29).unwrap()["min"], 29.0);
    assert!(limit(Tail::High, 0.005).is_err());
    let deciles = Histogram::of("n", &numbers).unwrap().to_json();
    assert_eq!(
        deciles["counts"],
        json!([9, 10, 10, 10, 10, 10, 10, 10, 10, 10])
    );
}
