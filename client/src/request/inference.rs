//! Derives fingerprint fields from the complete request body sent to a model.

use candor_ledger::decimal::Decimal;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::fingerprint::FieldError;

use crate::request::fields::{FieldsWithParameters, FingerprintFields};
use crate::request::json::{Json, JsonObject};
use crate::request::parameters::{ParameterValue, Parameters};

/// The `hardware_class` to use when the provider does not disclose its hardware. Always use this
/// constant: any other word gives a different fingerprint.
pub const HARDWARE_UNDISCLOSED: &str = "undisclosed";

/// Request fields that affect how a response is delivered, billed or logged, but not its content.
/// All other fields count, known or not, because an allowlist would miss future settings.
const IGNORED_FIELDS: [&str; 8] = [
    "metadata",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "safety_identifier",
    "stream",
    "stream_options",
    "user",
];

/// The fields that hold the prompt in the supported APIs.
const PROMPT_FIELDS: [&str; 4] = ["input", "messages", "prompt", "suffix"];

/// Longer strings are replaced by their digest. A digest is longer than this, so no string can be
/// mistaken for one.
const TEXT_LEN_MAX: usize = 64;

/// Hashes a prompt into the format used in fingerprints: `sha3-256:` and 64 hex digits.
pub fn prompt_hash(prompt: impl AsRef<[u8]>) -> String {
    TaggedDigest::sha3(sha3_256(prompt.as_ref())).to_string()
}

impl FieldsWithParameters {
    /// Derives the fields from the JSON body of a model request. Supports `OpenAI` chat
    /// completions, completions and responses, and Anthropic messages.
    ///
    /// Requests that differ in anything that can change the response get different fingerprints.
    /// Key order is irrelevant, and `2048` equals `2048.0`. The only ignored fields are `stream`,
    /// `stream_options`, `user`, `safety_identifier`, `metadata`, `prompt_cache_*` but for
    /// `prewarm`, and the `cache_control` markers.
    ///
    /// The caller supplies what the body lacks: the exact model version, and the hardware or
    /// [`HARDWARE_UNDISCLOSED`]. Add anything else that varies, such as the provider, to
    /// `parameters`. A request that refers to external state (`conversation`, files, searches) can
    /// get a different response later, so give its result a short time to live.
    ///
    /// # Errors
    /// [`FieldError`] if the body is not a JSON object, has a duplicate key, or lacks a model or
    /// prompt.
    pub fn of_request(
        body: impl AsRef<[u8]>,
        model_version: impl Into<String>,
        hardware_class: impl Into<String>,
    ) -> Result<Self, FieldError> {
        let invalid = |problem: String| FieldError {
            field: "request",
            problem,
        };
        let body = serde_json::from_slice(body.as_ref())
            .map_err(|error| invalid(format!("is not valid JSON: {error}")))?;
        let Json::Object(mut members) = body else {
            return Err(invalid("is not a JSON object".to_owned()));
        };

        // Such a request prepares the provider's prompt cache, and gets no output.
        let only_warms = matches!(members.get("prompt_cache_options"), Some(Json::Object(options))
            if matches!(options.get("prewarm"), Some(Json::Bool(true))));
        members.retain(|name, _| !IGNORED_FIELDS.contains(&name.as_str()));
        if only_warms {
            members.insert("prewarm".to_owned(), Json::Bool(true));
        }
        remove_cache_markers(&mut members);
        let Some(Json::Text(model_name)) = members.remove("model") else {
            return Err(invalid("has no `model`".to_owned()));
        };

        let system = take_system_prompt(&mut members);
        let prompt = take(&mut members, &PROMPT_FIELDS);
        if prompt.is_empty() {
            let problem = "has no prompt: expected `messages`, `input` or `prompt`";
            return Err(invalid(problem.to_owned()));
        }

        let fields = FingerprintFields {
            model_name,
            model_version: model_version.into(),
            prompt_hash: digest(Json::Object(prompt)),
            temperature: take_decimal(&mut members, "temperature"),
            top_p: take_decimal(&mut members, "top_p"),
            system_prompt_hash: system.map(digest).unwrap_or_default(),
            hardware_class: hardware_class.into(),
        };

        let mut parameters = Parameters::new();
        for (name, value) in members {
            parameters = parameters.with(name, parameter(value));
        }
        Ok(fields.with_parameters(parameters))
    }
}

/// Removes Anthropic's prompt cache markers from the request, messages, tools and content blocks. A
/// field of the same name deeper down, in a tool's schema or input, is significant and stays.
fn remove_cache_markers(members: &mut JsonObject) {
    members.remove("cache_control");
    for name in ["input", "messages", "system", "tools"] {
        if let Some(Json::List(items)) = members.get_mut(name) {
            remove_nested_markers(items);
        }
    }
}

fn remove_nested_markers(items: &mut [Json]) {
    for item in items {
        let Json::Object(item) = item else { continue };
        item.remove("cache_control");
        if let Some(Json::List(blocks)) = item.get_mut("content") {
            remove_nested_markers(blocks);
        }
    }
}

/// Extracts the system prompt. System messages also stay in the prompt, because their position
/// matters.
fn take_system_prompt(members: &mut JsonObject) -> Option<Json> {
    let is_system = |item: &&Json| match item {
        Json::Object(item) => match item.get("role") {
            Some(Json::Text(role)) => role == "system" || role == "developer",
            _ => false,
        },
        _ => false,
    };

    let mut system = take(members, &["instructions", "system"]);
    for name in ["input", "messages"] {
        let Some(Json::List(items)) = members.get(name) else {
            continue;
        };
        let messages: Vec<Json> = items.iter().filter(is_system).cloned().collect();
        if !messages.is_empty() {
            system.insert(name.to_owned(), Json::List(messages));
        }
    }

    if system.is_empty() {
        return None;
    }
    Some(Json::Object(system))
}

fn take(members: &mut JsonObject, names: &[&str]) -> JsonObject {
    let removed = names.iter().filter_map(|name| members.remove_entry(*name));
    removed.collect()
}

/// Extracts a number that has its own fingerprint field. A value that does not fit there remains a
/// parameter.
fn take_decimal(members: &mut JsonObject, name: &str) -> String {
    let decimal = match members.get(name) {
        Some(Json::Number(text)) => Decimal::normalise(text).ok(),
        _ => None,
    };
    let Some(decimal) = decimal else {
        return String::new();
    };
    members.remove(name);
    decimal.to_string()
}

fn parameter(value: Json) -> ParameterValue {
    match value {
        Json::Bool(flag) => flag.into(),
        Json::Number(text) => match text.parse::<i64>() {
            Ok(number) => number.into(),
            Err(_) => text.into(),
        },
        // Fractions are stored as strings, so a string that looks like a number must be hashed.
        Json::Text(text) if text.len() <= TEXT_LEN_MAX && text.parse::<f64>().is_err() => {
            text.into()
        }
        other => digest(other).into(),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "simplifies the call sites")]
fn digest(value: Json) -> String {
    prompt_hash(value.to_text())
}

#[cfg(test)]
mod tests;
