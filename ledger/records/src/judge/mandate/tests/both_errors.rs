//! Neither a false alarm nor a false "yes", under an approval with few terms or none.

use super::*;
use crate::case::Case;

/// Returns the entries of an approval and of a case, one a minute.
pub(super) fn under(mandate: &Value, records: &[&Value]) -> Vec<Entry> {
    let approval =
        json!({"kind": "model", "by": "risk", "event": "deployment_approved", "mandate": mandate});
    let all = [&approval].into_iter().chain(records.iter().copied());
    let dated = all
        .zip(10..)
        .map(|(record, minute)| with(record, json!({"at": format!("2026-03-01T10:{minute}:00Z")})));
    entries(&dated.collect())
}

pub(super) fn verdict(mandate: &Value, records: &[&Value]) -> Judgement {
    judged_under(
        Revision::default(),
        &under(mandate, records),
        time("2026-12-01"),
    )
}

pub(super) fn decision(prediction: &str) -> Value {
    json!({"kind": "decision", "by": "service", "model": "m", "model_version": "1", "prediction": prediction})
}

pub(super) fn review(by: &str, action: &str, prediction: Option<&str>) -> Value {
    json!({"kind": "review", "by": by, "action": action, "prediction": prediction})
}

#[test]
fn a_term_that_nobody_stated_is_not_required_and_stays_not_evidenced_in_json() {
    let case = [&decision("approved"), &review("anna", "confirm", None)];
    for mandate in [
        Value::Null,
        json!({}),
        json!({"authorities": [{"name": "desk", "decide": ["service"], "review": []}]}),
        json!({"authorities": [{"name": "desk", "review": ["anna"]}]}),
    ] {
        let judgement = verdict(&mandate, &case);
        assert_eq!(judgement.governed(), Yes, "{judgement}");
        assert_eq!(judgement.rating_of(WithinBounds), Rating::NotRequired);
        assert_eq!(judgement.answer(WithinBounds), NotEvidenced);
    }

    for unknown in [
        json!("see the memo"),
        json!({"bound": []}),
        json!({"bounds": [{"field": "confidence", "min": "0.7"}]}),
    ] {
        assert_eq!(
            verdict(&unknown, &case).rating(),
            Rating::NotEvidenced,
            "{unknown}"
        );
    }

    let undated = with(case[0], json!({"source_id": "row"}));
    assert_eq!(verdict(&json!({}), &[&undated]).rating(), Rating::AsStated);
}

#[test]
fn a_failed_attempt_is_judged_only_if_it_has_a_trace_of_an_answer() {
    let answered =
        json!({"kind": "inference", "by": "service", "model": "m", "model_version": "1"});
    let attempt = with(
        &answered,
        json!({"model_version": "2", "status": "error", "http_status": 429}),
    );
    let mandate = json!({"tools": []});
    assert_eq!(verdict(&mandate, &[&attempt, &answered]).governed(), Yes);
    assert_eq!(verdict(&mandate, &[&attempt]), Judgement::default());

    for trace in [
        json!({"http_status": 200}),
        json!({"tokens": {"output": 3}}),
        json!({"observed_model": "other"}),
        json!({"kind": "decision"}),
    ] {
        let hidden = with(&attempt, trace);
        assert_eq!(
            verdict(&mandate, &[&hidden, &answered]).governed(),
            No,
            "{hidden}"
        );
    }
}

#[test]
fn an_outcome_must_agree_with_the_result_that_stands_after_review() {
    let approved = &decision("approved");
    let overridden = &review("anna", "override", Some("declined"));
    let confirmed = &review("ben", "confirm", None);
    let own = &review("service", "override", Some("approved"));
    let reversed = &review("anna", "reverse", None);
    let stale = &with(confirmed, json!({"candor_seen": 1}));

    for (steps, action, expected) in [
        (vec![overridden], "declined", Yes),
        (vec![overridden], "letter_sent", NotEvidenced),
        (vec![overridden], "not_approved", NotEvidenced),
        (vec![reversed], "cancelled", Yes),
        (vec![reversed], "letter_sent", NotEvidenced),
        (vec![overridden], "Approved", No),
        (vec![overridden], "paid_out", NotEvidenced),
        (vec![overridden, confirmed], "approved", No),
        (vec![overridden, own], "approved", No),
        (vec![overridden, approved], "approved", No),
        (vec![overridden, approved], "letter_sent", NotEvidenced),
        (vec![overridden, approved, confirmed], "approved", Yes),
        (vec![reversed], "approved", No),
        (vec![confirmed], "paid_out", Yes),
        (vec![confirmed], "declined", NotEvidenced),
        (
            vec![confirmed, &decision("declined")],
            "declined",
            NotEvidenced,
        ),
        (vec![overridden, stale], "declined", NotEvidenced),
        (vec![overridden, stale, confirmed], "declined", Yes),
    ] {
        let outcome = json!({"kind": "outcome", "by": "service", "action": action});
        let case = [vec![approved], steps, vec![&outcome]].concat();
        assert_eq!(verdict(&json!({}), &case).governed(), expected, "{case:?}");
    }
}

#[test]
fn other_weights_than_the_route_expects_give_no_yes_without_an_approved_artifact() {
    let weighed = with(
        &decision("approved"),
        json!({"model_checksum": "sha256:cd"}),
    );
    let swapped = with(&weighed, json!({"expected_checksum": "sha256:ab"}));

    assert_eq!(verdict(&json!({}), &[&weighed]).governed(), Yes);
    assert_eq!(verdict(&json!({}), &[&swapped]).governed(), NotEvidenced);
}

