//! The cost of a call. The proxy and the ingestion both price calls here.

use super::usage::Usage;
use super::{Money, PriceRule, list};

/// The cost of a call, with the origin of its price.
#[derive(Debug)]
pub(crate) struct Cost {
    pub(crate) amount: Option<Money>,
    /// `provider`, `configured`, the name of the shipped list, or `unknown`.
    pub(crate) source: String,
}

impl Usage<'_> {
    /// Prices the model that answered. The list is in US dollars, so it adds to configured prices,
    /// which may be in any currency, only if the operator says so.
    pub(crate) fn cost(&self, configured: &[PriceRule]) -> Cost {
        if self.stated_cost.is_some() {
            return Cost {
                amount: self.stated_cost,
                source: "provider".to_owned(),
            };
        }

        let unknown = || Cost {
            amount: None,
            source: "unknown".to_owned(),
        };
        let has_no_tokens = self.tokens.input.is_none() && self.tokens.output.is_none();
        if has_no_tokens || self.has_uncounted_output {
            return unknown();
        }

        let applies = |rule: &&PriceRule| {
            let tier = rule.service_tier.as_deref();
            tier.is_none_or(|tier| Some(tier) == self.service_tier)
                && self.names().any(|name| rule.matches(name))
        };
        if let Some(rule) = configured.iter().find(applies) {
            return self.cost_by(rule).map_or_else(unknown, |amount| Cost {
                amount: Some(amount),
                source: "configured".to_owned(),
            });
        }

        let may_use_list = configured.is_empty() || self.is_list_chosen;
        if may_use_list
            && self.cache_written_12h == 0
            && let Some(amount) = list::cost(self)
        {
            return Cost {
                amount: Some(amount),
                source: list::name().to_owned(),
            };
        }
        unknown()
    }

    fn cost_by(&self, rule: &PriceRule) -> Option<Money> {
        let long = self.cache_written_12h;
        if long == 0 {
            return Some(rule.cost(&self.tokens));
        }

        let mut rest = self.tokens;
        rest.input = rest.input.map(|count| count.saturating_sub(long));
        rest.cache_written = rest.cache_written.map(|count| count.saturating_sub(long));
        Some(
            rule.cost(&rest)
                .plus(rule.cache_write_12h?.exact_cost(long)),
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::time::Micros;

    use candor_records::record::usage::TokenUsage;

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
        cache_written_12h: 0,
        stated_cost: None,
        has_media: false,
        has_uncounted_output: false,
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
        deployed.requested = Some("big");
        deployed.observed = Some("gpt");
        deployed.is_deployment = true;
        deployed.service_tier = Some("flex");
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
        assert_eq!(changed(|usage| usage.provider = Some("openai")), "0.15");
        assert_eq!(changed(|usage| usage.service_tier = Some("batch")), "0.075");
        assert_eq!(
            changed(|usage| usage.service_tier = Some("priority")),
            "unknown"
        );
        assert_eq!(
            changed(|usage| usage.provider = Some("10.0.0.7")),
            "unknown"
        );
        assert_eq!(changed(|usage| usage.observed = Some("mine")), "unknown");
        assert_eq!(
            changed(|usage| usage.has_uncounted_output = true),
            "unknown"
        );

        let in_euros = [toml::from_str("model = 'x'\ninput = 1\noutput = 1").unwrap()];
        assert_eq!(cost(mini, &in_euros), "unknown");
        let mut long = MILLION_IN;
        long.provider = Some("gcp.gemini");
        long.observed = Some("gemini-2.5-pro");
        assert_eq!(cost(long, &[]), "2.50");
        long.tokens.input = Some(100_000);
        assert_eq!(cost(long, &[]), "0.125");
    }
}
