//! Parses a provider's response to find its finish reasons, token counts and tool calls.

use serde_json::{Map, Value};

use crate::events::{Events, data};
use crate::price::TokenUsage;
use crate::providers::request::Api;

/// Finish reasons that mean the response is complete.
const COMPLETE_REASONS: [&str; 6] = [
    "completed",
    "end_turn",
    "stop",
    "stop_sequence",
    "tool_calls",
    "tool_use",
];

/// Event types that end a stream of the Responses API.
const TERMINAL_EVENTS: [&str; 3] = [
    "response.completed",
    "response.failed",
    "response.incomplete",
];

/// The fields parsed from a provider's response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ParsedResponse {
    pub(crate) id: Option<String>,
    pub(crate) model: Option<String>,
    pub(crate) finish_reasons: Vec<String>,
    pub(crate) tokens: TokenUsage,
    pub(crate) tool_calls: Vec<ToolCall>,
    /// True if a stream reached its terminal event.
    pub(crate) has_ended: bool,
    /// True if the response reached its end and has a finish reason.
    is_complete: bool,
    /// True if the response contains any output.
    pub(crate) has_output: bool,
    /// The number of choices in a stream, and how many of them have a finish reason.
    choices: u64,
    finished_choices: u64,
}

/// A tool call that the model requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ToolCall {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The arguments, as the JSON text that the model wrote.
    pub(crate) arguments: String,
    /// The choice index and tool index, by which stream deltas refer to this call.
    position: (u64, u64),
}

impl ParsedResponse {
    /// Parses a buffered response, which is either JSON or an event stream.
    pub(crate) fn parse(api: Api, media_type: &str, body: &[u8]) -> Self {
        if !media_type.starts_with("text/event-stream") {
            return Self::parse_json(api, body);
        }
        let mut parsed = Self::default();
        for event in Events::default().take(body) {
            parsed.merge_event(api, &event);
        }
        parsed
    }

