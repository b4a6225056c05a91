//! The billing details of a response, beyond the token counts that all providers share.

use std::collections::BTreeMap;

use serde_json::Value;

use super::fields::{Fields as _, record_name};

/// Limits that keep a record small, whatever a server sends.
const FIGURES_MAX: usize = 24;
const NAME_LEN_MAX: usize = 80;

/// The figures that a record's `tokens` already has, or that follow from those.
const COUNTED: &str = "\
    cacheReadInputTokenCount cacheReadInputTokens cacheWriteInputTokenCount cacheWriteInputTokens \
    cache_creation_input_tokens cache_read_input_tokens cachedContentTokenCount cached_tokens \
    candidatesTokenCount completion_tokens ephemeral_1h_input_tokens ephemeral_5m_input_tokens \
    firstByteLatency inputTokenCount inputTokens input_tokens invocationLatency outputTokenCount \
    outputTokens output_tokens promptTokenCount prompt_tokens reasoning_tokens thinking_tokens \
    thoughtsTokenCount totalTokenCount totalTokens total_cached_tokens total_input_tokens \
    total_output_tokens total_thought_tokens total_tokens";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Billing {
    /// The other usage figures that are not zero, by their path in the provider's object.
    pub(crate) figures: BTreeMap<String, u64>,
    pub(crate) service_tier: Option<String>,
    pub(crate) region: Option<String>,
    /// True if a stream ended before its final count of output tokens.
    pub(crate) has_uncounted_output: bool,
}

impl Billing {
    /// Checks whether some tokens are of audio, images or video.
    pub(crate) fn has_media(&self) -> bool {
        let kinds = ["audio", "image", "video"];
        self.figures
            .keys()
            .map(|name| name.to_ascii_lowercase())
            .any(|name| kinds.iter().any(|kind| name.contains(kind)))
    }

    pub(super) fn set_tier(&mut self, tier: Option<&str>) {
        if let Some(tier) = tier.and_then(identifier) {
            self.service_tier = Some(tier);
        }
    }

    pub(super) fn set_region(&mut self, region: Option<&str>) {
        if let Some(region) = region.and_then(identifier) {
            self.region = Some(region);
        }
    }

    /// Reads a usage object. Streams report running totals, so a later figure replaces an earlier.
    pub(super) fn read_figures(&mut self, usage: &Value) {
        self.read_below("", usage);
    }

    /// Collects the figures in `object` and its descendants. `prefix` is its path in the usage
    /// object.
    fn read_below(&mut self, prefix: &str, object: &Value) {
        for (name, value) in object.as_object().into_iter().flatten() {
            if let Some(count) = object.count(name) {
                let is_new = count > 0 && !COUNTED.split(' ').any(|counted| counted == name);
                if is_new
                    && self.figures.len() < FIGURES_MAX
                    && let Some(path) = identifier(&format!("{prefix}{name}"))
                {
                    self.figures.insert(path, count);
                }
            } else if value.is_object() {
                self.read_below(&format!("{prefix}{name}."), value);
            }

            // Gemini lists the tokens of each modality.
            for item in object.list(name) {
                if let Some(modality) = item.text("modality")
                    && !modality.eq_ignore_ascii_case("text")
                {
                    self.read_below(&format!("{prefix}{name}.{modality}."), item);
                }
            }
        }
    }
}

/// Accepts only what looks like a provider's own word, because these fields are permanent.
fn identifier(text: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if text.len() > NAME_LEN_MAX || !text.bytes().all(is_allowed) {
        return None;
    }
    record_name(text)
}
