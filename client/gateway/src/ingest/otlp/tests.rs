#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use serde_json::{Value, json};

use super::*;
use crate::journal::PendingRecord;

const TRACE: &str = "5b8efff798038103d269b633813fc60c";

fn listed(attributes: &Value) -> Value {
    let typed = |(key, value): (&String, &Value)| match value {
        Value::Number(_) => json!({ "key": key, "value": { "intValue": value } }),
        _ => json!({ "key": key, "value": { "stringValue": value } }),
    };
    attributes.as_object().unwrap().iter().map(typed).collect()
}

fn span(id: u64, parent: u64, attributes: &Value) -> Value {
    json!({
        "traceId": TRACE, "spanId": format!("{id:016x}"), "parentSpanId": format!("{parent:016x}"),
        "name": "tools/call echo", "attributes": listed(attributes),
        "startTimeUnixNano": "1767225599250000000", "endTimeUnixNano": "1767225599750000000",
    })
}

fn traces(spans: &[Value]) -> String {
    json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string()
}

fn logs(events: &[Value]) -> String {
    let log = |event| json!({ "observedTimeUnixNano": "1767225599250000000", "attributes": listed(event) });
    let records: Vec<_> = events.iter().map(log).collect();
    json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] }).to_string()
}

fn parse(signal: Signal, body: &[u8], encoding: Encoding) -> ParsedBatch {
    let context = ConversionContext {
        ancestry: &Mutex::default(),
        ignored: &IgnoredTelemetry::default(),
        prices: &[],
        store_content: true,
    };
    signal.parse(body, encoding, &context).unwrap()
}

/// Returns the fields of each record, with its kind among them. All must fit their schemas.
fn records(signal: Signal, body: &str) -> Vec<Value> {
    let fields = |record: &PendingRecord| {
        let mut fields: Value = serde_json::from_str(&record.record).unwrap();
        let mut checked = fields.clone();
        checked.as_object_mut().unwrap().remove("person");
        let schema = candor_records::schema_of(&record.kind);
        let verdict = candor_records::check_text(&record.kind, &schema, &checked.to_string());
        assert_eq!(verdict, candor_records::Verdict::Fits, "{fields}");
        fields["kind"] = record.kind.as_str().into();
        fields
    };
    let ingested = parse(signal, body.as_bytes(), Encoding::Json);
    ingested.records.iter().map(fields).collect()
}

fn column(records: &[Value], name: &str) -> String {
    let texts = records
        .iter()
        .map(|record| record[name].as_str().unwrap_or("-"));
    texts.collect::<Vec<_>>().join(" ")
}

#[test]
fn each_span_gets_its_own_kind_and_the_person_of_its_parent_in_both_encodings() {
    let children = [
        json!({ "gen_ai.operation.name": "chat", "gen_ai.request.model": "m", "llm.finish_reason": "SAFETY" }),
        json!({ "gen_ai.operation.name": "execute_tool", "gen_ai.tool.name": "f", "error.type": "tool_error" }),
        json!({ "gen_ai.operation.name": "retrieval", "gen_ai.request.model": "m" }),
        json!({ "openinference.span.kind": "PROMPT" }),
        json!({ "openinference.span.kind": "GUARDRAIL", "user.id": "bob" }),
        json!({ "traceloop.workflow.name": "w" }),
        json!({ "mcp.method.name": "tools/list" }),
        json!({ "gen_ai.usage.input_tokens": 100, "codex.usage.total_tokens": 120 }),
        json!({ "http.route": "/" }),
    ];
    let root =
        json!({ "openinference.span.kind": "AGENT", "agent.name": "clerk", "user.id": "ann" });
    let mut spans = vec![span(1, 0, &root), span(0, 0, &root)];
    spans.extend((2..).zip(&children).map(|(id, child)| span(id, 1, child)));

    let body = traces(&spans);
    let found = records(Signal::Traces, &body);
    let kinds = "agent inference tool retrieval prompt_template guardrail agent_step";
    assert_eq!(column(&found, "kind"), kinds);
    assert_eq!(column(&found, "person"), "ann ann ann ann ann bob ann");
    assert_eq!(column(&found, "status"), "ok refused error ok ok ok ok");
    assert_eq!(column(&found, "model"), "- m - - - - -");

    let request: ExportTraceServiceRequest = serde_json::from_str(&body).unwrap();
    let binary = parse(Signal::Traces, &request.encode_to_vec(), Encoding::Protobuf);
    let text = parse(Signal::Traces, body.as_bytes(), Encoding::Json);
    assert_eq!((binary.records, binary.rejected.len()), (text.records, 1));
}

