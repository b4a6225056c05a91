//! Tests of the tools that a mandate lists.

use serde_json::{Value, json};

use super::{entries, governed, judged_under, time, with};
use crate::judge::mandate::Answer::{self, No, NotEvidenced, Yes};
use crate::judge::mandate::Mandate;
use crate::judge::mandate::Question::WithinBounds;
use crate::record::view::Revision;

/// Judges the governed case under a list of tools, with a call to its model and further records.
fn answer(tools: &Value, model_call: Value, added: &[Value]) -> Answer {
    let mut case = governed();
    case[1]["mandate"]["tools"] = tools.clone();
    let inference = with(&case[2], json!({"kind": "inference", "span_id": "s1"}));
    let tool = json!({"kind": "tool", "by": "service", "occurred": "2026-03-01T13:00:00Z"});
    let records = case.as_array_mut().unwrap();
    records.push(with(&inference, model_call));
    records.extend(added.iter().map(|fields| with(&tool, fields.clone())));
    let [old, new] = [Revision::V1, Revision::V2].map(|revision| {
        judged_under(revision, &entries(&case), time("2026-12-02")).answer(WithinBounds)
    });
    assert_eq!(old, new, "an older report layout must hide nothing");
    new
}

#[test]
fn a_call_outside_the_list_is_a_violation_and_a_gap_is_no_yes() {
    let tools = json!(["search", {"server": "crm", "name": "read"}, {"server": "docs"}]);
    for (call, expected) in [
        (json!({"tool": "search"}), Yes),
        (json!({"tool": "read", "mcp_server": "crm"}), Yes),
        (json!({"tool": "any", "mcp_server": "docs"}), Yes),
        (json!({"tool": "pay", "mcp_server": "crm"}), No),
        (json!({"tool": "read", "mcp_server": "hr"}), No),
        (json!({"tool": "read"}), NotEvidenced),
        (json!({}), NotEvidenced),
    ] {
        let found = answer(&tools, json!({}), std::slice::from_ref(&call));
        assert_eq!(found, expected, "{call}");
    }

    let pay = |status: &str| [json!({"tool": "pay", "status": status})];
    assert_eq!(answer(&json!([]), json!({}), &pay("incomplete")), No);
    assert_eq!(answer(&json!([]), json!({}), &pay("refused")), Yes);

    let requested = || json!({"requested_tools": ["search", "mcp__crm__read"]});
    let read = json!({"tool": "read", "mcp_server": "crm"});
    let late = with(&read, json!({"at": "2026-04-01"}));
    assert_eq!(answer(&tools, requested(), &[]), NotEvidenced);
    assert_eq!(answer(&tools, requested(), &[late]), NotEvidenced);
    assert_eq!(answer(&tools, requested(), &[read]), Yes);
    let unseen = json!({"kind": "other"});
    assert_eq!(answer(&tools, unseen, &[]), NotEvidenced);
}

#[test]
fn a_call_is_held_to_the_mandate_of_the_earlier_model_call_that_requested_it() {
    let base = governed();
    let mut approval = with(&base[1], json!({"occurred": "2026-03-01T12:30:00Z"}));
    approval["mandate"]["tools"] = json!(["pay"]);
    let later = json!({"kind": "inference", "span_id": "s2", "occurred": "2026-03-01T12:45:00Z"});
    let later = with(&with(&base[2], later), json!({"confidence": "0.95"}));
    let pay = |parent: Option<&str>| json!({"tool": "pay", "parent_span_id": parent});
    for (added, expected) in [
        ([later.clone(), pay(Some("s2"))], Yes),
        ([later.clone(), pay(Some("s1"))], No),
        ([later.clone(), pay(None)], No),
        ([pay(Some("s2")), later.clone()], No),
    ] {
        let added = [std::slice::from_ref(&approval), &added].concat();
        assert_eq!(answer(&json!(["search"]), json!({}), &added), expected);
    }
}

#[test]
fn a_list_that_cannot_be_read_completely_is_an_error() {
    for tools in [
        Value::Null,
        json!("search"),
        json!([{}]),
        json!([{"name": null, "server": "crm"}]),
        json!([{"name": "pay", "max_amount": "10"}]),
    ] {
        let mandate = json!({ "tools": tools });
        assert!(Mandate::parse(&mandate).is_err(), "{mandate}");
    }
}

#[test]
fn the_reports_of_revision_1_still_find_a_list_of_tools_invalid() {
    let error = Mandate::parse_under(Revision::V1, &json!({"tools": []})).unwrap_err();
    assert!(error.starts_with("unknown field `tools`"), "{error}");
}
