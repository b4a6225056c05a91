#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use candor_journal::Unresolved;
use candor_ledger::digest::sha3_256;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use super::index::State;
use super::marks;
use super::placer::Placer;
use super::sighting::{Keys, SECOND, Sighting};
use crate::journal::{JournaledRecord, PendingRecord};

const ID: &str = "chatcmpl-0123456789";

struct Unkeyed;

impl Keys for Unkeyed {
    fn person(&self, name: &str) -> String {
        name.to_owned()
    }

    fn mark(&self, digest: &str) -> String {
        hex::encode(&sha3_256(digest.as_bytes())[..8])
    }
}

fn with(mut record: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else {
        unreachable!()
    };
    record.as_object_mut().unwrap().extend(fields);
    record
}

/// A call in the case of a person. It requests the tool `profile` without arguments.
fn proxied(person: &str, answer: &str) -> Value {
    json!({
        "case": person, "kind": "inference", "capture": "gateway", "person": person, "trace_id": person,
        "span_id": format!("{person}-call"), "occurred": "2026-01-01T00:00:00Z", "model": "m", "tokens": {"input": 8},
        "requested_tools": ["profile"], "candor_action": marks::for_answer(answer, [("call_0", "")].into_iter()),
    })
}

fn returned(person: &str, result: &str) -> Value {
    json!({
        "case": person, "kind": "tool", "capture": "gateway", "person": person, "trace_id": person,
        "span_id": format!("{person}-tool"), "parent_span_id": format!("{person}-call"), "tool": "profile",
        "call_id": "call_0", "occurred": "2026-01-01T00:00:02Z", "candor_action": marks::for_tool(Some("null"), Some(result)),
    })
}

fn mcp(id: &str, result: &str) -> Value {
    let result = json!({"content": [{"type": "text", "text": result}]}).to_string();
    json!({
        "case": "session", "kind": "tool", "capture": "gateway", "mcp_transport": "http", "trace_id": "session",
        "span_id": id, "tool": "profile", "occurred": "2026-01-01T00:00:01Z",
        "candor_action": marks::for_tool(Some("{}"), Some(&result)),
    })
}

fn span(kind: &str, id: &str, parent: Option<&str>) -> Value {
    json!({
        "case": "trace", "kind": kind, "capture": "telemetry", "trace_id": "trace", "span_id": id,
        "parent_span_id": parent, "occurred": "2026-01-01T00:00:00Z",
    })
}

fn chat(id: &str, parent: &str, answer: &str) -> Value {
    let marks = marks::for_quoted_answer(&json!([{"content": answer}]).to_string());
    with(
        span("inference", id, Some(parent)),
        json!({"model": "m", "tokens": {"input": 8}, "candor_action": marks}),
    )
}

/// Delivers groups of records, each after all of the last have ended their wait. Returns a line for
/// each record that results, other than the proxy's own calls.
fn deliver(groups: &[&[Value]]) -> Vec<String> {
    let mut placer = Placer::default();
    let mut now = Micros(0);
    let mut lines = Vec::new();
    for group in groups {
        let mut batches: Vec<_> = group
            .iter()
            .map(|fields| Unresolved::new(vec![pending(fields)], now))
            .collect();
        while !batches.is_empty() {
            let round = placer.note(&batches, &Unkeyed, now);
            placer.place(&round, &mut batches, &Unkeyed, now);
            let sent = batches.extract_if(.., |batch| !batch.must_wait);
            lines.extend(
                sent.flat_map(|batch| batch.records)
                    .filter_map(|record| describe(&record)),
            );
            now.0 += SECOND;
        }
    }
    lines.sort();
    lines
}

fn pending(fields: &Value) -> JournaledRecord {
    JournaledRecord::from(PendingRecord {
        subject: fields["case"].as_str().unwrap().to_owned(),
        kind: fields["kind"].as_str().unwrap().to_owned(),
        record: fields.to_string(),
        contents: Vec::new(),
    })
}

fn describe(record: &JournaledRecord) -> Option<String> {
    let fields = Value::Object(record.fields().clone());
    let text = |name: &str| fields[name].as_str().unwrap_or_default();
    let description = match record.kind.as_str() {
        "person_link" => format!("also {}", text("person")),
        "agent_step" if text("operation").ends_with("same_call") => {
            ["parent_span_id", "operation", "same_call_as"]
                .map(text)
                .join(" ")
        }
        "agent_step" => format!("{} = {}", text("span_id"), text("same_call_as")),
        _ if text("span_id").contains('-') => return None,
        _ => text("span_id").to_owned(),
    };
    Some(format!(
        "{}: {description}",
        record.subject.trim_start_matches("decision:")
    ))
}

#[test]
fn the_spans_of_a_batch_follow_their_own_calls_in_any_order() {
    let mut records = vec![
        proxied("ann", "Yes."),
        proxied("bob", "No."),
        chat("chat1", "run1", "Yes."),
        chat("chat2", "run2", "No."),
        span("retrieval", "search2", Some("run2")),
        span("agent", "run1", Some("batch")),
        span("agent", "run2", Some("batch")),
        span("agent", "batch", None),
    ];
    let expected = [
        "ann: chat1 = ann-call",
        "ann: run1",
        "bob: chat2 = bob-call",
        "bob: run2",
        "bob: search2",
        "trace: batch",
    ];
    for _ in 0..records.len() {
        records.rotate_left(1);
        assert_eq!(deliver(&[&records]), expected);
    }
}

