//! Decodes the events with which a stream builds the numbered items of a response.

use std::borrow::Cow;

use serde_json::{Value, json};

use super::fields::{Fields as _, to_text};

/// The APIs that stream numbered items. They call them content blocks, steps or output items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Converse,
    Interactions,
    Messages,
    Responses,
}

/// An event about one item.
#[derive(Clone, Copy, Debug)]
pub struct ItemEvent<'v> {
    pub index: u64,
    pub change: Change<'v>,
}

/// The effect of an event on its item.
#[derive(Clone, Copy, Debug)]
pub enum Change<'v> {
    /// The item as it begins, or as it has ended.
    Set(&'v Value),
    Append(Delta<'v>),
}

/// A further piece of an item.
#[derive(Clone, Copy, Debug)]
pub struct Delta<'v> {
    pub value: &'v Value,
    format: Format,
    /// The type of its event.
    kind: &'v str,
}

impl<'v> ItemEvent<'v> {
    /// Returns `None` for an event about the whole response, or one of another format.
    pub fn read(format: Format, event: &'v Value) -> Option<Self> {
        let (kind, body, index) = match format {
            // An event of Converse is named by its member.
            Format::Converse => {
                let mut kinds = ["contentBlockStart", "contentBlockDelta"].into_iter();
                let kind = kinds.find(|kind| event.enables(kind))?;
                (kind, event.at(kind), "contentBlockIndex")
            }
            Format::Interactions => (event.text("event_type")?, event, "index"),
            Format::Messages => (event.kind(), event, "index"),
            Format::Responses => (
                event.kind().strip_prefix("response.")?,
                event,
                "output_index",
            ),
        };

        let value = body.at("delta");
        let append = Change::Append(Delta {
            value,
            format,
            kind,
        });
        let change = match (format, kind) {
            (Format::Converse, "contentBlockStart") => Change::Set(body.at("start")),
            (Format::Interactions, "step.start") => Change::Set(body.at("step")),
            (Format::Messages, "content_block_start") => Change::Set(body.at("content_block")),
            (Format::Responses, _) if body.has("item") => Change::Set(body.at("item")),
            (Format::Converse, _)
            | (Format::Interactions, "step.delta")
            | (Format::Messages, "content_block_delta") => append,
            (Format::Responses, _) if body.text("delta").is_some() => append,
            _ => return None,
        };
        let index = body.count(index).unwrap_or(0);
        Some(Self { index, change })
    }

    /// Like [`Self::read`], for an event whose format is not known.
    pub(crate) fn detect(event: &'v Value) -> Option<Self> {
        [
            Format::Converse,
            Format::Interactions,
            Format::Messages,
            Format::Responses,
        ]
        .into_iter()
        .find_map(|format| Self::read(format, event))
    }
}

impl<'v> Delta<'v> {
    /// Returns a piece of the answer's text. Reasoning is none.
    pub fn text(self) -> Option<&'v str> {
        match self.format {
            Format::Converse | Format::Messages => self.value.text("text"),
            Format::Interactions if self.value.kind() == "text" => self.value.text("text"),
            Format::Responses if self.kind == "output_text.delta" => self.value.as_str(),
            _ => None,
        }
    }

    /// Returns a piece of the text with which the model declines.
    pub fn refusal(self) -> Option<&'v str> {
        match self.kind {
            "refusal.delta" => self.value.as_str(),
            _ => None,
        }
    }

    /// Returns a piece of a tool call's arguments.
    pub fn arguments(self) -> Option<String> {
        let piece = match (self.format, self.kind) {
            (Format::Converse, _) => self.value.at("toolUse").at("input"),
            (Format::Interactions, _) => self.value.at("arguments"),
            (Format::Messages, _) => self.value.at("partial_json"),
            (_, "function_call_arguments.delta" | "custom_tool_call_input.delta") => self.value,
            _ => return None,
        };
        Some(to_text(piece)).filter(|piece| !piece.is_empty())
    }

    /// Returns the whole piece in the shape of its item, whose texts and lists it continues.
    pub(crate) fn to_patch(self) -> Cow<'v, Value> {
        let delta = self.value;
        Cow::Owned(match (self.format, delta.kind()) {
            (Format::Interactions, "thought_summary") => {
                json!({ "summary": [delta.at("content")] })
            }
            (Format::Interactions, "audio" | "document" | "image" | "text" | "video") => {
                json!({ "type": "model_output", "content": [delta] })
            }
            (Format::Messages, _) if delta.enables("citation") => {
                json!({ "citations": [delta.at("citation")] })
            }
            (Format::Responses, _) if self.kind.contains("_call") => json!({ "arguments": delta }),
            (Format::Responses, _) => json!({ "text": delta }),
            _ => return Cow::Borrowed(delta),
        })
    }
}
