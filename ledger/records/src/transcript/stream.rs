//! Puts the events of a stored stream together, into the response that would have come at once.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::json;
use crate::transcript::wire::deltas::{Change, ItemEvent};
use crate::transcript::wire::events::{self, EventSplitter, Framing};
use crate::transcript::wire::fields::{Fields as _, is_blank};
use crate::transcript::wire::frames::EventMessage;
use crate::transcript::wire::message::Call;
use crate::transcript::wire::text_run::TextRun;

/// The members that servers repeat in each piece, instead of continuing them.
const REPEATED: [&str; 7] = [
    "channel",
    "finish_reason",
    "format",
    "id",
    "name",
    "role",
    "type",
];

/// The lists beside the choices of a chunk. Each chunk that has one has all of it so far.
const SOURCES: [&str; 2] = ["citations", "search_results"];

/// The events that have nothing to read.
const SILENT: [&str; 9] = [
    "contentBlockStop",
    "content_block_stop",
    "messageStart",
    "messageStop",
    "message_delta",
    "message_stop",
    "metadata",
    "ping",
    "speech.audio.done",
];

/// Splits a stream into its events. One that is no JSON becomes a string.
pub(super) fn split(framing: Framing, bytes: &[u8]) -> Vec<Value> {
    let mut splitter = EventSplitter::new(framing);
    let mut frames = splitter.take(bytes);
    frames.push(splitter.rest());

    let mut events = Vec::new();
    let mut run: Option<TextRun> = None;
    for frame in frames {
        if run.as_mut().is_some_and(|run| run.absorb(&frame)) {
            continue;
        }
        events.extend(run.take().and_then(TextRun::finish));

        let Some(event) = read_frame(framing, &frame) else {
            continue;
        };
        // The events of an unknown format are shown one by one.
        if event.get("choices").is_some() || ItemEvent::detect(&event).is_some() {
            run = TextRun::after(frame, event.clone());
        }
        events.push(event);
    }
    events.extend(run.and_then(TextRun::finish));
    events
}

fn read_frame(framing: Framing, frame: &[u8]) -> Option<Value> {
    if framing == Framing::Messages
        && let Some(message) = EventMessage::parse(frame)
    {
        let error = || json!({ "error": String::from_utf8_lossy(message.payload) });
        return Some(message.event().unwrap_or_else(error));
    }

    let data = events::data(frame);
    match data.as_deref().unwrap_or(frame.trim_ascii()) {
        b"" | b"[DONE]" | [b':', ..] => None,
        data => json::parse(data).or_else(|| Some(String::from_utf8_lossy(data).into())),
    }
}

/// Returns the response that the deltas add up to, and then every event that is no delta. The
/// chunks of Gemini, Ollama and most Bedrock models are such events: each is a response in itself.
pub(super) fn assemble(events: &[Value]) -> Vec<Value> {
    let mut response = Assembly::default();
    for event in events {
        response.add(event);
    }

    let mut bodies = Vec::new();
    for (index, choice) in response.choices {
        let mut message = choice.message;
        merge(
            &mut message,
            &json!({ "role": "assistant", "tool_calls": choice.calls }),
        );
        bodies.push(json!({ "choices": [{ "index": index, "message": message }] }));
    }
    if let Some(Value::Object(last)) = bodies.last_mut() {
        last.append(&mut response.sources);
    }
    if !response.items.is_empty() {
        bodies.push(json!({ "output": response.items.into_values().collect::<Value>() }));
    }
    bodies.append(&mut response.others);
    bodies
}

#[derive(Default)]
struct Assembly {
    choices: BTreeMap<u64, Choice>,
    /// Content blocks, or the items of the Responses API.
    items: BTreeMap<u64, Value>,
    sources: Map<String, Value>,
    others: Vec<Value>,
}

#[derive(Default)]
struct Choice {
    message: Value,
    calls: Vec<Value>,
    /// The position of the latest call with each index.
    latest: BTreeMap<u64, usize>,
}

