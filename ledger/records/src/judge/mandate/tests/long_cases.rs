//! A long case gets the same answers from a few of its records as from all of them.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{entries, time, with};
use crate::case::Case;
use crate::judge::mandate::due::DueRecord;
use crate::judge::mandate::evidence::Evidence;
use crate::judge::mandate::reading::Reading;
use crate::judge::mandate::uses::uses;
use crate::judge::mandate::{Approvals, GrowingCase, Judgement, Question, Rating, judge_under};
use crate::record::schema::RecordKind;
use crate::record::view::{Record, Revision};

/// The answers and deadlines of each record.
type Answers = BTreeMap<Seq, BTreeSet<(Question, Rating, Option<Micros>)>>;

fn minute(minutes: u64) -> String {
    time("2026-03-01").plus_millis(minutes * 60_000).to_string()
}

fn model_use(kind: &str) -> Value {
    json!({"kind": kind, "by": "service", "model": "m", "model_version": "1", "confidence": "0.5"})
}

/// Returns the entries of a case, after an approval that requires reviews and outcomes.
fn approved(records: Vec<Value>) -> (Approvals, Vec<Entry>) {
    let mandate = json!({
        "requires": {"records": [{"kind": "outcome", "within_hours": 2}]},
        "bounds": [{"field": "confidence", "min": "0.9", "review_within_hours": 1}],
        "authorities": [
            {"name": "desk", "decide": ["service"], "review": ["anna"]},
            {"name": "self", "decide": ["service"], "review": ["service"]},
        ],
    });
    let mut all = vec![json!({
        "kind": "model", "by": "risk", "event": "deployment_approved", "at": "2026-01-01",
        "mandate": mandate,
    })];
    all.extend(records);

    let mut case = entries(&Value::Array(all));
    let mut approvals = Approvals::default();
    approvals.add(&case.remove(0));
    // Only the first records can be repeats, so most of a case lies beyond them.
    for (entry, position) in case.iter_mut().zip(50..) {
        entry.n = position;
    }
    (approvals, case)
}

/// Returns a case with a few sorts of records, some of which state an earlier time.
fn random_case(seed: u64) -> (Approvals, Vec<Entry>) {
    let call = model_use("inference");
    let decision = model_use("decision");
    let review = json!({"kind": "review", "by": "anna", "action": "confirm"});
    let sorts = [
        with(&call, json!({"confidence": "0.95"})),
        with(&call, json!({"authority": "desk"})),
        with(&decision, json!({"confidence": null})),
        with(
            &decision,
            json!({"review_required": true, "reviewed": true}),
        ),
        with(&review, json!({"by": "service"})),
        with(&review, json!({"action": "skipped"})),
        with(&decision, json!({"prediction": "declined"})),
        with(&decision, json!({"prediction": "approved"})),
        with(&call, json!({"status": "error", "model_version": null})),
        json!({"kind": "outcome", "by": "service", "action": "paid"}),
        json!({"kind": "tool", "by": "service", "tool": "read"}),
        decision,
    ];

    let mut rng = StdRng::seed_from_u64(seed);
    let mut chosen = vec![call, review];
    chosen.extend(
        sorts
            .into_iter()
            .filter(|sort| sort["kind"] == "outcome" || rng.random_bool(0.4)),
    );

    let mut now = 100;
    let mut records = Vec::new();
    for _ in 0..60 {
        now += rng.random_range(0..40_u64);
        let mut record = with(chosen.choose(&mut rng).unwrap(), json!({"at": minute(now)}));
        if seed.is_multiple_of(2) {
            record["occurred"] = json!(minute(now - rng.random_range(0..70_u64)));
        }
        records.push(record);
    }
    approved(records)
}

fn answers(judgement: &Judgement) -> Answers {
    let mut answers = Answers::new();
    for finding in &judgement.findings {
        let answer = (finding.question, finding.rating(), finding.deadline);
        answers.entry(finding.entry).or_default().insert(answer);
    }
    answers
}

fn whole(case: &[Entry], approvals: &Approvals) -> Answers {
    answers(&Case::new(case).verdict(approvals, &["risk".to_owned()], Micros(0)))
}