#[test]
fn an_agents_failures_are_not_ok_and_nothing_personal_is_permanent() {
    let secret = "/home/ann/tax return.pdf";
    let event = |name: &str, mut attributes: Value| {
        attributes["event.name"] = name.into();
        attributes["conversation.id"] = "run-1".into();
        for name in [
            "model",
            "prompt",
            "arguments",
            "mcp_server",
            "source",
            "cwd",
        ] {
            attributes[name] = secret.into();
        }
        attributes
    };
    let result = |id: &str, success: &str, output: &str| {
        let fields =
            json!({ "call_id": id, "tool_name": "sh", "success": success, "output": output });
        event("codex.tool_result", fields)
    };
    let body = logs(&[
        event("codex.user_prompt", json!({})),
        event(
            "codex.api_request",
            json!({ "http.response.status_code": "429" }),
        ),
        event(
            "codex.sse_event",
            json!({ "event.kind": "response.completed" }),
        ),
        event(
            "codex.tool_decision",
            json!({ "call_id": "a", "tool_name": secret, "decision": "denied" }),
        ),
        result("a", "false", "rejected"),
        result("b", "true", "Process exited with code 1\nOutput:\n"),
        result(
            "c",
            "true",
            "Process running with session ID 7\nOutput:\nProcess exited with code 0",
        ),
        event(
            "gemini_cli.tool_call",
            json!({ "function_name": "f", "decision": "new", "success": "false" }),
        ),
        json!({ "event.name": "codex.user_prompt", "conversation.id": "ann@example.com" }),
    ]);
    let found = records(Signal::Logs, &body);
    let kinds = "user_prompt inference tool_permission tool tool tool tool_permission tool";
    assert_eq!(column(&found, "kind"), kinds);
    assert_eq!(
        column(&found, "status"),
        "- error - refused error unknown - error"
    );
    assert_eq!(
        column(&found, "tool_permission"),
        "- - denied - - - unknown -"
    );
    assert!(!json!(found).to_string().contains("ann"));
}

