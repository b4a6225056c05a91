//! Finds the messages in the JSON of a request or a response.

use std::collections::BTreeMap;

use serde_json::Value;

use super::history::Message;
use super::json::{items, other_members};
use super::message::{self, data, is_message};
use super::model::{Block, Part, Speaker};
use super::stream;
use crate::transcript::wire::fields::Fields as _;

/// The members of a request that hold its system prompt.
pub(super) const SYSTEM: &[&str] = &[
    "instructions",
    "preamble",
    "system",
    "systemInstruction",
    "systemPrompt",
    "system_instruction",
    "system_instructions",
    "system_prompt",
];

/// The members of a request that hold its messages, in the order of the conversation.
pub(super) const MESSAGES: &[&str] = &[
    "chat_history",
    "messages",
    "contents",
    "content",
    "input",
    "inputText",
    "message",
    "prompt",
];

/// The members by which a request continues a history that the provider keeps.
const CONTINUATIONS: &[&str] = &[
    "conversation",
    "previous_interaction_id",
    "previous_response_id",
    "thread",
];

/// The members of a response, or of one of its choices, that hold the output.
const OUTPUTS: &[&str] = &[
    "message",
    "content",
    "output",
    "text",
    "response",
    "completion",
    "generation",
    "outputText",
    "steps",
];

/// The members of a response that list its choices.
const CHOICES: &[&str] = &["choices", "candidates", "generations", "outputs", "results"];

/// The members beside an output that a reader needs. The rest are counts, IDs and echoed settings.
const ADDITIONS: &[&str] = &[
    "citationMetadata",
    "citations",
    "error",
    "groundingMetadata",
    "promptFeedback",
    "search_results",
    "tool_calls",
];

/// A provider's response has at least one of these members.
const ENVELOPE: &[&str] = &[
    "candidates",
    "choices",
    "created",
    "error",
    "finish_reason",
    "generations",
    "images",
    "inputTextTokenCount",
    "model",
    "object",
    "role",
    "stopReason",
    "stop_reason",
    "usage",
    "usageMetadata",
];

/// The blocks of a request.
#[derive(Default)]
pub(super) struct Request {
    /// The system prompt before the first message.
    pub(super) system: Vec<Block>,
    pub(super) settings: Vec<Block>,
    /// The messages before `messages` that an earlier request had too, and that were not parsed.
    pub(super) repeated: Vec<Message>,
    pub(super) messages: Vec<Block>,
    /// True if the messages are a list that repeats the conversation so far.
    pub(super) has_history: bool,
    pub(super) is_cut: bool,
}

impl Request {
    pub(super) fn from_part(speaker: Speaker, part: Part) -> Self {
        Self {
            messages: vec![Block::new(speaker, part)],
            ..Self::default()
        }
    }

    pub(super) fn from_json(body: &Value) -> Self {
        let mut request = Self::default();
        if is_message(body) && message::has_content(body) {
            request.messages = message::read(body, &Speaker::User);
            request.has_history = true;
        } else if MESSAGES.iter().any(|name| body.has(name)) {
            request.read_members(body);
        } else {
            return Self::from_part(Speaker::Request, data("JSON", body));
        }

        let is_system = |block: &&Block| block.speaker == Speaker::System;
        let leading = request.messages.iter().take_while(is_system).count();
        request.system.extend(request.messages.drain(..leading));
        request
    }

    fn read_members(&mut self, body: &Value) {
        for name in SYSTEM {
            self.add_system_prompt(body.at(name));
        }

        for name in MESSAGES {
            let value = body.at(name);
            let has_roles = is_message(value);
            self.has_history |= has_roles;
            if value.is_object() && !has_roles {
                self.messages
                    .push(Block::new(Speaker::Request, data(name, value)));
            } else {
                self.messages.extend(message::read(value, &Speaker::User));
            }
        }
        self.has_history &= !CONTINUATIONS.iter().any(|name| body.has(name));

        let images = items(body.at("images")).iter().flat_map(message::file);
        self.messages
            .extend(images.map(|image| Block::new(Speaker::User, image)));

        let known = [
            SYSTEM,
            MESSAGES,
            CONTINUATIONS,
            &["images", "model", "stream", "stream_options"],
        ];
        let setting =
            |(name, value): (&String, _)| Block::new(Speaker::Settings, data(name, value));
        self.settings = other_members(body, &known).map(setting).collect();
    }

