//! Tells whether a request quotes a person's conversation, as a summary's or a title's does.
//!
//! A shop's return policy is in her conversation too, and in everybody else's. So [`OwnWords`] only
//! finds the shared passages. [`Witnesses`] then rules out those that are not peculiar to her.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use serde_json::Value;

use crate::transcript::{Block, Content, Part, Speaker, uploads};
use crate::value::phrase::comparable;

mod witnesses;

pub use witnesses::Witnesses;

/// Strangers write shorter messages too, such as a greeting. All lengths are in bytes.
const MESSAGE_LEN_MIN: usize = 16;

/// A shorter message counts only if it is all that a recording says.
const TRANSCRIPT_LEN_MIN: usize = 8;

/// Strangers get shorter replies from models and tools too.
const REPLY_LEN_MIN: usize = 80;

/// A passage of this length is indexed at each step, so that any 60 shared bytes include one.
const PASSAGE_LEN: usize = 48;
const PASSAGE_STEP: usize = 12;

/// Two messages that begin and end with this much in common are taken to fill in one template.
const TEMPLATE_LEN_MIN: usize = 16;
const TEMPLATE_END_MIN: usize = 4;

/// The words of one person's calls. It has no `Debug`, so that they cannot reach a log.
#[derive(Default)]
pub struct OwnWords {
    texts: Vec<OwnText>,
    known: HashSet<String>,
    /// For each passage, the messages that have it, with its first offset there.
    passages: HashMap<Vec<u8>, Vec<(usize, usize)>>,
    /// The IDs of the files that the calls refer to.
    files: BTreeSet<String>,
}

struct OwnText {
    text: String,
    /// Whether a model or a tool gave it. It then counts only as a whole.
    is_reply: bool,
    /// The system prompt that it was sent with.
    system: String,
}

/// A part of the person's words that another call has too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quotation {
    /// The position in [`OwnWords::texts`].
    text: usize,
    range: Range<usize>,
    /// Whether it is all of one of the two texts, and not just a passage that they share.
    is_whole: bool,
}

/// The texts of a request, in a form in which they can be compared.
#[derive(Default)]
struct Messages {
    system: String,
    /// The messages up to the last answer, among which are a prompt's examples.
    earlier: Vec<(Speaker, String)>,
    /// The inputs after it.
    new: Vec<(Speaker, String)>,
}

impl OwnWords {
    /// Adds what a request says beyond its history.
    pub fn add_request(&mut self, request: Content<'_>) {
        self.files
            .extend(request.json().iter().flat_map(uploads::referenced));

        let messages = Messages::read(request);
        for (speaker, text) in messages.new {
            self.add(text, speaker == Speaker::Tool, &messages.system);
        }
    }

    pub fn add_response(&mut self, response: Content<'_>) {
        for text in response_texts(response) {
            self.add(text, true, "");
        }
    }

    pub fn is_empty(&self) -> bool {
        self.texts.is_empty() && self.files.is_empty()
    }

    /// Returns `None` if the request has token numbers in the place of text.
    pub fn quoted_by(&self, request: Content<'_>) -> Option<Vec<Quotation>> {
        if has_token_numbers(request) {
            return None;
        }

        let messages = Messages::read(request);
        let mut found = Vec::new();
        for (speaker, text) in messages.earlier.iter().chain(&messages.new) {
            if *speaker != Speaker::Assistant {
                let mut shared = self.shared_with(text);
                shared.retain(|quotation| quotation.is_whole || self.is_content(quotation, text));
                found.append(&mut shared);
            }
        }

        // A program may embed the bare question, and then send it to the model with its documents.
        for (_, text) in &messages.new {
            found.extend(self.containing(text, MESSAGE_LEN_MIN));
        }
        Some(found)
    }

    /// Finds the transcript of a recording in the person's messages.
    pub fn transcribed_in(&self, response: Content<'_>) -> Vec<Quotation> {
        let texts = response_texts(response);
        let found = texts
            .iter()
            .flat_map(|text| self.containing(text, TRANSCRIPT_LEN_MIN));
        found.collect()
    }

    /// Whether a response is that to the upload of a file that the person's calls refer to.
    pub fn refer_to_upload(&self, response: Content<'_>) -> bool {
        let body = response.json().unwrap_or_default();
        uploads::created(&body).is_some_and(|id| self.files.contains(id))
    }

    fn add(&mut self, text: String, is_reply: bool, system: &str) {
        let len_min = if is_reply {
            REPLY_LEN_MIN
        } else {
            TRANSCRIPT_LEN_MIN
        };
        if text.len() < len_min || !self.known.insert(text.clone()) {
            return;
        }

        let position = self.texts.len();
        if !is_reply {
            let windows = text.as_bytes().windows(PASSAGE_LEN).enumerate();
            for (offset, passage) in windows.step_by(PASSAGE_STEP) {
                let places = self.passages.entry(passage.to_vec()).or_default();
                if places.last().is_none_or(|(last, _)| *last != position) {
                    places.push((position, offset));
                }
            }
        }
        self.texts.push(OwnText {
            text,
            is_reply,
            system: system.to_owned(),
        });
    }

