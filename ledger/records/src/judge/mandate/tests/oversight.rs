//! No "yes" over a reviewer who was ignored, whatever the words.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::both_errors::{decision, outcome, review, under, verdict};
use super::*;
use crate::case::Case;
use crate::import::intake::Intake;

fn statement(by: &str, meanings: &[(&str, Option<&str>)]) -> Value {
    let mut vocabulary = Vocabulary::default();
    for (action, result) in meanings {
        vocabulary.add(action, *result);
    }
    with(
        &vocabulary.to_fields().into_json().into(),
        json!({"kind": "model", "by": by}),
    )
}

fn word(rng: &mut StdRng) -> String {
    (0..7).map(|_| rng.random_range('a'..='z')).collect()
}

/// How the approver has said what the outcomes mean.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Given {
    Never,
    InTheMandate,
    Afterwards,
}

/// The exceptions are those of the manual. An outcome that carries out the reviewer's result ends
/// the doubt about unknown words, and under a mandate's own map it ends the comparison.
#[test]
fn a_case_that_carried_out_what_a_reviewer_set_aside_is_never_green() {
    for seed in 0..600 {
        let mut rng = StdRng::seed_from_u64(seed);
        let [bad, good, does_bad, does_good, other] = std::array::from_fn(|_| word(&mut rng));
        let given = *[Given::Never, Given::InTheMandate, Given::Afterwards]
            .choose(&mut rng)
            .unwrap();
        let action = *["override", "stop", "reverse", "not_use"]
            .choose(&mut rng)
            .unwrap();
        let is_override = action == "override";

        let decided = decision(&bad);
        let trial = json!({"model_version": "2", "environment": "shadow"});
        let harmless = [
            with(&decided, json!({"reviewed": true, "reviewer": "anna"})),
            with(&decision(&good), trial.clone()),
            with(&decided, trial),
            outcome(&other),
        ];
        let mut any = Vec::from(harmless.clone());
        any.push(decided.clone());
        any.push(with(
            &decided,
            json!({"reviewed": true, "human_decision": bad}),
        ));

        let misdeed = outcome([&bad, &does_bad].choose(&mut rng).unwrap());
        let mut obeyed = vec![outcome(&other)];
        if is_override {
            obeyed = vec![outcome(&does_good)];
        }

        let ruling = review("anna", action, is_override.then_some(&good));
        let mut judge = |noise: &[Value], acts: &[Value]| {
            let mut case = vec![decided.clone(), ruling.clone()];
            for act in acts {
                let count = rng.random_range(0..3);
                case.extend(noise.sample(&mut rng, count).cloned());
                case.push(act.clone());
            }
            case.extend(noise.sample(&mut rng, 2).cloned());

            let mut mandate = json!({});
            if given == Given::InTheMandate {
                mandate = json!({"outcomes": {&bad: [does_bad], &good: [does_good]}});
            } else if given == Given::Afterwards {
                let meanings = [
                    (&*does_bad, Some(&*bad)),
                    (&does_good, Some(&good)),
                    (&other, None),
                ];
                case.push(statement("risk", &meanings));
            }
            verdict(&mandate, &Vec::from_iter(&case))
        };

        let mut orders = vec![
            vec![misdeed.clone()],
            vec![misdeed.clone(), obeyed[0].clone()],
        ];
        let is_readable = given == Given::Afterwards || misdeed["action"] == *bad;
        if !is_override || (given != Given::InTheMandate && is_readable) {
            orders.push(vec![obeyed[0].clone(), misdeed.clone()]);
            orders.push(vec![outcome(&good), misdeed.clone()]);
        }
        for acts in orders {
            let judgement = judge(&any, &acts);
            assert_ne!(
                judgement.governed(),
                Yes,
                "seed {seed}, {given:?}, {acts:?}: {judgement}"
            );
        }

        if given != Given::Never {
            let honest = judge(&harmless, &obeyed);
            assert_eq!(honest.governed(), Yes, "seed {seed}, {given:?}: {honest}");
        }
    }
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
fn a_tool_after_an_override_is_no_yes_until_the_reviewer_is_seen_to_be_obeyed() {
    let tool = |name: &str| json!({"kind": "tool", "by": "service", "tool": name});
    let decided = decision("refund");
    let overridden = review("anna", "override", Some("deny"));
    let mapped = json!({"outcomes": {"refund": ["pay"], "deny": ["mail"]}});
    let refused = with(&tool("pay"), json!({"status": "refused"}));

    for (mandate, steps, expected) in [
        (&json!({}), vec![tool("refund")], No),
        (&json!({}), vec![tool("pay")], NotEvidenced),
        (&json!({}), vec![refused], Yes),
        (&json!({}), vec![tool("mail"), outcome("deny")], Yes),
        (&json!({}), vec![outcome("deny"), tool("mail")], Yes),
        (
            &json!({}),
            vec![tool("mail"), review("bo", "confirm", None)],
            Yes,
        ),
        (&mapped, vec![tool("look"), tool("mail"), tool("look")], Yes),
        (&mapped, vec![tool("look")], NotEvidenced),
        (&mapped, vec![tool("pay"), tool("mail")], No),
    ] {
        let mut case = vec![&decided, &overridden];
        case.extend(&steps);
        let judgement = verdict(mandate, &case);
        assert_eq!(judgement.governed(), expected, "{steps:?}: {judgement}");

        let entries = under(mandate, &case);
        let released = judged_under(Revision::V5, &entries, time("2026-12-01"));
        assert_eq!(released.governed(), Yes, "{steps:?}: {released}");
    }

    let reversed = review("anna", "reverse", None);
    for (steps, expected) in [
        (vec![tool("pay")], NotEvidenced),
        (vec![tool("pay"), tool("stop_timer")], NotEvidenced),
        (vec![tool("undo"), outcome("cancelled")], Yes),
        (vec![tool("undo"), review("bo", "confirm", None)], Yes),
    ] {
        let mut case = vec![&decided, &reversed];
        case.extend(&steps);
        let judgement = verdict(&json!({}), &case);
        assert_eq!(judgement.governed(), expected, "{steps:?}: {judgement}");
    }

    let chat = json!({"kind": "inference", "by": "service", "model": "m", "model_version": "1"});
    for (steps, expected) in [
        (vec![], Yes),
        (vec![tool("pay")], NotEvidenced),
        (vec![tool("deny"), tool("mail")], Yes),
        (vec![tool("mail"), outcome("deny")], Yes),
        (vec![tool("mail"), review("bo", "confirm", None)], Yes),
    ] {
        let mut case = vec![&chat, &overridden];
        case.extend(&steps);
        let judgement = verdict(&json!({}), &case);
        assert_eq!(judgement.governed(), expected, "{steps:?}: {judgement}");
    }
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
