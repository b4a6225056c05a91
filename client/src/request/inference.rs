//! The conditions of a computation, taken from the whole request that goes to the model.

use candor_ledger::decimal::Decimal;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::fingerprint::FieldError;

use crate::request::fields::{FieldsWithParameters, FingerprintFields};
use crate::request::json::{Json, Members};
use crate::request::parameters::{ParameterValue, Parameters};

/// The `hardware_class` of a model whose provider does not say what it runs on. Always write this
/// word: another one is another fingerprint.
pub const HARDWARE_UNDISCLOSED: &str = "undisclosed";

/// Members that change how an answer is sent, billed or filed, and not what it says. Everything else
/// counts, known or not: a list of what counts would miss the next setting.
const WITHOUT_EFFECT: [&str; 8] = [
    "metadata",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "safety_identifier",
    "stream",
    "stream_options",
    "user",
];

/// What is asked, by the names that the APIs have for it.
const PROMPT: [&str; 4] = ["input", "messages", "prompt", "suffix"];

/// Longer texts go in as digests. Those have more bytes than this, so no text passes for one.
const TEXT_LEN_MAX: usize = 64;

/// The digest of a prompt as fingerprints have it: `sha3-256:` and 64 hex digits.
pub fn prompt_hash(prompt: impl AsRef<[u8]>) -> String {
    TaggedDigest::sha3(sha3_256(prompt.as_ref())).to_string()
}

impl FieldsWithParameters {
    /// Takes the conditions from the JSON body of a request to a model, in the form of `OpenAI`'s chat
    /// completions, completions and responses, or of Anthropic's messages.
    ///
    /// Requests that differ in anything that can change the answer have different fingerprints. The
    /// order of members does not count, `2048` and `2048.0` are one number, and left out are only
    /// `stream`, `stream_options`, `user`, `safety_identifier`, `metadata`, `prompt_cache_*`, and
    /// the marks `cache_control`.
    ///
    /// What the body does not say, you say: the exact version, and the hardware or
    /// [`HARDWARE_UNDISCLOSED`]. Add to `parameters` what else differs, such as the provider. A
    /// request that refers to a state elsewhere (`conversation`, files, searches) can get another
    /// answer tomorrow: give its result a short time to live.
    ///
    /// # Errors
    /// [`FieldError`] for what is no JSON object, has a member twice, or names no model or prompt.
    pub fn of_request(
        body: impl AsRef<[u8]>,
        model_version: impl Into<String>,
        hardware_class: impl Into<String>,
    ) -> Result<Self, FieldError> {
        let refused = |problem: String| FieldError {
            field: "request",
            problem,
        };
        let body = serde_json::from_slice(body.as_ref())
            .map_err(|error| refused(format!("is not usable JSON: {error}")))?;
        let Json::Object(mut members) = body else {
            return Err(refused("is not a JSON object".to_owned()));
        };
        members.retain(|name, _| !WITHOUT_EFFECT.contains(&name.as_str()));
        remove_marks(&mut members);
        let Some(Json::Text(model_name)) = members.remove("model") else {
            return Err(refused("names no `model`".to_owned()));
        };
        let system = system_prompt(&mut members);
        let prompt = take(&mut members, &PROMPT);
        if prompt.is_empty() {
            let problem = "has no prompt: want `messages`, `input` or `prompt`";
            return Err(refused(problem.to_owned()));
        }
        let fields = FingerprintFields {
            model_name,
            model_version: model_version.into(),
            prompt_hash: digest(Json::Object(prompt)),
            temperature: decimal(&mut members, "temperature"),
            top_p: decimal(&mut members, "top_p"),
            system_prompt_hash: system.map(digest).unwrap_or_default(),
            hardware_class: hardware_class.into(),
        };
        let parameters = members.into_iter().fold(Parameters::new(), |all, member| {
            all.with(member.0, parameter(member.1))
        });
        Ok(fields.with_parameters(parameters))
    }
}

/// Removes Anthropic's marks for its prompt cache. They stand on the request, a message, a tool and a
/// block of content. Deeper down, a tool's schema or input may have a member of that name, which counts.
fn remove_marks(members: &mut Members) {
    members.remove("cache_control");
    for name in ["input", "messages", "system", "tools"] {
        if let Some(Json::List(items)) = members.get_mut(name) {
            remove_marks_of(items);
        }
    }
}

fn remove_marks_of(items: &mut [Json]) {
    for item in items {
        let Json::Object(item) = item else { continue };
        item.remove("cache_control");
        if let Some(Json::List(blocks)) = item.get_mut("content") {
            remove_marks_of(blocks);
        }
    }
}

/// What the model was told before the question. Messages of this kind stay in the prompt as well, for
/// their place among the others counts.
fn system_prompt(members: &mut Members) -> Option<Json> {
    let is_told = |item: &&Json| match item {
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
        let told: Vec<Json> = items.iter().filter(is_told).cloned().collect();
        if !told.is_empty() {
            system.insert(name.to_owned(), Json::List(told));
        }
    }
    (!system.is_empty()).then_some(Json::Object(system))
}

fn take(members: &mut Members, names: &[&str]) -> Members {
    let found = names.iter().filter_map(|name| members.remove_entry(*name));
    found.collect()
}

/// A number that has a field of its own. What does not fit there stays among the parameters.
fn decimal(members: &mut Members, name: &str) -> String {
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
        Json::Bool(truth) => truth.into(),
        Json::Number(text) => match text.parse::<i64>() {
            Ok(number) => number.into(),
            Err(_) => text.into(),
        },
        // Fractions are texts, so a text that looks like a number is none.
        Json::Text(text) if text.len() <= TEXT_LEN_MAX && text.parse::<f64>().is_err() => {
            text.into()
        }
        other => digest(other).into(),
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "reads better where it is used"
)]
fn digest(value: Json) -> String {
    prompt_hash(value.to_text())
}

#[cfg(test)]
mod tests;
