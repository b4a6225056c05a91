//! What a model answered, read from a copy: how it ended, what it cost, which tools it wants.

use serde_json::{Map, Value};

use crate::events::{Events, data};
use crate::price::Tokens;
use crate::providers::request::Api;

/// Ends of an answer that is whole.
const WHOLE: [&str; 6] = [
    "completed",
    "end_turn",
    "stop",
    "stop_sequence",
    "tool_calls",
    "tool_use",
];

/// The last events of the newest API.
const RESPONSE_ENDS: [&str; 3] = [
    "response.completed",
    "response.failed",
    "response.incomplete",
];

/// What is said in an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answered {
    pub(crate) id: Option<String>,
    pub(crate) model: Option<String>,
    pub(crate) finish_reasons: Vec<String>,
    pub(crate) tokens: Tokens,
    pub(crate) tool_calls: Vec<ToolCall>,
    /// A stream that came to its last mark.
    pub(crate) has_ended: bool,
    /// It came to its end, and says why it ended.
    is_complete: bool,
    /// It says something.
    pub(crate) has_output: bool,
    /// Of a stream: its choices, and how many of them gave a reason to end.
    choices: u64,
    ended: u64,
}

/// A tool that a model wants to be used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ToolCall {
    pub(crate) id: String,
    pub(crate) name: String,
    /// JSON, as the model wrote it.
    pub(crate) arguments: String,
    /// Where it stands in its answer; streams name it so.
    at: (u64, u64),
}

impl Answered {
    /// Of whatever came.
    pub(crate) fn of(api: Api, media_type: &str, answer: &[u8]) -> Self {
        if !media_type.starts_with("text/event-stream") {
            return Self::of_json(api, answer);
        }
        let mut answered = Self::default();
        for event in Events::default().take(answer) {
            answered.take_event(api, &event);
        }
        answered
    }

