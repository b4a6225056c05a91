//! Derives a call's marks, alike from each observer's form of its output.
//!
//! They are plain digests in the journal, and are keyed on the way to the ledger.

use candor_ledger::digest::sha3_256;
use candor_records::record::action::Marks;
use serde_json::Value;

/// The members under which formats nest their text.
const WRAPPERS: [&str; 7] = [
    "text",
    "content",
    "parts",
    "message",
    "choices",
    "candidates",
    "output",
];

/// The most levels of JSON inside JSON strings.
const NESTING_MAX: usize = 4;

/// A shorter answer, such as a greeting, may be given to many persons at once.
const DISTINCTIVE_BYTES_MIN: usize = 64;

/// The start of the unkeyed mark of a longer one.
pub(super) const DISTINCTIVE: &str = "long:";

/// The most tool calls of one answer, as in `requested_tools`.
const REQUESTS_MAX: usize = 32;

/// Returns the marks of a proxied answer, from its text and the ID and arguments of each tool call.
pub(crate) fn for_answer<'t>(text: &str, tools: impl Iterator<Item = (&'t str, &'t str)>) -> Marks {
    let mut marks = Marks::default();
    marks.output = output_mark(text);
    marks.requests = tools
        .take(REQUESTS_MAX)
        .map(|(id, arguments)| (id.to_owned(), arguments_mark(arguments)))
        .collect();
    marks
}

/// Returns the marks of an answer as telemetry quotes it.
pub(crate) fn for_quoted_answer(answer: &str) -> Marks {
    let mut marks = Marks::default();
    let Ok(json) = serde_json::from_str::<Value>(answer) else {
        marks.output = output_mark(answer);
        return marks;
    };

    marks.output = output_mark(&nested_text(&json));
    let mut ids = Vec::new();
    collect_tool_ids(&json, &mut ids);
    marks.requests = ids
        .into_iter()
        .take(REQUESTS_MAX)
        .map(|id| (id.to_owned(), String::new()))
        .collect();
    marks
}

/// Returns the marks of a tool call.
pub(crate) fn for_tool(arguments: Option<&str>, result: Option<&str>) -> Marks {
    let mut marks = Marks::default();
    marks.arguments = arguments.map(arguments_mark);
    marks.output = result.and_then(output_mark);
    marks
}

fn arguments_mark(arguments: &str) -> String {
    match serde_json::from_str::<Value>(arguments) {
        Ok(Value::Null) => digest("{}"),
        Ok(mut json) => {
            json.sort_all_objects();
            digest(&json.to_string())
        }
        Err(_) if arguments.trim().is_empty() => digest("{}"),
        Err(_) => digest(arguments),
    }
}

fn output_mark(output: &str) -> Option<String> {
    let mut text = output.to_owned();
    for _ in 0..NESTING_MAX {
        let inner = serde_json::from_str(&text).map(|json| nested_text(&json));
        match inner {
            Ok(inner) if !inner.is_empty() => text = inner,
            _ => break,
        }
    }

    // Observers join the parts of a text in different ways.
    text.retain(|char| !char.is_whitespace());
    match text.len() {
        0 => None,
        1..DISTINCTIVE_BYTES_MIN => Some(digest(&text)),
        _ => Some(format!("{DISTINCTIVE}{}", digest(&text))),
    }
}

fn nested_text(json: &Value) -> String {
    match json {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(nested_text).collect(),
        Value::Object(members) if members.get("type").is_none_or(|kind| kind != "reasoning") => {
            // Flattened attributes have names such as `0.message.content`.
            let is_wrapper = |name: &str| {
                name.rsplit('.')
                    .next()
                    .is_some_and(|last| WRAPPERS.contains(&last))
            };
            members
                .iter()
                .filter(|(name, _)| is_wrapper(name))
                .map(|(_, value)| nested_text(value))
                .collect()
        }
        _ => String::new(),
    }
}

fn collect_tool_ids<'j>(json: &'j Value, ids: &mut Vec<&'j str>) {
    match json {
        Value::Array(items) => items.iter().for_each(|item| collect_tool_ids(item, ids)),
        Value::Object(members) => {
            let kind = members.get("type").and_then(Value::as_str);
            if matches!(
                kind,
                Some("function" | "function_call" | "tool_call" | "tool_use")
            ) {
                ids.extend(
                    members
                        .get("call_id")
                        .or(members.get("id"))
                        .and_then(Value::as_str),
                );
            } else {
                members
                    .values()
                    .for_each(|member| collect_tool_ids(member, ids));
            }
        }
        _ => {}
    }
}

fn digest(text: &str) -> String {
    hex::encode(sha3_256(text.as_bytes()))
}
