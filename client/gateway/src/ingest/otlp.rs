//! Converts OpenTelemetry spans into records, following the semantic conventions for generative AI
//! and their older attribute names.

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

use super::{Ingested, content, digest, text_of};
use crate::journal::PendingRecord;
use crate::json::non_null_fields;

/// Attribute prefixes that mark a span as AI activity.
const AI_PREFIXES: [&str; 4] = ["gen_ai.", "llm.", "openinference.", "traceloop."];

/// The prefix of request parameters. They are recorded under the rest of their names.
const PARAMETER_PREFIX: &str = "gen_ai.request.";

/// Attributes by name.
type Attributes = BTreeMap<String, Value>;

pub(super) fn parse(body: &[u8], is_json: bool, store_content: bool) -> Result<Ingested, String> {
    let request: ExportTraceServiceRequest = if is_json {
        serde_json::from_slice(body).map_err(|error| error.to_string())?
    } else {
        ExportTraceServiceRequest::decode(body).map_err(|error| error.to_string())?
    };
    let (mut records, mut rejected) = (Vec::new(), Vec::new());
    for ResourceSpans {
        resource,
        scope_spans,
        ..
    } in request.resource_spans
    {
        let resource = attributes(
            resource
                .map(|resource| resource.attributes)
                .unwrap_or_default(),
        );
        for span in scope_spans.into_iter().flat_map(|scope| scope.spans) {
            match record(&resource, span, store_content) {
                Ok(record) => records.extend(record),
                Err(error) => rejected.push(error),
            }
        }
    }
    Ok(Ingested { records, rejected })
}

