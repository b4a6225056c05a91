//! Vocabularies, repeats and tools around a review.

use super::both_errors::{decision, outcome, review, under, verdict};
use super::*;
use crate::case::Case;
use crate::import::intake::Intake;

pub(super) fn statement(by: &str, meanings: &[(&str, Option<&str>)]) -> Value {
    let mut vocabulary = Vocabulary::default();
    for (action, result) in meanings {
        vocabulary.add(action, *result);
    }
    with(
        &vocabulary.to_fields().into_json().into(),
        json!({"kind": "model", "by": by}),
    )
}

#[test]
fn a_vocabulary_ends_a_doubt_but_clears_no_violation_and_cannot_be_restated() {
    let decided = &decision("refuse");
    let overridden = &review("anna", "override", Some("award"));
    let stopped = &review("anna", "stop", None);
    let letter = &outcome("letter_sent");
    let awards = &statement("risk", &[("letter_sent", Some("award"))]);
    let refuses = &statement("risk", &[("letter_sent", Some("refuse"))]);

    for (steps, expected) in [
        (vec![overridden, letter], NotEvidenced),
        (vec![overridden, letter, awards], Yes),
        (vec![overridden, letter, refuses], No),
        (vec![overridden, letter, refuses, awards], No),
        (vec![refuses, awards, overridden, letter], Yes),
        (
            vec![overridden, letter, &with(awards, json!({"by": "service"}))],
            NotEvidenced,
        ),
        (
            vec![overridden, letter, &with(awards, json!({"by": "intern"}))],
            NotEvidenced,
        ),
        (vec![stopped, letter, awards], No),
    ] {
        let case = [vec![decided], steps].concat();
        assert_eq!(verdict(&json!({}), &case).governed(), expected, "{case:?}");
    }

    let text = verdict(&json!({}), &[decided, overridden, letter, awards]).to_string();
    assert!(
        text.contains("`risk` stated that `letter_sent` carries out \"award\", 2026-03-01"),
        "{text}"
    );

    let own_map = json!({"outcomes": {"refuse": ["letter_sent"]}});
    assert_eq!(
        verdict(&own_map, &[awards, decided, overridden, letter]).governed(),
        No
    );
}

#[test]
fn a_third_result_that_displaces_a_reviewers_needs_a_further_review() {
    let meanings = [
        ("certified", Some("clear")),
        ("resampled", Some("retest")),
        ("notified", Some("notifiable")),
    ];
    let start = [
        &statement("risk", &meanings),
        &decision("clear"),
        &review("anna", "override", Some("retest")),
    ];
    let graded = &decision("notifiable");
    let resampled = &outcome("resampled");
    let notified = &outcome("notified");
    let confirmed = &review("anna", "confirm", None);

    for (steps, expected) in [
        (vec![graded], NotEvidenced),
        (vec![graded, notified], No),
        (vec![resampled, notified], NotEvidenced),
        (vec![resampled, graded, notified], NotEvidenced),
        (vec![resampled, graded, notified, confirmed], Yes),
        (vec![resampled, graded, confirmed, notified], Yes),
    ] {
        let case = [Vec::from(start), steps].concat();
        let judgement = verdict(&json!({}), &case);
        assert_eq!(judgement.governed(), expected, "{case:?}: {judgement}");
    }

    let entries = under(&json!({}), &[graded, confirmed, &decision("clear")]);
    assert_eq!(
        Case::new(&entries[1..]).ending().unwrap(),
        "clear, after a reviewer had confirmed notifiable"
    );
}

