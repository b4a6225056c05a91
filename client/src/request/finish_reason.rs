//! Why a model stopped. An answer that was cut short is something else than a whole one.
//!
//! It is recorded as a parameter of the media type, `text/plain; charset=utf-8; finish-reason=length`:
//! every reader of the ledger knows media types, and with a tenant key they are encrypted.

use candor_ledger::fingerprint::FieldError;
use serde::Deserialize;

const PARAMETER: &str = "finish-reason=";

/// What providers call an end that a limit on tokens forced.
const CUT_SHORT: [&str; 4] = [
    "length",
    "max_output_tokens",
    "max_tokens",
    "model_context_window_exceeded",
];

/// Why the model stopped, in its provider's word such as `stop` or `length`: as the writer told
/// ([`SetOptions::finished`](crate::SetOptions::finished)), else as the output says, if that is the
/// whole response of a provider. `None` when neither says it.
pub fn finish_reason(media_type: &str, output: &[u8]) -> Option<String> {
    let told = media_type.split(';').skip(1);
    let told = told.map(str::trim).find_map(|p| p.strip_prefix(PARAMETER));
    told.map(ToOwned::to_owned).or_else(|| of_response(output))
}

/// Whether this finish reason says that a limit on tokens cut the answer short.
pub fn is_cut_short(finish_reason: &str) -> bool {
    CUT_SHORT.contains(&finish_reason)
}

/// The parameter, to stand after a media type.
pub(super) fn parameter(reason: &str) -> Result<String, FieldError> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if reason.is_empty() || !reason.bytes().all(is_word) {
        return Err(FieldError {
            field: "finish_reason",
            problem: format!(
                "is `{}`: want the provider's word, such as `stop` or `length`",
                reason.escape_debug()
            ),
        });
    }
    Ok(format!("; {PARAMETER}{reason}"))
}

/// What the responses of `OpenAI` and Anthropic have in common is their own name in `object` or `type`.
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

fn of_response(output: &[u8]) -> Option<String> {
    if !output.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let response: Response = serde_json::from_slice(output).ok()?;
    match (response.object.as_deref(), response.kind.as_deref()) {
        (Some("chat.completion" | "text_completion"), _) => of_choices(response.choices),
        (Some("response"), _) => {
            let incomplete = response.incomplete_details.and_then(|why| why.reason);
            incomplete.or(response.status)
        }
        (_, Some("message")) => response.stop_reason,
        _ => None,
    }
}

/// Of several answers, one that was cut short says more than those that were not.
fn of_choices(choices: Vec<Choice>) -> Option<String> {
    let mut reasons: Vec<String> = choices
        .into_iter()
        .filter_map(|choice| choice.finish_reason)
        .collect();
    let cut = reasons.iter().position(|reason| is_cut_short(reason));
    (!reasons.is_empty()).then(|| reasons.swap_remove(cut.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_says_why_its_model_stopped_and_other_json_does_not() {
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
            let found = finish_reason("application/json", output.as_bytes());
            assert_eq!(found.as_deref(), reason, "{output}");
        }
    }
}
