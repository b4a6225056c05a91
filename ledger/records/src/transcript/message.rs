//! Reads one message, in the format of any provider or convention. A model's response and its echo
//! in the next request go through the same code, and so give equal blocks.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value};

use super::json::{self, items, other_members};
use super::model::{Block, Part, Speaker, Tool, ToolResult};
use crate::transcript::wire::fields::{Fields as _, to_text};
use crate::transcript::wire::message::{
    CALL_IDS, CALLS, Call, Outcome, RESULTS, Reply, Role, TOOL_NAMES, ToolPart, listed_calls,
};

/// The members of messages and parts that say nothing to a reader.
const BOOKKEEPING: &[&str] = &[
    "cachePoint",
    "cache_control",
    "channel",
    "finish_reason",
    "id",
    "index",
    "logprobs",
    "model",
    "phase",
    "response_metadata",
    "role",
    "signature",
    "status",
    "stop_reason",
    "stop_sequence",
    "thought",
    "thoughtSignature",
    "thought_signature",
    "type",
    "usage",
    "usage_metadata",
];

const CONTENTS: &[&str] = &["content", "contents", "parts", "message", "text", "refusal"];
const REASONING: &[&str] = &["reasoning", "reasoning_content", "thinking"];

/// The members that hold a file or its address, directly or in one more such member.
const FILE_SOURCES: &[&str] = &[
    "audio",
    "b64_json",
    "blob",
    "bytes",
    "content",
    "data",
    "document",
    "file",
    "fileData",
    "fileUri",
    "file_data",
    "file_id",
    "file_uri",
    "file_url",
    "image",
    "image_url",
    "inlineData",
    "inline_data",
    "input_audio",
    "s3Location",
    "source",
    "uri",
    "url",
    "video",
];

/// Removes the envelopes of `OpenInference` and `LangChain`.
fn unwrap(message: &Value) -> &Value {
    if message.has("role") {
        return message;
    }
    let inner = ["message", "kwargs", "data"].map(|name| message.at(name));
    inner
        .into_iter()
        .find(|inner| speaker(inner).is_some())
        .unwrap_or(message)
}

/// Returns `None` unless the value is a message that names its role.
pub(super) fn speaker(message: &Value) -> Option<Speaker> {
    Some(match Role::of(message) {
        Some(Role::System) => Speaker::System,
        Some(Role::User) => Speaker::User,
        Some(Role::Assistant) => Speaker::Assistant,
        Some(Role::Tool) => Speaker::Tool,
        None => Speaker::Other(message.text("role")?.to_owned()),
    })
}

pub(super) fn is_message(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(is_message),
        _ => speaker(unwrap(value)).is_some() || value.has("parts") || value.has("call_id"),
    }
}

/// Returns whether a message, or one in a list, has a place for words. A customer's or an employee's
/// data may have a `role` too.
pub(super) fn has_content(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_content),
        _ => [CONTENTS, CALLS, &["call_id"]]
            .into_iter()
            .flatten()
            .any(|name| unwrap(value).get(name).is_some()),
    }
}

/// Returns whether a message may be only a piece of one: Gemini's SDKs keep each chunk of a streamed
/// response as a message.
pub(super) fn is_chunk(message: &Value) -> bool {
    message.text("role") == Some("model")
}

/// Reads a message, a bare part, or a list of these. `default` speaks where no role is named.
pub(super) fn read(value: &Value, default: &Speaker) -> Vec<Block> {
    if let Value::Array(list) = value
        && !list.iter().any(Value::is_number)
    {
        let read_group = |group: &[Value]| match group {
            [item] => read(item, default),
            chunks => {
                let parts = join_texts(chunks.iter().flat_map(message_parts).collect());
                parts
                    .into_iter()
                    .map(|part| Block::new(Speaker::Assistant, part))
                    .collect()
            }
        };
        return list
            .chunk_by(|previous, next| is_chunk(previous) && is_chunk(next))
            .flat_map(read_group)
            .collect();
    }

    let message = unwrap(value);
    let named = speaker(message);
    let parts = match named {
        Some(Speaker::Tool) => tool_message(message),
        None if !message.kind().is_empty() || !message.is_object() => parts(message),
        None if !message.has("parts") && !message.has("content") => parts(message),
        _ => message_parts(message),
    };

    let block = |part| {
        let speaker = match (&part, &named) {
            (_, Some(Speaker::System)) => Speaker::System,
            (
                Part::Tool(Tool {
                    arguments: None, ..
                }),
                _,
            ) => Speaker::Tool,
            (Part::Tool(_) | Part::Reasoning(_), None) => Speaker::Assistant,
            _ => named.as_ref().unwrap_or(default).clone(),
        };
        Block::new(speaker, part)
    };
    parts.into_iter().map(block).collect()
}

