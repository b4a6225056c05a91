//! Token prices and costs, held as integers to avoid floating-point rounding.

use std::fmt;
use std::str::FromStr;

use candor_records::record::usage::TokenUsage;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _};

mod cost;
mod list;
mod usage;

pub(crate) use list::is_provider;
pub(crate) use usage::Usage;

/// A `[[prices]]` table of the configuration: the prices of a million tokens of one model.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PriceRule {
    /// The model name in requests or responses. A trailing `*` matches any suffix.
    model: String,
    /// If set, the rule applies only to calls of this service tier.
    service_tier: Option<String>,
    input: Price,
    cached_input: Option<Price>,
    /// Defaults to `input`.
    cache_write: Option<Price>,
    /// Defaults to `cache_write`.
    cache_write_1h: Option<Price>,
    /// It has no default, so such a call has no cost without it.
    cache_write_12h: Option<Price>,
    output: Price,
}

/// The price of a million tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Price {
    /// Millionths of the currency.
    micros: u64,
}

/// An amount of money, in the currency of the configured prices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Money {
    /// Millionths of millionths, in which the cost of any number of tokens is exact.
    picos: u128,
}

/// Decimal places of a price.
const PLACES: usize = 6;
const MILLION: u128 = 1_000_000;

impl Price {
    /// Returns the cost of `tokens` tokens, rounded down to a millionth.
    pub fn cost(self, tokens: u64) -> Money {
        Money {
            picos: self.exact_cost(tokens).picos / MILLION * MILLION,
        }
    }

    fn exact_cost(self, tokens: u64) -> Money {
        Money {
            picos: u128::from(self.micros) * u128::from(tokens),
        }
    }
}

impl PriceRule {
    fn matches(&self, model: &str) -> bool {
        match self.model.strip_suffix('*') {
            Some(prefix) => model.starts_with(prefix),
            None => model == self.model,
        }
    }

    /// Returns the exact cost of a call. Each token is charged once, even if the provider's counts
    /// contradict each other.
    fn cost(&self, tokens: &TokenUsage) -> Money {
        let input = tokens.input.unwrap_or(0);
        let read = tokens.provider_cached.unwrap_or(0).min(input);
        let written = tokens.cache_written.unwrap_or(0).min(input - read);
        let written_1h = tokens.cache_written_1h.unwrap_or(0).min(written);

        let write_price = self.cache_write.unwrap_or(self.input);
        let items = [
            (self.input, input - read - written),
            (self.cached_input.unwrap_or(self.input), read),
            (write_price, written - written_1h),
            (self.cache_write_1h.unwrap_or(write_price), written_1h),
            (self.output, tokens.output.unwrap_or(0)),
        ];
        let costs = items.map(|(price, count)| price.exact_cost(count));
        costs.into_iter().fold(Money { picos: 0 }, Money::plus)
    }
}

impl Money {
    /// Returns `None` for an amount that is negative or absurdly large.
    pub(crate) fn from_units(amount: f64) -> Option<Self> {
        let picos: u64 = format!("{amount:.12}").replace('.', "").parse().ok()?;
        Some(Self {
            picos: picos.into(),
        })
    }

    /// A tick, in which xAI bills, is a ten-billionth of a dollar.
    pub(crate) fn from_ticks(ticks: u64) -> Self {
        Self {
            picos: u128::from(ticks) * 100,
        }
    }

    /// Adds two amounts, saturating on overflow.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            picos: self.picos.saturating_add(other.picos),
        }
    }
}

impl FromStr for Price {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "invalid price `{text}`: expected a number with at most 6 decimal places, such as \
             `0.15`"
            )
        };

        let (integer, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let is_digits =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if !is_digits(integer) || !is_digits(fraction) || fraction.len() > PLACES {
            return Err(invalid());
        }

        let micros = format!("{integer}{fraction:0<PLACES$}")
            .parse()
            .map_err(|_| invalid())?;
        Ok(Self { micros })
    }
}

impl<'de> Deserialize<'de> for Price {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum RawPrice {
            Text(String),
            Integer(u64),
            Fraction(f64),
        }

        let text = match RawPrice::deserialize(deserializer)? {
            RawPrice::Text(text) => text,
            RawPrice::Integer(number) => number.to_string(),
            RawPrice::Fraction(number) => number.to_string(),
        };
        text.parse().map_err(D::Error::custom)
    }
}

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.exact_cost(1_000_000).fmt(f)
    }
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNIT: u128 = MILLION * MILLION;
        let text = format!("{}.{:012}", self.picos / UNIT, self.picos % UNIT);

        // Trailing zeros go, but two decimal places always stay.
        let min_len = text.find('.').map_or(text.len(), |point| point + 3);
        let len = text.trim_end_matches('0').len().max(min_len);
        f.write_str(text.get(..len).unwrap_or(&text))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn cache_writes_have_their_own_prices_and_small_costs_are_exact() {
        let rule =
            |keys: &str| toml::from_str::<PriceRule>(&format!("model = 'm'\n{keys}")).unwrap();
        let tokens = TokenUsage {
            input: Some(1_111),
            provider_cached: Some(1_000),
            cache_written: Some(110),
            cache_written_1h: Some(10),
            ..TokenUsage::default()
        };
        let base = "input = 3\noutput = 15\ncached_input = 0.3";
        let cost = |keys: &str| rule(&format!("{base}\n{keys}")).cost(&tokens).to_string();
        assert_eq!(cost(""), "0.000633");
        assert_eq!(cost("cache_write = 3.75"), "0.0007155");
        assert_eq!(cost("cache_write = 3.75\ncache_write_1h = 6"), "0.000738");

        let small = TokenUsage {
            input: Some(8),
            ..TokenUsage::default()
        };
        let embedding = rule("input = 0.02\noutput = 0");
        assert_eq!(embedding.cost(&small).to_string(), "0.00000016");
    }

    #[test]
    fn money_is_counted_in_integer_millionths() {
        let price: Price = "0.15".parse().unwrap();
        assert_eq!(price.to_string(), "0.15");
        assert_eq!(price.cost(2_000_000).to_string(), "0.30");
        assert_eq!(price.cost(10).to_string(), "0.000001");
        assert_eq!(
            "3".parse::<Price>().unwrap().cost(1_500_000).to_string(),
            "4.50"
        );
        for text in ["", "-1", "1e3", ".5", "1.", "0.1234567", "1,5"] {
            assert!(text.parse::<Price>().is_err(), "{text}");
        }
    }
}
