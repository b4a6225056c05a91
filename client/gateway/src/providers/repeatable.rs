//! Decides whether a response depends only on its request.
//!
//! Tools and message parts are checked against allow-lists, so a type that a provider adds later
//! bypasses the cache.

use serde_json::Value;

use super::fields::Fields as _;

/// The reason for a route without a cache. It is reported as a cache status of its own.
pub(crate) const CACHE_OFF: &str = "off";

// Callers see these reasons in the `x-candor-cache-reason` header.
pub(super) const EXTERNAL_CONTENT: &str = "refers to files or sounds";
pub(super) const HOSTED_TOOLS: &str = "uses tools that run elsewhere";
pub(super) const NOT_UNDERSTOOD: &str = "not understood";
pub(super) const STORED: &str = "is stored by the provider";
pub(super) const STORED_STATE: &str = "depends on what is stored elsewhere";
pub(super) const UNKNOWN_CONTENT: &str = "has unknown content";

/// Request fields that make the response depend on state held by the provider. Proxies such as
/// `LiteLLM` accept one provider's fields in another's API, so the list is shared.
const STATEFUL_FIELDS: [&str; 10] = [
    "background",
    "cached_content",
    "container",
    "conversation",
    "data_sources",
    "mcp_servers",
    "previous_response_id",
    "resumption",
    "thread",
    "vector_store_ids",
];

/// Request fields that switch on a search without a tool definition.
const SEARCH_FIELDS: [&str; 4] = [
    "enable_search",
    "plugins",
    "search_parameters",
    "web_search_options",
];

/// Checks the fields and tool definitions that all APIs but Gemini's have in common.
pub(super) fn check_settings(body: &Value) -> Result<(), &'static str> {
    // Some servers take `1` or `"true"` for true, so the response's format would be a guess.
    let flags = [
        body.at("stream"),
        body.at("stream_options").at("include_usage"),
    ];
    require(
        flags.iter().all(|flag| flag.is_null() || flag.is_boolean()),
        NOT_UNDERSTOOD,
    )?;
    require(
        !STATEFUL_FIELDS.iter().any(|name| body.enables(name)),
        STORED_STATE,
    )?;

    // `OpenRouter` searches the web for a model with this suffix.
    let is_online = body
        .text("model")
        .is_some_and(|model| model.contains(":online"));
    let searches = is_online || SEARCH_FIELDS.iter().any(|name| body.enables(name));
    let is_run_by_caller = |tool: &Value| matches!(tool.kind(), "" | "custom" | "function");
    require(
        !searches && body.list("tools").iter().all(is_run_by_caller),
        HOSTED_TOOLS,
    )?;

    require(!body.enables("audio"), EXTERNAL_CONTENT)
}

/// Checks that a list of messages or parts has only `known` types, and embeds all its content.
pub(super) fn check_parts(parts: &[Value], known: &[&str]) -> Result<(), &'static str> {
    require(!parts.iter().any(has_external_content), EXTERNAL_CONTENT)?;
    require(has_known_types(parts, known), UNKNOWN_CONTENT)
}

fn has_known_types(parts: &[Value], known: &[&str]) -> bool {
    parts.iter().all(|part| {
        let is_message = part.kind().is_empty() && part.has("role");
        (is_message || known.contains(&part.kind()))
            && has_known_types(part.list("content"), known)
            && has_known_types(part.list("output"), known)
    })
}

/// Checks whether `value` refers to content by URL or file ID instead of embedding it.
fn has_external_content(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_external_content),
        Value::Object(members) => {
            members
                .iter()
                .any(|(name, value)| match (name.as_str(), value) {
                    ("file_id" | "file_url", Value::String(_)) => true,
                    ("url" | "image_url", Value::String(url)) => !url.starts_with("data:"),
                    // `OpenRouter` accepts a URL in place of a file's bytes.
                    ("file_data", Value::String(data)) => data.contains("://"),
                    _ => has_external_content(value),
                })
        }
        _ => false,
    }
}

/// Checks whether sampling settings always select the most likely token.
pub(super) fn is_greedy(settings: &Value) -> bool {
    let is_zero = |name: &str| settings.at(name).as_f64() == Some(0.0);
    // llama.cpp varies the temperature within this range.
    is_zero("temperature") && (is_zero("dynatemp_range") || !settings.has("dynatemp_range"))
}

/// Checks whether sampling settings fix the seed.
///
/// llama.cpp, Ollama and vLLM choose a random seed for -1. The first two keep only 32 bits, so any
/// seed whose low bits equal those of -1 is random too.
pub(super) fn is_seeded(settings: &Value) -> bool {
    const RANDOM: u64 = 0xFFFF_FFFF;
    settings
        .at("seed")
        .as_u64()
        .is_some_and(|seed| seed & RANDOM != RANDOM)
}

pub(super) fn require(condition: bool, reason: &'static str) -> Result<(), &'static str> {
    if condition { Ok(()) } else { Err(reason) }
}
