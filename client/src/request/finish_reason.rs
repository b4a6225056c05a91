//! The reason why a model stopped, which distinguishes a truncated output from a complete one.
//!
//! It is recorded as a media type parameter, `text/plain; charset=utf-8; finish-reason=length`,
//! because every reader of the ledger understands media types and a tenant key encrypts them.

use candor_ledger::fingerprint::FieldError;
use serde::Deserialize;

const PARAMETER: &str = "finish-reason=";

/// The finish reasons that providers use when a token limit is reached.
const TRUNCATED: [&str; 4] = [
    "length",
    "max_output_tokens",
    "max_tokens",
    "model_context_window_exceeded",
];

/// Returns why the model stopped, in the provider's terms, such as `stop` or `length`. Uses the
/// reason that the writer set
/// ([`SetOptions::with_finish_reason`](crate::SetOptions::with_finish_reason)), or else the one in
/// the output if that is a provider's complete response. Returns `None` if neither has one.
pub fn finish_reason(media_type: &str, output: &[u8]) -> Option<String> {
    let declared = media_type.split(';').skip(1);
    let declared = declared
        .map(str::trim)
        .find_map(|parameter| parameter.strip_prefix(PARAMETER));
    declared
        .map(ToOwned::to_owned)
        .or_else(|| from_response(output))
}

/// Whether a finish reason means that a token limit truncated the output.
pub fn is_truncated(finish_reason: &str) -> bool {
    TRUNCATED.contains(&finish_reason)
}

/// Formats the parameter to append to a media type.
pub(super) fn parameter(reason: &str) -> Result<String, FieldError> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if reason.is_empty() || !reason.bytes().all(is_word) {
        return Err(FieldError {
            field: "finish_reason",
            problem: format!(
                "is `{}`: expected a single word, such as `stop` or `length`",
                reason.escape_debug()
            ),
        });
    }
    Ok(format!("; {PARAMETER}{reason}"))
}

/// The relevant parts of an `OpenAI` or Anthropic response. Both identify their format in `object`
/// or `type`.
#[derive(Deserialize)]
struct Response {
    object: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(default)]
    choices: Vec<Choice>,
    incomplete_details: Option<Incomplete>,
    status: Option<String>,
    stop_reason: Option<String>,
}

#[derive(Deserialize)]
struct Choice {
    finish_reason: Option<String>,
}

#[derive(Deserialize)]
struct Incomplete {
    reason: Option<String>,
}

fn from_response(output: &[u8]) -> Option<String> {
    if !output.trim_ascii_start().starts_with(b"{") {
        return None;
    }

    let response: Response = serde_json::from_slice(output).ok()?;
    match (response.object.as_deref(), response.kind.as_deref()) {
        (Some("chat.completion" | "text_completion"), _) => from_choices(response.choices),
        (Some("response"), _) => {
            let incomplete = response
                .incomplete_details
                .and_then(|details| details.reason);
            incomplete.or(response.status)
        }
        (_, Some("message")) => response.stop_reason,
        _ => None,
    }
}

/// Picks one finish reason from several choices, preferring a truncation.
fn from_choices(choices: Vec<Choice>) -> Option<String> {
    let mut reasons: Vec<String> = choices
        .into_iter()
        .filter_map(|choice| choice.finish_reason)
        .collect();
    if reasons.is_empty() {
        return None;
    }

    let truncated = reasons.iter().position(|reason| is_truncated(reason));
    Some(reasons.swap_remove(truncated.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_finish_reason_is_read_only_from_provider_responses() {
        for (output, reason) in [
            (
                r#"{"object":"chat.completion","choices":[{"finish_reason":"stop","message":{}}]}"#,
                Some("stop"),
            ),
            (
                r#"{"object":"text_completion","choices":[{"finish_reason":"stop"},{"finish_reason":"length"}]}"#,
                Some("length"),
            ),
            (
                r#"{"object":"response","status":"completed","incomplete_details":null}"#,
                Some("completed"),
            ),
            (
                r#"{"object":"response","status":"incomplete","incomplete_details":{"reason":"max_output_tokens"}}"#,
                Some("max_output_tokens"),
            ),
            (
                " {\"type\":\"message\",\"stop_reason\":\"max_tokens\"}",
                Some("max_tokens"),
            ),
            (r#"{"stop_reason":"bored"}"#, None),
            (r#"{"object":"chat.completion","choices":[]}"#, None),
            ("Paris", None),
            ("{", None),
        ] {
            let actual = finish_reason("application/json", output.as_bytes());
            assert_eq!(actual.as_deref(), reason, "{output}");
        }
    }
}