#[test]
fn no_valid_spelling_of_an_attribute_costs_an_export() {
    let call = span(
        1,
        0,
        &json!({ "gen_ai.request.model": "m", "other": "VALUE" }),
    );
    let body = traces(&[call]);
    let expected = records(Signal::Traces, &body);
    assert_eq!(column(&expected, "model"), "m");

    for value in [
        "null",
        r#"{"arrayValue": {}}"#,
        r#"{"kvlistValue": {"values": [{"value": {"kvlistValue": {"values": null}}}]}}"#,
        r#"{"doubleValue": "NaN"}"#,
        r#"{"doubleValue": "-1.5"}"#,
        r#"{"intValue": 1e21}"#,
        r#"{"intValue": "1e3"}"#,
        r#"{"bytesValue": "-_8"}"#,
        r#"{"stringValue": "\ud83d"}"#,
        r#"{"laterValue": {"a": 1}}"#,
    ] {
        let changed = body.replace(r#"{"stringValue":"VALUE"}"#, value);
        assert_ne!(changed, body);
        assert_eq!(records(Signal::Traces, &changed), expected, "{value}");
    }
    assert!(records(Signal::Logs, "{}").is_empty());
}

#[test]
fn claude_codes_events_and_spans_state_the_same_calls() {
    let call = json!({ "model": "claude-haiku-4-5[1m]", "request_id": "req_1", "input_tokens": 5, "cache_read_tokens": "20", "output_tokens": 3 });
    let parameters = r#"{"mcp_server_name": "crm", "mcp_tool_name": "refund", "note": "secret"}"#;
    let events = [
        ("user_prompt", json!({ "prompt": "<REDACTED>" })),
        ("api_request", call.clone()),
        ("api_refusal", json!({ "request_id": "req_1" })),
        (
            "api_error",
            json!({ "error": "secret", "status_code": 529 }),
        ),
        (
            "tool_decision",
            json!({ "tool_name": "Bash", "decision": "reject" }),
        ),
        (
            "tool_result",
            json!({ "tool_name": "mcp_tool", "tool_parameters": parameters, "success": "false" }),
        ),
        ("added_next_year", json!({ "plugin.name": "secret" })),
    ];
    let events = events.map(|(name, mut attributes)| {
        attributes["event.name"] = name.into();
        attributes["session.id"] = "run-1".into();
        json!({
            "body": { "stringValue": format!("claude_code.{name}") },
            "timeUnixNano": "1767225599250000000", "attributes": listed(&attributes),
            "traceId": TRACE,
        })
    });
    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": events }] }] });

    let logged = records(Signal::Logs, &body.to_string());
    assert_eq!(
        column(&logged, "kind"),
        "user_prompt inference agent_step inference tool_permission tool agent_step"
    );
    assert_eq!(
        column(&logged, "status"),
        "- refused refused error - error -"
    );
    assert_eq!(column(&logged, "tool"), "- - - - Bash refund -");
    assert_eq!(logged[0].get("input_hash"), None);
    assert_eq!(logged[1]["cost"], "0.000022");
    assert!(!json!(logged).to_string().contains("secret"));

    let named = |name: &str, id, parent, attributes: Value| {
        let mut span = span(id, parent, &attributes);
        span["name"] = format!("claude_code.{name}").into();
        span
    };
    let body = traces(&[
        named("llm_request", 1, 9, call),
        named("tool.execution", 2, 3, json!({ "success": "false" })),
        named("tool", 3, 9, json!({ "tool_name": "Read" })),
        named(
            "tool.blocked_on_user",
            4,
            5,
            json!({ "decision": "reject" }),
        ),
        named("tool", 5, 9, json!({ "tool_name": "Bash" })),
        named("tool", 6, 9, json!({ "tool_name": "Edit" })),
    ]);
    let traced = records(Signal::Traces, &body);
    assert_eq!(
        column(&traced, "status"),
        "ok error error refused refused unknown"
    );
    for name in ["model", "provider_request_id", "tokens", "cost", "trace_id"] {
        assert_eq!(traced[0][name], logged[1][name], "{name}");
    }
}

#[test]
fn only_the_inner_spans_of_vercels_sdk_are_model_calls() {
    let operations = [
        ("streamText", "stop"),
        ("streamText.doStream", "tool-calls"),
        ("streamText.doStream", "error"),
        ("streamText.doStream", ""),
        ("toolCall", ""),
        ("embed", ""),
        ("embed.doEmbed", ""),
    ];
    let spans: Vec<_> = (1..).zip(operations).map(|(id, (operation, reason))| {
        let attributes = json!({
            "ai.operationId": format!("ai.{operation}"), "ai.response.finishReason": reason,
            "ai.model.id": "gpt-4o", "ai.model.provider": "openai.chat", "ai.usage.inputTokens": 4_000,
            "ai.response.toolCalls": r#"[{"toolName": "refund"}]"#, "ai.toolCall.name": "refund",
            "ai.telemetry.functionId": "clerk", "ai.telemetry.metadata.userId": "ann",
        });
        span(id, 0, &attributes)
    }).collect();

    let found = records(Signal::Traces, &traces(&spans));
    assert_eq!(
        column(&found, "kind"),
        "agent inference inference inference tool agent_step inference"
    );
    assert_eq!(column(&found, "status"), "ok ok error incomplete ok ok ok");
    assert_eq!(column(&found, "cost"), "- 0.01 0.01 0.01 - - 0.01");
    assert_eq!(found[1]["requested_tools"][0], found[4]["tool"]);
    assert!(found.iter().all(|record| record["person"] == "ann"));
}

#[test]
fn a_span_is_in_its_ancestors_case_and_under_a_recorded_one_in_any_order_of_exports() {
    let agent = json!({ "gen_ai.operation.name": "invoke_agent", "candor.decision": "claim-8" });
    let chat = json!({ "gen_ai.operation.name": "chat", "gen_ai.request.model": "m" });
    let agent = span(1, 0, &agent);
    let handler = span(2, 1, &json!({ "http.route": "/claims" }));
    let chat = span(3, 2, &chat);

    let in_claim = ["claim-8 1 under -", "claim-8 3 under 1"];
    let early = format!("{TRACE} 3 under 2");
    for (exports, expected) in [
        (vec![vec![&chat, &handler, &agent]], in_claim.to_vec()),
        (
            vec![vec![&agent], vec![&handler], vec![&chat]],
            in_claim.to_vec(),
        ),
        (
            vec![vec![&chat], vec![&handler, &agent]],
            vec![&early, "claim-8 1 under -", "claim-8 2 under 1"],
        ),
    ] {
        let context = ConversionContext {
            ancestry: &Mutex::default(),
            ignored: &IgnoredTelemetry::default(),
            prices: &[],
            store_content: true,
        };
        let mut places = Vec::new();
        for spans in exports {
            let body = traces(&spans.into_iter().cloned().collect::<Vec<_>>());
            let batch = Signal::Traces.parse(body.as_bytes(), Encoding::Json, &context);
            for record in batch.unwrap().records {
                let fields: Value = serde_json::from_str(&record.record).unwrap();
                let id = |name: &str| fields[name].as_str().unwrap_or("-").trim_start_matches('0');
                places.push(format!(
                    "{} {} under {}",
                    record.subject,
                    id("span_id"),
                    id("parent_span_id")
                ));
            }
        }
        places.sort();
        assert_eq!(places, expected);
    }
}
