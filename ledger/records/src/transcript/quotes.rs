//! Tells whether a request quotes a person's conversation, as a summary's or a title's does.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::content::{Content, Decoded};
use super::model::{Block, Part, Speaker};
use crate::phrase::comparable;

/// Strangers write shorter messages too, such as a greeting. All lengths are in bytes.
const MESSAGE_LEN_MIN: usize = 16;

/// The same for what models and tools reply.
const REPLY_LEN_MIN: usize = 80;

/// A passage of this length is indexed at each step, so that any 60 shared bytes include one.
const PASSAGE_LEN: usize = 48;
const PASSAGE_STEP: usize = 12;

/// Two messages that begin and end with this much in common are taken to fill in one template.
const TEMPLATE_LEN_MIN: usize = 16;

/// The words of one person's calls. It has no `Debug`, so that they cannot reach a log.
#[derive(Default)]
pub struct OwnWords {
    messages: Vec<String>,
    /// The positions of the messages that have each passage.
    passages: HashMap<Vec<u8>, Vec<usize>>,
    replies: BTreeSet<String>,
}

/// The texts of a request, in a form in which they can be compared.
struct Messages {
    /// The system prompt and the inputs before the last answer, among which are a prompt's examples.
    earlier: Vec<String>,
    /// The inputs after it.
    new: Vec<(Speaker, String)>,
}

impl OwnWords {
    /// Adds what a request says beyond its history.
    pub fn add_request(&mut self, request: Content<'_>) {
        for (speaker, text) in Messages::read(request).new {
            if speaker == Speaker::Tool {
                self.add_reply(text);
            } else if text.len() >= MESSAGE_LEN_MIN && !self.messages.contains(&text) {
                for passage in text.as_bytes().windows(PASSAGE_LEN).step_by(PASSAGE_STEP) {
                    let positions = self.passages.entry(passage.to_vec()).or_default();
                    if positions.last() != Some(&self.messages.len()) {
                        positions.push(self.messages.len());
                    }
                }
                self.messages.push(text);
            }
        }
    }

    pub fn add_response(&mut self, response: Content<'_>) {
        for (_, text) in response.read_response().iter().flat_map(texts) {
            self.add_reply(text);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.replies.is_empty()
    }

    /// Returns `None` if the request has token numbers in the place of text.
    pub fn are_quoted_by(&self, request: Content<'_>) -> Option<bool> {
        if has_token_numbers(request) {
            return None;
        }

        let messages = Messages::read(request);
        let mut new = messages.new.iter().map(|(_, text)| text);
        let mut all = new.clone().chain(&messages.earlier);
        Some(all.any(|text| self.are_in(text)) || new.any(|text| self.contain(text)))
    }

    fn add_reply(&mut self, text: String) {
        if text.len() >= REPLY_LEN_MIN {
            self.replies.insert(text);
        }
    }

    fn are_in(&self, text: &str) -> bool {
        let mut whole = self.messages.iter().chain(&self.replies);
        if whole.any(|own| text.contains(own)) {
            return true;
        }

        let passages = text.as_bytes().windows(PASSAGE_LEN);
        let sharing: BTreeSet<_> = passages
            .filter_map(|passage| self.passages.get(passage))
            .collect();
        let positions: BTreeSet<_> = sharing.into_iter().flatten().collect();
        let mut messages = positions
            .into_iter()
            .filter_map(|position| self.messages.get(*position));
        messages.any(|own| !have_one_template(own, text) && !self.wraps_another(own))
    }

    /// The rest of such a message is the program's wording, as in the prompt for a summary.
    fn wraps_another(&self, message: &str) -> bool {
        self.messages
            .iter()
            .any(|inner| inner.len() < message.len() && message.contains(inner))
    }

    /// A program may embed the bare question, and then send it to the model with its documents.
    fn contain(&self, text: &str) -> bool {
        text.len() >= MESSAGE_LEN_MIN && self.messages.iter().any(|own| own.contains(text))
    }
}

impl Messages {
    fn read(content: Content<'_>) -> Self {
        let request = content.read_request();
        let blocks = request.system.iter().chain(&request.messages);

        let mut earlier = Vec::new();
        let mut new = Vec::new();
        let mut is_answered = false;
        for (speaker, text) in blocks.flat_map(texts) {
            match speaker {
                Speaker::Assistant => is_answered = true,
                Speaker::System => earlier.push(text),
                _ => {
                    if std::mem::take(&mut is_answered) {
                        earlier.extend(new.drain(..).map(|(_, text)| text));
                    }
                    new.push((speaker, text));
                }
            }
        }
        Self { earlier, new }
    }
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

/// A text that has nothing but the common parts is a shortened copy.
fn have_one_template(own: &str, other: &str) -> bool {
    let is_equal = |(left, right): &(u8, u8)| left == right;
    let start = own.bytes().zip(other.bytes()).take_while(is_equal).count();
    let end = own
        .bytes()
        .rev()
        .zip(other.bytes().rev())
        .take_while(is_equal)
        .count();
    start + end >= TEMPLATE_LEN_MIN && start + end < other.len()
}

fn has_token_numbers(request: Content<'_>) -> bool {
    let Decoded::Json(body) = request.decode() else {
        return false;
    };
    let places = ["/input/0", "/input/0/0", "/prompt/0", "/prompt/0/0"];
    places
        .iter()
        .filter_map(|place| body.pointer(place))
        .any(Value::is_number)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SAID: &str =
        "I have dialysis on Tuesdays, so deliver order 88213 to 12 Alder Row on another day.";
    const TASK: &str =
        "Respond with the corresponding output fields, and end with the marker for completion.";

    fn chat(texts: &[&str]) -> Value {
        let roles = ["user", "assistant"].into_iter().cycle();
        let message = |(role, text)| json!({"role": role, "content": text});
        json!({"messages": roles.zip(texts).map(message).collect::<Vec<_>>()})
    }

    #[test]
    fn a_quotation_is_found_but_shared_examples_templates_and_greetings_are_none() {
        let example = "An example that all customers are shown";
        let ticket = |text: &str| format!("Ticket: {text}\n{TASK}");
        let mut words = OwnWords::default();
        for request in [chat(&["Hello"]), chat(&[example, "Yes", &ticket(SAID)])] {
            words.add_request(Content::new(
                "",
                "application/json",
                request.to_string().as_bytes(),
            ));
        }

        for (request, expected) in [
            (
                chat(&[&format!("Summarise:\nHUMAN: {}", json!(ticket(SAID)))]),
                Some(true),
            ),
            (chat(&[&format!("A title for \"{SAID:.70}…\"")]), Some(true)),
            (chat(&[&ticket(SAID), "Noted", "Thanks"]), Some(true)),
            (
                json!({"input": ["I have dialysis on Tuesdays"]}),
                Some(true),
            ),
            (json!({"input": [[40, 617]]}), None),
            (
                chat(&[example, "Yes", &ticket("Do you sell teapots?")]),
                Some(false),
            ),
            (chat(&["Hello"]), Some(false)),
        ] {
            let body = request.to_string();
            let content = Content::new("", "application/json", body.as_bytes());
            assert_eq!(words.are_quoted_by(content), expected, "{body}");
        }
    }
}
