//! Finds what a request's fingerprint drops, sorts or normalises, although it can change the
//! response.
//!
//! A model reads a schema or a tool's arguments as text, and writes its output in the schema's order.
//! A router chooses models and guardrails by `metadata`. The Responses API repeats the caller's
//! labels in its response.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::endpoint::Operation;

/// The members whose structure the API defines, so that the order within them does not matter.
const STRUCTURED: [&str; 9] = [
    "content",
    "contents",
    "input",
    "instances",
    "messages",
    "prompt",
    "requests",
    "system",
    "tools",
];

/// The members within those that hold JSON of the caller's own: a tool's arguments or result, or the
/// properties of a schema.
const FREE_FORM: [&str; 5] = ["args", "arguments", "input", "properties", "response"];

/// The members that the Responses API repeats.
const ECHOED: [&str; 5] = [
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "safety_identifier",
    "user",
];

type Members<'a> = BTreeMap<String, &'a RawValue>;

/// Returns those parts of a JSON object, without the white space between their tokens. It leaves
/// out the `labels` in `metadata`, unless the response repeats them.
pub(super) fn parts(operation: Operation, body: &[u8], labels: &[&str]) -> Vec<u8> {
    let echoes = operation == Operation::Responses;
    let mut parts = Vec::new();
    if echoes {
        // Never empty for this API, so that no response matches that an older release stored.
        parts.push(b'\n');
    }

    for (name, value) in serde_json::from_slice::<Members<'_>>(body).unwrap_or_default() {
        match name.as_str() {
            name if STRUCTURED.contains(&name) => add_free_form(value, &mut parts),
            name if echoes && (name == "metadata" || ECHOED.contains(&name)) => {
                add(name, value, &mut parts);
            }
            "metadata" => add_except(value, &[labels, &["user_id"]].concat(), &mut parts),
            "stream_options" => add_except(value, &["include_usage"], &mut parts),
            "cache_control" | "prompt_cache_options" => {}
            name if value.get().starts_with(['{', '[']) => add(name, value, &mut parts),
            _ => {}
        }
    }
    parts
}

fn members(object: &RawValue) -> Members<'_> {
    serde_json::from_str(object.get()).unwrap_or_default()
}

fn add_except(object: &RawValue, ignored: &[&str], parts: &mut Vec<u8>) {
    for (name, value) in members(object) {
        if !ignored.contains(&name.as_str()) {
            add(&name, value, parts);
        }
    }
}

fn add_free_form(value: &RawValue, parts: &mut Vec<u8>) {
    let text = value.get();
    if text.starts_with('[') {
        for item in serde_json::from_str::<Vec<&RawValue>>(text).unwrap_or_default() {
            add_free_form(item, parts);
        }
    } else if text.starts_with('{') {
        for (name, value) in members(value) {
            if FREE_FORM.contains(&name.as_str()) && value.get().starts_with('{') {
                add(&name, value, parts);
            } else {
                add_free_form(value, parts);
            }
        }
    }
}

/// Appends a member as one line, without the white space outside its strings.
fn add(name: &str, value: &RawValue, parts: &mut Vec<u8>) {
    parts.extend_from_slice(serde_json::Value::from(name).to_string().as_bytes());

    let mut is_in_string = false;
    let mut is_escaped = false;
    for byte in value.get().bytes() {
        if is_in_string || !byte.is_ascii_whitespace() {
            parts.push(byte);
        }
        if byte == b'"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    parts.push(b'\n');
}