#[test]
fn a_span_that_fits_two_persons_joins_neither_and_each_call_explains_one() {
    let calls = [proxied("ann", "Hi."), proxied("bob", "Hi.")];
    let spans = ["a", "b", "c"].map(|id| chat(id, "run", "Hi."));
    let (links, records): (Vec<_>, Vec<_>) = deliver(&[&calls, &spans])
        .into_iter()
        .partition(|line| line.contains("possibly"));
    assert_eq!(
        records,
        ["trace: a = ann-call", "trace: b = bob-call", "trace: c"]
    );
    assert_eq!(links.len(), 4);
}

#[test]
fn a_span_stays_a_record_if_it_came_first_or_names_another_model() {
    let call = [with(proxied("ann", ""), json!({"provider_request_id": ID}))];
    let report = |model| {
        [with(
            chat("a", "run", ""),
            json!({"response_id": ID, "model": model}),
        )]
    };
    assert_eq!(deliver(&[&call, &report("none")]), ["ann: a = ann-call"]);
    assert_eq!(
        deliver(&[&call, &report("other")]),
        ["ann: a", "ann: a same_call ann-call"]
    );
    assert_eq!(
        deliver(&[&report("m"), &call]),
        ["trace: a", "trace: a same_call ann-call"]
    );
    assert_eq!(
        deliver(&[&[proxied("ann", "")], &report("m")]),
        ["trace: a"]
    );
}

#[test]
fn equal_tool_calls_of_two_persons_are_told_apart_by_their_results() {
    let requests = [proxied("ann", ""), proxied("bob", "")];
    let calls = [mcp("a", "Elm Street"), mcp("b", "Oak Street")];
    let results = [returned("bob", "Oak Street"), returned("ann", "Elm Street")];
    assert_eq!(
        deliver(&[&requests, &results, &calls]),
        ["ann: a", "bob: b"]
    );

    let together = deliver(&[&requests, &[calls.clone(), results.clone()].concat()]);
    assert_eq!(
        together,
        ["ann: a", "ann: ann-tool = a", "bob: b", "bob: bob-tool = b"]
    );

    let mut late = deliver(&[&requests, &calls, &results]);
    late.retain(|line| !line.contains("possibly"));
    assert_eq!(
        late,
        [
            "session: a",
            "session: a same_call ann-tool",
            "session: b",
            "session: b same_call bob-tool"
        ]
    );

    let named = [with(mcp("b", ""), json!({"person": "bob"}))];
    assert_eq!(deliver(&[&requests[..1], &named]), ["session: b"]);
}

#[test]
fn the_spans_of_an_mcp_client_and_its_server_are_one_call() {
    let call = |id, parent| {
        with(
            span("tool", id, Some(parent)),
            json!({"tool": "echo", "operation": "tools/call"}),
        )
    };
    let spans = [
        call("server", "client"),
        call("client", "run"),
        call("again", "run"),
    ];
    assert_eq!(
        deliver(&[&spans]),
        ["trace: again", "trace: client = server", "trace: server"]
    );
}

#[test]
fn each_name_of_a_person_is_linked_and_a_request_without_calls_leaves_nothing() {
    let call = [with(
        proxied("ann", "Yes."),
        json!({"user_pseudonym": "u7"}),
    )];
    let child = [chat("a", "unrecorded", "Yes.")];
    let root = [with(
        span("person_link", "root", None),
        json!({"person": "login"}),
    )];
    let lines = deliver(&[&call, &child, &root]);
    assert!(
        ["ann: also login", "ann: also u7"]
            .iter()
            .all(|line| lines.contains(&(*line).to_owned())),
        "{lines:?}"
    );
    assert_eq!(deliver(&[&child, &root]), ["trace: a", "trace: also login"]);
    assert_eq!(deliver(&[&root]), [""; 0]);
}

#[test]
fn a_span_waits_on_while_delayed_calls_arrive() {
    let start = Micros::parse_typed("2026-01-01T00:00:00Z").unwrap();
    let mut placer = Placer::default();
    let mut batches = Vec::new();
    let records = [
        chat("a", "run", "Yes."),
        proxied("bob", "No."),
        proxied("cy", "No."),
        proxied("ann", "Yes."),
        proxied("di", "No."),
    ];
    for (seconds, record) in [0, 2, 4, 6, 15].into_iter().zip(&records) {
        let now = start.plus_millis(seconds * 1_000);
        batches.retain(|batch: &Unresolved| batch.must_wait);
        batches.push(Unresolved::new(vec![pending(record)], now));
        let round = placer.note(&batches, &Unkeyed, now);
        placer.place(&round, &mut batches, &Unkeyed, now);
    }
    assert_eq!(
        describe(&batches[0].records[0]).unwrap(),
        "ann: a = ann-call"
    );
}

#[test]
fn a_span_that_crossed_its_call_is_linked_with_the_next_batch() {
    let send = |placer: &mut Placer, record: Value| {
        let mut batches = [Unresolved::new(vec![pending(&record)], Micros(0))];
        let round = placer.note(&batches, &Unkeyed, Micros(0));
        placer.place(&round, &mut batches, &Unkeyed, Micros(20 * SECOND));
        batches[0]
            .records
            .iter()
            .filter_map(describe)
            .collect::<Vec<_>>()
    };
    let mut placer = Placer::default();
    assert_eq!(send(&mut placer, chat("a", "run", "Yes.")), ["trace: a"]);

    let call = Sighting::from_pending(&pending(&proxied("ann", "Yes.")), &Unkeyed).unwrap();
    placer.index.insert(call, State::Recorded);
    assert_eq!(
        send(&mut placer, span("agent", "run", None))[1],
        "trace: a same_call ann-call"
    );
}