fn message_parts(message: &Value) -> Vec<Part> {
    let mut found = Vec::new();
    for name in REASONING.iter().filter(|name| message.has(name)) {
        found.push(Part::Reasoning(to_text(message.at(name))));
    }
    // Some servers send the reasoning under two names.
    found.dedup();

    for name in CONTENTS {
        found.extend(parts(message.at(name)));
    }
    if speaker(message) == Some(Speaker::Assistant) {
        found = join_texts(found);
    }

    found.extend(items(message.at("images")).iter().flat_map(file));
    found.extend(items(message.at("audio")).iter().flat_map(file));
    found.extend(listed_calls(message).map(tool_call));

    let known = [
        BOOKKEEPING,
        CONTENTS,
        REASONING,
        CALLS,
        &["audio", "images"],
    ];
    found.extend(other_members(message, &known).map(|(name, value)| data(name, value)));
    found
}

/// Joins the pieces into which streams and citations split a text. Citations go to the end.
pub(super) fn join_texts(parts: Vec<Part>) -> Vec<Part> {
    let mut joined = Vec::new();
    let mut citations = Vec::new();
    for part in parts {
        match (joined.last_mut(), &part) {
            (Some(Part::Text(text)), Part::Text(piece))
            | (Some(Part::Reasoning(text)), Part::Reasoning(piece)) => text.push_str(piece),
            (_, Part::Data { label, .. }) if label == "citations" => citations.push(part),
            _ => joined.push(part),
        }
    }
    joined.append(&mut citations);
    joined
}

/// Reads the content of a message.
pub(super) fn parts(content: &Value) -> Vec<Part> {
    match content {
        Value::Null => Vec::new(),
        Value::String(text) if text.is_empty() => Vec::new(),
        Value::String(text) => vec![Part::Text(text.clone())],
        Value::Array(list) if !list.iter().any(Value::is_number) => {
            list.iter().flat_map(parts).collect()
        }
        Value::Object(_) if content.kind().is_empty() => other_members(content, &[BOOKKEEPING])
            .flat_map(|(name, value)| named_part(name, value, content))
            .collect(),
        Value::Object(_) => typed_part(content),
        _ => vec![data("value", content)],
    }
}

/// Reads a part of Gemini or Converse, whose type is the name of its member.
fn named_part(name: &str, value: &Value, part: &Value) -> Vec<Part> {
    match name {
        "text" if part.enables("thought") => vec![Part::Reasoning(to_text(value))],
        "text" | "message_content" => parts(value),
        "reasoningContent" => vec![reasoning(value.get("reasoningText").unwrap_or(value))],
        "json" => vec![Part::Text(value.to_string())],
        "audio" | "b64_json" | "document" | "fileData" | "file_data" | "image" | "inlineData"
        | "inline_data" | "url" | "video" => file(value),
        _ => vec![ToolPart::from_member(name, value).map_or_else(|| data(name, value), tool)],
    }
}

fn typed_part(part: &Value) -> Vec<Part> {
    let kind = part.kind().replace('-', "_");
    match kind.as_str() {
        "text" | "input_text" | "output_text" | "refusal" => message_parts(part),
        "reasoning" | "redacted_thinking" | "thinking" | "thought" => vec![reasoning(part)],
        "audio"
        | "blob"
        | "computer_screenshot"
        | "document"
        | "file"
        | "image"
        | "image_url"
        | "input_audio"
        | "input_file"
        | "input_image"
        | "uri"
        | "video" => file(part),
        _ => vec![ToolPart::from_typed(part).map_or_else(|| data(part.kind(), part), tool)],
    }
}

fn reasoning(part: &Value) -> Part {
    let texts: Vec<_> = ["summary", "thinking", "text", "content"]
        .into_iter()
        .flat_map(|name| items(part.at(name)))
        .map(|item| to_text(item.get("text").unwrap_or(item)))
        .collect();
    if texts.iter().all(String::is_empty) {
        return Part::Reasoning("[not disclosed by the provider]".to_owned());
    }
    Part::Reasoning(texts.join("\n\n"))
}

pub(super) fn data(label: &str, value: &Value) -> Part {
    Part::Data {
        label: label.to_owned(),
        text: to_text(value),
    }
}

/// Reads an embedded or linked file, and the texts that come with it.
pub(super) fn file(part: &Value) -> Vec<Part> {
    const LABELS: &[&str] = &[
        "filename",
        "name",
        "title",
        "format",
        "mediaType",
        "media_type",
        "mimeType",
        "mime_type",
    ];
    const HINTS: &[&str] = &["detail", "expires_at", "modality"];

    let mut labels = Vec::new();
    let mut found = Vec::new();
    let mut source = part;
    let mut is_address = false;
    while let Some(name) = FILE_SOURCES.iter().find(|name| source.has(name)) {
        // Anthropic takes a document as plain text too.
        if source.kind() == "text" {
            break;
        }
        labels.extend(LABELS.iter().filter_map(|name| source.text(name)));
        let known = [BOOKKEEPING, LABELS, HINTS, &[name]];
        found.extend(
            other_members(source, &known).map(|(name, value)| match name.as_str() {
                "transcript" => Part::Text(to_text(value)),
                _ => data(name, value),
            }),
        );

        is_address = ["_id", "uri", "Uri", "url"]
            .iter()
            .any(|end| name.ends_with(end));
        source = source.at(name);
    }
    let Some(text) = source.as_str() else {
        return vec![data(part.text("type").unwrap_or("file"), part)];
    };

    let bytes = match text
        .strip_prefix("data:")
        .and_then(|url| url.split_once(";base64,"))
    {
        Some((media_type, encoded)) => {
            labels.push(media_type);
            decode(encoded)
        }
        None if is_address => None,
        None => decode(text),
    };
    let file = match bytes {
        Some(bytes) => embedded_file(&labels.join(", "), &bytes),
        None => Part::Reference(text.to_owned()),
    };
    found.insert(0, file);
    found
}