    /// The ids by which later requests refer to it.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.tool_calls.iter().map(|tool| &tool.id).chain(&self.id)
    }

    /// Of a whole body.
    fn of_json(api: Api, body: &[u8]) -> Self {
        let Ok(body) = serde_json::from_slice::<Value>(body) else {
            return Self::default();
        };
        let mut answered = Self::default();
        answered.take(api, &body);
        answered.is_complete = match api {
            Api::Embeddings | Api::Other => true,
            _ => !answered.finish_reasons.is_empty(),
        };
        answered
    }

    /// Takes the next event of a stream in.
    pub(crate) fn take_event(&mut self, api: Api, event: &[u8]) {
        let Some(data) = data(event) else {
            return;
        };
        if data == "[DONE]" {
            self.has_ended = true;
            self.is_complete = self.has_reasons();
            return;
        }
        let Ok(event) = serde_json::from_str::<Value>(data) else {
            return;
        };
        match api {
            Api::Responses => {
                let Some(response) = event.get("response") else {
                    return;
                };
                self.finish_reasons.clear();
                self.tool_calls.clear();
                self.take(api, response);
                let kind = event.get("type").and_then(Value::as_str);
                self.has_ended = kind.is_some_and(|kind| RESPONSE_ENDS.contains(&kind));
                self.is_complete = kind == Some("response.completed");
            }
            Api::Messages => self.take_message_event(&event),
            _ => {
                self.take(api, &event);
                for part in list(&event, "choices") {
                    self.choices = self.choices.max(number(part, "index") + 1);
                    self.ended +=
                        u64::from(part.get("finish_reason").is_some_and(Value::is_string));
                }
            }
        }
    }

    /// Whether each choice of a stream says why it ended. Some servers leave the last mark out, and clients take that
    /// for an end.
    pub(crate) fn has_reasons(&self) -> bool {
        self.choices > 0 && self.ended >= self.choices
    }

    /// Whether the same request may get it again.
    pub(crate) fn may_be_stored(&self) -> Result<(), &'static str> {
        let is_whole = |reason: &String| WHOLE.contains(&reason.as_str());
        if !self.is_complete || !self.finish_reasons.iter().all(is_whole) {
            return Err("not whole");
        }
        if !self.tool_calls.is_empty() {
            return Err("asks for tools");
        }
        self.has_output.then_some(()).ok_or("empty")
    }

    fn take(&mut self, api: Api, body: &Value) {
        let text = |name: &str| body.get(name).and_then(Value::as_str).map(str::to_owned);
        self.id = self.id.take().or_else(|| text("id"));
        self.model = self.model.take().or_else(|| text("model"));
        self.take_usage(body.get("usage"));
        match api {
            Api::Responses => {
                self.finish_reasons.extend(text("status"));
                for item in list(body, "output") {
                    self.has_output = true;
                    self.take_tool(item, "function_call", "call_id", 0);
                }
            }
            Api::Messages => {
                self.finish_reasons.extend(text("stop_reason"));
                for part in list(body, "content") {
                    self.has_output = true;
                    self.take_tool(part, "tool_use", "id", 0);
                }
            }
            Api::Embeddings => self.has_output |= list(body, "data").next().is_some(),
            _ => {
                for choice in list(body, "choices") {
                    self.take_choice(choice);
                }
            }
        }
    }

    fn take_choice(&mut self, choice: &Value) {
        let reason = choice.get("finish_reason").and_then(Value::as_str);
        self.finish_reasons.extend(reason.map(str::to_owned));
        let said = choice.get("message").or_else(|| choice.get("delta"));
        let says = |name: &str| {
            let text = said.and_then(|said| said.get(name)?.as_str());
            text.is_some_and(|text| !text.is_empty())
        };
        let text = choice.get("text").and_then(Value::as_str);
        self.has_output |= says("content") || text.is_some_and(|text| !text.is_empty());
        for tool in said.into_iter().flat_map(|said| list(said, "tool_calls")) {
            let at = (number(choice, "index"), number(tool, "index"));
            let text = |name: &str| tool.get(name).and_then(Value::as_str);
            let function = |name: &str| {
                let text = tool
                    .get("function")
                    .and_then(|function| function.get(name)?.as_str());
                text.unwrap_or_default()
            };
            match text("id") {
                Some(id) => self.tool_calls.push(ToolCall {
                    id: id.to_owned(),
                    name: function("name").to_owned(),
                    arguments: function("arguments").to_owned(),
                    at,
                }),
                None => self.add_arguments(at, function("arguments")),
            }
        }
    }

    fn take_message_event(&mut self, event: &Value) {
        let at = number(event, "index");
        match event.get("type").and_then(Value::as_str) {
            Some("message_start") => {
                if let Some(message) = event.get("message") {
                    self.take(Api::Messages, message);
                }
            }
            Some("content_block_start") => {
                self.has_output = true;
                if let Some(block) = event.get("content_block") {
                    self.take_tool(block, "tool_use", "id", at);
                }
            }
            Some("content_block_delta") => {
                let part = event
                    .get("delta")
                    .and_then(|delta| delta.get("partial_json")?.as_str());
                self.add_arguments((0, at), part.unwrap_or_default());
            }
            Some("message_delta") => {
                self.take_usage(event.get("usage"));
                let reason = event
                    .get("delta")
                    .and_then(|delta| delta.get("stop_reason")?.as_str());
                self.finish_reasons.extend(reason.map(str::to_owned));
            }
            Some("message_stop") => {
                self.has_ended = true;
                self.is_complete = !self.finish_reasons.is_empty();
            }
            _ => {}
        }
    }

    fn take_tool(&mut self, part: &Value, kind: &str, id: &str, at: u64) {
        let text = |name: &str| part.get(name).and_then(Value::as_str).map(str::to_owned);
        if text("type").as_deref() != Some(kind) {
            return;
        }
        // Streams begin with an empty object, and bring the rest as text.
        let input = part
            .get("input")
            .filter(|input| **input != Value::Object(Map::new()));
        self.tool_calls.extend(text(id).map(|id| {
            ToolCall {
                id,
                name: text("name").unwrap_or_default(),
                arguments: text("arguments")
                    .or_else(|| input.map(Value::to_string))
                    .unwrap_or_default(),
                at: (0, at),
            }
        }));
    }

    fn add_arguments(&mut self, at: (u64, u64), part: &str) {
        let mut tools = self.tool_calls.iter_mut();
        if let Some(tool) = tools.find(|tool| tool.at == at) {
            tool.arguments.push_str(part);
        }
    }

    fn take_usage(&mut self, usage: Option<&Value>) {
        let Some(usage) = usage.filter(|usage| usage.is_object()) else {
            return;
        };
        let count = |paths: &[&str]| paths.iter().find_map(|path| usage.pointer(path)?.as_u64());
        let tokens = &mut self.tokens;
        let cached = count(&[
            "/prompt_tokens_details/cached_tokens",
            "/input_tokens_details/cached_tokens",
            "/cache_read_input_tokens",
        ]);
        let written = count(&["/cache_creation_input_tokens"]);
        let mut input = count(&["/prompt_tokens", "/input_tokens"]);
        if usage.get("cache_read_input_tokens").is_some() {
            // Anthropic counts these apart; everybody else as part of the input.
            input = input.map(|input| input + cached.unwrap_or(0) + written.unwrap_or(0));
        }
        let reasoning = count(&[
            "/completion_tokens_details/reasoning_tokens",
            "/output_tokens_details/reasoning_tokens",
        ]);
        tokens.input = input.or(tokens.input);
        tokens.output = count(&["/completion_tokens", "/output_tokens"]).or(tokens.output);
        tokens.provider_cached = cached.or(tokens.provider_cached);
        tokens.cache_written = written.or(tokens.cache_written);
        tokens.reasoning = reasoning.or(tokens.reasoning);
    }
}

