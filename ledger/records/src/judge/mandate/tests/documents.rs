//! Tests of the documents that a mandate requires, and of a mandate in words.

use serde_json::{Value, json};

use super::{governed, imported, judged, with};
use crate::judge::mandate::Question::Approved;
use crate::judge::mandate::{Mandate, Rating};
use crate::record::view::Revision;

/// Returns the governed case under a mandate that requires a document, with one at a position.
fn case(position: usize, fields: Value) -> Value {
    let mut case = governed();
    case[1]["mandate"]["requires"]["documents"] = json!(["impact_assessment"]);
    let document = json!({
        "kind": "model", "by": "risk", "event": "document_added", "occurred": "2026-02-02T00:00:00Z",
        "document_kind": "impact_assessment", "document_digest": "sha-256:00",
    });
    let records = case.as_array_mut().unwrap();
    records.insert(position, with(&document, fields));
    case
}

#[test]
fn a_required_document_counts_only_if_the_ledger_had_it_before_the_use() {
    let rating = |case: &Value| judged(case, "2026-12-02").rating_of(Approved);
    assert_eq!(rating(&case(2, json!({}))), Rating::Yes);
    assert_eq!(rating(&imported(case(5, json!({})))), Rating::AsStated);
    for (position, fields) in [
        (2, json!({"document_kind": "technical_documentation"})),
        (2, json!({"document_digest": null})),
        (5, json!({"at": "2026-03-02"})),
        // It precedes the decision in the ledger, but came after the decision was made.
        (2, json!({"at": "2026-03-01T10:00:01Z"})),
    ] {
        let found = rating(&case(position, fields.clone()));
        assert_eq!(found, Rating::No, "{fields}");
    }

    let terms = json!({"requires": {"documents": ["a"]}});
    let released = Mandate::parse_under(Revision::V1, &terms).unwrap_err();
    assert!(released.ends_with("one of `fields`, `contents`, `records`"));
    assert!(Mandate::parse(&json!({"requires": {"documents": "a"}})).is_err());
}

#[test]
fn a_mandate_in_words_has_every_term() {
    let mut terms = case(2, json!({}))[1]["mandate"].clone();
    terms["tools"] = json!(["search", {"server": "docs"}]);
    let words = Mandate::parse(&terms).unwrap().in_words();
    let sentences: Vec<_> = words.into_iter().flat_map(|term| term.sentences).collect();
    let expected = r#"Decisions of the category "loan".
2026-06-30T23:59:59Z.
Under the authority "desk", service may decide, and anna may review.
The prediction is "approved" or "declined".
The confidence is at least 0.9, or a person reviews the decision within 2 hours.
The verdict of the guardrail "bias" is "passed".
Only these may be called: "search" and any tool of the server "docs". This covers the calls that are observed, not code that an application runs by itself.
Each decision states its policy.
Each case has its outcome recorded within 24 hours.
Impact assessment.
The confidence is usually at least 0.5."#;
    assert_eq!(sentences.join("\n"), expected);
}
