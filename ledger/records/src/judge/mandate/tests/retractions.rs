//! A retraction takes imported records out of a judgement, and cannot make a case green.

use serde_json::{Value, json};

use super::{entries, governed, judged, time, with};
use crate::judge::mandate::{Approvals, Rating, retracted_violations};
use crate::judge::timeline::Timeline;
use crate::record::retraction::{self, KIND};

const LATER: &str = "2026-04-01T00:00:00Z";

fn retraction_of(seqs: &[u64]) -> Value {
    json!({"kind": KIND, "by": "service", "at": "2026-03-02T00:00:00Z", "retracted_entries": seqs})
}

/// Returns the governed case, and as entry 5 a decision by a model without an approval.
fn with_violation(fields: Value) -> Vec<Value> {
    let mut records = governed().as_array().unwrap().clone();
    let unapproved = with(&records[2], json!({"model_version": "2"}));
    records.push(with(&unapproved, fields));
    records
}

#[test]
fn a_case_that_goes_on_after_its_violation_was_retracted_is_not_green() {
    let mut records = with_violation(json!({"source_id": "row"}));
    assert_eq!(judged(&json!(records), LATER).rating(), Rating::No);
    records.push(retraction_of(&[5]));
    assert_eq!(judged(&json!(records), LATER).rating(), Rating::AsStated);

    let all = entries(&json!(records));
    let mut timeline = Timeline::default();
    timeline.entries.extend(&all[2..]);
    let steps = timeline
        .chapters()
        .into_iter()
        .flat_map(|chapter| chapter.steps);
    let marked = steps.filter(|step| step.headline.starts_with("retracted: "));
    assert_eq!(marked.map(|step| step.seq.0).collect::<Vec<_>>(), [5]);
}

#[test]
fn a_retracted_case_has_no_findings_but_its_violations_can_be_counted() {
    let decision = with(&governed()[2], json!({"source_id": "row"}));
    let records = json!([decision, retraction_of(&[0])]);
    assert_eq!(judged(&records, LATER).findings, []);
    let all = entries(&records);
    let case = Vec::from_iter(&all);
    let approvals = Approvals::default();
    let violations = retracted_violations(&case, &approvals, &[], time(LATER));
    assert_eq!(violations.len(), 1, "{violations:?}");
}

#[test]
fn only_an_earlier_imported_record_of_the_same_case_can_be_retracted() {
    let imported = json!({"source_id": "row"});
    let shipped = json!({"capture": "shipped"});
    for (record, retraction) in [
        (json!({}), json!({})),
        (with(&imported, shipped.clone()), json!({})),
        (imported.clone(), shipped),
    ] {
        let mut records = with_violation(record);
        records.push(with(&retraction_of(&[5]), retraction));
        assert_eq!(judged(&json!(records), LATER).rating(), Rating::No);
    }

    let of_kind = |kind| json!({"kind": kind, "by": "service", "at": LATER, "source_id": "row"});
    let records = [
        of_kind("hold"),
        of_kind("model"),
        retraction_of(&[0, 1, 3]),
        of_kind("decision"),
    ];
    let all = entries(&json!(records));
    assert!(retraction::retracted(&Vec::from_iter(&all)).is_empty());
}