impl Assembly {
    fn add(&mut self, event: &Value) {
        for name in SOURCES {
            if !event.list(name).is_empty() {
                self.sources.insert(name.to_owned(), event.at(name).clone());
            }
        }

        if event
            .list("choices")
            .iter()
            .any(|choice| choice.get("delta").is_some())
        {
            return self.add_chat_chunk(event);
        }
        if let Some(ItemEvent { index, change }) = ItemEvent::detect(event) {
            let item = self.item(Some(index));
            return match change {
                Change::Set(value) => item.clone_from(value),
                Change::Append(delta) => merge(item, &delta.to_patch()),
            };
        }

        let event_type = event.text("event_type").unwrap_or_default();
        if event_type.starts_with("step.") || event_type.starts_with("interaction.") {
            return self.add_error(event.at("interaction"));
        }

        let index = event.count("index");
        match event.kind() {
            "message_start" => self
                .items
                .extend((0..).zip(event.at("message").list("content").to_vec())),
            "speech.audio.delta" => merge(self.item(index), &json!({ "audio": event.at("audio") })),
            "transcript.text.delta" => merge(self.item(index), event.at("delta")),
            "transcript.text.done" => *self.item(index) = event.at("text").clone(),
            kind if kind.starts_with("response.") => self.add_response(event.at("response")),
            _ if is_silent(event) => {}
            _ => self.others.push(event.clone()),
        }
    }

    fn item(&mut self, index: Option<u64>) -> &mut Value {
        self.items.entry(index.unwrap_or(0)).or_default()
    }

    fn add_error(&mut self, holder: &Value) {
        if holder.has("error") {
            self.others.push(json!({ "error": holder.at("error") }));
        }
    }

    fn add_chat_chunk(&mut self, chunk: &Value) {
        self.add_error(chunk);
        for piece in chunk.list("choices") {
            self.add_error(piece);
            let choice = self
                .choices
                .entry(piece.count("index").unwrap_or(0))
                .or_default();
            let mut delta = piece.at("delta").clone();
            let calls = delta
                .get_mut("tool_calls")
                .map(Value::take)
                .unwrap_or_default();

            merge(&mut choice.message, &delta);
            for call in json::items(&calls) {
                choice.add_call(call);
            }
        }
    }

    /// A finished response repeats its deltas, so these count only if the stream broke off.
    fn add_response(&mut self, response: &Value) {
        self.add_error(response);
        if response.has("output") {
            self.items = (0..).zip(response.list("output").to_vec()).collect();
        }
    }
}

impl Choice {
    fn add_call(&mut self, piece: &Value) {
        let index = piece.count("index").unwrap_or(0);
        let latest = self
            .latest
            .get(&index)
            .and_then(|position| self.calls.get_mut(*position));
        let Call { id, name, .. } = Call::read(piece);
        match latest {
            Some(call) if events::continues_call(call.text("id"), id, name.is_some()) => {
                merge(call, piece);
            }
            _ => {
                self.latest.insert(index, self.calls.len());
                self.calls.push(piece.clone());
            }
        }
    }
}

fn is_silent(event: &Value) -> bool {
    // An event of Converse is named by its only member.
    let mut members = event.as_object().into_iter().flatten();
    let is_silent = |name: &str| SILENT.contains(&name) || name.starts_with("amazon-bedrock-");
    is_silent(event.kind()) || (event.is_object() && members.all(|(name, _)| is_silent(name)))
}

/// Appends a delta's texts and lists to those of the same name. It needs to know no member, so
/// those that a provider adds are kept.
fn merge(whole: &mut Value, delta: &Value) {
    match (whole, delta) {
        (_, Value::Null) => {}
        (Value::String(text), Value::String(piece)) => text.push_str(piece),
        (Value::Array(items), _) => items.extend_from_slice(json::items(delta)),
        (Value::Object(members), Value::Object(pieces)) => {
            for (name, piece) in pieces {
                let member = members.entry(name).or_insert(Value::Null);
                if !REPEATED.contains(&name.as_str()) || is_blank(member) {
                    merge(member, piece);
                }
            }
        }
        // Mistral switches between a text and a list of parts.
        (whole @ Value::String(_), _) => *whole = json!([whole.take(), delta]),
        (whole, _) => *whole = delta.clone(),
    }
}
