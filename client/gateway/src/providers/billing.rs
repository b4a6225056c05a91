//! The billing details of a response, beyond the token counts that all providers share.

use std::collections::BTreeMap;

use candor_records::record::usage::is_media;
use serde_json::Value;

use super::fields::{Fields as _, record_name};
use crate::price::Money;

/// Limits that keep a record small, whatever a server sends.
const FIGURES_MAX: usize = 24;
const NAME_LEN_MAX: usize = 80;

const TOOL_USAGE: &str = "tool_usage.";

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
    /// What the provider says that it charged, in US dollars.
    pub(crate) cost: Option<Money>,
}

impl Billing {
    /// Checks whether some tokens are of audio, images or video.
    pub(crate) fn has_media(&self) -> bool {
        self.figures.keys().any(|name| is_media(name))
    }

    /// Returns the input tokens that the provider caches for twelve hours.
    pub(crate) fn cache_written_12h(&self) -> u64 {
        let figure = self
            .figures
            .iter()
            .find(|(name, _)| name.ends_with(".ttl_12h_tokens"));
        figure.map_or(0, |(_, count)| *count)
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
        self.cost = stated_cost(usage).or(self.cost);
    }

    /// Reads what the provider's own tools used, which no count of the model includes.
    pub(super) fn read_tool_usage(&mut self, usage: &Value) {
        self.read_below(TOOL_USAGE, usage);
    }

    /// Collects the figures in `object` and its descendants. `prefix` is its path in the usage
    /// object.
    fn read_below(&mut self, prefix: &str, object: &Value) {
        for (name, value) in object.as_object().into_iter().flatten() {
            if let Some(count) = object.count(name) {
                let is_counted = !prefix.starts_with(TOOL_USAGE)
                    && COUNTED.split(' ').any(|counted| counted == name);
                let is_new = count > 0 && !is_counted;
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

fn stated_cost(usage: &Value) -> Option<Money> {
    if let Some(ticks) = usage.count("cost_in_usd_ticks") {
        return Some(Money::from_ticks(ticks));
    }

    let amount = |value: &Value| Money::from_units(value.as_f64()?);
    let cost = amount(usage.at("cost")).or_else(|| amount(usage.at("cost").at("total_cost")))?;
    // With the customer's own key, a router's `cost` is only its fee.
    if usage.at("is_byok") == true {
        return Some(cost.plus(amount(
            usage.at("cost_details").at("upstream_inference_cost"),
        )?));
    }
    Some(cost)
}

/// Accepts only what looks like a provider's own word, because these fields are permanent.
fn identifier(text: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if text.len() > NAME_LEN_MAX || !text.bytes().all(is_allowed) {
        return None;
    }
    record_name(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stated_cost_is_read_in_each_providers_form() {
        let details = json!({"upstream_inference_cost": 0.02});
        let cases = [
            (
                json!({"cost": 1.4e-7, "cost_details": details}),
                Some("0.00000014"),
            ),
            (
                json!({"cost": 0.001, "is_byok": true, "cost_details": details}),
                Some("0.021"),
            ),
            (json!({"cost": 0.001, "is_byok": true}), None),
            (json!({"cost": {"total_cost": 0.006}}), Some("0.006")),
            (json!({"cost_in_usd_ticks": 37_756_000}), Some("0.0037756")),
            (json!({"cost": -1}), None),
        ];
        for (usage, expected) in cases {
            let cost = stated_cost(&usage).map(|cost| cost.to_string());
            assert_eq!(cost.as_deref(), expected, "{usage}");
        }
    }
}
