//! Spans of OpenTelemetry that tell of AI, by its conventions for generative AI and their older names.

use std::collections::BTreeMap;

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use candor_ledger::time::Micros;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, status::StatusCode};
use prost::Message as _;
use serde_json::{Map, Value, json};

use super::{Told, content, digest, text_of};
use crate::journal::Said;
use crate::json::members;

/// Attributes by which a span tells of AI.
const OF_AI: [&str; 4] = ["gen_ai.", "llm.", "openinference.", "traceloop."];

/// Settings of a request; they are recorded under the last part of their names.
const SETTINGS: &str = "gen_ai.request.";

/// Attributes by name.
type Attributes = BTreeMap<String, Value>;

pub(super) fn read(body: &[u8], is_json: bool, keeps_contents: bool) -> Result<Told, String> {
    let request: ExportTraceServiceRequest = if is_json {
        serde_json::from_slice(body).map_err(|problem| problem.to_string())?
    } else {
        ExportTraceServiceRequest::decode(body).map_err(|problem| problem.to_string())?
    };
    let (mut records, mut refused) = (Vec::new(), Vec::new());
    for ResourceSpans {
        resource,
        scope_spans,
        ..
    } in request.resource_spans
    {
        let resource = attributes(resource.map(|found| found.attributes).unwrap_or_default());
        for span in scope_spans.into_iter().flat_map(|scope| scope.spans) {
            match record(&resource, span, keeps_contents) {
                Ok(record) => records.extend(record),
                Err(problem) => refused.push(problem),
            }
        }
    }
    Ok(Told { records, refused })
}

/// What OTLP answers: spans that are refused must not be sent again.
pub(super) fn reply(refused: &[String], is_json: bool) -> Response {
    let partial_success = refused.first().map(|problem| ExportTracePartialSuccess {
        rejected_spans: i64::try_from(refused.len()).unwrap_or(i64::MAX),
        error_message: problem.clone(),
    });
    let reply = ExportTraceServiceResponse { partial_success };
    let (kind, body) = if is_json {
        (
            "application/json",
            serde_json::to_vec(&reply).unwrap_or_default(),
        )
    } else {
        ("application/x-protobuf", reply.encode_to_vec())
    };
    ([(header::CONTENT_TYPE, kind)], body).into_response()
}

/// The record of a span; `None` when it does not tell of AI.
fn record(resource: &Attributes, span: Span, keeps_contents: bool) -> Result<Option<Said>, String> {
    let is_id = |id: &[u8], len| id.len() == len && id.iter().any(|byte| *byte != 0);
    if !is_id(&span.trace_id, 16) || !is_id(&span.span_id, 8) {
        return Err(format!(
            "span `{}` has no valid trace and span id",
            span.name
        ));
    }
    let said = attributes(span.attributes);
    if !said
        .keys()
        .any(|name| OF_AI.iter().any(|of| name.starts_with(of)))
    {
        return Ok(None);
    }
    let first = |names: &[&str]| names.iter().find_map(|name| text_of(said.get(*name)));
    let operation = first(&[
        "gen_ai.operation.name",
        "openinference.span.kind",
        "traceloop.span.kind",
    ]);
    let operation = operation
        .unwrap_or_else(|| "chat".to_owned())
        .to_lowercase();
    let is_failed = span
        .status
        .is_some_and(|status| StatusCode::try_from(status.code) == Ok(StatusCode::Error));
    let trace_id = hex::encode(&span.trace_id);
    let (kind, own, contents) = match operation.as_str() {
        "execute_tool" | "tool" => tool(&first, &span.name),
        "invoke_agent" | "create_agent" | "invoke_workflow" | "agent" | "chain" | "workflow" => {
            agent(&first, &span.name)
        }
        _ => inference(&first, &said),
    };
    let nanos = span
        .end_time_unix_nano
        .saturating_sub(span.start_time_unix_nano);
    let mut record = members(json!({
        "capture": "telemetry",
        "conversation": first(&["gen_ai.conversation.id", "session.id"]),
        "environment": text_of(resource.get("deployment.environment.name")),
        "error_type": first(&["error.type"]).or_else(|| is_failed.then(|| "other".to_owned())),
        "latency_ms": nanos / 1_000_000,
        "occurred": Micros(span.start_time_unix_nano / 1_000).to_string(),
        "operation": operation,
        "parent_span_id": is_id(&span.parent_span_id, 8).then(|| hex::encode(&span.parent_span_id)),
        "person": first(&["user.id", "enduser.id"]),
        "source": text_of(resource.get("service.name")),
        "span_id": hex::encode(&span.span_id),
        "status": if is_failed { "error" } else { "ok" },
        "trace_id": trace_id,
    }));
    record.extend(own);
    let contents = contents.into_iter().filter(|_| keeps_contents);
    Ok(Some(Said {
        subject: first(&["candor.decision"]).unwrap_or(trace_id),
        kind: kind.to_owned(),
        record: Value::Object(record).to_string(),
        contents: contents.map(|(role, text)| content(role, &text)).collect(),
    }))
}