    /// Gemini's SDKs give the system prompt the role `user`, so its own role is ignored.
    pub(super) fn add_system_prompt(&mut self, prompt: &Value) {
        let blocks = message::read(prompt, &Speaker::System).into_iter();
        self.system
            .extend(blocks.map(|block| Block::new(Speaker::System, block.part)));
    }
}

/// Reads a response, a list of output messages, or the events of a stream.
pub(super) fn read_response(response: &Value) -> Vec<Block> {
    let bodies = match response {
        Value::Array(events) if events.iter().any(Value::is_object) => &stream::assemble(events),
        // An application's own object, of which no member can be taken for bookkeeping.
        Value::Object(members)
            if members.len() > 1 && !ENVELOPE.iter().any(|name| members.contains_key(*name)) =>
        {
            return vec![Block::new(Speaker::Assistant, data("response", response))];
        }
        single => std::slice::from_ref(single),
    };

    let mut choices: BTreeMap<u64, Vec<Part>> = BTreeMap::new();
    for body in bodies {
        let listed = CHOICES.iter().find_map(|name| body.at(name).as_array());
        for (position, choice) in (0..).zip(listed.into_iter().flatten()) {
            let index = choice.count("index").unwrap_or(position);
            choices
                .entry(index)
                .or_default()
                .extend(items(choice).iter().flat_map(read_output));
        }

        let parts = if listed.is_some() {
            additions(body)
        } else {
            read_output(body)
        };
        choices.entry(0).or_default().extend(parts);
    }

    let count = choices.len();
    let keeps_texts_apart = has_several_messages(bodies);
    let mut blocks = Vec::new();
    for (number, parts) in (1..).zip(choices.into_values()) {
        if count > 1 {
            blocks.push(Block::remark(format!("Alternative {number} of {count}:")));
        }
        let parts = if keeps_texts_apart {
            parts
        } else {
            message::join_texts(parts)
        };
        blocks.extend(
            parts
                .into_iter()
                .map(|part| Block::new(Speaker::Assistant, part)),
        );
    }
    blocks
}

/// Complete messages are echoed one by one, so their texts must stay apart.
fn has_several_messages(bodies: &[Value]) -> bool {
    let outputs = bodies
        .iter()
        .flat_map(|body| body.list("output"))
        .chain(bodies);
    outputs.filter(|output| output.has("role")).count() > 1
}

fn read_output(holder: &Value) -> Vec<Part> {
    let read = |value| items(value).iter().flat_map(read_output_item);
    if message::speaker(holder).is_some() || holder.has("call_id") || holder.kind() == "reasoning" {
        return read(holder).collect();
    }

    let mut parts = Vec::new();
    parts.extend(
        holder
            .text("thinking")
            .map(|text| Part::Reasoning(text.to_owned())),
    );

    let output = match holder.at("message") {
        // Such a message is an error's, and not the model's.
        Value::String(_) => None,
        _ => holder.first_non_null(OUTPUTS),
    };
    let is_readable = |output: &&Value| {
        !output.is_object() || is_message(output) || output.get("content").is_some()
    };
    if let Some(output) = output.filter(is_readable) {
        parts.extend(read(output));
    } else if let Some(images) = holder.first_non_null(&["images", "b64_json"]) {
        parts.extend(items(images).iter().flat_map(message::file));
    } else if holder
        .list("data")
        .iter()
        .any(|item| item.has("b64_json") || item.has("url"))
    {
        parts.extend(read(holder.at("data")));
    } else if !ADDITIONS
        .iter()
        .chain(&["finishReason", "usageMetadata"])
        .any(|name| holder.has(name))
    {
        parts.push(data(holder.text("type").unwrap_or("response"), holder));
    }

    parts.extend(additions(holder));
    parts
}

fn read_output_item(item: &Value) -> Vec<Part> {
    let blocks = message::read(item, &Speaker::Assistant);
    // Some frameworks return the whole conversation, which must not pass for the model's words.
    if blocks
        .iter()
        .any(|block| matches!(block.speaker, Speaker::System | Speaker::User))
    {
        return vec![data("message", item)];
    }
    blocks.into_iter().map(|block| block.part).collect()
}

fn additions(holder: &Value) -> Vec<Part> {
    let present = ADDITIONS.iter().filter(|name| holder.has(name));
    present.map(|name| data(name, holder.at(name))).collect()
}
