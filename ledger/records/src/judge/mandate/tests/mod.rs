#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::collections::BTreeMap;

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, Nonce, RecordAdd, Subject};
use candor_ledger::ids::Seq;
use serde_json::json;

use super::Answer::{No, NotEvidenced, Yes};
use super::Question::{Approved, Authorised, Reconstructable, Usual, WithinBounds};
use super::*;
use crate::judge::timeline::{Capture, Timeline, capture, capture_under};
use crate::record::view::Revision;

mod acts;
mod added_records;
mod answering_model;
mod both_errors;
mod cases;
mod copies;
mod documents;
mod duties;
mod expiry;
mod long_cases;
mod oversight;
mod released;
mod retractions;
mod tools;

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

fn time(text: &str) -> Micros {
    Micros::parse_typed(text).unwrap()
}

/// Makes an entry of each record. Its time is `at`, or else `occurred`.
fn entries(records: &Value) -> Vec<Entry> {
    let entry = |(seq, record): (u64, &Value)| {
        let kind = record["kind"].as_str().unwrap();
        let subject = if kind == "model" {
            "model:m/1"
        } else {
            "decision:d"
        };
        let mut fields = record.as_object().unwrap().clone();
        fields.remove("at");
        let at = record["at"].as_str().or(record["occurred"].as_str());
        Entry {
            seq: Seq(seq),
            prev: ChainHash([0; 32]),
            time: time(at.unwrap()),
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
                record: crate::value::json::to_canonical(&fields),
                content: BTreeMap::new(),
                request: [0; 32],
            })),
        }
    };
    (0..).zip(records.as_array().unwrap()).map(entry).collect()
}

fn judged_under(revision: Revision, entries: &[Entry], as_of: Micros) -> Judgement {
    let mut approvals = Approvals::default();
    for entry in entries {
        approvals.add(entry);
    }
    let is_case = |entry: &&Entry| matches!(entry.subject, Subject::Decision(_));
    let case: Vec<_> = entries.iter().filter(is_case).collect();
    let approvers = ["risk".to_owned(), "service".to_owned()];
    judge_under(revision, &case, &approvals, &approvers, as_of)
}

fn judged(records: &Value, as_of: &str) -> Judgement {
    judged_under(Revision::default(), &entries(records), time(as_of))
}

/// Returns the same records, as they are after an import in December.
fn imported(mut records: Value) -> Value {
    for record in records.as_array_mut().unwrap() {
        record["at"] = json!("2026-12-01T00:00:00Z");
    }
    records
}

/// Returns a record with further or other fields.
fn with(record: &Value, fields: Value) -> Value {
    let mut record = record.as_object().unwrap().clone();
    let Value::Object(fields) = fields else {
        return fields;
    };
    record.extend(fields);
    record.into()
}

