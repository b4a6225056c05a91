//! The user's own token prices, stored in the console's directory.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use candor_ledger::digest::sha256_parts;
use candor_ledger::escape::escaped;
use candor_storage::file;
use serde::{Deserialize, Serialize};

use super::form::{Fields, InField as _, invalid};

const FILE: &str = "prices.toml";

const PRICE_MAX: f64 = 1e9;

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(in crate::web) struct Prices {
    #[serde(default)]
    pub(in crate::web) currency: String,
    #[serde(default)]
    pub(in crate::web) model: BTreeMap<String, Price>,
}

/// The prices of a million tokens.
#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(in crate::web) struct Price {
    pub(in crate::web) input: f64,
    pub(in crate::web) output: f64,
}

impl Prices {
    pub(in crate::web) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let read = || {
            let prices: Self = match std::fs::read(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::default(),
                bytes => toml::from_str(&candor_ledger::text::read(&bytes?)?)?,
            };
            let mut amounts = prices
                .model
                .values()
                .flat_map(|price| [price.input, price.output]);
            ensure!(amounts.all(is_valid), "a price is negative or too large");
            Ok(prices)
        };
        read().with_context(|| format!("cannot read `{}`", path.display()))
    }

    pub(in crate::web) fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let path = folder.join(FILE);
        file::replace(&path, toml::to_string(self)?.as_bytes())
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    pub(in crate::web) fn digest(&self) -> anyhow::Result<String> {
        let text = toml::to_string(self)?;
        Ok(hex::encode(sha256_parts(&[text.as_bytes()])))
    }

    /// Applies a form. Models that it does not list keep their prices.
    pub(in crate::web) fn apply(&mut self, form: &Fields) -> anyhow::Result<()> {
        let currency = form.get("currency").to_ascii_uppercase();
        if currency.len() != 3 || !currency.bytes().all(|byte| byte.is_ascii_uppercase()) {
            let message = "Enter the currency as three letters, such as USD or EUR.";
            return Err(invalid("currency", message));
        }

        self.currency = currency;
        for row in (1_usize..).take_while(|row| form.has(&format!("model-{row}"))) {
            let model = form.get(&format!("model-{row}"));
            let input = format!("input-{row}");
            let output = format!("output-{row}");
            if form.get(&input).is_empty() && form.get(&output).is_empty() {
                self.model.remove(model);
                continue;
            }

            let price = |field: &str| parse_price(form.get(field), model).in_field(field);
            let input = price(&input)?;
            let output = price(&output)?;
            self.model.insert(model.to_owned(), Price { input, output });
        }
        Ok(())
    }
}

impl Price {
    /// Returns the cost of these numbers of input and output tokens.
    pub(in crate::web) fn cost(self, [input, output]: [f64; 2]) -> f64 {
        (input * self.input + output * self.output) / 1e6
    }
}

fn parse_price(text: &str, model: &str) -> anyhow::Result<f64> {
    ensure!(
        !text.is_empty(),
        "Enter both prices of `{}`, or neither. A price can be 0.",
        escaped(model)
    );

    let price = text.parse().ok().filter(|price| is_valid(*price));
    price.ok_or_else(|| {
        anyhow!(
            "`{}` is not a price: enter a number such as 2.5.",
            escaped(text)
        )
    })
}

fn is_valid(price: f64) -> bool {
    price.is_sign_positive() && price <= PRICE_MAX
}
