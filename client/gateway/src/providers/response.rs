//! The fields of a response, which the providers' modules fill in.

use std::collections::BTreeMap;

use candor_records::record::ending::FinishKind;
use candor_records::record::usage::TokenUsage;
use candor_records::transcript::wire::deltas::{Change, ItemEvent};
use serde::de::IgnoredAny;
use serde_json::Value;

use super::billing::Billing;
use super::fields::{Fields as _, record_name};
use super::history::ModelOutput;
use super::tools::{DerivedIds, MAX_TOOL_CALLS, ToolCall, ToolResult};

/// The error type of a response that the provider blocked or the model refused.
pub(crate) const CONTENT_FILTER: &str = "content_filter";

/// The error codes with which providers block a prompt.
const BLOCKED_CODES: [&str; 8] = [
    "ResponsibleAIPolicyViolation",
    "bio_policy",
    "content_policy_violation",
    "cyber_policy",
    "image_content_policy_violation",
    "invalid_prompt",
    "misalignment_policy_violation",
    "moderation_blocked",
];

/// The length of the longest error code that is recorded.
const MAX_ERROR_CODE_LEN: usize = 64;

/// The maximum number of choices in a response, which is also `OpenAI`'s limit for `n`.
const MAX_CHOICES: usize = 128;

/// The limit for a response's text, and separately for the arguments of its tool calls.
const MAX_TEXT_BYTES: usize = 8 << 20;

/// The finish reasons of a response that has used up its request's `max_tokens`.
const TOKEN_LIMITS: [&str; 3] = ["length", "max_output_tokens", "max_tokens"];

/// What a classifier's request has asked for, and so makes a whole answer.
#[derive(Clone, Copy, Default)]
pub(crate) struct Expected<'r> {
    /// The tool whose arguments are the answer.
    pub(crate) forced_tool: Option<&'r str>,
    /// Whether it allows so few tokens that it means to cut the answer off.
    pub(crate) is_label: bool,
    /// Whether the text must be JSON.
    pub(crate) is_json: bool,
}

/// The fields parsed from a provider's response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ParsedResponse {
    pub(crate) id: Option<String>,
    /// The ID of the last message, if the provider stores it as an item of its own.
    pub(crate) message_id: Option<String>,
    pub(crate) model: Option<String>,
    pub(crate) system_fingerprint: Option<String>,
    pub(crate) finish_reasons: Vec<String>,
    pub(crate) tokens: TokenUsage,
    /// The `tokens` by model, if the provider tells them apart.
    pub(crate) shares: Vec<Share>,
    pub(crate) billing: Billing,
    pub(crate) tool_calls: Vec<ToolCall>,
    /// The results of the provider's own tools that the previous response called, by their ID.
    pub(crate) late_results: Vec<(String, ToolResult)>,
    /// True if the cache may give its tool calls to other chats too, so that their IDs link nothing.
    pub(crate) has_shared_calls: bool,
    /// True if everything that a finished response must have was seen.
    pub(super) is_complete: bool,
    pub(super) progress: Progress,
    pub(super) output: Output,
    /// The type of the first error.
    error: Option<String>,
    /// True if a part was cut off or exceeded a limit, so that the other fields may lack something.
    has_gap: bool,
    choices: BTreeMap<u64, Choice>,
    text: String,
    text_bytes: usize,
    argument_bytes: usize,
}

/// The part of a response that one model produced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// `None` for the model that ended the response.
    pub(crate) model: Option<String>,
    pub(crate) tokens: TokenUsage,
}

/// The way in which a response ended, according to its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The model finished, or reached a token limit.
    Complete,
    /// The provider reported an error or a refusal. Holds the error's type, never its message.
    Failed(String),
    /// Nothing shows that the model finished.
    Incomplete,
}

/// The state of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    NotStreamed,
    Streaming,
    /// The terminal event or an error was seen.
    Ended,
}

/// The output of a response, ordered so that the greater of two values describes their union.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Output {
    #[default]
    Empty,
    /// Only types that are known to be safe to replay.
    Harmless,
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Choice {
    finish_reason: Option<String>,
    text: String,
}

