//! Converts the `StandardLoggingPayload` objects that `LiteLLM`'s `generic_api` callback sends, one
//! per call.

use candor_records::parse_timestamp;
use candor_records::record::schema::{CaptureMethod, RecordKind, Status};
use serde_json::{Map, Value, json};

use super::{
    ParsedBatch, answering_version, content, derived_subject, digest, non_empty_text, objects,
};
use crate::copies::marks;
use crate::journal::PendingRecord;
use crate::json::{non_null_fields, record_fields};

/// `LiteLLM` call types and the corresponding operation names.
const OPERATIONS: [(&str, &str); 10] = [
    ("acompletion", "chat"),
    ("aembedding", "embeddings"),
    ("anthropic_messages", "messages"),
    ("aresponses", "responses"),
    ("atext_completion", "completions"),
    ("completion", "chat"),
    ("embedding", "embeddings"),
    ("responses", "responses"),
    ("text_completion", "completions"),
    ("", "chat"),
];

/// The response headers in which providers state their ID of a request.
const PROVIDER_ID_HEADERS: [&str; 3] = ["x-request-id", "request-id", "x-amzn-requestid"];

pub(super) fn parse(body: &[u8], store_content: bool) -> Result<ParsedBatch, String> {
    let calls = objects(body)?;
    let records = calls.iter().map(|call| convert_call(call, store_content));
    Ok(ParsedBatch {
        records: records.collect(),
        rejected: Vec::new(),
    })
}

fn convert_call(call: &Map<String, Value>, store_content: bool) -> PendingRecord {
    let text = |name: &str| non_empty_text(call.get(name));
    let seconds = |name: &str| call.get(name).and_then(Value::as_f64);
    let millis_between = |from: &str, to: &str| {
        let time = seconds(to)? - seconds(from)?;
        (time >= 0.0).then(|| (time * 1_000.0).round())
    };
    let metadata =
        |name: &str| non_empty_text(call.get("metadata").and_then(|object| object.get(name)));
    let nested = |name: &str, path: &str| non_empty_text(call.get(name)?.pointer(path));

    let provider_request_id = PROVIDER_ID_HEADERS.iter().find_map(|header| {
        nested(
            "hidden_params",
            &format!("/additional_headers/llm_provider-{header}"),
        )
    });
    let call_type = text("call_type").unwrap_or_default();
    let operation = OPERATIONS
        .iter()
        .find(|(name, _)| *name == call_type)
        .map_or(call_type.as_str(), |(_, operation)| *operation);
    let first_chunk_ms = if call.get("stream") == Some(&Value::Bool(true)) {
        millis_between("startTime", "completionStartTime")
    } else {
        None
    };

    let occurred = text("startTime").and_then(|time| parse_timestamp(&time).ok());
    let status = status_of(call);
    let request = text("messages");
    let response = text("response");
    let payload = Value::Object(call.clone()).to_string();
    let id = digest(&payload);
    let error_type = match status {
        Some(Status::Ok) => None,
        _ => nested("error_information", "/error_class"),
    };

    let mut record = non_null_fields(record_fields! {
        API_KEY_ID: metadata("user_api_key_hash"),
        CALL_ID: text("litellm_call_id"),
        CANDOR_ACTION: response.as_deref().map(marks::for_quoted_answer),
        CAPTURE: CaptureMethod::Callback.name(),
        ERROR_TYPE: error_type,
        FIRST_CHUNK_MS: first_chunk_ms,
        INPUT_HASH: request.as_deref().map(digest),
        LATENCY_MS: millis_between("startTime", "endTime"),
        MODEL: text("model").unwrap_or_else(|| "none".to_owned()),
        MODEL_VERSION: answering_version(text("model").as_deref(), nested("response", "/model").as_deref()),
        OBSERVED_MODEL: nested("response", "/model"),
        OCCURRED: occurred.map(|time| time.to_string()),
        OPERATION: operation,
        OUTPUT_HASH: response.as_deref().map(digest),
        PERSON: text("end_user"),
        PROVIDER: text("custom_llm_provider"),
        PROVIDER_REQUEST_ID: provider_request_id,
        REQUEST_ID: nested("metadata", "/requester_custom_headers/x-request-id"),
        RESPONSE_ID: text("id"),
        SOURCE: "litellm",
        SOURCE_ID: id,
        STATUS: status.map(Status::name),
        TRACE_ID: text("trace_id"),
        WORKFLOW: text("model_group"),
    });
    record.extend(usage_fields(call));

    let mut contents = Vec::new();
    for (role, text) in [("request", request), ("answer", response)] {
        if store_content && let Some(text) = text {
            contents.push(content(role, &text));
        }
    }
    PendingRecord {
        subject: text("trace_id").unwrap_or_else(|| derived_subject(&id)),
        kind: RecordKind::Inference.to_string(),
        record: Value::Object(record).to_string(),
        contents,
    }
}

