//! What the callback `generic_api` of `LiteLLM` tells: its `StandardLoggingPayload`, one for each call.

use candor_records::parse_time;
use serde_json::{Map, Value, json};

use super::{Told, content, digest, objects, subject_of, text_of};
use crate::journal::Said;
use crate::json::members;

/// Its names of operations that have another one here.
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

pub(super) fn read(body: &[u8], keeps_contents: bool) -> Result<Told, String> {
    let calls = objects(body)?;
    let records = calls.iter().map(|call| record(call, keeps_contents));
    Ok(Told {
        records: records.collect(),
        refused: Vec::new(),
    })
}

fn record(call: &Map<String, Value>, keeps_contents: bool) -> Said {
    let text = |name: &str| text_of(call.get(name));
    let count = |name: &str| call.get(name).and_then(Value::as_u64);
    let seconds = |name: &str| call.get(name).and_then(Value::as_f64);
    let between = |from: &str, to: &str| {
        let time = seconds(to)? - seconds(from)?;
        (time >= 0.0).then(|| (time * 1_000.0).round())
    };
    let metadata = |name: &str| text_of(call.get("metadata").and_then(|held| held.get(name)));
    let operation = text("call_type").unwrap_or_default();
    let known = OPERATIONS.iter().find(|(theirs, _)| *theirs == operation);
    let was_cached = call.get("cache_hit") == Some(&Value::Bool(true));
    let tokens = json!({ "input": count("prompt_tokens"), "output": count("completion_tokens") });
    let (tokens, saved) = if was_cached {
        (None, Some(tokens))
    } else {
        (Some(tokens), None)
    };
    let occurred = text("startTime").and_then(|time| parse_time(&time, None).ok());
    let failed = text("status").is_some_and(|status| status != "success");
    let (request, answer) = (text("messages"), text("response"));
    let whole = Value::Object(call.clone()).to_string();
    let id = digest(&whole);
    let error = call
        .get("error_information")
        .and_then(|error| error.get("error_class"));
    let record = members(json!({
        "api_key_id": metadata("user_api_key_hash"),
        "call_id": text("litellm_call_id"),
        "capture": "callback",
        "cost": seconds("response_cost").filter(|_| !was_cached),
        "cost_saved": seconds("saved_cache_cost").filter(|_| was_cached),
        "error_type": text_of(error).filter(|_| failed),
        "first_chunk_ms": between("startTime", "completionStartTime").filter(|_| call.get("stream") == Some(&Value::Bool(true))),
        "input_hash": request.as_deref().map(digest),
        "latency_ms": between("startTime", "endTime"),
        "model": text("model").unwrap_or_else(|| "none".to_owned()),
        "occurred": occurred.map(|time| time.to_string()),
        "operation": known.map_or(operation.as_str(), |(_, ours)| *ours),
        "output_hash": answer.as_deref().map(digest),
        "person": text("end_user"),
        "provider": text("custom_llm_provider"),
        "response_id": text("id"),
        "served_from": was_cached.then_some("exact"),
        "source": "litellm",
        "source_id": id,
        "status": if failed { "error" } else { "ok" },
        "tokens": tokens.map(members),
        "tokens_saved": saved.map(members),
        "trace_id": text("trace_id"),
        "workflow": text("model_group"),
    }));
    let contents = [("request", request), ("answer", answer)];
    let contents = contents
        .into_iter()
        .filter_map(|(role, text)| Some(content(role, &text?)));
    Said {
        subject: text("trace_id").unwrap_or_else(|| subject_of(&id)),
        kind: "inference".to_owned(),
        record: Value::Object(record).to_string(),
        contents: contents.filter(|_| keeps_contents).collect(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn each_form_of_the_callback_gives_the_same_records() {
        let call = r#"{"id": "chatcmpl-1", "trace_id": "run-7", "call_type": "acompletion", "status": "success",
            "model": "gpt-4o", "prompt_tokens": 3, "completion_tokens": 2, "startTime": 1767225599.25,
            "endTime": 1767225599.75, "response_cost": 0.00002, "cache_hit": null, "messages": [{"role": "user"}]}"#
            .replace('\n', " ");
        let read = |body: String| read(body.as_bytes(), false).unwrap().records;
        let records = read(call.clone());
        assert_eq!(records[0].subject, "run-7");
        let said: Value = serde_json::from_str(&records[0].record).unwrap();
        assert_eq!(
            (&said["latency_ms"], &said["operation"]),
            (&json!(500.0), &json!("chat"))
        );
        assert_eq!(said["tokens"], json!({ "input": 3, "output": 2 }));
        assert_eq!(said["occurred"], "2025-12-31T23:59:59.250000Z");
        let twice = [records[0].clone(), records[0].clone()];
        assert_eq!(read(format!("[{call}, null, {call}]")), twice);
        assert_eq!(read(format!("{call}\n{call}")), twice);
        assert!(super::read(b"[1]", false).is_err());
    }
}
