//! What a person is given of a request or a response: the messages.
//!
//! The other members are the operator's, and can have anything, such as a search result about
//! another customer. So this lists what may go out, and a member that it does not know stays in.

use serde_json::Value;

use super::body::{MESSAGES, SYSTEM};
use super::content::{Content, Decoded, role};
use super::json;
use super::model::{Block, Part, Speaker, Transcript};
use crate::record::credentials::is_same_name;
use crate::transcript::wire::fields::Fields as _;

/// The members that messages and their parts consist of.
const STRUCTURE: &[&str] = &[
    "audio",
    "b64_json",
    "bytes",
    "call_id",
    "candidates",
    "choices",
    "completion",
    "content_block",
    "content_block_delta",
    "content_block_start",
    "content_block_stop",
    "data",
    "delta",
    "detail",
    "document",
    "error",
    "file",
    "file_data",
    "file_id",
    "file_uri",
    "filename",
    "format",
    "function",
    "function_call",
    "generation",
    "image",
    "image_url",
    "images",
    "inline_data",
    "input_audio",
    "is_error",
    "item",
    "media_type",
    "message_start",
    "message_stop",
    "mime_type",
    "name",
    "output",
    "output_text",
    "part",
    "partial_json",
    "parts",
    "reasoning",
    "reasoning_content",
    "refusal",
    "response",
    "role",
    "source",
    "start",
    "summary",
    "text",
    "thinking",
    "thought",
    "tool_call_id",
    "tool_calls",
    "tool_use_id",
    "transcript",
    "type",
    "url",
];

/// The IDs, counts and sampling parameters that every call has. Without them, none could be proved.
const BOOKKEEPING: &[&str] = &[
    "anthropic_version",
    "avg_logprobs",
    "background",
    "cache_control",
    "code",
    "completed_at",
    "content_block_index",
    "content_index",
    "create_time",
    "created",
    "created_at",
    "done",
    "done_reason",
    "effort",
    "eval_count",
    "eval_duration",
    "finish_reason",
    "frequency_penalty",
    "generation_config",
    "id",
    "include_usage",
    "incomplete_details",
    "index",
    "inference_config",
    "item_id",
    "load_duration",
    "max_completion_tokens",
    "max_output_tokens",
    "max_tokens",
    "model",
    "model_version",
    "n",
    "obfuscation",
    "object",
    "output_index",
    "parallel_tool_calls",
    "param",
    "presence_penalty",
    "previous_response_id",
    "prompt_eval_count",
    "prompt_eval_duration",
    "reason",
    "reasoning_effort",
    "response_id",
    "safety_identifier",
    "seed",
    "sequence_number",
    "service_tier",
    "signature",
    "status",
    "stop_reason",
    "store",
    "stream",
    "stream_options",
    "system_fingerprint",
    "temperature",
    "thought_signature",
    "tool_choice",
    "top_k",
    "top_logprobs",
    "top_p",
    "total_duration",
    "truncation",
    "user",
    "verbosity",
];

/// A tool's arguments and results, which have the tool's own names. The transcript shows them whole.
const TOOL_DATA: &[&str] = &[
    "args",
    "arguments",
    "function_response",
    "tool_result",
    "tool_use",
];

/// Counts and ratings, to which providers keep adding. Any number may go out there, but only these texts.
const FIGURES: &[&str] = &[
    "content_filter_results",
    "metrics",
    "prompt_filter_results",
    "safety_ratings",
    "usage",
    "usage_metadata",
];
const FIGURE_LABELS: &[&str] = &[
    "category",
    "inference_geo",
    "modality",
    "probability",
    "service_tier",
    "severity",
    "traffic_type",
    "type",
];

const REMARK: &str = "Settings and other data beside the messages are left out of this report.";

/// Returns whether a content is a request or a response that has more than a person is given.
pub fn has_more_than_messages(content: Content<'_>) -> bool {
    let is_request = role::REQUESTS.contains(&content.role);
    if !is_request && ![role::ANSWER, role::OUTPUT].contains(&content.role) {
        return false;
    }

    match content.decode() {
        Decoded::Json(body) => has_unlisted_member(&body),
        // Nobody has read what follows the cut.
        Decoded::CutJson(_) => true,
        // A form has settings too.
        Decoded::Text(_) | Decoded::Binary => {
            is_request
                && content
                    .read_request()
                    .messages
                    .iter()
                    .any(|block| !is_message(block))
        }
    }
}

fn has_unlisted_member(value: &Value) -> bool {
    let members = match value {
        Value::Array(items) => return items.iter().any(has_unlisted_member),
        Value::Object(members) => members,
        _ => return false,
    };

    let is_tool_use = value.get("type").and_then(Value::as_str) == Some("tool_use");
    members.iter().any(|(name, member)| {
        let is_in = |list| is_listed(list, name);
        if is_in(FIGURES) {
            return has_free_text(member);
        }
        if is_empty(member) || is_in(TOOL_DATA) || (is_tool_use && name == "input") {
            return false;
        }
        let is_known = [STRUCTURE, BOOKKEEPING, MESSAGES, SYSTEM]
            .into_iter()
            .any(is_in);
        !is_known || has_unlisted_member(member)
    })
}

