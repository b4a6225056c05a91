//! Decodes a stored content: a stream, JSON, a form, a text or a file.

use std::io::Read as _;

use serde_json::Value;

use super::body::{self, Request};
use super::message::{self, embedded_file};
use super::model::{Block, Part, Speaker};
use super::{json, stream};
use crate::transcript::wire::events::Framing;
use crate::transcript::wire::multipart;

/// The roles of the contents that a transcript is made from.
pub mod role {
    pub const ANSWER: &str = "answer";
    /// The text of a stream, which the proxy stores beside its events.
    pub const ANSWER_TEXT: &str = "answer_text";
    pub const ARGUMENTS: &str = "arguments";
    pub const INPUT: &str = "input";
    pub const OUTPUT: &str = "output";
    pub const PROMPT: &str = "prompt";
    pub const REQUEST: &str = "request";
    pub const RESULT: &str = "result";
    pub const SYSTEM_PROMPT: &str = "system_prompt";

    pub const ALL: [&str; 9] = [
        ANSWER,
        ANSWER_TEXT,
        ARGUMENTS,
        INPUT,
        OUTPUT,
        PROMPT,
        REQUEST,
        RESULT,
        SYSTEM_PROMPT,
    ];

    /// The ID of the call's session, of which the entry has only a keyed digest.
    pub const SESSION: &str = "session";

    /// The roles of what a model was sent, which repeats the conversation so far.
    pub const REQUESTS: &[&str] = &[REQUEST, PROMPT, INPUT];

    /// Returns the words by which a page names a role.
    pub fn label(role: &str) -> String {
        match role {
            ANSWER => "response".to_owned(),
            ANSWER_TEXT => "response text".to_owned(),
            _ => role.replace('_', " "),
        }
    }
}

/// Starts the text that the SDK returns in place of a content under another tenant key.
pub const UNREADABLE_PREFIX: &str = "cannot be read: cannot decrypt the value of entry ";

/// The most bytes that are unpacked from a request that was stored compressed.
const UNPACKED_LEN_MAX: u64 = 32 << 20;

/// The length from which an unbroken run of base64 counts as a file.
const FILE_LEN_MIN: usize = 1024;

/// A decrypted content of a record.
#[derive(Clone, Copy, Debug)]
pub struct Content<'c> {
    pub(super) role: &'c str,
    media_type: &'c str,
    pub(super) bytes: &'c [u8],
}

pub(super) enum Decoded {
    /// A stream is the list of its events.
    Json(Value),
    /// The start of JSON that was cut off.
    CutJson(Value),
    Text(String),
    Binary,
}

impl<'c> Content<'c> {
    pub fn new(role: &'c str, media_type: &'c str, bytes: &'c [u8]) -> Self {
        Self {
            role,
            media_type,
            bytes,
        }
    }

    /// Returns the content as JSON, if it is that.
    pub(crate) fn json(self) -> Option<Value> {
        match self.decode() {
            Decoded::Json(value) => Some(value),
            _ => None,
        }
    }

    /// Reads it as a request: the system prompt, and then the messages.
    pub(crate) fn request_blocks(self) -> Vec<Block> {
        let mut request = self.read_request();
        request.system.append(&mut request.messages);
        request.system
    }

    pub(super) fn with_bytes(self, bytes: &'c [u8]) -> Self {
        Self { bytes, ..self }
    }

    pub(super) fn decode(self) -> Decoded {
        let unpacked = gunzip(self.bytes);
        let bytes = unpacked.as_deref().unwrap_or(self.bytes);
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        if let Some(framing) = Framing::from_media_type(self.media_type) {
            return Decoded::Json(stream::split(framing, bytes).into());
        }
        if let Some(value) = json::parse(bytes) {
            return Decoded::Json(json::unflatten(&value).unwrap_or(value));
        }

        if self.media_type.contains("json") {
            if let Ok(text) = serde_json::from_slice(bytes) {
                return Decoded::Text(text);
            }
            if let Some(value) = json::parse_start(bytes) {
                return Decoded::CutJson(value);
            }
        }
        if self.media_type.starts_with("text/") || std::str::from_utf8(bytes).is_ok() {
            return Decoded::Text(String::from_utf8_lossy(bytes).into_owned());
        }
        Decoded::Binary
    }

    pub(super) fn read_request(self) -> Request {
        if let Some(messages) = self.read_form() {
            return Request {
                messages,
                ..Request::default()
            };
        }
        match self.decode() {
            Decoded::Json(body) => Request::from_json(&body),
            Decoded::CutJson(body) => Request {
                is_cut: true,
                ..Request::from_json(&body)
            },
            Decoded::Text(text) if json::starts_like_json(text.as_bytes()) => {
                Request::from_part(Speaker::Request, Part::Text(text))
            }
            Decoded::Text(text) => Request::from_part(Speaker::User, Part::Text(text)),
            Decoded::Binary => Request::from_part(Speaker::Request, self.to_file()),
        }
    }