impl ParsedResponse {
    /// Returns the IDs by which later requests can refer to this response.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.own_calls().iter().map(|tool| &tool.id).chain(&self.id)
    }

    /// Returns the tool calls that no other chat can have got.
    pub(crate) fn own_calls(&self) -> &[ToolCall] {
        if self.has_shared_calls {
            &[]
        } else {
            &self.tool_calls
        }
    }

    /// Returns the output as the history of the next request will have it.
    pub(crate) fn answer(&self) -> ModelOutput {
        let mut answer = ModelOutput::default();
        answer.add_text(&self.text);
        for call in self.tool_calls.iter().filter(|call| call.result.is_none()) {
            answer.add_call(call);
        }
        answer
    }

    /// Returns the output text, whether it was streamed or not.
    pub(crate) fn output_text(&self) -> &str {
        &self.text
    }

    /// Returns the output text of a stream, unless it is empty or over the limit. Blank lines
    /// separate several choices.
    pub(crate) fn text(&self) -> Option<&str> {
        if self.progress == Progress::NotStreamed || self.text.is_empty() {
            return None;
        }
        Some(&self.text)
    }

    /// Returns the output in the form in which two responses are compared, if there is any.
    pub(crate) fn comparable_text(&self) -> Option<String> {
        let mut text = self.text.clone();
        for tool in &self.tool_calls {
            text.extend(["\n[calls the tool ", &tool.name, "]"]);
        }
        Some(text).filter(|text| !text.is_empty())
    }

    pub(crate) fn ending(&self) -> Ending {
        let is_known = |reason: &String| FinishKind::from_reason(reason) != FinishKind::Unknown;
        match &self.error {
            Some(error) => Ending::Failed(error.clone()),
            None if self.is_complete
                && !self.has_gap
                && self.finish_reasons.iter().all(is_known) =>
            {
                Ending::Complete
            }
            None => Ending::Incomplete,
        }
    }

    /// Checks that the response may be cached, or returns the reason why not.
    pub(crate) fn check_cacheable(&self, expected: Expected<'_>) -> Result<(), &'static str> {
        if self.ending() != Ending::Complete || self.progress == Progress::Streaming {
            return Err("incomplete");
        }

        let is_label = expected.is_label && self.tool_calls.is_empty();
        for reason in &self.finish_reasons {
            let is_at_limit = TOKEN_LIMITS.contains(&reason.to_ascii_lowercase().as_str());
            if FinishKind::from_reason(reason) != FinishKind::Natural && !(is_at_limit && is_label)
            {
                return Err("incomplete");
            }
        }

        let is_structured_output = |call: &ToolCall| {
            Some(call.name.as_str()) == expected.forced_tool && call.result.is_none()
        };
        if !self.tool_calls.iter().all(is_structured_output) {
            return Err("has tool calls");
        }

        // Blank lines separate several choices.
        let mut values = serde_json::Deserializer::from_str(&self.text).into_iter::<IgnoredAny>();
        if expected.is_json && values.any(|value| value.is_err()) {
            return Err("not JSON");
        }

        match self.output {
            Output::Empty if self.tool_calls.is_empty() => Err("empty"),
            Output::Empty | Output::Harmless => Ok(()),
            Output::Unknown => Err("has unknown output"),
        }
    }

    /// Keeps the first ID that is not empty, and the latest such model. Azure's first chunk has
    /// neither, and a provider that falls back on another model reports that later.
    pub(super) fn identify(&mut self, id: Option<&str>, model: Option<&str>) {
        if self.id.is_none() {
            self.id = id.and_then(record_name);
        }
        if model.is_some() && model != self.model.as_deref() {
            self.model = model.and_then(record_name);
        }
    }

    /// Merges token counts. Streams report running totals, so a later count replaces an earlier one.
    pub(super) fn count_tokens(&mut self, new: TokenUsage) {
        if new.output.is_some() {
            self.billing.has_uncounted_output = false;
        }

        let old = self.tokens;
        self.tokens = TokenUsage {
            input: new.input.or(old.input),
            output: new.output.or(old.output),
            provider_cached: new.provider_cached.or(old.provider_cached),
            cache_written: new.cache_written.or(old.cache_written),
            cache_written_1h: new.cache_written_1h.or(old.cache_written_1h),
            reasoning: new.reasoning.or(old.reasoning),
        };
    }

    /// Forgets the count of output tokens, because it is only a running total.
    pub(super) fn forget_output_tokens(&mut self) {
        self.tokens.output = None;
        self.tokens.reasoning = None;
        self.billing.has_uncounted_output = true;
    }

    pub(super) fn add_output(&mut self, output: Output) {
        self.output = self.output.max(output);
    }

    /// Prevents caching unless `is_known`.
    pub(super) fn expect_known(&mut self, is_known: bool) {
        if !is_known {
            self.add_output(Output::Unknown);
        }
    }

    /// Adds output text.
    pub(super) fn add_text(&mut self, choice: u64, text: Option<&str>) {
        let Some(text) = text else { return };
        self.add_output(Output::Harmless);

        self.text_bytes = self.text_bytes.saturating_add(text.len());
        if self.text_bytes <= MAX_TEXT_BYTES
            && let Some(choice) = self.choice(choice)
        {
            choice.text.push_str(text);
        }
    }

    /// Applies an event about one item of a stream. `read_item` gets an item that begins or ends.
    pub(super) fn add_item_event(
        &mut self,
        event: ItemEvent<'_>,
        read_item: fn(u64, &Value, &mut Self),
    ) {
        match event.change {
            Change::Set(item) => read_item(event.index, item, self),
            Change::Append(delta) => {
                self.add_text(0, delta.text());
                self.add_refusal(0, delta.refusal());
                if let Some(piece) = delta.arguments() {
                    self.add_arguments((0, event.index), &piece);
                }
            }
        }
    }

    /// Notes that a choice exists, with its finish reason if it has one yet.
    pub(super) fn update_choice(&mut self, index: u64, finish_reason: Option<&str>) {
        match finish_reason.map(|reason| (FinishKind::from_reason(reason), reason)) {
            Some((FinishKind::Refusal, _)) => self.fail(CONTENT_FILTER),
            Some((FinishKind::Error, reason)) => self.fail(reason),
            _ => {}
        }

        // Some servers repeat the reason, or follow it with a `stop` in their usage event.
        if let Some(choice) = self.choice(index)
            && let Some(reason) = finish_reason
            && choice
                .finish_reason
                .as_deref()
                .is_none_or(|earlier| earlier == "stop")
        {
            choice.finish_reason = record_name(reason);
        }
    }

    /// Checks that there is a choice, and that each has a finish reason.
    pub(super) fn has_finish_reasons(&self) -> bool {
        let is_finished = |choice: &Choice| choice.finish_reason.is_some();
        !self.choices.is_empty() && self.choices.values().all(is_finished)
    }

    /// Returns the choice at `index`, which is added if it is new. Over the limit, notes a gap
    /// instead.
    fn choice(&mut self, index: u64) -> Option<&mut Choice> {
        if self.choices.len() >= MAX_CHOICES && !self.choices.contains_key(&index) {
            self.add_gap();
            return None;
        }
        Some(self.choices.entry(index).or_default())
    }

    pub(super) fn add_tool_call(&mut self, mut call: ToolCall) {
        if self.tool_calls.len() >= MAX_TOOL_CALLS {
            return self.add_gap();
        }
        if !self.reserve_arguments(call.arguments.len()) {
            call.arguments = String::new();
        }
        self.tool_calls.push(call);
    }

    /// Adds a call, or replaces the version of it that an earlier event had.
    pub(super) fn put_tool_call(&mut self, call: ToolCall) {
        let is_same = |earlier: &ToolCall| {
            earlier.id == call.id && (call.has_own_id || earlier.position == call.position)
        };
        if self.progress != Progress::NotStreamed
            && let Some(index) = self.tool_calls.iter().position(is_same)
        {
            self.argument_bytes -= self.tool_calls.remove(index).arguments.len();
        }
        self.add_tool_call(call);
    }

    /// Returns the latest call at `position`.
    pub(super) fn tool_call_at(&mut self, position: (u64, u64)) -> Option<&mut ToolCall> {
        self.tool_calls
            .iter_mut()
            .rfind(|call| call.position == position)
    }

    /// Appends a piece of the arguments to the latest call at `position`.
    pub(super) fn add_arguments(&mut self, position: (u64, u64), piece: &str) {
        if self.reserve_arguments(piece.len())
            && let Some(call) = self.tool_call_at(position)
        {
            call.arguments.push_str(piece);
        }
    }

    /// Counts `len` bytes of arguments against the limit. Returns `false` if they do not fit.
    fn reserve_arguments(&mut self, len: usize) -> bool {
        let fits = self.argument_bytes + len <= MAX_TEXT_BYTES;
        if fits {
            self.argument_bytes += len;
        } else {
            self.add_gap();
        }
        fits
    }

    /// Attaches the result of a tool that the provider ran. Without an ID, it is the latest call's.
    pub(super) fn add_tool_result(&mut self, id: Option<&str>, result: ToolResult) {
        self.add_output(Output::Unknown);
        let id = id.and_then(record_name);
        let is_match = |call: &&mut ToolCall| id.as_ref().is_none_or(|id| *id == call.id);
        if let Some(call) = self.tool_calls.iter_mut().rfind(is_match) {
            call.result = Some(result.or_ok());
        } else if let Some(id) = id
            && self.late_results.len() < MAX_TOOL_CALLS
        {
            self.late_results.push((id, result.or_ok()));
        }
    }

    /// Notes that a part of the response could not be read.
    pub(super) fn add_gap(&mut self) {
        self.has_gap = true;
    }

    /// Notes a failure, unless there was an earlier one.
    pub(super) fn fail(&mut self, error_type: &str) {
        self.error.get_or_insert_with(|| error_type.to_owned());
    }

    /// Adds the text with which the model declined to answer.
    pub(super) fn add_refusal(&mut self, choice: u64, text: Option<&str>) {
        if text.is_some() {
            self.add_text(choice, text);
            self.fail(CONTENT_FILTER);
        }
    }

    /// Replaces the type of an error whose body names none.
    pub(super) fn name_error(&mut self, error_type: &str) {
        self.error = record_name(error_type);
    }

    /// Notes the provider's error object. Its message may quote the prompt, so only a code that
    /// looks like an identifier is kept.
    pub(super) fn fail_with(&mut self, error: &Value) {
        let is_identifier = |text: &&str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
            text.len() <= MAX_ERROR_CODE_LEN && text.bytes().all(is_allowed) && *text != "error"
        };
        let name = ["code", "type", "status"]
            .into_iter()
            .filter_map(|name| error.text(name))
            .find(is_identifier);
        let name = match name {
            Some(code) if BLOCKED_CODES.contains(&code) => Some(CONTENT_FILTER),
            name => name,
        };

        let number = error.count("code").map(|code| code.to_string());
        self.fail(name.or(number.as_deref()).unwrap_or("provider_error"));
    }

    /// Notes the last event of a stream.
    pub(super) fn end(&mut self) {
        if self.progress == Progress::Streaming {
            self.progress = Progress::Ended;
        }
    }

    /// Fills in the fields that depend on the whole response.
    pub(super) fn finalize(mut self) -> Self {
        let mut texts = Vec::new();
        for choice in std::mem::take(&mut self.choices).into_values() {
            self.finish_reasons.extend(choice.finish_reason);
            if !choice.text.is_empty() {
                texts.push(choice.text);
            }
        }
        if self.text_bytes <= MAX_TEXT_BYTES {
            self.text = texts.join("\n\n");
        }

        for call in &mut self.tool_calls {
            if call.name.is_empty() {
                "unknown".clone_into(&mut call.name);
            }
        }
        // `link_to` derives them again, with the request's context.
        self.derive_ids([0; 32]);
        self
    }

    /// Gives an ID to each tool call that has none of its own.
    pub(super) fn derive_ids(&mut self, context: [u8; 32]) {
        let mut ids = DerivedIds::new(context);
        for call in self.tool_calls.iter_mut().filter(|call| !call.has_own_id) {
            call.id = ids.next(call);
        }
    }
}
