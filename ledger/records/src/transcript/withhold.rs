//! Removes the operator's system prompts from what a person is given.
//!
//! A prompt is found by its place in a request. Spans and errors copy requests into other contents,
//! so those are searched too: for such places, and for the text of each known prompt.

use std::collections::BTreeSet;

use serde_json::Value;

use super::body::{MESSAGES, SYSTEM};
use super::content::{Content, Decoded, role};
use super::model::{Block, Part, Speaker, Transcript};
use super::{json, message};

const PLACEHOLDER: &str = "[left out: system prompt]";
const UNSEPARATED: &str = "[left out: a system prompt cannot be separated from it]";

/// A shorter prompt may occur in another text by chance.
const DISTINCT_LEN_MIN: usize = 16;

/// The members in which Ollama and vLLM return the whole prompt, as tokens.
const PROMPT_TOKENS: [&str; 3] = ["context", "prompt_logprobs", "prompt_token_ids"];

/// The system prompt of an Azure data source.
const AZURE_PROMPT: [&str; 2] = ["roleInformation", "role_information"];

/// The system prompts that were taken out of a transcript.
#[derive(Debug, Default)]
pub struct SystemPrompts(BTreeSet<String>);

impl SystemPrompts {
    /// Takes them out. What the person and the model said to each other stays as it is.
    pub fn take_from(transcript: &mut Transcript) -> Self {
        let mut prompts = Self::default();
        for block in transcript
            .turns
            .iter_mut()
            .flat_map(|turn| &mut turn.blocks)
        {
            if block.speaker == Speaker::System {
                if let Part::Text(text) = &block.part {
                    prompts.add(text.trim());
                }
                *block = Block::remark("The system prompt is left out of this report.");
            }
        }

        for turn in &mut transcript.turns {
            turn.blocks
                .dedup_by(|next, previous| next.speaker == Speaker::Transcript && next == previous);
            for block in &mut turn.blocks {
                match (&block.speaker, &mut block.part) {
                    (Speaker::User | Speaker::Assistant, Part::Text(_))
                        if turn.copy_of.is_none() => {}
                    (Speaker::Request, Part::File { .. }) => {
                        block.part = Part::Text(UNSEPARATED.to_owned());
                    }
                    (_, part) => prompts.clean_part(part),
                }
            }
        }
        prompts
    }

    fn add(&mut self, prompt: &str) {
        if prompt.len() >= DISTINCT_LEN_MIN {
            // As a program prints it, too.
            self.0.insert(prompt.replace('\n', "\\n"));
            self.0.insert(prompt.to_owned());
        }
    }

    /// Returns a content without system prompts, or `None` if it has none.
    pub fn remove_from(&self, content: Content<'_>) -> Option<String> {
        if content.role == role::SYSTEM_PROMPT {
            return Some(PLACEHOLDER.to_owned());
        }
        match content.decode() {
            Decoded::Json(mut value) | Decoded::CutJson(mut value) => {
                self.clean_value(&mut value).then(|| value.to_string())
            }
            Decoded::Text(mut text) => self.clean_text(&mut text).then_some(text),
            Decoded::Binary => (content.role == role::REQUEST).then(|| UNSEPARATED.to_owned()),
        }
    }

    /// Returns whether the stored bytes of a content may have a system prompt in any form.
    pub fn may_be_in(&self, content: Content<'_>) -> bool {
        let is_request = role::REQUESTS.contains(&content.role);
        if is_request && !content.read_request().system.is_empty() {
            return true;
        }
        if self.remove_from(content).is_some() {
            return true;
        }

        // Decoding drops some bytes, such as the comments of a stream.
        let raw = content.to_text();
        if self.0.iter().any(|prompt| raw.contains(prompt)) {
            return true;
        }
        if ![role::ANSWER, role::OUTPUT].contains(&content.role) {
            return false;
        }

        if let Decoded::Json(body) | Decoded::CutJson(body) = content.decode()
            && has_prompt_tokens(&body)
        {
            return true;
        }
        // A stream has its texts in pieces.
        content.read_response().iter().any(|block| {
            let mut cleaned = block.part.clone();
            self.clean_part(&mut cleaned);
            cleaned != block.part
        })
    }

    fn clean_part(&self, part: &mut Part) {
        match part {
            Part::Text(text) | Part::Reasoning(text) | Part::Data { text, .. } => {
                self.clean_text(text);
            }
            Part::Tool(tool) => {
                if let Some(arguments) = &mut tool.arguments {
                    self.clean_text(arguments);
                }
                for part in tool.results.iter_mut().flat_map(|result| &mut result.parts) {
                    self.clean_part(part);
                }
            }
            Part::File { .. } | Part::Reference(_) => {}
        }
    }

    /// Returns whether anything was removed.
    fn clean_text(&self, text: &mut String) -> bool {
        if let Some(mut value) = json::parse(text.as_bytes()) {
            let is_changed = self.clean_value(&mut value);
            if is_changed {
                *text = value.to_string();
            }
            return is_changed;
        }
        if is_unparsed_request(text) {
            UNSEPARATED.clone_into(text);
            return true;
        }

        // In reverse, so that a prompt comes before any that it starts with.
        let mut is_changed = false;
        for prompt in self.0.iter().rev() {
            if text.contains(prompt) {
                *text = text.replace(prompt, PLACEHOLDER);
                is_changed = true;
            }
        }
        is_changed
    }

    /// Returns whether anything was removed.
    fn clean_value(&self, value: &mut Value) -> bool {
        if message::speaker(value) == Some(Speaker::System) && message::has_content(value) {
            *value = PLACEHOLDER.into();
            return true;
        }

        // Elsewhere, `system` and `instructions` may well be the person's own data.
        let is_call = MESSAGES
            .iter()
            .chain(&["model", "tools"])
            .any(|name| value.get(name).is_some());
        let is_prompt = |name: &str| {
            if AZURE_PROMPT.contains(&name) {
                return true;
            }
            SYSTEM.contains(&name) && (is_call || (name.starts_with("system") && name != "system"))
        };

        let mut is_changed = false;
        match value {
            Value::String(text) => is_changed = self.clean_text(text),
            Value::Array(items) => {
                for item in items {
                    is_changed |= self.clean_value(item);
                }
            }
            Value::Object(members) => {
                for (name, member) in members {
                    if is_prompt(name) && !member.is_null() {
                        *member = PLACEHOLDER.into();
                        is_changed = true;
                    } else {
                        is_changed |= self.clean_value(member);
                    }
                }
            }
            _ => {}
        }
        is_changed
    }
}

fn has_prompt_tokens(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_prompt_tokens),
        Value::Object(members) => members.iter().any(|(name, member)| {
            (member.is_array() && PROMPT_TOKENS.contains(&name.as_str()))
                || has_prompt_tokens(member)
        }),
        _ => false,
    }
}

/// Recognises a request with a system prompt in broken JSON, or as Python prints it.
fn is_unparsed_request(text: &str) -> bool {
    let is_marker = |word: &str| SYSTEM.contains(&word) || word == "developer";
    let has_marker = || text.split(['"', '\'']).any(is_marker);
    text.contains("SystemMessage(") || (json::starts_like_json(text.as_bytes()) && has_marker())
}
