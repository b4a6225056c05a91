//! Token prices and costs, held in integer millionths to avoid floating-point rounding.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::{Deserializer, Error as _};

/// The token prices of one model, in any currency.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModelPrice {
    /// The model name in requests or responses. A trailing `*` matches any suffix.
    pub model: String,
    /// The price of a million input tokens.
    pub input: Price,
    /// The price of a million input tokens from the provider's prompt cache. Defaults to `input`.
    pub cached_input: Option<Price>,
    /// The price of a million output tokens.
    pub output: Price,
}

/// The token counts of one call, as reported by the provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TokenUsage {
    pub(crate) input: Option<u64>,
    pub(crate) output: Option<u64>,
    /// Input tokens read from the provider's prompt cache.
    pub(crate) provider_cached: Option<u64>,
    /// Input tokens written to the provider's prompt cache.
    pub(crate) cache_written: Option<u64>,
    /// Output tokens spent on hidden reasoning.
    pub(crate) reasoning: Option<u64>,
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
    micros: u128,
}

/// Decimal places of a price.
const PLACES: usize = 6;
const MILLION: u128 = 1_000_000;

impl Price {
    /// Returns the cost of `tokens` tokens, rounded down to a millionth.
    pub fn cost(self, tokens: u64) -> Money {
        Money {
            micros: u128::from(self.micros) * u128::from(tokens) / MILLION,
        }
    }
}

impl ModelPrice {
    /// Finds the first price that matches a name, trying the names in order.
    pub(crate) fn find<'p>(prices: &'p [Self], names: [Option<&str>; 2]) -> Option<&'p Self> {
        let matches = |price: &&Self, name: &str| match price.model.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == price.model,
        };
        let mut names = names.into_iter().flatten();
        names.find_map(|name| prices.iter().find(|price| matches(price, name)))
    }

    pub(crate) fn cost(&self, tokens: &TokenUsage) -> Money {
        let input = tokens.input.unwrap_or(0);
        let cached = tokens.provider_cached.unwrap_or(0).min(input);
        let output = self.output.cost(tokens.output.unwrap_or(0));
        let cached_price = self.cached_input.unwrap_or(self.input);
        let input = self
            .input
            .cost(input - cached)
            .plus(cached_price.cost(cached));
        input.plus(output)
    }
}

impl Money {
    /// Adds two amounts, saturating on overflow.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            micros: self.micros.saturating_add(other.micros),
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
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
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
        Money {
            micros: self.micros.into(),
        }
        .fmt(f)
    }
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!(
            "{}.{:0>PLACES$}",
            self.micros / MILLION,
            self.micros % MILLION
        );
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
    fn a_call_is_priced_by_the_first_matching_model() {
        let price = |model: &str, input: &str| ModelPrice {
            model: model.to_owned(),
            input: input.parse().unwrap(),
            cached_input: Some("0.5".parse().unwrap()),
            output: "4".parse().unwrap(),
        };
        let prices = [price("gpt-5-mini", "1"), price("gpt-5*", "2")];
        let find = |names| ModelPrice::find(&prices, names).map(|price| price.input.to_string());
        assert_eq!(find([Some("gpt-5-mini"), None]).as_deref(), Some("1.00"));
        assert_eq!(find([Some("gpt-5.2"), None]).as_deref(), Some("2.00"));
        assert_eq!(
            find([Some("mine"), Some("gpt-5-x")]).as_deref(),
            Some("2.00")
        );
        assert_eq!(find([Some("mine"), None]), None);
        let tokens = TokenUsage {
            input: Some(1_000_000),
            output: Some(500_000),
            provider_cached: Some(400_000),
            ..TokenUsage::default()
        };
        // 0.6 for uncached input, 0.2 for cached input, 2 for output.
        assert_eq!(prices[0].cost(&tokens).to_string(), "2.80");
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
