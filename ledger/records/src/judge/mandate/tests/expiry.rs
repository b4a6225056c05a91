//! The counts of expiring cases, and the settings as the ledger reads them.

use candor_ledger::internal::expiry::{
    Declaration, ExpiryRecord, Facts, Positions, RetentionPolicy, to_request,
};

use super::both_errors::{decision, review, under};
use super::*;
use crate::judge::expiry::{Verdicts, count, find_miscount, is_context};
use crate::judge::settings::{self, Retention};

/// Returns the entry of a record under another subject, at the time of `like`.
fn moved(like: &Entry, seq: u64, subject: Subject, kind: &str, fields: &Value) -> Entry {
    Entry {
        seq: Seq(seq),
        subject,
        body: Body::RecordAdd(Box::new(RecordAdd {
            kind: kind.to_owned(),
            schema: format!("{kind}/1"),
            record: crate::value::json::to_canonical(fields.as_object().unwrap()),
            content: BTreeMap::new(),
            request: [0; 32],
        })),
        ..like.clone()
    }
}

fn setting(like: &Entry, seq: u64, section: &str, value: &Value) -> Entry {
    let fields = json!({"section": section, "revision": 1, "value": value});
    moved(like, seq, settings::subject(), settings::KIND, &fields)
}

#[test]
fn an_expiring_case_is_counted_with_its_verdict_and_a_missing_review_as_missed() {
    let mut all = entries(&governed());
    all.push(setting(
        &all[0],
        5,
        "approvers",
        &json!({"actors": ["risk"]}),
    ));
    let (context, case): (Vec<_>, Vec<_>) = all.iter().partition(|entry| is_context(entry));
    let counted = |first_list: u64, case: &[&Entry]| {
        let counts = count(
            context.iter().copied(),
            Seq(first_list),
            case.iter().copied(),
        );
        let [only] = counts.as_slice() else {
            panic!("{counts:?}");
        };
        format!(
            "{} {} {} {}",
            only.model, only.month, only.verdict, only.subjects
        )
    };

    assert_eq!(counted(6, &case), "m 2026-03 yes 1");
    assert_eq!(counted(6, &[case[0], case[2]]), "m 2026-03 no 1");
    assert_eq!(counted(6, &[case[2]]), " 2026-03 unjudged 1");

    // The approval is entry 1, and so comes too late.
    assert_eq!(counted(1, &case), "m 2026-03 no 1");
}

#[test]
fn only_a_tenant_with_safeguards_counts_by_rules_that_a_released_checker_lacks() {
    let mut records = governed();
    records[1]["mandate"] = json!({});
    let mut all = entries(&records);
    all.push(setting(
        &all[0],
        5,
        "approvers",
        &json!({"actors": ["risk"]}),
    ));
    all.push(setting(
        &all[0],
        6,
        "safeguards",
        &json!({"minimum_periods": true}),
    ));

    let verdict = |first_list| count(&all, Seq(first_list), &all[2..5]).remove(0).verdict;
    assert_eq!([verdict(6), verdict(7)], ["not_evidenced", "yes"]);

    // A report on either model must reckon with a case that used two.
    let call = json!({"model": "other", "model_version": "1"});
    let call = moved(&all[2], 7, all[2].subject.clone(), "inference", &call);
    let model = |first_list| {
        count(&all, Seq(first_list), [&all[2], &call])
            .remove(0)
            .model
    };
    assert_eq!([model(6), model(7)], ["m", ""]);
}

#[test]
fn the_ledger_applies_the_retention_settings_that_a_console_saves() {
    let read = |value: Value| settings::parse::<Retention>(value.as_object().unwrap().clone());
    let rule = |model: &str| json!({"name": "loans", "days": 2, "model": model});
    let retention = read(json!({"expire": true, "grace_days": 3, "rule": [rule("my model")]}));
    let saved = serde_json::to_value(retention.unwrap()).unwrap();

    let like = &entries(&governed())[2];
    let confirmation = to_request(&ExpiryRecord::Confirmation(1));
    let fields = json!({"revision": 1});
    let confirmation = Entry {
        actor: "second".to_owned(),
        ..moved(like, 2, confirmation.subject, &confirmation.kind, &fields)
    };
    let policy = RetentionPolicy::of([&setting(like, 1, "retention", &saved), &confirmation]);
    let binding = policy.binding(like.time).unwrap();
    assert_eq!(binding.grace_days, 3);

    let rule_for = |model: &str| {
        let fields = json!({"model": names::name(model)});
        let entry = moved(like, 3, like.subject.clone(), "decision", &fields);
        binding.rule_for(&Facts::new(&entry).unwrap())
    };
    assert_eq!(rule_for("my model"), Some("loans"));
    assert_eq!(rule_for("another"), None);

    // The ledger does not normalise, so such a minimum would protect nothing from expiry.
    assert!(read(json!({"rule": [rule("Mode\u{300}le")]})).is_err());
}

#[test]
fn the_verdicts_before_a_declaration_are_todays_and_a_checker_compares_both() {
    let paid = json!({"kind": "tool", "by": "service", "tool": "pay"});
    let overridden = review("anna", "override", Some("deny"));
    let all = under(&json!({}), &[&decision("pay"), &overridden, &paid]);
    let (approval, case) = all.split_at(1);

    let mut lists = Positions::default();
    lists.push(Seq(10));
    let declaration = Declaration {
        lists,
        revision: 1,
        rule: None,
        entries: 3,
        digest: [0; 32],
        floor_ms: 0,
        counts: count(approval, Seq(10), case),
    };
    let honest = Verdicts::count(approval, Seq(10), case);
    assert_eq!(
        (declaration.totals().violations, honest.violations()),
        (0, 1)
    );

    let recorded = |verdicts: &Verdicts| {
        let fields = crate::value::json::from_canonical(&verdicts.to_object()).into();
        moved(&all[0], 11, Verdicts::subject(), Verdicts::KIND, &fields)
    };
    let is_refused = |verdicts: &Verdicts| {
        let context = [&approval[0], &recorded(verdicts)];
        find_miscount(&context, (&declaration, Seq(12)), case).is_some()
    };
    assert!(!is_refused(&honest));

    let mut false_counts = honest.clone();
    false_counts.counts[0].verdict = "yes".to_owned();
    assert!(is_refused(&false_counts));
    false_counts.judge += 1;
    assert!(!is_refused(&false_counts), "a later judge may differ");

    let mut elsewhere = honest.clone();
    elsewhere.counts[0].month = "2020-01".to_owned();
    let find = |verdicts| Verdicts::find([&recorded(verdicts)], &declaration, Seq(12));
    assert_eq!(
        [find(&honest), find(&elsewhere)],
        [Some(honest.clone()), None]
    );
}