pub(super) fn outcome(action: &str) -> Value {
    json!({"kind": "outcome", "by": "service", "action": action})
}

#[test]
fn a_mandates_map_says_which_result_an_outcome_carries_out() {
    let mandate = json!({"outcomes": {"shortlist": ["invited"], "reject": ["regret"]}});
    let rejected = &decision("reject");
    let overridden = &review("anna", "override", Some("shortlist"));
    let stopped = &review("anna", "stop", None);
    let invited = &outcome("invited");
    let regret = &outcome("regret");
    let unmapped = &outcome("rejection_paid");

    for (steps, expected) in [
        (vec![regret], Yes),
        (vec![regret, invited], Yes),
        (vec![invited], NotEvidenced),
        (vec![invited, overridden], Yes),
        (vec![overridden, regret], No),
        (vec![overridden, regret, invited], No),
        (vec![overridden, invited, regret], NotEvidenced),
        (vec![overridden, unmapped], NotEvidenced),
        (vec![regret, overridden], NotEvidenced),
        (vec![regret, overridden, invited], Yes),
        (vec![stopped, regret], No),
        (vec![stopped, unmapped], NotEvidenced),
        (vec![stopped, &decision("shortlist"), invited], NotEvidenced),
    ] {
        let case = [vec![rejected], steps].concat();
        assert_eq!(verdict(&mandate, &case).governed(), expected, "{case:?}");
    }
}

#[test]
fn a_trial_never_takes_over_a_case_and_is_judged_apart_if_it_stands_alone() {
    let mandate = json!({"outcomes": {"shortlist": ["invited"]}});
    let live = &decision("reject");
    let labels = json!({"model_version": "2", "environment": "shadow"});
    let shadow = &with(&decision("shortlist"), labels);
    let invited = &outcome("invited");
    let rejected = &outcome("reject");
    let overridden = &review("anna", "override", Some("shortlist"));

    for (case, expected) in [
        (vec![live, shadow], Yes),
        (vec![live, shadow, rejected, invited], Yes),
        (vec![live, shadow, overridden, invited], Yes),
        (vec![live, shadow, invited], NotEvidenced),
        (vec![shadow, &outcome("shortlist")], NotEvidenced),
    ] {
        assert_eq!(verdict(&mandate, &case).governed(), expected, "{case:?}");
    }
    assert_eq!(verdict(&mandate, &[shadow]).findings, []);

    let entries = under(&mandate, &[live, shadow, invited]);
    assert_eq!(Case::new(&entries[1..]).ending().unwrap(), "reject");
    let judgement = verdict(&mandate, &[live, shadow, invited]);
    assert!(judgement.findings.iter().any(Finding::is_about_trial) && !judgement.is_trial());

    let bounded = json!({"bounds": [{"field": "prediction", "one_of": ["shortlist"]}]});
    let staged = &with(live, json!({"environment": "staging"}));
    let judgement = verdict(&bounded, &[staged]);
    assert!(
        judgement.governed() == No && judgement.is_trial(),
        "{judgement}"
    );
    let entries = under(&bounded, &[staged]);
    assert_eq!(
        Case::new(&entries[1..]).ending().unwrap(),
        "reject (a trial in staging)"
    );
}

#[test]
fn only_the_gateway_can_vouch_for_the_caller_who_decided() {
    for (decider, writer, caller, expected) in [
        ("shop", "gateway", "shop", Yes),
        ("gateway", "gateway", "shop", Yes),
        ("shop", "gateway", "other", No),
        ("shop", "other", "shop", No),
    ] {
        let mandate = json!({"authorities": [{"name": "desk", "decide": [decider]}]});
        let record = with(
            &decision("yes"),
            json!({"by": writer, "gateway_caller": caller}),
        );
        let answer = verdict(&mandate, &[&record]).answer(Authorised);
        assert_eq!(answer, expected, "{decider} {record}");
    }
}

#[test]
fn each_model_with_a_share_in_a_call_needs_an_approval() {
    let call = json!({"kind": "inference", "by": "service", "model": "m", "observed_model": "1"});
    let advised = with(&call, json!({"candor_models": [{"model": "advisor"}]}));
    assert_eq!(verdict(&json!({}), &[&call]).governed(), Yes);
    assert_eq!(verdict(&json!({}), &[&advised]).answer(Approved), No);
}

#[test]
fn editing_the_list_of_approvers_changes_only_later_approvals() {
    let mut approvals = Approvals::default();
    approvals.set_former_approvers(BTreeMap::from([(Seq(10), vec!["risk".to_owned()])]));
    let accepts = |actor, at| approvals.accepts(actor, Seq(at), &["root".to_owned()]);

    assert!(accepts("risk", 5) && !accepts("root", 5));
    assert!(accepts("root", 15) && !accepts("risk", 15));
}

#[test]
fn an_outcome_may_state_only_the_day_of_its_decision() {
    let mandate = json!({"requires": {"records": [{"kind": "outcome", "within_hours": 24}]}});
    let decided = decision("approved");
    for (occurred, answer) in [
        ("2026-03-01T00:00:00Z", Yes),
        ("2026-03-01T09:00:00Z", No),
        ("2026-02-28T00:00:00Z", No),
    ] {
        let outcome = json!({"kind": "outcome", "by": "service", "occurred": occurred});
        assert_eq!(
            verdict(&mandate, &[&decided, &outcome]).governed(),
            answer,
            "{occurred}"
        );
        assert_eq!(
            verdict(&mandate, &[&outcome, &decided]).governed(),
            No,
            "{occurred}"
        );
    }
}
