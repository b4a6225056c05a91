#![allow(clippy::unwrap_used, reason = "test")]

use serde_json::json;

use super::terms::Proposal;

#[test]
fn a_revision_keeps_every_term_whether_or_not_the_form_has_an_input_for_it() {
    let usual = json!({
        "category": "loan", "until": "2099-12-31",
        "requires": {
            "fields": ["policy"], "records": [{"kind": "outcome", "within_hours": 720}],
            "documents": ["impact_assessment"], "approvers": 2,
        },
        "bounds": [
            {"field": "prediction", "one_of": ["approved", "declined"]},
            {"field": "confidence", "min": 0.7, "review_within_hours": 48},
        ],
        "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna", "bo"]}],
    });
    let unusual = json!({
        "category": " loan", "tools": [],
        "requires": {"fields": ["a,b"], "records": [{"kind": "outcome"}], "documents": ["own"]},
        "bounds": [
            {"field": "prediction", "one_of": []},
            {"field": "prediction", "one_of": ["yes, but", 1]},
            {"field": "prediction", "one_of": ["no"], "review_within_hours": 1},
            {"field": "confidence", "min": "0.2", "max": "0.9"},
            {"field": "confidence", "min": 70},
        ],
        "authorities": [{"name": "desk", "decide": ["a, b"]}],
    });
    for (mandate, needs_json) in [(usual, false), (unusual, true)] {
        let proposal = Proposal {
            mandate: mandate.as_object().unwrap().clone(),
            artifact: Some(format!("sha-256:{}", "a".repeat(64))),
        };
        let form = proposal.to_form();
        assert_eq!(form.has("other"), needs_json);
        let revised = Proposal::from_form(&form).unwrap();
        assert_eq!(revised.mandate, proposal.mandate);
        assert_eq!(revised.artifact, proposal.artifact);
    }
}