    /// Returns the IDs by which later requests can refer to this response.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.tool_calls.iter().map(|tool| &tool.id).chain(&self.id)
    }

    /// Parses a JSON body. Invalid JSON gives an empty result.
    fn parse_json(api: Api, body: &[u8]) -> Self {
        let Ok(body) = serde_json::from_slice::<Value>(body) else {
            return Self::default();
        };
        let mut parsed = Self::default();
        parsed.merge(api, &body);
        parsed.is_complete = match api {
            Api::Embeddings | Api::Other => true,
            _ => !parsed.finish_reasons.is_empty(),
        };
        parsed
    }

    /// Merges the next event of a stream.
    pub(crate) fn merge_event(&mut self, api: Api, event: &[u8]) {
        let Some(data) = data(event) else {
            return;
        };
        if data == "[DONE]" {
            self.has_ended = true;
            self.is_complete = self.has_finish_reasons();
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
                self.merge(api, response);
                let kind = event.get("type").and_then(Value::as_str);
                self.has_ended = kind.is_some_and(|kind| TERMINAL_EVENTS.contains(&kind));
                self.is_complete = kind == Some("response.completed");
            }
            Api::Messages => self.merge_anthropic_event(&event),
            _ => {
                self.merge(api, &event);
                for part in list(&event, "choices") {
                    self.choices = self.choices.max(number(part, "index") + 1);
                    self.finished_choices +=
                        u64::from(part.get("finish_reason").is_some_and(Value::is_string));
                }
            }
        }
    }

    /// Checks whether every choice of a stream has a finish reason. Some servers omit the terminal
    /// event, and clients treat such a stream as complete.
    pub(crate) fn has_finish_reasons(&self) -> bool {
        self.choices > 0 && self.finished_choices >= self.choices
    }

    /// Checks that the response may be cached, or returns the reason why not.
    pub(crate) fn check_cacheable(&self) -> Result<(), &'static str> {
        let is_complete = |reason: &String| COMPLETE_REASONS.contains(&reason.as_str());
        if !self.is_complete || !self.finish_reasons.iter().all(is_complete) {
            return Err("incomplete");
        }
        if !self.tool_calls.is_empty() {
            return Err("has tool calls");
        }
        self.has_output.then_some(()).ok_or("empty")
    }

    fn merge(&mut self, api: Api, body: &Value) {
        let text = |name: &str| body.get(name).and_then(Value::as_str).map(str::to_owned);
        self.id = self.id.take().or_else(|| text("id"));
        self.model = self.model.take().or_else(|| text("model"));
        self.merge_usage(body.get("usage"));
        match api {
            Api::Responses => {
                self.finish_reasons.extend(text("status"));
                for item in list(body, "output") {
                    self.has_output = true;
                    self.merge_tool_call(item, "function_call", "call_id", 0);
                }
            }
            Api::Messages => {
                self.finish_reasons.extend(text("stop_reason"));
                for part in list(body, "content") {
                    self.has_output = true;
                    self.merge_tool_call(part, "tool_use", "id", 0);
                }
            }
            Api::Embeddings => self.has_output |= list(body, "data").next().is_some(),
            _ => {
                for choice in list(body, "choices") {
                    self.merge_choice(choice);
                }
            }
        }
    }

    fn merge_choice(&mut self, choice: &Value) {
        let reason = choice.get("finish_reason").and_then(Value::as_str);
        self.finish_reasons.extend(reason.map(str::to_owned));
        let message = choice.get("message").or_else(|| choice.get("delta"));
        let has_text = |name: &str| {
            let text = message.and_then(|message| message.get(name)?.as_str());
            text.is_some_and(|text| !text.is_empty())
        };
        let text = choice.get("text").and_then(Value::as_str);
        self.has_output |= has_text("content") || text.is_some_and(|text| !text.is_empty());
        for tool in message
            .into_iter()
            .flat_map(|message| list(message, "tool_calls"))
        {
            let position = (number(choice, "index"), number(tool, "index"));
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
                    position,
                }),
                None => self.add_arguments(position, function("arguments")),
            }
        }
    }

    fn merge_anthropic_event(&mut self, event: &Value) {
        let position = number(event, "index");
        match event.get("type").and_then(Value::as_str) {
            Some("message_start") => {
                if let Some(message) = event.get("message") {
                    self.merge(Api::Messages, message);
                }
            }
            Some("content_block_start") => {
                self.has_output = true;
                if let Some(block) = event.get("content_block") {
                    self.merge_tool_call(block, "tool_use", "id", position);
                }
            }
            Some("content_block_delta") => {
                let part = event
                    .get("delta")
                    .and_then(|delta| delta.get("partial_json")?.as_str());
                self.add_arguments((0, position), part.unwrap_or_default());
            }
            Some("message_delta") => {
                self.merge_usage(event.get("usage"));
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

    fn merge_tool_call(&mut self, part: &Value, kind: &str, id: &str, position: u64) {
        let text = |name: &str| part.get(name).and_then(Value::as_str).map(str::to_owned);
        if text("type").as_deref() != Some(kind) {
            return;
        }
        // A stream starts with an empty object and sends the arguments later, as text.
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
                position: (0, position),
            }
        }));
    }

    fn add_arguments(&mut self, position: (u64, u64), part: &str) {
        let mut tools = self.tool_calls.iter_mut();
        if let Some(tool) = tools.find(|tool| tool.position == position) {
            tool.arguments.push_str(part);
        }
    }

    fn merge_usage(&mut self, usage: Option<&Value>) {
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
            // Anthropic reports cached tokens separately. Other providers include them in the
            // input.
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

/// Checks whether `event` ends its stream. The proxy holds that event back until the call is in the
/// journal.
pub(crate) fn is_terminal_event(api: Api, event: &[u8]) -> bool {
    let Some(data) = data(event) else {
        return false;
    };
    let kinds: &[&str] = match api {
        Api::Messages => &["message_stop"],
        Api::Responses => &TERMINAL_EVENTS,
        _ => return data == "[DONE]",
    };
    // The substring test avoids parsing most events.
    kinds.iter().any(|kind| data.contains(kind))
        && serde_json::from_str::<Value>(data).is_ok_and(|event| {
            let kind = event.get("type").and_then(Value::as_str);
            kind.is_some_and(|kind| kinds.contains(&kind))
        })
}

/// Checks whether `event` is the extra, usage-only event that `include_usage` adds.
pub(crate) fn is_usage_only(event: &[u8]) -> bool {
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

    fn parse_stream(api: Api, events: &[&str]) -> ParsedResponse {
        let events = events.iter().map(|event| format!("data: {event}\n\n"));
        let events: String = events.collect();
        ParsedResponse::parse(api, "text/event-stream", events.as_bytes())
    }

    #[test]
    fn a_stream_is_complete_only_with_finish_reasons_and_a_terminal_event() {
        let delta = r#"{"id": "c", "choices": [{"index": 0, "delta": {"content": "hi"}}]}"#;
        let end = r#"{"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}"#;
        let check = |list: &[&str]| parse_stream(Api::Chat, list).check_cacheable();
        assert_eq!(check(&[delta, end, "[DONE]"]), Ok(()));
        assert_eq!(check(&[delta, "[DONE]"]), Err("incomplete"));
        assert_eq!(check(&[delta, end]), Err("incomplete"));
        assert_eq!(check(&[end, "[DONE]"]), Err("empty"));
        let truncated = end.replace("stop", "length");
        assert_eq!(check(&[delta, &truncated, "[DONE]"]), Err("incomplete"));
    }

    #[test]
    fn responses_of_each_api_are_parsed() {
        let message = r#"{"id": "m", "model": "c", "content": [{"type": "tool_use", "id": "toolu_1", "name": "f", "input": {"a": 1}}],
            "stop_reason": "tool_use", "usage": {"input_tokens": 3, "cache_read_input_tokens": 4, "output_tokens": 5}}"#;
        let buffered = ParsedResponse::parse(Api::Messages, "application/json", message.as_bytes());
        let tokens = buffered.tokens;
        assert_eq!(
            (tokens.input, tokens.provider_cached, tokens.output),
            (Some(7), Some(4), Some(5))
        );
        let tool = &buffered.tool_calls[0];
        assert_eq!(
            (
                tool.id.as_str(),
                tool.name.as_str(),
                tool.arguments.as_str()
            ),
            ("toolu_1", "f", r#"{"a":1}"#)
        );
        assert_eq!(buffered.check_cacheable(), Err("has tool calls"));
        let streamed = parse_stream(
            Api::Messages,
            &[
                r#"{"type": "message_start", "message": {"id": "m", "content": [], "stop_reason": null}}"#,
                r#"{"type": "content_block_start", "content_block": {"type": "text"}}"#,
                r#"{"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 2}}"#,
                r#"{"type": "message_stop"}"#,
            ],
        );
        assert_eq!(streamed.check_cacheable(), Ok(()));
        let response = r#"{"type": "response.completed", "response": {"status": "completed", "output": [{"type": "message"}]}}"#;
        assert_eq!(
            parse_stream(Api::Responses, &[response]).check_cacheable(),
            Ok(())
        );
        let incomplete = response.replace("completed", "incomplete");
        assert!(
            parse_stream(Api::Responses, &[&incomplete])
                .check_cacheable()
                .is_err()
        );
    }

    #[test]
    fn tool_arguments_are_joined_from_their_deltas() {
        let chat = parse_stream(
            Api::Chat,
            &[
                r#"{"choices": [{"delta": {"tool_calls": [{"index": 1, "id": "c1", "function": {"name": "f", "arguments": ""}}]}}]}"#,
                r#"{"choices": [{"delta": {"tool_calls": [{"index": 1, "function": {"arguments": "{\"a\""}}]}}]}"#,
                r#"{"choices": [{"delta": {"tool_calls": [{"index": 1, "function": {"arguments": ": 1}"}}]}}]}"#,
            ],
        );
        let message = parse_stream(
            Api::Messages,
            &[
                r#"{"type": "content_block_start", "index": 2, "content_block": {"type": "tool_use", "id": "c1", "name": "f", "input": {}}}"#,
                r#"{"type": "content_block_delta", "index": 2, "delta": {"partial_json": "{\"a\""}}"#,
                r#"{"type": "content_block_delta", "index": 2, "delta": {"partial_json": ": 1}"}}"#,
            ],
        );
        for parse_stream in [chat, message] {
            let tool = &parse_stream.tool_calls[0];
            assert_eq!(
                (tool.name.as_str(), tool.arguments.as_str()),
                ("f", "{\"a\": 1}")
            );
        }
    }

    #[test]
    fn only_the_usage_event_is_hidden_from_callers() {
        let is_usage = |data: &str| is_usage_only(format!("data: {data}\n\n").as_bytes());
        assert!(is_usage(
            r#"{"choices": [], "usage": {"prompt_tokens": 3}}"#
        ));
        assert!(!is_usage(r#"{"choices": [], "usage": null}"#));
        assert!(!is_usage(
            r#"{"choices": [{"delta": {}}], "usage": {"prompt_tokens": 3}}"#
        ));
        assert!(!is_usage("[DONE]"));
    }
}