#[test]
fn filing_a_decision_again_loses_no_review() {
    let mandate =
        json!({"bounds": [{"field": "prediction", "one_of": ["red"], "review_within_hours": 1}]});
    let first = &with(&decision("green"), json!({"review_required": true}));
    let completed = &with(first, json!({"reviewed": true, "reviewer": "anna"}));
    let confirmed = &review("anna", "confirm", None);
    let overridden = &review("anna", "override", Some("red"));
    let stopped = &review("anna", "stop", None);

    for (steps, expected, ending) in [
        (vec![confirmed, first], Yes, "green, then confirmed"),
        (vec![confirmed, completed], Yes, "green, then confirmed"),
        (vec![stopped, first], Yes, "green, then stopped"),
        (
            vec![overridden, completed],
            Yes,
            "green, then overridden to red",
        ),
        (
            vec![overridden, first],
            No,
            "green, after an earlier override",
        ),
        (
            vec![completed],
            No,
            "green, then reviewed (as the decision states)",
        ),
    ] {
        let case = [vec![first], steps].concat();
        assert_eq!(verdict(&mandate, &case).governed(), expected, "{case:?}");
        assert_eq!(
            Case::new(&under(&mandate, &case)[1..]).ending().unwrap(),
            ending
        );
    }

    let anew = verdict(
        &json!({}),
        &[&decision("green"), overridden, &decision("green")],
    );
    assert_eq!(anew.governed(), NotEvidenced);
}

#[test]
fn a_mandate_names_fields_as_a_record_does_and_warns_of_erasable_ones() {
    let mandate = json!({"requires": {"fields": ["explanationRef", "modelVersion"]}});
    let explained = with(
        &decision("red"),
        json!({"explanation": "https://example.com/1"}),
    );
    assert_eq!(verdict(&mandate, &[&explained]).governed(), Yes);
    assert_eq!(Mandate::parse(&mandate).unwrap().warnings(), [""; 0]);

    let bounds =
        ["features.age", "amount", "tokens.output"].map(|field| json!({"field": field, "min": 18}));
    let warnings = Mandate::parse(&json!({"bounds": bounds}))
        .unwrap()
        .warnings();
    assert!(
        warnings.len() == 1 && warnings[0].starts_with("`features.age`"),
        "{warnings:?}"
    );
}

#[test]
fn an_evaluation_that_failed_with_a_nan_is_recorded_as_failed() {
    let text = r#"{"event": "evaluation_completed", "evaluations": [{"metric": "auc", "value": NaN, "passed": false}]}"#;
    let members = crate::value::json::parse_fields(text).unwrap();
    let schema = crate::schema_of("model");
    let permanent = Intake::from_fields("model", &schema, members)
        .unwrap()
        .permanent();

    let stored = Value::from(crate::value::json::from_canonical(&permanent));
    let evaluation = with(&stored, json!({"kind": "model", "by": "risk"}));
    assert!(
        stored.get("evaluations").is_none(),
        "the schema requires a number"
    );
    assert_eq!(
        verdict(&json!({}), &[&evaluation, &decision("red")]).answer(Approved),
        No
    );
}

#[test]
fn an_agent_does_not_escape_its_list_of_tools_through_the_model_that_it_runs_on() {
    let hosted = json!({"model": "hosted", "model_version": "4"});
    let call = json!({"kind": "inference", "by": "service", "span_id": "s1"});
    let call = with(&hosted, call);
    let decided = decision("refund");

    for (own_terms, name, expected) in [
        (json!({}), "search", Yes),
        (json!({}), "pay", NotEvidenced),
        (json!({"tools": ["pay"]}), "pay", Yes),
        (json!({"tools": ["search"]}), "pay", No),
    ] {
        let approval = json!({"kind": "model", "by": "risk", "event": "deployment_approved", "mandate": own_terms});
        let approval = with(&hosted, approval);
        let tool = json!({"kind": "tool", "by": "service", "tool": name, "parent_span_id": "s1"});
        let case = [&approval, &call, &tool, &decided];
        let mut entries = under(&json!({"tools": ["search"]}), &case);
        entries[1].subject = Subject::parse("model:hosted/4").unwrap();

        let judgement = judged_under(Revision::default(), &entries, time("2026-12-01"));
        assert_eq!(judgement.governed(), expected, "{name}: {judgement}");
    }
}
