//! Tests of calls that several observers have recorded.

use serde_json::{Value, json};

use super::{entries, governed, judged, with};
use crate::case::Case;
use crate::judge::mandate::Answer::{No, Yes};
use crate::judge::mandate::Question::WithinBounds;
use crate::record::schema::RecordKind;

/// Returns the records that the proxy, MCP and a span give of one call.
fn observed(tool: &str) -> [Value; 3] {
    let call =
        json!({"kind": "tool", "by": "service", "occurred": "2026-03-01T13:00:00Z", "tool": tool});
    let id = "call_0123456789abcdef";
    [
        json!({"capture": "gateway", "span_id": "proxy", "call_id": id, "args_hash": "a"}),
        json!({"capture": "gateway", "mcp_transport": "http", "mcp_server": "crm", "args_hash": "a"}),
        json!({"capture": "telemetry", "span_id": "span", "call_id": id, "args_hash": "a"}),
    ]
    .map(|fields| with(&call, fields))
}

fn count(records: &Value) -> usize {
    Case::new(&entries(records))
        .actions(RecordKind::Tool)
        .count()
}

#[test]
fn a_call_counts_once_in_any_order_and_a_repeated_call_counts_again() {
    let mut records = observed("read");
    for _ in 0..3 {
        records.rotate_left(1);
        assert_eq!(count(&json!(records)), 1);
        assert_eq!(count(&records.iter().rev().cloned().collect()), 1);
    }

    let [proxy, mcp, span] = records;
    assert_eq!(count(&json!([mcp, mcp, proxy, span])), 2);
    assert_eq!(
        count(&json!([proxy, with(&mcp, json!({"tool": "pay"}))])),
        2
    );

    let link = |to| {
        with(
            &proxy,
            json!({"kind": "agent_step", "operation": "same_call", "parent_span_id": to}),
        )
    };
    assert_eq!(count(&json!([span, link("span")])), 0);
    assert_eq!(count(&json!([proxy, link("proxy")])), 1);
}

#[test]
fn a_violation_is_found_once_and_no_copy_hides_it() {
    let judge = |calls: &[Value]| {
        let mut case = governed();
        case[1]["mandate"]["tools"] = json!([{"server": "crm", "name": "read"}]);
        case.as_array_mut().unwrap().extend_from_slice(calls);
        judged(&case, "2026-12-02")
    };
    assert_eq!(judge(&observed("read")).answer(WithinBounds), Yes);
    let findings = judge(&observed("pay")).findings;
    assert_eq!(
        findings
            .iter()
            .filter(|finding| finding.answer == No)
            .count(),
        1
    );

    let [proxy, mcp, span] = observed("pay");
    let allowed = with(&mcp, json!({"tool": "read", "call_id": proxy["call_id"]}));
    let refused = with(&mcp, json!({"status": "refused"}));
    let link = with(
        &proxy,
        json!({"kind": "agent_step", "operation": "same_call", "parent_span_id": "span"}),
    );
    for cover in [allowed, refused, link] {
        for call in [&proxy, &span] {
            assert_eq!(
                judge(&[cover.clone(), call.clone()]).answer(WithinBounds),
                No,
                "{cover}"
            );
        }
    }
}