    fn read_form(self) -> Option<Vec<Block>> {
        let fields = multipart::fields(self.media_type, self.bytes)?;
        let block = |field: multipart::FormField<'_>| {
            let text = || String::from_utf8_lossy(field.value).into_owned();
            match (field.file_name, field.name) {
                (Some(name), _) => Block::new(Speaker::User, embedded_file(name, field.value)),
                (None, "prompt") => Block::new(Speaker::User, Part::Text(text())),
                (None, name) => Block::new(Speaker::Settings, message::data(name, &text().into())),
            }
        };
        (!fields.is_empty()).then(|| fields.into_iter().map(block).collect())
    }

    pub(crate) fn read_response(self) -> Vec<Block> {
        if self.role == role::ANSWER_TEXT {
            return vec![Block::new(Speaker::Assistant, Part::Text(self.to_text()))];
        }
        match self.decode() {
            Decoded::Json(body) => body::read_response(&body),
            Decoded::CutJson(body) => {
                let mut blocks = body::read_response(&body);
                blocks.push(Block::remark("The stored response is cut off here."));
                blocks
            }
            Decoded::Text(text) => vec![Block::new(Speaker::Assistant, Part::Text(text))],
            Decoded::Binary => vec![Block::new(Speaker::Assistant, self.to_file())],
        }
    }

    /// Returns what the model said in a provider's response or stream.
    pub fn answer_text(self) -> String {
        let blocks = self.read_response();
        let texts: Vec<_> = blocks.iter().map(|block| block.part.to_text()).collect();
        texts.join("\n")
    }

    /// Like [`Self::answer_text`], without the reasoning. It is `None` if a file is part of the answer.
    pub fn spoken_text(self) -> Option<String> {
        let mut texts = Vec::new();
        for block in self.read_response() {
            match block.part {
                Part::File { .. } => return None,
                Part::Reasoning(_) => {}
                part => texts.push(part.to_text()),
            }
        }
        Some(texts.join("\n"))
    }

    pub(super) fn read_result(self) -> Vec<Part> {
        match self.decode() {
            Decoded::Binary => vec![self.to_file()],
            _ => message::result_parts(&self.to_text().into()),
        }
    }

    pub(super) fn to_text(self) -> String {
        String::from_utf8_lossy(self.bytes).into_owned()
    }

    fn to_file(self) -> Part {
        embedded_file(self.media_type, self.bytes)
    }
}

/// Earlier gateways stored a compressed request as it came.
fn gunzip(bytes: &[u8]) -> Option<Vec<u8>> {
    if !bytes.starts_with(b"\x1f\x8b") {
        return None;
    }
    let mut unpacked = Vec::new();
    let decoder = flate2::read::GzDecoder::new(bytes);
    decoder
        .take(UNPACKED_LEN_MAX)
        .read_to_end(&mut unpacked)
        .ok()?;
    Some(unpacked)
}

/// Returns all that a person could read in a content, for a search: each text on a new line, with
/// a stream's pieces joined, without JSON's escapes, and without embedded files.
pub fn readable_text(media_type: &str, bytes: &[u8]) -> String {
    let content = Content::new("", media_type, bytes);
    let mut lines = String::new();
    let blocks = match content.decode() {
        Decoded::Json(value) | Decoded::CutJson(value) => {
            if Framing::from_media_type(media_type).is_none() {
                add_value(&value, &mut lines);
            }
            // A response may have its text in pieces, and so may a list of events.
            if value.is_array() || value.get("role").is_some() || value.get("candidates").is_some()
            {
                body::read_response(&value)
            } else {
                Vec::new()
            }
        }
        Decoded::Text(text) => return text,
        Decoded::Binary => content.read_form().unwrap_or_default(),
    };

    for block in blocks {
        add_part(&block.part, &mut lines);
    }
    lines
}

fn add_part(part: &Part, lines: &mut String) {
    match part {
        Part::Text(text)
        | Part::Reasoning(text)
        | Part::Reference(text)
        | Part::Data { text, .. }
        | Part::File { label: text, .. } => add_text(text, lines),
        Part::Tool(tool) => {
            add_text(&tool.name, lines);
            add_text(tool.arguments.as_deref().unwrap_or_default(), lines);
            for part in tool.results.iter().flat_map(|result| &result.parts) {
                add_part(part, lines);
            }
        }
    }
}

fn add_value(value: &Value, lines: &mut String) {
    match value {
        Value::Null | Value::Bool(_) => {}
        Value::Number(number) => add_text(&number.to_string(), lines),
        Value::String(text) => add_text(text, lines),
        Value::Array(items) => items.iter().for_each(|item| add_value(item, lines)),
        Value::Object(members) => members.values().for_each(|member| add_value(member, lines)),
    }
}

fn add_text(text: &str, lines: &mut String) {
    let payload = text
        .strip_prefix("data:")
        .and_then(|url| url.split_once(','));
    let payload = payload.map_or(text, |(_, payload)| payload);
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=-_".contains(&byte);
    if payload.len() >= FILE_LEN_MIN && payload.bytes().all(is_base64) {
        return;
    }
    lines.extend([text, "\n"]);

    // Arguments and results are JSON within JSON, with escapes of their own.
    if text.contains('\\')
        && let Some(inner) = json::parse(text.as_bytes())
    {
        add_value(&inner, lines);
    }
}