fn has_free_text(figures: &Value) -> bool {
    match figures {
        Value::String(_) => true,
        Value::Array(items) => items.iter().any(has_free_text),
        Value::Object(members) => members.iter().any(|(name, member)| {
            !(member.is_string() && is_listed(FIGURE_LABELS, name)) && has_free_text(member)
        }),
        _ => false,
    }
}

fn is_listed(list: &[&str], name: &str) -> bool {
    list.iter()
        .any(|known| is_same_name(known, name.as_bytes()))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        _ => false,
    }
}

/// Data is what the transcript could not read as a part of a message.
fn is_message(block: &Block) -> bool {
    match (&block.speaker, &block.part) {
        (Speaker::Settings, _) => false,
        // A structured answer, which has no other form.
        (Speaker::Assistant, Part::Data { label, .. }) => label == "response",
        // A part that the person sent, such as a document, as opposed to a member beside the parts.
        (Speaker::User, Part::Data { label, text }) => {
            json::parse(text.as_bytes()).is_some_and(|part| part.kind() == label)
        }
        (_, part) => !matches!(part, Part::Data { .. }),
    }
}

/// Cuts a block that has a whole body, or the operator's documents, down to its message. Returns
/// whether that changed it.
fn reduce(block: &mut Block) -> bool {
    match (&block.speaker, &mut block.part) {
        (Speaker::Error, Part::Text(text)) => {
            let Some(body) = json::parse(text.as_bytes()).filter(has_unlisted_member) else {
                return false;
            };
            let message = [body.at("error"), &body]
                .into_iter()
                .find_map(|holder| holder.at("message").as_str());
            message
                .unwrap_or("The provider returned an error.")
                .clone_into(text);
            true
        }
        (_, Part::Tool(tool)) if tool.name.starts_with("file_search") => {
            tool.arguments = None;
            tool.results.clear();
            true
        }
        _ => false,
    }
}

impl Transcript {
    /// Drops everything but the messages from the turns that `applies` to, and says so once.
    pub fn keep_messages(&mut self, applies: impl Fn(u64) -> bool) {
        let mut remark = Some(Block::remark(REMARK));
        for turn in self.turns.iter_mut().filter(|turn| applies(turn.entry)) {
            let count = turn.blocks.len();
            turn.blocks.retain(is_message);
            let mut is_changed = turn.blocks.len() < count;
            for block in &mut turn.blocks {
                is_changed |= reduce(block);
            }
            if is_changed {
                turn.blocks.splice(..0, remark.take());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::model::Turn;
    use super::*;

    #[test]
    fn a_person_gets_her_words_and_nothing_that_stands_beside_them() {
        let said = json!({"role": "assistant", "content": "HERS"});
        let document = json!({"type": "document", "source": {"type": "text", "data": "HERS"}});
        let search =
            json!({"type": "file_search_call", "id": "1", "results": [{"text": "STRANGER"}]});
        for (role, body) in [
            (
                role::REQUEST,
                json!({"messages": [{"role": "user", "content": "HERS"}], "top_p": 1}),
            ),
            (
                role::REQUEST,
                json!({"messages": [{"role": "user", "content": [document], "crm": "STRANGER"}]}),
            ),
            (
                role::REQUEST,
                json!({"input": "HERS", "metadata": {"note": "STRANGER"}}),
            ),
            (
                role::ANSWER,
                json!({"choices": [{"message": said}], "usage": {"new_tokens": 3}}),
            ),
            (
                role::ANSWER,
                json!({"choices": [{"message": said}], "usage": {"last": "STRANGER"}}),
            ),
            (
                role::ANSWER,
                json!({"choices": [{"message": said}], "citations": ["STRANGER"]}),
            ),
            (
                role::ANSWER,
                json!({"object": "response", "output": [search, said]}),
            ),
            (
                role::ANSWER,
                json!({"error": {"message": "HERS", "crm": "STRANGER"}}),
            ),
        ] {
            let text = body.to_string();
            let content = Content::new(role, "application/json", text.as_bytes());
            assert_eq!(
                has_more_than_messages(content),
                text.contains("STRANGER"),
                "{text}"
            );

            let mut turn = Turn::empty(1);
            turn.blocks = if role == role::REQUEST {
                let request = content.read_request();
                [request.settings, request.messages].concat()
            } else if body.at("error").is_object() {
                vec![Block::new(Speaker::Error, Part::Text(text))]
            } else {
                content.read_response()
            };
            let mut transcript = Transcript {
                turns: vec![turn],
                ..Transcript::default()
            };
            transcript.keep_messages(|_| true);
            let shown = format!("{transcript:?}");
            assert!(shown.contains("HERS"), "{shown}");
            assert!(!shown.contains("STRANGER"), "{shown}");
        }
    }
}
