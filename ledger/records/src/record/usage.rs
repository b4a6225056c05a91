//! The token counts of a call, in the words of providers, telemetry and logs.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::record::fields::fold_name;

// The names of each count by preference, without case and punctuation.
const INPUT: &str = "inputtokens prompttokens tokensin tokensinput tokensprompt inputtokencount \
    prompttokencount input prompt";
const OUTPUT: &str = "outputtokens completiontokens tokensout tokensoutput tokenscompletion \
    outputtokencount candidatestokencount output completion";
const CACHED: &str = "cachereadinputtokens promptdetailscacheread prompttokensdetailscachedtokens \
    inputtokensdetailscachedtokens cachedcontenttokencount cachedtokens";
const CACHE_WRITTEN: &str =
    "cachecreationinputtokens cachewriteinputtokens promptdetailscachewrite";
const REASONING: &str = "reasoningoutputtokens reasoningtokens completiondetailsreasoning \
    completiontokensdetailsreasoningtokens outputtokensdetailsreasoningtokens thoughtstokencount";
const TOTAL: &str = "totaltokens totaltokencount total";

/// The token counts of one call, as reported by the provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenUsage {
    /// All input tokens, including those read from or written to the provider's prompt cache.
    pub input: Option<u64>,
    /// All output tokens, including those spent on reasoning.
    pub output: Option<u64>,
    /// Input tokens read from the provider's prompt cache.
    pub provider_cached: Option<u64>,
    /// Input tokens written to the provider's prompt cache.
    pub cache_written: Option<u64>,
    /// The part of `cache_written` that the provider retains for an hour.
    pub cache_written_1h: Option<u64>,
    /// Output tokens spent on hidden reasoning.
    pub reasoning: Option<u64>,
}

impl TokenUsage {
    /// Reads the figures of a span or a log line, by their usual names in any spelling.
    pub fn from_figures<'n>(figures: impl IntoIterator<Item = (&'n str, u64)>) -> Self {
        let folded = |(name, count)| (fold_name(name), count);
        let figures: BTreeMap<_, _> = figures.into_iter().map(folded).collect();
        let count = |names: &str| names.split(' ').find_map(|name| figures.get(name).copied());

        let tokens = Self {
            input: count(INPUT),
            output: count(OUTPUT),
            provider_cached: count(CACHED),
            cache_written: count(CACHE_WRITTEN),
            cache_written_1h: None,
            reasoning: count(REASONING),
        };
        tokens.reconciled(count(TOTAL))
    }

    /// Adds the tokens that a provider bills, but counts in neither its input nor its output.
    /// `total` is the provider's own sum.
    #[must_use]
    pub fn reconciled(mut self, total: Option<u64>) -> Self {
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
    pub fn to_json(self) -> Map<String, Value> {
        let counts = [
            ("cache_written", self.cache_written),
            ("cache_written_1h", self.cache_written_1h),
            ("input", self.input),
            ("output", self.output),
            ("provider_cached", self.provider_cached),
            ("reasoning", self.reasoning),
        ];
        let member = |(name, count): (&str, Option<u64>)| Some((name.to_owned(), count?.into()));
        counts.into_iter().filter_map(member).collect()
    }
}

/// Returns whether a usage figure of this name counts audio, images or video.
pub fn is_media(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["audio", "image", "video"]
        .iter()
        .any(|kind| name.contains(kind))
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
