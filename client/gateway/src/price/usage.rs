//! What a call used, and what that costs. The proxy and the ingestion both price calls here.

use candor_ledger::time::Micros;
use serde_json::{Map, Value, json};

use super::{Money, PriceRule, list};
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
        let (input, output) = (self.input.unwrap_or(0), self.output.unwrap_or(0));
        let reasoning = self.reasoning.unwrap_or(0);
        let cached = [self.provider_cached, self.cache_written].into_iter();
        let cached = cached.flatten().fold(0, u64::saturating_add);
        let surplus = match total {
            Some(total) => total.saturating_sub(input).saturating_sub(output),
            None if reasoning > output => reasoning,
            None => 0,
        };
        match (self.input, self.output) {
            _ if surplus == 0 => (),
            // An embedding may have nothing but the total.
            (None, None) if total.is_some() => self.input = total,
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
    /// Whether some tokens are of audio, images or video.
    pub(crate) has_media: bool,
    pub(crate) service_tier: Option<&'a str>,
    pub(crate) occurred: Micros,
}

/// The cost of a call, with the origin of its price.
#[derive(Debug)]
pub(crate) struct Cost {
    pub(crate) amount: Option<Money>,
    /// `configured`, the name of the shipped list, or `unknown`.
    pub(crate) source: String,
}

impl Usage<'_> {
    /// Prices the model that answered. The list is in US dollars, so it adds to configured prices,
    /// which may be in any currency, only if the operator says so.
    pub(crate) fn cost(&self, configured: &[PriceRule]) -> Cost {
        let applies = |rule: &&PriceRule| {
            let tier = rule.service_tier.as_deref();
            tier.is_none_or(|tier| Some(tier) == self.service_tier)
                && self.names().any(|name| rule.matches(name))
        };
        let own = configured.iter().find(applies);
        let own = own.map(|rule| (rule.cost(&self.tokens), "configured"));
        let listed = || {
            let is_allowed = configured.is_empty() || self.is_list_chosen;
            Some((is_allowed.then(|| list::cost(self))??, list::name()))
        };
        let has_tokens = self.tokens.input.or(self.tokens.output).is_some();
        let found = own.or_else(listed).filter(|_| has_tokens);
        Cost {
            amount: found.map(|(amount, _)| amount),
            source: found.map_or("unknown", |(_, source)| source).to_owned(),
        }
    }

    /// Returns the names of the model that answered. A router may answer with another model than
    /// the requested one, whose price then says nothing.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let is_same = |requested: &&str| {
            self.is_deployment || self.observed.is_none_or(|it| is_same_model(requested, it))
        };
        let names = [self.observed, self.requested.filter(is_same)];
        names.into_iter().flatten()
    }
}

/// Checks whether two names differ only in a vendor's prefix or a version.
fn is_same_model(requested: &str, observed: &str) -> bool {
    let [requested, observed] = [requested, observed].map(without_version);
    let has_prefix = |long: &str, short| {
        let prefix = long.strip_suffix(short);
        prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with(['/', '.']))
    };
    has_prefix(requested, observed) || has_prefix(observed, requested)
}

/// Removes endings such as `-latest`, `@20250514`, `-2024-08-06`, `-001` and `-v1:0`.
fn without_version(mut name: &str) -> &str {
    while let Some((rest, last)) = name.rsplit_once(['-', '@', ':']) {
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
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
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    const MILLION_IN: Usage<'static> = Usage {
        provider: None,
        is_list_chosen: false,
        requested: None,
        is_deployment: false,
        observed: None,
        tokens: TokenUsage {
            input: Some(1_000_000),
            output: None,
            provider_cached: None,
            cache_written: None,
            cache_written_1h: None,
            reasoning: None,
        },
        has_media: false,
        service_tier: None,
        // 2026-11-01.
        occurred: Micros(1_793_491_200_000_000),
    };

    fn cost(usage: Usage<'_>, configured: &[PriceRule]) -> String {
        let Cost { amount, source } = usage.cost(configured);
        amount.map_or(source, |amount| amount.to_string())
    }

    #[test]
    fn the_model_that_answered_is_priced_and_never_another() {
        let rule = |keys: &str| toml::from_str(&format!("{keys}\noutput = 0")).unwrap();
        let rules = [
            rule("model = 'big'\nservice_tier = 'flex'\ninput = 5"),
            rule("model = 'big'\ninput = 10"),
            rule("model = 'small*'\ninput = 1"),
            rule("model = 'us.vendor.big-4-20250514-v1:0'\ninput = 11"),
        ];
        for (requested, observed, expected) in [
            ("big", None, "10.00"),
            ("big", Some("big-2026-01-31"), "10.00"),
            ("big", Some("small-1"), "1.00"),
            ("big", Some("big-mini"), "unknown"),
            ("big", Some("big-5"), "unknown"),
            (
                "us.vendor.big-4-20250514-v1:0",
                Some("big-4-20250514"),
                "11.00",
            ),
        ] {
            let usage = Usage {
                requested: Some(requested),
                observed,
                ..MILLION_IN
            };
            assert_eq!(cost(usage, &rules), expected, "{observed:?}");
        }
        let mut deployed = MILLION_IN;
        (deployed.requested, deployed.observed) = (Some("big"), Some("gpt"));
        (deployed.is_deployment, deployed.service_tier) = (true, Some("flex"));
        assert_eq!(cost(deployed, &rules), "5.00");
    }

    #[test]
    fn the_shipped_list_prices_only_what_it_knows() {
        let mini = Usage {
            provider: Some("api.openai.com"),
            observed: Some("gpt-4o-mini-2024-07-18"),
            ..MILLION_IN
        };
        let changed = |change: fn(&mut Usage<'static>)| {
            let mut usage = mini;
            change(&mut usage);
            cost(usage, &[])
        };
        assert_eq!(changed(|_| ()), "0.15");
        assert_eq!(changed(|it| it.provider = Some("openai")), "0.15");
        assert_eq!(changed(|it| it.service_tier = Some("batch")), "0.075");
        assert_eq!(changed(|it| it.service_tier = Some("priority")), "unknown");
        assert_eq!(changed(|it| it.provider = Some("10.0.0.7")), "unknown");
        assert_eq!(changed(|it| it.observed = Some("mine")), "unknown");

        let in_euros = [toml::from_str("model = 'x'\ninput = 1\noutput = 1").unwrap()];
        assert_eq!(cost(mini, &in_euros), "unknown");
        let mut long = MILLION_IN;
        (long.provider, long.observed) = (Some("gcp.gemini"), Some("gemini-2.5-pro"));
        assert_eq!(cost(long, &[]), "2.50");
        long.tokens.input = Some(100_000);
        assert_eq!(cost(long, &[]), "0.125");
    }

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