/// Adds the last entry of a case, and returns how many records that took.
fn extend(
    growing: &mut GrowingCase,
    known: &mut Answers,
    case: &[Entry],
    approvals: &Approvals,
) -> Option<usize> {
    let added = &case[case.len() - 1..];
    let needed = growing.add(added, approvals)?;
    let is_needed = |entry: &&Entry| needed.contains(&entry.seq);
    let earlier: Vec<_> = case.iter().filter(is_needed).cloned().collect();

    let approvers = ["risk".to_owned()];
    let part = growing.judge(
        (added, earlier.as_slice()),
        approvals,
        &approvers,
        Micros(0),
    )?;
    known.retain(|seq, _| !part.judged.contains(seq));
    known.extend(answers(&part.judgement));
    Some(part.case.entries().count())
}

#[test]
fn a_case_that_grows_has_the_answers_of_the_whole_for_each_record() {
    let mut extensions = 0;
    for seed in 0..12 {
        let (approvals, all) = random_case(seed);
        let mut growing: Option<GrowingCase> = None;
        let mut known = Answers::new();
        for len in 20..=all.len() {
            let case = &all[..len];
            let expected = whole(case, &approvals);
            let read = growing
                .as_mut()
                .and_then(|growing| extend(growing, &mut known, case, &approvals));
            if read.is_some() {
                assert_eq!(known, expected, "seed {seed}, {len} records");
                extensions += 1;
            } else {
                growing = GrowingCase::new(&Case::new(case), &approvals);
                known = expected;
            }
        }
    }
    assert!(extensions > 150, "{extensions}");
}

#[test]
fn the_deciding_records_meet_a_deadline_as_all_records_do() {
    for seed in 0..12 {
        let (approvals, case) = random_case(seed);
        let records: Vec<_> = case.iter().filter_map(Record::of).collect();
        let evidence = Evidence::new(&records, &approvals);
        for &record in records.iter().filter(|record| record.is_model_use()) {
            for (kind, hours) in [("review", Some(1)), ("outcome", Some(1)), ("tool", None)] {
                let shortfall = |found| {
                    let due = DueRecord {
                        model_use: record,
                        hours,
                        found,
                    };
                    let shortfall = due.shortfall(Reading::Timely, Micros(0))?;
                    Some((shortfall.answer, shortfall.reason, shortfall.cites))
                };

                let mut all = records.clone();
                all.retain(|other| other.is(kind));
                let deciding = evidence.for_use(kind, record, hours, Reading::Timely);
                assert_eq!(shortfall(deciding), shortfall(all), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_turn_reads_as_few_records_in_a_long_conversation_as_in_a_short_one() {
    let turn = [
        model_use("inference"),
        model_use("decision"),
        json!({"kind": "review", "by": "stranger"}),
        json!({"kind": "outcome", "by": "service"}),
    ];
    let minutes = (0..400).zip(turn.iter().cycle());
    let records = minutes.map(|(now, record)| with(record, json!({"at": minute(now)})));
    let (approvals, all) = approved(records.collect());

    let mut growing = GrowingCase::new(&Case::new(&all[..8]), &approvals).unwrap();
    let mut known = whole(&all[..8], &approvals);
    for len in 9..=all.len() {
        let read = extend(&mut growing, &mut known, &all[..len], &approvals).unwrap();
        assert!(read <= 20, "{read} of {len} records");
    }
    assert_eq!(known, whole(&all, &approvals));

    // Within one judgement too, each use reads few records.
    let records: Vec<_> = all.iter().filter_map(Record::of).collect();
    let evidence = Evidence::new(&records, &approvals);
    for judged in uses(&records, &approvals, Reading::Timely) {
        let kind = RecordKind::Review.name();
        let reviews = evidence.for_use(kind, judged.record, Some(1), Reading::Timely);
        assert!(reviews.len() + judged.calls.len() <= 4);
    }
}

#[test]
fn a_decision_is_held_to_the_one_odd_call_among_many() {
    let call = with(&model_use("inference"), json!({"confidence": "0.95"}));
    let mut records = vec![call; 30];
    records[17]["confidence"] = json!("0.4");
    records[29] = model_use("decision");
    records[29].as_object_mut().unwrap().remove("confidence");
    for (now, record) in (0..).zip(&mut records) {
        record["at"] = json!(minute(now));
    }

    let (approvals, case) = approved(records);
    let case: Vec<_> = case.iter().collect();
    for revision in [Revision::V1, Revision::V2, Revision::V3] {
        let judgement = judge_under(revision, &case, &approvals, &[], Micros(0));
        let text = judgement.to_string();
        assert!(text.contains("is `0.4`, so a review"), "{text}");
    }
}
