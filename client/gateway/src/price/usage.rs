//! The token usage of a call.

use candor_ledger::time::Micros;
use serde_json::{Map, Value, json};

use super::Money;
use crate::json::non_null_fields;

/// The token counts of one call, as reported by the provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TokenUsage {
    /// All input tokens, including those read from or written to the provider's prompt cache.
    pub(crate) input: Option<u64>,
    /// All output tokens, including those spent on reasoning.
    pub(crate) output: Option<u64>,
    /// Input tokens read from the provider's prompt cache.
    pub(crate) provider_cached: Option<u64>,
    /// Input tokens written to the provider's prompt cache.
    pub(crate) cache_written: Option<u64>,
    /// The part of `cache_written` that the provider retains for an hour.
    pub(crate) cache_written_1h: Option<u64>,
    /// Output tokens spent on hidden reasoning.
    pub(crate) reasoning: Option<u64>,
}

impl TokenUsage {
    /// Adds the tokens that a provider bills, but counts in neither its input nor its output.
    /// `total` is the provider's own sum.
    pub(crate) fn reconciled(mut self, total: Option<u64>) -> Self {
        let input = self.input.unwrap_or(0);
        let output = self.output.unwrap_or(0);
        let reasoning = self.reasoning.unwrap_or(0);
        let cached = self
            .provider_cached
            .unwrap_or(0)
            .saturating_add(self.cache_written.unwrap_or(0));

        let surplus = match total {
            Some(total) => total.saturating_sub(input).saturating_sub(output),
            None if reasoning > output => reasoning,
            None => 0,
        };
        if surplus == 0 {
            return self;
        }

        match (self.input, self.output) {
            // An embedding may have nothing but the total.
            (None, None) if total.is_some() => self.input = total,
            // The provider left the cached tokens out of its input.
            (Some(_), _) if surplus == cached && surplus != reasoning => {
                self.input = Some(input + surplus);
            }
            // Reasoning, whether the provider names it or not.
            (Some(_), _) => self.output = Some(output.saturating_add(surplus)),
            (None, _) => (),
        }
        self
    }

    /// Returns the field `tokens` of a record.
    pub(crate) fn to_json(self) -> Map<String, Value> {
        non_null_fields(json!({
            "cache_written": self.cache_written,
            "cache_written_1h": self.cache_written_1h,
            "input": self.input,
            "output": self.output,
            "provider_cached": self.provider_cached,
            "reasoning": self.reasoning,
        }))
    }
}

/// Everything that decides the cost of a call.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Usage<'a> {
    /// The provider's host or name.
    pub(crate) provider: Option<&'a str>,
    /// Whether the operator chose the shipped list for it, so that it may add to configured prices.
    pub(crate) is_list_chosen: bool,
    /// The model that the caller asked for.
    pub(crate) requested: Option<&'a str>,
    /// Whether that is the name of a deployment, which serves one model under any name.
    pub(crate) is_deployment: bool,
    /// The model that answered.
    pub(crate) observed: Option<&'a str>,
    pub(crate) tokens: TokenUsage,
    /// The part of `tokens.cache_written` that the provider retains for twelve hours.
    pub(crate) cache_written_12h: u64,
    /// The provider's own figure.
    pub(crate) stated_cost: Option<Money>,
    /// Whether some tokens are of audio, images or video.
    pub(crate) has_media: bool,
    /// Whether the model wrote an unknown number of tokens.
    pub(crate) has_uncounted_output: bool,
    pub(crate) service_tier: Option<&'a str>,
    pub(crate) occurred: Micros,
}

impl Usage<'_> {
    /// Returns the names of the model that answered. A router may answer with another model than
    /// the requested one, whose price then says nothing.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let is_same = |requested: &&str| {
            self.is_deployment
                || self
                    .observed
                    .is_none_or(|observed| is_same_model(requested, observed))
        };
        let names = [self.observed, self.requested.filter(is_same)];
        names.into_iter().flatten()
    }
}

/// Checks whether two names differ only in a vendor's prefix or a version.
fn is_same_model(requested: &str, observed: &str) -> bool {
    let requested = without_version(requested);
    let observed = without_version(observed);

    let has_prefix = |long: &str, short| {
        let prefix = long.strip_suffix(short);
        prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with(['/', '.']))
    };
    has_prefix(requested, observed) || has_prefix(observed, requested)
}

/// Removes endings such as `-latest`, `@20250514`, `-2024-08-06`, `-001` and `-v1:0`.
fn without_version(mut name: &str) -> &str {
    while let Some((rest, last)) = name.rsplit_once(['-', '@', ':']) {
        let is_number =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // A single digit after a dash is part of the model's name, as in `claude-opus-4-5`.
        let is_date = is_number(last) && (last.len() > 1 || name.ends_with(&format!(":{last}")));
        if !(is_date || last == "latest" || last.strip_prefix('v').is_some_and(is_number)) {
            break;
        }
        name = rest;
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_outside_the_input_and_output_are_counted_once() {
        for (output, reasoning, cached, total, expected) in [
            (910, Some(900), None, Some(1_000), (90, 910)),
            (10, Some(900), None, Some(1_000), (90, 910)),
            (10, Some(900), None, None, (90, 910)),
            (10, Some(5), None, None, (90, 10)),
            (10, None, None, Some(1_000), (90, 910)),
            (10, None, Some(900), Some(1_000), (990, 10)),
            (10, None, None, Some(7), (90, 10)),
        ] {
            let tokens = TokenUsage {
                input: Some(90),
                output: Some(output),
                provider_cached: cached,
                reasoning,
                ..TokenUsage::default()
            };
            let tokens = tokens.reconciled(total);
            assert_eq!(tokens.input.zip(tokens.output), Some(expected));
        }
    }
}
