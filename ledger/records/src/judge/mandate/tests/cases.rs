//! A case ends in one way, on which its timeline, its queue and its verdict agree.

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::case::Case;
use crate::judge::timeline::missing_chapters;
use crate::record::layout::Layout;

/// Returns the governed case's model events, and then these records. One with an `action` is a
/// review, and any other a declined decision that needs none, unless its fields say otherwise.
fn ledger(records: &[Value]) -> (Vec<Entry>, Approvals) {
    let base = governed();
    let decision = with(&base[2], json!({"confidence": "0.95", "source_id": "row"}));
    let review = with(&base[3], json!({"source_id": "row"}));

    let mut all = vec![base[0].clone(), base[1].clone()];
    for fields in records {
        let template = if fields["action"].is_null() {
            &decision
        } else {
            &review
        };
        all.push(with(template, fields.clone()));
    }

    let mut entries = entries(&all.into());
    let mut approvals = Approvals::default();
    for event in entries.drain(..2) {
        approvals.add(&event);
    }
    (entries, approvals)
}

fn retraction(seq: u64) -> Value {
    json!({"kind": "import_retraction", "retracted_entries": [seq]})
}

#[test]
fn a_case_says_how_it_ended() {
    let changed = json!({"action": "override", "prediction": "approved"});
    let stated = json!({"override": true, "human_decision": "approved"});
    let cases = [
        json!([{"reviewer": "kim", "override": false, "human_decision": ""}]),
        json!([{}, changed]),
        json!([changed, {}]),
        json!([stated]),
        json!([{"human_decision": "approved"}]),
        json!([stated, {"action": "override"}]),
        json!([stated, {"action": "reverse"}]),
        json!([{"prediction": 1, "human_decision": "1.0"}]),
        json!([{}, changed, {"action": "confirm", "prediction": "approved"}]),
        json!([{}, changed, {"action": "confirm", "prediction": "declined"}]),
        json!([{}, {"action": "stop", "prediction": "declined"}]),
        json!([{}, changed, {}]),
        json!([{"review_required": true}, changed, retraction(3)]),
        json!([{"review_required": true}, retraction(2)]),
        json!([{"review_required": "yes"}]),
        json!([{"confidence": "0.6", "reviewed": true}]),
        json!([{"confidence": "0.6"}, {"action": "confirm", "by": "service"}]),
        json!([changed]),
    ];

    let lines = cases.map(|records| {
        let (entries, approvals) = ledger(records.as_array().unwrap());
        let case = Case::new(&entries).to_json(&approvals);
        let text = |name: &str| case[name].as_str().unwrap_or("-").to_owned();
        ["review_state", "result", "ending"].map(text).join(" | ")
    });
    let expected = expect_test::expect![[r"
        unreviewed | declined | declined
        overridden | approved | declined, then overridden to approved
        overridden | approved | declined, then overridden to approved
        overridden | approved | declined, then overridden to approved (as the decision states)
        overridden | approved | declined, then overridden to approved (as the decision states)
        overridden | approved | declined, then overridden to approved
        overridden | - | declined, then overridden to approved (as the decision states), then reversed
        reviewed | 1 | 1, then confirmed (as the decision states)
        overridden | approved | declined, then overridden to approved, then confirmed
        overridden | declined | declined, then overridden to approved, then confirmed with the result declined
        overridden | - | declined, then stopped
        overridden | declined | declined, after an earlier override
        awaiting | declined | declined; 1 record was retracted
        unreviewed | - | declined, then retracted
        awaiting | declined | declined
        awaiting | declined | declined, then reviewed (as the decision states)
        awaiting | declined | declined, then confirmed
        overridden | approved | no recorded decision, then overridden to approved"]];
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn the_timeline_the_queue_and_the_verdict_agree_on_generated_cases() {
    let choices = [
        json!({}),
        json!({"confidence": "0.6"}),
        json!({"confidence": "0.6", "override": true}),
        json!({"confidence": "0.6", "kind": "inference"}),
        json!({"review_required": true}),
        json!({"review_required": true, "human_decision": "approved"}),
        json!({"action": "confirm"}),
        json!({"action": "stop", "occurred": "2026-03-01T09:00:00Z"}),
        json!({"action": "override", "occurred": "2026-03-01T15:00:00Z"}),
        retraction(2),
        retraction(3),
    ];
    let mut random = Xoshiro256PlusPlus::seed_from_u64(68);
    let as_of = time("2026-04-01");

    for _ in 0..400 {
        let records: Vec<_> = (0..random.random_range(1..5))
            .map(|_| choices.choose(&mut random).unwrap().clone())
            .collect();
        let (entries, approvals) = ledger(&records);
        let case = Case::new(entries.iter().rev());

        let mut queue = case.due(&approvals);
        queue.retain(Requirement::is_review);
        let queued: Vec<_> = queue
            .iter()
            .map(|due| (due.record.entry.seq, due.is_overdue(as_of)))
            .collect();

        let mut findings = case.verdict(&approvals, &[], as_of).findings;
        findings.retain(|finding| finding.is_review_overdue() || finding.reason.contains("awaits"));
        let judged: Vec<_> = findings
            .iter()
            .map(|finding| (finding.entry, finding.answer == No))
            .collect();
        assert_eq!(queued, judged, "{records:?}");

        let mut timeline = Timeline::default();
        timeline.entries.extend(&entries);
        let is_denied =
            missing_chapters(&timeline.chapters()).contains(&"No human review is recorded.");
        if case.retracted().is_empty() {
            assert_eq!(is_denied, case.reviews().is_empty(), "{records:?}");
        }
    }
}

#[test]
fn bounds_compare_by_value_and_revision_2_keeps_its_answers() {
    for (field, allowed, recorded, expected) in [
        ("prediction", json!(1), "1.0", [Yes, Yes]),
        ("prediction", json!(true), "True", [No, Yes]),
        ("prediction", json!(7), "007", [Yes, No]),
        (
            "prediction",
            json!("9007199254740992"),
            "9007199254740993",
            [Yes, No],
        ),
        ("feature_store_version", json!("3.10"), "3.1", [Yes, No]),
        ("provider", json!("Acme AI"), "Acme%20AI", [No, Yes]),
        ("provider", json!("Acme%20AI"), "Acme%20AI", [Yes, Yes]),
    ] {
        let mut records = governed();
        records[1]["mandate"]["bounds"] = json!([{"field": field, "one_of": [allowed]}]);
        records[2][field] = recorded.into();
        assert_eq!(answers(&records), expected, "{recorded}");
    }

    let mut records = governed();
    records[3]["action"] = "skipped".into();
    assert_eq!(answers(&records), [Yes, NotEvidenced]);
}

fn answers(records: &Value) -> [Answer; 2] {
    [Revision::V2, Revision::V3].map(|revision| {
        judged_under(revision, &entries(records), time("2026-04-01")).answer(WithinBounds)
    })
}

#[test]
fn only_layout_3_shows_a_stated_review_and_names_as_typed() {
    let (entries, _) =
        ledger(&[json!({"model": "a%20b", "override": true, "reviewer": "Kim%20Lee"})]);
    let headlines = |layout| -> Vec<_> {
        let timeline = Timeline {
            entries: entries.iter().collect(),
            layout,
            ..Timeline::default()
        };
        let steps = timeline
            .chapters()
            .into_iter()
            .flat_map(|chapter| chapter.steps);
        steps.map(|step| step.headline).collect()
    };

    assert_eq!(headlines(Layout::V2), ["declined, by model a%20b 1"]);
    assert_eq!(
        headlines(Layout::V3),
        [
            "declined, by model a b 1",
            "Kim Lee overrode the decision (as the decision states)"
        ]
    );
}
