//! How a call has ended, in the words of providers, telemetry and logs.

use serde_json::Value;

use crate::record::fields::snake_case;
use crate::record::schema::Status;

/// The meaning of a finish reason.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FinishKind {
    /// The model had finished.
    Natural,
    /// The response is valid, but not the model's whole output.
    Limit,
    /// The provider blocked the response, or the model refused.
    Refusal,
    /// The generation failed.
    Error,
    /// No provider that we know gives this reason.
    Unknown,
}

impl FinishKind {
    /// Classifies the reasons of all providers together, because proxies pass them on untranslated.
    pub fn from_reason(reason: &str) -> Self {
        match reason.to_ascii_lowercase().as_str() {
            "complete" | "completed" | "end_turn" | "finish" | "eos" | "eos_token"
            | "function_call" | "requires_action" | "stop" | "stop_sequence" | "tool_calls"
            | "tool_use" => Self::Natural,
            "compaction"
            | "continuation"
            | "length"
            | "load"
            | "max_messages"
            | "max_output_tokens"
            | "max_tokens"
            | "model_context_window_exceeded"
            | "model_length"
            | "pause_turn"
            | "reasoning_deadline_exceeded"
            | "repetition"
            | "requires_continuation"
            | "server_timeout"
            | "unload" => Self::Limit,
            "blocklist"
            | "content-filter"
            | "content_filter"
            | "content_filtered"
            | "error_toxic"
            | "escalation"
            | "guardrail_intervened"
            | "image_prohibited_content"
            | "image_recitation"
            | "image_safety"
            | "language"
            | "model_armor"
            | "prohibited_content"
            | "pup_limited_disabled"
            | "recitation"
            | "refusal"
            | "safety"
            | "spii" => Self::Refusal,
            "error"
            | "failed"
            | "image_other"
            | "malformed_function_call"
            | "malformed_model_output"
            | "malformed_response"
            | "malformed_tool_use"
            | "missing_thought_signature"
            | "no_image"
            | "other"
            | "schema_enforcement_failed"
            | "too_many_tool_calls"
            | "unexpected_tool_call" => Self::Error,
            _ => Self::Unknown,
        }
    }
}

impl Status {
    /// Reads a status as a log states it: a word, or an HTTP status such as `503 Service Unavailable`.
    pub fn read(value: &Value) -> Option<Self> {
        match http_status(value) {
            Some(code) => Self::of_http(code),
            None => Self::of_word(value.as_str()?),
        }
    }

    /// Returns the status of a call that got this response. A redirection does not tell.
    pub fn of_http(code: u16) -> Option<Self> {
        match code {
            200..300 => Some(Self::Ok),
            408 | 504 => Some(Self::Timeout),
            400..600 => Some(Self::Error),
            _ => None,
        }
    }

    /// Returns the failure that any of a response's finish reasons shows, with that reason.
    pub fn of_finish_reasons<'r>(
        reasons: impl IntoIterator<Item = &'r str>,
    ) -> Option<(Self, &'r str)> {
        let failure = |reason| match FinishKind::from_reason(reason) {
            FinishKind::Refusal => Some((Self::Refused, reason)),
            FinishKind::Error => Some((Self::Error, reason)),
            _ => None,
        };
        reasons.into_iter().find_map(failure)
    }

    fn of_word(word: &str) -> Option<Self> {
        match snake_case(word).as_str() {
            "complete" | "completed" | "done" | "succeeded" | "success" | "successful" => {
                Some(Self::Ok)
            }
            "err" | "errored" | "exception" | "fail" | "failed" | "failure" | "rate_limited"
            | "throttled" => Some(Self::Error),
            "deadline_exceeded" | "timed_out" => Some(Self::Timeout),
            "aborted" | "canceled" | "cancelled" => Some(Self::Incomplete),
            "blocked" | "content_filter" => Some(Self::Refused),
            name => Self::parse(name),
        }
    }
}

/// Reads an HTTP status, also as `HTTP 500`, with its phrase, or as the fraction that pandas writes.
pub(crate) fn http_status(value: &Value) -> Option<u16> {
    let code = match value {
        Value::String(text) => {
            let first = text.split_whitespace().find(|word| *word != "HTTP")?;
            first.strip_suffix(".0").unwrap_or(first).parse().ok()?
        }
        other => u16::try_from(other.as_u64()?).ok()?,
    };
    (100..600).contains(&code).then_some(code)
}