/// Decodes base64 in either alphabet. The pieces of a stream each have their own padding.
fn decode(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for piece in text.lines().collect::<String>().split('=') {
        let decoded = STANDARD_NO_PAD
            .decode(piece)
            .or_else(|_| URL_SAFE_NO_PAD.decode(piece));
        bytes.append(&mut decoded.ok()?);
    }
    Some(bytes)
}

pub(super) fn embedded_file(label: &str, bytes: &[u8]) -> Part {
    Part::File {
        label: if label.is_empty() { "unnamed" } else { label }.to_owned(),
        base64: STANDARD.encode(bytes),
    }
}

fn tool(part: ToolPart<'_>) -> Part {
    match part {
        ToolPart::Call(call) => tool_call(call),
        ToolPart::Reply(reply) => tool_result(reply),
    }
}

/// Shows a call. That of a tool which the provider runs may have its result too.
fn tool_call(call: Call<'_>) -> Part {
    let arguments = if call.arguments.is_null() {
        let others = other_members(call.details, &[BOOKKEEPING, CALL_IDS, TOOL_NAMES, RESULTS]);
        let members: Map<_, _> = others
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        Value::Object(members).to_string()
    } else {
        to_text(call.arguments)
    };

    let mut results = Vec::new();
    if RESULTS.iter().any(|name| call.source.has(name)) {
        results.push(read_result(Reply::read(call.source)));
    }
    Part::Tool(Tool {
        id: call.id.unwrap_or_default().to_owned(),
        name: call.name.unwrap_or(call.source.kind()).to_owned(),
        arguments: Some(arguments),
        results,
        entries: Vec::new(),
    })
}

/// Reads a message of the role `tool`, which either is a result or has results as its parts.
fn tool_message(message: &Value) -> Vec<Part> {
    if !message.at("content").is_string() {
        let parts = message_parts(message);
        if parts.iter().any(|part| matches!(part, Part::Tool(_))) {
            return parts;
        }
    }
    vec![tool_result(Reply::read(message))]
}

fn tool_result(reply: Reply<'_>) -> Part {
    let mut read = read_result(reply);
    let known = [BOOKKEEPING, CALL_IDS, TOOL_NAMES, RESULTS, &["is_error"]];
    for (name, value) in other_members(reply.source, &known) {
        match name.as_str() {
            "contents" | "parts" => read.parts.extend(parts(value)),
            _ => read.parts.push(data(name, value)),
        }
    }

    Part::Tool(Tool {
        id: reply.id.unwrap_or_default().to_owned(),
        name: reply.name.unwrap_or_default().to_owned(),
        results: vec![read],
        ..Tool::default()
    })
}

fn read_result(reply: Reply<'_>) -> ToolResult {
    let holder = reply.source;
    let values = RESULTS
        .iter()
        .filter_map(|name| holder.first_non_null(&[name]));
    ToolResult {
        parts: match holder.kind() {
            "image_generation_call" => values.flat_map(file).collect(),
            _ => values.flat_map(result_parts).collect(),
        },
        is_error: reply.outcome == Outcome::Failed,
        entry: None,
    }
}

/// Reads what a tool returned. That is any text or JSON, so only unmistakable parts are unpacked.
pub(super) fn result_parts(result: &Value) -> Vec<Part> {
    // Agents pass the parts of an MCP result on as JSON text.
    let parsed = result
        .as_str()
        .and_then(|text| json::parse(text.as_bytes()));
    let value = parsed.as_ref().unwrap_or(result);

    if are_parts(value) {
        return parts(value);
    }
    if are_parts(value.at("content")) {
        let mut found = parts(value.at("content"));
        found.extend(other_members(value, &[&["content"]]).map(|(name, value)| data(name, value)));
        return found;
    }
    vec![Part::Text(to_text(result))]
}

fn are_parts(value: &Value) -> bool {
    let is_part = |part: &Value| match part.kind() {
        // A row of the tool's own, whose members must all be shown.
        _ if part.has("id") || part.has("status") => false,
        "text" | "input_text" | "output_text" => part.at("text").is_string(),
        "audio"
        | "computer_screenshot"
        | "document"
        | "image"
        | "image_url"
        | "input_file"
        | "input_image"
        | "resource"
        | "resource_link" => true,
        _ => {
            let has_one_member = part.as_object().is_some_and(|members| members.len() == 1);
            has_one_member
                && (part.at("text").is_string()
                    || part.has("json")
                    || part.at("image").has("source"))
        }
    };
    !items(value).is_empty() && items(value).iter().all(is_part)
}