/// `LiteLLM` calls it a success if the provider has responded, whatever the finish reason says.
fn status_of(call: &Map<String, Value>) -> Option<Status> {
    let choices = call
        .get("response")
        .and_then(|response| response.get("choices")?.as_array());
    let reasons = choices
        .into_iter()
        .flatten()
        .filter_map(|choice| choice.get("finish_reason")?.as_str());

    match Status::of_finish_reasons(reasons) {
        Some((failure, _)) => Some(failure),
        None => Status::read(call.get("status")?),
    }
}

/// Returns the tokens and the cost that a call used or, if it came from `LiteLLM`'s cache, saved.
fn usage_fields(call: &Map<String, Value>) -> Map<String, Value> {
    let count = |name: &str| call.get(name).and_then(Value::as_u64);
    let amount = |name: &str| call.get(name).and_then(Value::as_f64);
    let tokens = non_null_fields(json!({
        "input": count("prompt_tokens"),
        "output": count("completion_tokens"),
    }));

    if call.get("cache_hit") == Some(&Value::Bool(true)) {
        non_null_fields(record_fields! {
            COST_SAVED: amount("saved_cache_cost"),
            SERVED_FROM: "exact",
            TOKENS_SAVED: tokens,
        })
    } else {
        non_null_fields(record_fields! { COST: amount("response_cost"), TOKENS: tokens })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn every_payload_format_gives_the_same_records() {
        let call = r#"{"id": "chatcmpl-1", "trace_id": "run-7", "call_type": "acompletion", "status": "success",
            "model": "gpt-4o", "prompt_tokens": 3, "completion_tokens": 2, "startTime": 1767225599.25,
            "endTime": 1767225599.75, "response_cost": 0.00002, "cache_hit": null,
            "hidden_params": {"additional_headers": {"llm_provider-x-request-id": "req_1"}},
            "metadata": {"requester_custom_headers": {"x-request-id": "mine"}},
            "response": {"model": "gpt-4o-2024-08-06"}, "messages": [{"role": "user"}]}"#
            .replace('\n', " ");
        let parse = |body: String| parse(body.as_bytes(), false).unwrap().records;
        let records = parse(call.clone());
        assert_eq!(records[0].subject, "run-7");

        let fields: Value = serde_json::from_str(&records[0].record).unwrap();
        assert_eq!(
            (&fields["latency_ms"], &fields["operation"]),
            (&json!(500.0), &json!("chat"))
        );
        assert_eq!(fields["tokens"], json!({ "input": 3, "output": 2 }));
        assert_eq!(fields["occurred"], "2025-12-31T23:59:59.250000Z");
        assert_eq!(
            ["request_id", "provider_request_id", "observed_model"].map(|name| &fields[name]),
            ["mine", "req_1", "gpt-4o-2024-08-06"]
        );

        let twice = [records[0].clone(), records[0].clone()];
        assert_eq!(parse(format!("[{call}, null, {call}]")), twice);
        assert_eq!(parse(format!("{call}\n{call}")), twice);
        assert!(super::parse(b"[1]", false).is_err());
    }
}