/// Kind, members, and texts by role.
type Parts = (
    &'static str,
    Map<String, Value>,
    Vec<(&'static str, String)>,
);

fn tool(first: &impl Fn(&[&str]) -> Option<String>, name: &str) -> Parts {
    let arguments = first(&[
        "gen_ai.tool.call.arguments",
        "input.value",
        "traceloop.entity.input",
    ]);
    let result = first(&[
        "gen_ai.tool.call.result",
        "output.value",
        "traceloop.entity.output",
    ]);
    let own = json!({
        "args_hash": arguments.as_deref().map(digest),
        "call_id": first(&["gen_ai.tool.call.id"]),
        "result_hash": result.as_deref().map(digest),
        "tool": first(&["gen_ai.tool.name", "tool.name"]).unwrap_or_else(|| name.to_owned()),
    });
    (
        "tool",
        members(own),
        texts([("arguments", arguments), ("result", result)]),
    )
}

fn agent(first: &impl Fn(&[&str]) -> Option<String>, name: &str) -> Parts {
    let own = json!({
        "agent": first(&["gen_ai.agent.name", "gen_ai.workflow.name", "agent.name"])
            .unwrap_or_else(|| name.to_owned()),
        "agent_id": first(&["gen_ai.agent.id"]),
        "agent_version": first(&["gen_ai.agent.version"]),
        "model": first(&["gen_ai.request.model"]),
    });
    ("agent", members(own), Vec::new())
}

fn inference(first: &impl Fn(&[&str]) -> Option<String>, said: &Attributes) -> Parts {
    let count = |names: &[&str]| first(names).and_then(|text| text.parse::<u64>().ok());
    let request = first(&["gen_ai.input.messages", "gen_ai.prompt", "input.value"]);
    let answer = first(&[
        "gen_ai.output.messages",
        "gen_ai.completion",
        "output.value",
    ]);
    let asked = first(&["gen_ai.request.model", "llm.model_name"]);
    let observed = first(&["gen_ai.response.model"]);
    let settings = said.iter().filter_map(|(name, value)| {
        let name = name
            .strip_prefix(SETTINGS)
            .filter(|name| *name != "model")?;
        Some((name.replace('.', "_"), value.clone()))
    });
    let settings: Map<_, _> = settings.collect();
    let seconds = first(&["gen_ai.response.time_to_first_chunk"]);
    let seconds = seconds.and_then(|text| text.parse::<f64>().ok());
    let tokens = members(json!({
        "cache_written": count(&["gen_ai.usage.cache_creation.input_tokens"]),
        "input": count(&["gen_ai.usage.input_tokens", "gen_ai.usage.prompt_tokens", "llm.token_count.prompt"]),
        "output": count(&["gen_ai.usage.output_tokens", "gen_ai.usage.completion_tokens", "llm.token_count.completion"]),
        "provider_cached": count(&["gen_ai.usage.cache_read.input_tokens"]),
        "reasoning": count(&["gen_ai.usage.reasoning.output_tokens"]),
    }));
    let own = json!({
        "finish_reasons": said.get("gen_ai.response.finish_reasons"),
        "first_chunk_ms": seconds.map(|seconds| (seconds * 1_000.0).round()),
        "input_hash": request.as_deref().map(digest),
        "model": asked.or_else(|| observed.clone()).unwrap_or_else(|| "none".to_owned()),
        "observed_model": observed,
        "output_hash": answer.as_deref().map(digest),
        "params": (!settings.is_empty()).then_some(settings),
        "provider": first(&["gen_ai.provider.name", "gen_ai.system", "llm.provider"]),
        "response_id": first(&["gen_ai.response.id"]),
        "tokens": (!tokens.is_empty()).then_some(tokens),
    });
    (
        "inference",
        members(own),
        texts([("request", request), ("answer", answer)]),
    )
}

fn texts(texts: [(&'static str, Option<String>); 2]) -> Vec<(&'static str, String)> {
    let texts = texts.into_iter();
    texts
        .filter_map(|(role, text)| Some((role, text?)))
        .collect()
}

fn attributes(attributes: Vec<KeyValue>) -> Attributes {
    let attributes = attributes.into_iter();
    attributes.map(|one| (one.key, value(one.value))).collect()
}

fn value(found: Option<AnyValue>) -> Value {
    match found.and_then(|found| found.value) {
        Some(any_value::Value::StringValue(text)) => text.into(),
        Some(any_value::Value::BoolValue(truth)) => truth.into(),
        Some(any_value::Value::IntValue(number)) => number.into(),
        Some(any_value::Value::DoubleValue(number)) => number.into(),
        Some(any_value::Value::ArrayValue(list)) => list
            .values
            .into_iter()
            .map(|item| value(Some(item)))
            .collect(),
        Some(any_value::Value::KvlistValue(list)) => {
            Value::Object(attributes(list.values).into_iter().collect())
        }
        _ => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn spans_that_tell_of_ai_become_one_tree_in_both_encodings() {
        let span = |id: &str, parent: &str, attributes: Value| {
            json!({ "traceId": "5b8efff798038103d269b633813fc60c", "spanId": id, "parentSpanId": parent, "name": "s",
                    "startTimeUnixNano": "1767225599250000000", "endTimeUnixNano": "1767225599750000000",
                    "attributes": attributes })
        };
        let is =
            |name: &str, value: &str| json!({ "key": name, "value": { "stringValue": value } });
        let spans = json!([
            span(
                "eee19b7ec3c1b173",
                "",
                json!([
                    is("gen_ai.operation.name", "invoke_agent"),
                    is("gen_ai.agent.name", "clerk")
                ])
            ),
            span(
                "eee19b7ec3c1b174",
                "eee19b7ec3c1b173",
                json!([
                is("gen_ai.operation.name", "chat"), is("gen_ai.request.model", "gpt-4o"),
                { "key": "gen_ai.usage.input_tokens", "value": { "intValue": "12" } }])
            ),
            span(
                "eee19b7ec3c1b175",
                "eee19b7ec3c1b173",
                json!([
                    is("gen_ai.operation.name", "execute_tool"),
                    is("gen_ai.tool.name", "search")
                ])
            ),
            span("eee19b7ec3c1b176", "", json!([is("http.route", "/")])),
            span("00", "", json!([is("gen_ai.operation.name", "chat")])),
        ]);
        let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string();
        let told = read(body.as_bytes(), true, false).unwrap();
        let kinds: Vec<_> = told.records.iter().map(|said| said.kind.as_str()).collect();
        assert_eq!(kinds, ["agent", "inference", "tool"]);
        assert_eq!(told.refused.len(), 1);
        let said: Value = serde_json::from_str(&told.records[1].record).unwrap();
        assert_eq!(said["tokens"], json!({ "input": 12 }));
        assert_eq!(
            (&said["latency_ms"], &said["parent_span_id"]),
            (&json!(500), &json!("eee19b7ec3c1b173"))
        );
        let request: ExportTraceServiceRequest = serde_json::from_str(&body).unwrap();
        let again = read(&request.encode_to_vec(), false, false).unwrap();
        assert_eq!(again.records, told.records);
    }
}