#[test]
fn each_change_to_a_governed_case_gets_its_own_answer() {
    let judgement = judged(&governed(), "2026-12-02");
    let answers = Question::ALL.map(|question| judgement.answer(question));
    assert_eq!(answers, [Yes; 5], "{judgement}");
    let late_rollback = json!({"kind": "model", "by": "risk", "event": "rollback", "occurred": "2026-02-15T00:00:00Z", "at": "2026-03-02"});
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
        ("/4/occurred", json!("2026-02-28"), Reconstructable, No),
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
        (
            "/1/mandate",
            json!("see the file"),
            WithinBounds,
            NotEvidenced,
        ),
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
fn an_imported_history_is_governed_only_as_stated_afterwards() {
    let mut records = imported(governed());
    for _ in ["the approval first", "the decision first"] {
        let judgement = judged(&records, "2026-12-02");
        let ratings = Question::ALL.map(|question| judgement.rating_of(question));
        assert_eq!(ratings, [Rating::AsStated; 5], "{judgement}");
        let text = judgement.to_string();
        let json = judgement.to_json();
        assert!(text.starts_with("Governed? As stated afterwards.\n"));
        assert_eq!(json["governed"], "not_evidenced");
        assert_eq!(json["as_stated"], true);

        let reason = json["findings"][0]["reason"].as_str().unwrap();
        assert!(reason.starts_with("as stated afterwards: "), "{reason}");
        records.as_array_mut().unwrap().swap(1, 2);
    }

    records[4]["occurred"] = Value::Null;
    let rating = |records: &Value| judged(records, "2026-12-02").rating();
    assert_eq!(rating(&records), Rating::NotEvidenced);
    records[3]["occurred"] = json!("2026-03-01T12:00:01Z");
    assert_eq!(rating(&records), Rating::No);
}

/// Judges the governed case with other records in place of its decision and review.
fn rated(records: &[&Value]) -> Rating {
    let all = governed();
    let records = [&[&all[0], &all[1]], records, &[&all[4]]].concat();
    judged(&json!(records), "2026-12-02").rating()
}

/// Returns a record that was recorded at this time on the day of the decision.
fn at(record: &Value, time: &str) -> Value {
    with(record, json!({"at": format!("2026-03-01T{time}Z")}))
}

/// Returns a record that states this time on the day of the decision.
fn dated(record: &Value, time: &str) -> Value {
    with(record, json!({"occurred": format!("2026-03-01T{time}Z")}))
}

#[test]
fn only_a_review_that_is_recorded_in_time_meets_a_deadline() {
    let all = governed();
    let decision = &all[2];
    let review = &all[3];
    assert_eq!(rated(&[decision, &at(review, "12:05:00")]), Rating::Yes);
    assert_eq!(rated(&[decision, &at(review, "12:05:01")]), Rating::No);

    let too_early = at(&dated(review, "09:59:59"), "11:00:00");
    assert_eq!(rated(&[decision, &too_early]), Rating::No);
    assert_eq!(rated(&[&at(decision, "08:00:00"), review]), Rating::No);

    let inside = json!({"review_required": true, "reviewed": true, "reviewer": "anna"});
    let reviewed = with(decision, inside);
    assert_eq!(rated(&[&reviewed]), Rating::No);
    let confident = with(&reviewed, json!({"confidence": "0.95"}));
    assert_eq!(rated(&[&confident]), Rating::AsStated);
    assert_eq!(rated(&[&confident, review]), Rating::Yes);
}

#[test]
fn a_decision_or_call_that_is_added_afterwards_clears_nothing() {
    let decision = &governed()[2];
    let confident = with(decision, json!({"confidence": "0.95"}));
    let call = with(decision, json!({"kind": "inference"}));
    let incomplete = with(&confident, json!({"policy": null}));
    assert_eq!(rated(&[decision, &at(&confident, "11:00:00")]), Rating::No);
    for (first, second) in [(&call, &confident), (&incomplete, &call)] {
        assert_eq!(rated(&[first, &at(second, "11:00:00")]), Rating::Yes);
        assert_eq!(rated(&[first, &at(second, "13:00:00")]), Rating::No);
    }
}

#[test]
fn no_stated_time_puts_a_decision_under_an_approval() {
    let all = governed();
    let evaluation = &all[0];
    let approval = &all[1];
    let decision = with(&all[2], json!({"confidence": "0.95"}));
    let backdated = at(&decision, "10:20:00");
    assert_eq!(rated(&[&backdated]), Rating::Yes);

    let rollback = json!({"kind": "model", "by": "risk", "event": "rollback"});
    let mut stricter = approval.clone();
    stricter["mandate"]["bounds"][0]["one_of"] = json!(["approved"]);
    for event in [&rollback, &stricter] {
        let meanwhile = dated(event, "10:10:00");
        assert_eq!(rated(&[&meanwhile, &backdated]), Rating::AsStated);
    }

    let hidden = at(
        &with(&rollback, json!({"occurred": "2020-01-01"})),
        "09:00:00",
    );
    assert_eq!(rated(&[&hidden, &decision]), Rating::AsStated);

    let [late_approval, late_pass] =
        [approval, evaluation].map(|event| at(&dated(event, "09:00:00"), "10:10:00"));
    assert_eq!(rated(&[&late_approval, &backdated]), Rating::AsStated);

    let mut failed = evaluation.clone();
    failed["evaluations"][0]["passed"] = json!(false);
    for (earlier, added) in [(&stricter, &late_approval), (&failed, &late_pass)] {
        let earlier = dated(earlier, "08:00:00");
        assert_eq!(rated(&[&earlier, &decision, added]), Rating::No);
    }
}

#[test]
fn a_timeline_says_how_each_record_was_captured_and_whom_it_concerns() {
    let pseudonym = format!("hmac-sha3-256:{}", "ab".repeat(32));
    let call = json!({"kind": "inference", "by": "gw", "occurred": "2026-03-01T10:00:00Z", "capture": "gateway"});
    let numbered = with(&call, json!({"source": "gw-1", "source_seq": 7}));
    let persons = json!({"person": "kim@example.org", "candor_persons": [pseudonym], "candor_key": "0000000a", "at": "2026-04-01"});
    let entries = entries(&json!([numbered, call, with(&numbered, persons)]));
    let kinds: Vec<_> = entries.iter().map(capture).collect();
    assert_eq!(kinds, Capture::ALL);

    let timeline = Timeline {
        entries: entries.iter().collect(),
        ..Timeline::default()
    };
    let details = timeline.chapters().remove(0).steps.remove(2).details;
    let details = details
        .iter()
        .map(|(label, value)| format!("{label}: {value}"));
    let of_this_test = ["at: ", "by: ", "kind: "];
    let details =
        details.filter(|line| !of_this_test.iter().any(|prefix| line.starts_with(prefix)));
    let expected = [
        "person concerned (recorded in clear text): kim@example.org",
        &format!("person concerned (pseudonym): {pseudonym}"),
        "captured: imported later by gw",
        "recorded late: 2026-04-01T00:00:00Z",
    ];
    assert_eq!(details.collect::<Vec<_>>(), expected);
}

#[test]
fn an_import_without_a_time_is_not_stated_at_the_time() {
    let direct = json!({"kind": "decision", "by": "service", "at": "2026-03-01T10:00:00Z"});
    let digest = format!("sha3-256:{}", "ab".repeat(32));
    let imported = with(&direct, json!({"source_id": digest}));
    let dated = with(&imported, json!({"occurred": "2026-03-01T09:00:00Z"}));
    let buffered = with(&imported, json!({"capture": "sdk"}));

    for entry in entries(&json!([direct, dated, buffered])) {
        assert_eq!(capture(&entry), Capture::StatedAtTheTime, "{entry:?}");
    }

    // Reports of the released layouts must render as before.
    let undated = entries(&json!([imported])).remove(0);
    assert_eq!(capture(&undated), Capture::ImportedUndated);
    let released = capture_under(Revision::V2, &undated);
    assert_eq!(released, Capture::StatedAtTheTime);
}

#[test]
fn a_missing_review_is_a_violation_only_after_its_deadline() {
    let mut records = governed();
    records.as_array_mut().unwrap().remove(3);
    let answer = |as_of| judged(&records, as_of).answer(WithinBounds);
    assert_eq!(answer("2026-03-01T12:05:00Z"), NotEvidenced);
    assert_eq!(answer("2026-03-01T12:05:01Z"), No);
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