    /// Returns the own texts that another has as a whole, and the longest runs of the rest.
    fn shared_with(&self, other: &str) -> Vec<Quotation> {
        let mut found = Vec::new();
        // By own text, the offset in the other up to which nothing more can be found.
        let mut done = HashMap::new();
        for (position, own) in self.texts.iter().enumerate() {
            if own.text.len() >= MESSAGE_LEN_MIN && other.contains(&own.text) {
                done.insert(position, other.len());
                found.push(Quotation {
                    text: position,
                    range: 0..own.text.len(),
                    is_whole: true,
                });
            }
        }

        for (start, passage) in other.as_bytes().windows(PASSAGE_LEN).enumerate() {
            for (position, offset) in self.passages.get(passage).into_iter().flatten() {
                let Some(own) = self.texts.get(*position) else {
                    continue;
                };
                if done.get(position).is_some_and(|end| start < *end) {
                    continue;
                }

                let (own_before, own_after) = own.text.as_bytes().split_at(*offset);
                let (before, after) = other.as_bytes().split_at(start);
                let len = common_start(own_after, after);
                done.insert(*position, start + len);
                found.push(Quotation {
                    text: *position,
                    range: offset - common_end(own_before, before)..offset + len,
                    is_whole: false,
                });
            }
        }
        found
    }

    /// Returns the places of a text in the person's messages. A short one must be all of a message.
    fn containing(&self, text: &str, len_min: usize) -> Vec<Quotation> {
        let mut found = Vec::new();
        for (position, own) in self.texts.iter().enumerate() {
            let is_long_enough =
                text.len() >= MESSAGE_LEN_MIN || (text.len() >= len_min && own.text == text);
            if !own.is_reply
                && is_long_enough
                && let Some(start) = own.text.find(text)
            {
                found.push(Quotation {
                    text: position,
                    range: start..start + text.len(),
                    is_whole: true,
                });
            }
        }
        found
    }

    /// Whether a shared passage is more than the program's wording around a message.
    fn is_content(&self, quotation: &Quotation, other: &str) -> bool {
        let Some(own) = self.texts.get(quotation.text) else {
            return false;
        };
        let is_wrapped = |inner: &OwnText| {
            !inner.is_reply
                && (MESSAGE_LEN_MIN..own.text.len()).contains(&inner.text.len())
                && own.text.contains(&inner.text)
        };
        !have_one_template(&own.text, other) && !self.texts.iter().any(is_wrapped)
    }
}

impl Messages {
    fn read(content: Content<'_>) -> Self {
        let mut messages = Self::default();
        let mut is_answered = false;
        for (speaker, text) in content.request_blocks().iter().flat_map(texts) {
            if speaker == Speaker::System {
                messages.system.push_str(&text);
            }
            if matches!(speaker, Speaker::Assistant | Speaker::System) {
                is_answered |= speaker == Speaker::Assistant;
                messages.earlier.push((speaker, text));
                continue;
            }

            if std::mem::take(&mut is_answered) {
                messages.earlier.append(&mut messages.new);
            }
            messages.new.push((speaker, text));
        }
        messages
    }
}

fn response_texts(response: Content<'_>) -> Vec<String> {
    let blocks = response.read_response();
    blocks
        .iter()
        .flat_map(texts)
        .map(|(_, text)| text)
        .collect()
}

fn texts(block: &Block) -> Vec<(Speaker, String)> {
    match &block.part {
        Part::Text(text) | Part::Data { text, .. } | Part::File { base64: text, .. } => {
            // An embedded file is compared as a whole, like a tool's result.
            let is_upload =
                matches!(block.part, Part::File { .. }) && block.speaker == Speaker::User;
            let speaker = if is_upload {
                &Speaker::Tool
            } else {
                &block.speaker
            };
            vec![(speaker.clone(), comparable(text))]
        }
        Part::Tool(tool) => {
            let arguments = tool
                .arguments
                .iter()
                .map(|text| (Speaker::Assistant, comparable(text)));
            let parts = tool.results.iter().flat_map(|result| &result.parts);
            let results = parts.flat_map(|part| texts(&Block::new(Speaker::Tool, part.clone())));
            arguments.chain(results).collect()
        }
        Part::Reasoning(_) | Part::Reference(_) => Vec::new(),
    }
}

/// One common end is not enough: a title's prompt and her own may both end in her question. A text
/// that has nothing but the common parts is a shortened copy.
fn have_one_template(own: &str, other: &str) -> bool {
    let start = common_start(own.as_bytes(), other.as_bytes());
    let end = common_end(own.as_bytes(), other.as_bytes());
    start.min(end) >= TEMPLATE_END_MIN && (TEMPLATE_LEN_MIN..other.len()).contains(&(start + end))
}

fn common_start(left: &[u8], right: &[u8]) -> usize {
    let pairs = left.iter().zip(right);
    pairs.take_while(|(left, right)| left == right).count()
}

fn common_end(left: &[u8], right: &[u8]) -> usize {
    let pairs = left.iter().rev().zip(right.iter().rev());
    pairs.take_while(|(left, right)| left == right).count()
}

fn has_token_numbers(request: Content<'_>) -> bool {
    let body = request.json().unwrap_or_default();
    let places = ["/input/0", "/input/0/0", "/prompt/0", "/prompt/0/0"];
    places
        .iter()
        .filter_map(|place| body.pointer(place))
        .any(Value::is_number)
}

#[cfg(test)]
mod tests;