/// Builds the OTLP response. Rejected spans are reported as a partial success, which tells the
/// sender not to retry them.
pub(super) fn reply(rejected: &[String], is_json: bool) -> Response {
    let partial_success = rejected.first().map(|error| ExportTracePartialSuccess {
        rejected_spans: i64::try_from(rejected.len()).unwrap_or(i64::MAX),
        error_message: error.clone(),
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

/// Converts a span, or returns `None` if it has no AI attributes.
fn record(
    resource: &Attributes,
    span: Span,
    store_content: bool,
) -> Result<Option<PendingRecord>, String> {
    let is_id = |id: &[u8], len| id.len() == len && id.iter().any(|byte| *byte != 0);
    if !is_id(&span.trace_id, 16) || !is_id(&span.span_id, 8) {
        return Err(format!(
            "span `{}` has an invalid trace ID or span ID",
            span.name
        ));
    }
    let span_attributes = attributes(span.attributes);
    if !span_attributes
        .keys()
        .any(|name| AI_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
    {
        return Ok(None);
    }
    let first = |names: &[&str]| {
        names
            .iter()
            .find_map(|name| text_of(span_attributes.get(*name)))
    };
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
    let (kind, fields, contents) = match operation.as_str() {
        "execute_tool" | "tool" => tool(&first, &span.name),
        "invoke_agent" | "create_agent" | "invoke_workflow" | "agent" | "chain" | "workflow" => {
            agent(&first, &span.name)
        }
        _ => inference(&first, &span_attributes),
    };
    let nanos = span
        .end_time_unix_nano
        .saturating_sub(span.start_time_unix_nano);
    let mut record = non_null_fields(json!({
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
    record.extend(fields);
    let contents = contents.into_iter().filter(|_| store_content);
    Ok(Some(PendingRecord {
        subject: first(&["candor.decision"]).unwrap_or(trace_id),
        kind: kind.to_owned(),
        record: Value::Object(record).to_string(),
        contents: contents.map(|(role, text)| content(role, &text)).collect(),
    }))
}

/// The record kind, the fields specific to that kind, and the contents by role.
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
    let fields = json!({
        "args_hash": arguments.as_deref().map(digest),
        "call_id": first(&["gen_ai.tool.call.id"]),
        "result_hash": result.as_deref().map(digest),
        "tool": first(&["gen_ai.tool.name", "tool.name"]).unwrap_or_else(|| name.to_owned()),
    });
    (
        "tool",
        non_null_fields(fields),
        present_contents([("arguments", arguments), ("result", result)]),
    )
}

fn agent(first: &impl Fn(&[&str]) -> Option<String>, name: &str) -> Parts {
    let fields = json!({
        "agent": first(&["gen_ai.agent.name", "gen_ai.workflow.name", "agent.name"])
            .unwrap_or_else(|| name.to_owned()),
        "agent_id": first(&["gen_ai.agent.id"]),
        "agent_version": first(&["gen_ai.agent.version"]),
        "model": first(&["gen_ai.request.model"]),
    });
    ("agent", non_null_fields(fields), Vec::new())
}

fn inference(first: &impl Fn(&[&str]) -> Option<String>, span_attributes: &Attributes) -> Parts {
    let count = |names: &[&str]| first(names).and_then(|text| text.parse::<u64>().ok());
    let request = first(&["gen_ai.input.messages", "gen_ai.prompt", "input.value"]);
    let response = first(&[
        "gen_ai.output.messages",
        "gen_ai.completion",
        "output.value",
    ]);
    let requested = first(&["gen_ai.request.model", "llm.model_name"]);
    let observed = first(&["gen_ai.response.model"]);
    let parameters = span_attributes.iter().filter_map(|(name, value)| {
        let name = name
            .strip_prefix(PARAMETER_PREFIX)
            .filter(|name| *name != "model")?;
        Some((name.replace('.', "_"), value.clone()))
    });
    let parameters: Map<_, _> = parameters.collect();
    let seconds = first(&["gen_ai.response.time_to_first_chunk"]);
    let seconds = seconds.and_then(|text| text.parse::<f64>().ok());
    let tokens = non_null_fields(json!({
        "cache_written": count(&["gen_ai.usage.cache_creation.input_tokens"]),
        "input": count(&["gen_ai.usage.input_tokens", "gen_ai.usage.prompt_tokens", "llm.token_count.prompt"]),
        "output": count(&["gen_ai.usage.output_tokens", "gen_ai.usage.completion_tokens", "llm.token_count.completion"]),
        "provider_cached": count(&["gen_ai.usage.cache_read.input_tokens"]),
        "reasoning": count(&["gen_ai.usage.reasoning.output_tokens"]),
    }));
    let fields = json!({
        "finish_reasons": span_attributes.get("gen_ai.response.finish_reasons"),
        "first_chunk_ms": seconds.map(|seconds| (seconds * 1_000.0).round()),
        "input_hash": request.as_deref().map(digest),
        "model": requested.or_else(|| observed.clone()).unwrap_or_else(|| "none".to_owned()),
        "observed_model": observed,
        "output_hash": response.as_deref().map(digest),
        "params": (!parameters.is_empty()).then_some(parameters),
        "provider": first(&["gen_ai.provider.name", "gen_ai.system", "llm.provider"]),
        "response_id": first(&["gen_ai.response.id"]),
        "tokens": (!tokens.is_empty()).then_some(tokens),
    });
    (
        "inference",
        non_null_fields(fields),
        present_contents([("request", request), ("answer", response)]),
    )
}

fn present_contents(
    present_contents: [(&'static str, Option<String>); 2],
) -> Vec<(&'static str, String)> {
    let present_contents = present_contents.into_iter();
    present_contents
        .filter_map(|(role, text)| Some((role, text?)))
        .collect()
}

fn attributes(attributes: Vec<KeyValue>) -> Attributes {
    let attributes = attributes.into_iter();
    attributes
        .map(|attribute| (attribute.key, value(attribute.value)))
        .collect()
}

fn value(any: Option<AnyValue>) -> Value {
    match any.and_then(|any| any.value) {
        Some(any_value::Value::StringValue(text)) => text.into(),
        Some(any_value::Value::BoolValue(flag)) => flag.into(),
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
    fn ai_spans_become_one_tree_in_both_encodings() {
        let span = |id: &str, parent: &str, attributes: Value| {
            json!({ "traceId": "5b8efff798038103d269b633813fc60c", "spanId": id, "parentSpanId": parent, "name": "s",
                    "startTimeUnixNano": "1767225599250000000", "endTimeUnixNano": "1767225599750000000",
                    "attributes": attributes })
        };
        let attribute =
            |name: &str, value: &str| json!({ "key": name, "value": { "stringValue": value } });
        let spans = json!([
            span(
                "eee19b7ec3c1b173",
                "",
                json!([
                    attribute("gen_ai.operation.name", "invoke_agent"),
                    attribute("gen_ai.agent.name", "clerk")
                ])
            ),
            span(
                "eee19b7ec3c1b174",
                "eee19b7ec3c1b173",
                json!([
                attribute("gen_ai.operation.name", "chat"), attribute("gen_ai.request.model", "gpt-4o"),
                { "key": "gen_ai.usage.input_tokens", "value": { "intValue": "12" } }])
            ),
            span(
                "eee19b7ec3c1b175",
                "eee19b7ec3c1b173",
                json!([
                    attribute("gen_ai.operation.name", "execute_tool"),
                    attribute("gen_ai.tool.name", "search")
                ])
            ),
            span(
                "eee19b7ec3c1b176",
                "",
                json!([attribute("http.route", "/")])
            ),
            span(
                "00",
                "",
                json!([attribute("gen_ai.operation.name", "chat")])
            ),
        ]);
        let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string();
        let ingested = parse(body.as_bytes(), true, false).unwrap();
        let kinds: Vec<_> = ingested
            .records
            .iter()
            .map(|fields| fields.kind.as_str())
            .collect();
        assert_eq!(kinds, ["agent", "inference", "tool"]);
        assert_eq!(ingested.rejected.len(), 1);
        let fields: Value = serde_json::from_str(&ingested.records[1].record).unwrap();
        assert_eq!(fields["tokens"], json!({ "input": 12 }));
        assert_eq!(
            (&fields["latency_ms"], &fields["parent_span_id"]),
            (&json!(500), &json!("eee19b7ec3c1b173"))
        );
        let request: ExportTraceServiceRequest = serde_json::from_str(&body).unwrap();
        let again = parse(&request.encode_to_vec(), false, false).unwrap();
        assert_eq!(again.records, ingested.records);
    }
}
