//! Tests that a call is judged by the model that answered.

use candor_ledger::entry::{Model, Subject};
use serde_json::{Value, json};

use super::{entries, judged_under, time, with};
use crate::judge::mandate::Answer::{No, NotEvidenced, Yes};
use crate::judge::mandate::Judgement;
use crate::judge::mandate::Question::{Approved, WithinBounds};
use crate::record::view::Revision;

/// Judges records after events, each of which is given as `EVENT NAME VERSION`.
fn judge(events: &[&str], records: &[Value]) -> Judgement {
    let events: Vec<Vec<_>> = events
        .iter()
        .map(|event| event.split(' ').collect())
        .collect();
    let lifecycle = events.iter().map(|event| {
        json!({"kind": "model", "by": "risk", "at": "2026-01-01", "event": event[0],
            "mandate": {"tools": ["search"]}})
    });
    let call = json!({"kind": "inference", "by": "service", "at": "2026-02-01"});
    let records = records.iter().map(|fields| with(&call, fields.clone()));

    let mut entries = entries(&lifecycle.chain(records).collect());
    for (entry, event) in entries.iter_mut().zip(&events) {
        entry.subject = Subject::Model(Model {
            name: event[1].to_owned(),
            version: event[2].to_owned(),
        });
    }
    judged_under(Revision::default(), &entries, time("2026-03-01"))
}

#[test]
fn only_the_approved_snapshot_is_a_yes_whatever_the_caller_states() {
    // The approval; then the requested name, the stated version and the name in the response.
    for (approved, call, expected) in [
        ("gpt 2025-04-14", "gpt - gpt-2025-04-14", Yes),
        ("gpt gpt-2025-04-14", "gpt - gpt-2025-04-14", Yes),
        ("gpt 2025-04-14", "gpt-2025-04-14 - -", Yes),
        ("gpt 2025-04-14", "azure-prod - gpt-2025-04-14", Yes),
        ("gpt 2025-04-14", "gpt stale gpt-2025-04-14", Yes),
        ("ai/gpt 0613", "ai/gpt 0613 gpt-0613", Yes),
        ("opus 20250929", "opus-latest - opus-20250929", Yes),
        ("opus 2025-09-29", "opus 2025-09-29 opus-20250929", Yes),
        ("us.a.opus-v1:0 1", "us.a.opus-v1:0 1 opus", Yes),
        ("llama 3", "llama 3 llama", Yes),
        ("llama llama", "llama - llama", Yes),
        ("llama llama", "llama 4 llama", No),
        ("llama 3", "llama - llama", NotEvidenced),
        ("gpt 2025-04-14", "gpt - -", NotEvidenced),
        ("gpt 2025-04-14", "gpt - gpt-2025-09-01", No),
        ("gpt gpt", "gpt - gpt-2025-09-01", No),
        ("gpt 2025-04-14", "gpt 2025-04-14 gpt-2025-09-01", No),
        ("gpt 2025-04-14", "gpt 2025-04-14 gpt-mini-2025-04-14", No),
        ("gpt 2025-04-14", "gpt 2025-04-14 other-2025-04-14", No),
        ("gpt 2025-04-14", "gpt-2025-04-14 - budget", No),
        ("gpt-mini 1", "gpt-mini 1 gpt", No),
    ] {
        let names: Vec<_> = call
            .split(' ')
            .map(|name| (name != "-").then_some(name))
            .collect();
        let record =
            json!({"model": names[0], "model_version": names[1], "observed_model": names[2]});
        let judgement = judge(&[&format!("deployment_approved {approved}")], &[record]);
        assert_eq!(judgement.answer(Approved), expected, "{approved}: {call}");
    }
}

#[test]
fn neither_another_spelling_nor_a_decision_hides_an_unapproved_model() {
    let call = json!({"model": "prod", "observed_model": "gpt-0613"});
    let events = ["deployment_approved prod gpt-0613", "retired gpt 0613"];
    assert_eq!(judge(&events, &[call]).answer(Approved), No);

    let decision = json!({"kind": "decision", "model": "gpt", "model_version": "0613"});
    let call = json!({"model": "gpt", "model_version": "0613", "observed_model": "budget"});
    let judgement = judge(&["deployment_approved gpt 0613"], &[decision, call]);
    assert_eq!(judgement.answer(Approved), No);
}

#[test]
fn a_tool_that_no_approved_version_may_call_is_a_violation_of_an_unknown_version() {
    for (tool, expected) in [("pay", No), ("search", NotEvidenced)] {
        let records = [
            json!({"model": "llama", "observed_model": "llama"}),
            json!({"kind": "tool", "tool": tool}),
        ];
        let judgement = judge(&["deployment_approved llama 3"], &records);
        assert_eq!(judgement.answer(WithinBounds), expected, "{tool}");
    }
}

#[test]
fn the_call_of_one_tool_does_not_account_for_another_with_a_similar_name() {
    for (requested, expected) in [
        ("mcp__docs__search", Yes),
        ("mcp__web__search", NotEvidenced),
        ("web_search", NotEvidenced),
        ("web.search", NotEvidenced),
        ("Search", NotEvidenced),
    ] {
        let records = [
            json!({"model": "llama", "model_version": "3", "requested_tools": [requested]}),
            json!({"kind": "tool", "tool": "search", "mcp_server": "docs"}),
        ];
        let judgement = judge(&["deployment_approved llama 3"], &records);
        assert_eq!(judgement.answer(WithinBounds), expected, "{requested}");
    }
}

#[test]
fn a_result_that_only_reads_like_a_refusal_does_not_clear_a_forbidden_tool() {
    let records = [
        json!({"model": "llama", "model_version": "3", "requested_tools": ["pay"]}),
        json!({"kind": "tool", "tool": "pay", "capture": "gateway", "status": "refused"}),
    ];
    let judgement = judge(&["deployment_approved llama 3"], &records);
    assert_eq!(judgement.answer(WithinBounds), NotEvidenced);
}