fn list<'v>(value: &'v Value, name: &str) -> impl Iterator<Item = &'v Value> {
    let list = value.get(name).and_then(Value::as_array);
    list.into_iter().flatten()
}

fn number(value: &Value, name: &str) -> u64 {
    value.get(name).and_then(Value::as_u64).unwrap_or(0)
}

/// Whether an event of a stream says that it is over: it is held back until the call is recorded.
pub(crate) fn says_end(api: Api, event: &[u8]) -> bool {
    let Some(data) = data(event) else {
        return false;
    };
    let kinds: &[&str] = match api {
        Api::Messages => &["message_stop"],
        Api::Responses => &RESPONSE_ENDS,
        _ => return data == "[DONE]",
    };
    // Most events have no such word at all.
    kinds.iter().any(|kind| data.contains(kind))
        && serde_json::from_str::<Value>(data).is_ok_and(|event| {
            let kind = event.get("type").and_then(Value::as_str);
            kind.is_some_and(|kind| kinds.contains(&kind))
        })
}

/// Whether an event has token counts and nothing else: what servers add for those who ask for it.
pub(crate) fn is_usage_alone(event: &[u8]) -> bool {
    let data = data(event).filter(|data| data.contains("\"usage\""));
    let event = data.and_then(|data| serde_json::from_str::<Value>(data).ok());
    event.is_some_and(|event| {
        let has_choices = list(&event, "choices").next().is_some();
        event.get("choices").is_some_and(Value::is_array)
            && !has_choices
            && event.get("usage").is_some_and(Value::is_object)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    fn read(api: Api, events: &[&str]) -> Answered {
        let events = events.iter().map(|event| format!("data: {event}\n\n"));
        let events: String = events.collect();
        Answered::of(api, "text/event-stream", events.as_bytes())
    }

    #[test]
    fn a_stream_is_whole_only_with_a_reason_for_each_choice_and_its_last_mark() {
        let said = r#"{"id": "c", "choices": [{"index": 0, "delta": {"content": "hi"}}]}"#;
        let end = r#"{"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}"#;
        let store = |list: &[&str]| read(Api::Chat, list).may_be_stored();
        assert_eq!(store(&[said, end, "[DONE]"]), Ok(()));
        assert_eq!(store(&[said, "[DONE]"]), Err("not whole"));
        assert_eq!(store(&[said, end]), Err("not whole"));
        assert_eq!(store(&[end, "[DONE]"]), Err("empty"));
        let cut = end.replace("stop", "length");
        assert_eq!(store(&[said, &cut, "[DONE]"]), Err("not whole"));
    }

    #[test]
    fn answers_of_each_api_are_read() {
        let message = r#"{"id": "m", "model": "c", "content": [{"type": "tool_use", "id": "toolu_1", "name": "f", "input": {"a": 1}}],
            "stop_reason": "tool_use", "usage": {"input_tokens": 3, "cache_read_input_tokens": 4, "output_tokens": 5}}"#;
        let whole = Answered::of(Api::Messages, "application/json", message.as_bytes());
        let tokens = whole.tokens;
        assert_eq!(
            (tokens.input, tokens.provider_cached, tokens.output),
            (Some(7), Some(4), Some(5))
        );
        let tool = &whole.tool_calls[0];
        assert_eq!(
            (
                tool.id.as_str(),
                tool.name.as_str(),
                tool.arguments.as_str()
            ),
            ("toolu_1", "f", r#"{"a":1}"#)
        );
        assert_eq!(whole.may_be_stored(), Err("asks for tools"));
        let streamed = read(
            Api::Messages,
            &[
                r#"{"type": "message_start", "message": {"id": "m", "content": [], "stop_reason": null}}"#,
                r#"{"type": "content_block_start", "content_block": {"type": "text"}}"#,
                r#"{"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 2}}"#,
                r#"{"type": "message_stop"}"#,
            ],
        );
        assert_eq!(streamed.may_be_stored(), Ok(()));
        let response = r#"{"type": "response.completed", "response": {"status": "completed", "output": [{"type": "message"}]}}"#;
        assert_eq!(read(Api::Responses, &[response]).may_be_stored(), Ok(()));
        let incomplete = response.replace("completed", "incomplete");
        assert!(
            read(Api::Responses, &[&incomplete])
                .may_be_stored()
                .is_err()
        );
    }

    #[test]
    fn the_arguments_of_a_tool_are_joined_from_their_parts() {
        let chat = read(
            Api::Chat,
            &[
                r#"{"choices": [{"delta": {"tool_calls": [{"index": 1, "id": "c1", "function": {"name": "f", "arguments": ""}}]}}]}"#,
                r#"{"choices": [{"delta": {"tool_calls": [{"index": 1, "function": {"arguments": "{\"a\""}}]}}]}"#,
                r#"{"choices": [{"delta": {"tool_calls": [{"index": 1, "function": {"arguments": ": 1}"}}]}}]}"#,
            ],
        );
        let message = read(
            Api::Messages,
            &[
                r#"{"type": "content_block_start", "index": 2, "content_block": {"type": "tool_use", "id": "c1", "name": "f", "input": {}}}"#,
                r#"{"type": "content_block_delta", "index": 2, "delta": {"partial_json": "{\"a\""}}"#,
                r#"{"type": "content_block_delta", "index": 2, "delta": {"partial_json": ": 1}"}}"#,
            ],
        );
        for read in [chat, message] {
            let tool = &read.tool_calls[0];
            assert_eq!(
                (tool.name.as_str(), tool.arguments.as_str()),
                ("f", "{\"a\": 1}")
            );
        }
    }

    #[test]
    fn only_the_event_that_counts_tokens_is_kept_from_callers() {
        let is_alone = |data: &str| is_usage_alone(format!("data: {data}\n\n").as_bytes());
        assert!(is_alone(
            r#"{"choices": [], "usage": {"prompt_tokens": 3}}"#
        ));
        assert!(!is_alone(r#"{"choices": [], "usage": null}"#));
        assert!(!is_alone(
            r#"{"choices": [{"delta": {}}], "usage": {"prompt_tokens": 3}}"#
        ));
        assert!(!is_alone("[DONE]"));
    }
}
