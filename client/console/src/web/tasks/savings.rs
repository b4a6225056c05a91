//! The cache's savings: at the user's own prices where there are any, and else as recorded.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Add as _;
use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::response::Redirect;

use super::{count, format_thousands, pluralize, record_task};
use crate::web::Action;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, Submission};
use crate::web::monitoring::panels::{Tile, change};
use crate::web::page::error::PageError;
use crate::web::page::frame::Frame;
use crate::web::page::prices::{Price, Prices};
use crate::web::page::range::Range;
use crate::web::page::status::Status;
use crate::web::page::unit::{Unit, display_name, money};
use crate::web::page::view::View;
use crate::web::{Console, Shared};

/// The number of models that have a row. The totals cover all.
const LISTED_MAX: usize = 200;

const USAGE_SQL: &str = "
    SELECT model, COUNT(*) AS calls, COUNT(CASE WHEN is_hit THEN 1 END) AS hits,
      COUNT(CASE WHEN is_hit AND COALESCE(tokens_saved_input, tokens_saved) IS NULL THEN 1 END) AS uncounted,
      SUM(CAST(tokens_input AS DOUBLE)) AS bought_in, SUM(CAST(tokens_output AS DOUBLE)) AS bought_out,
      SUM(CAST(tokens_saved_input AS DOUBLE)) AS saved_in, SUM(CAST(tokens_saved AS DOUBLE)) AS saved_out,
      SUM(cost) AS cost, SUM(cost_saved) AS cost_saved, COUNT(*) - COUNT(COALESCE(cost, cost_saved)) AS without_cost
    FROM all_calls WHERE NOT is_left_out(environment)
      AND occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
    GROUP BY model ORDER BY model";

#[derive(Template)]
#[template(path = "tasks/savings.html")]
pub(super) struct Savings {
    currency: String,
    rows: Vec<ModelUsage>,
    total: SavingsTotal,
    /// The total of the period before, if the page has a time range.
    previous: Option<SavingsTotal>,
    /// The models of the price form, each with its two prices.
    prices: Vec<[String; 3]>,
    /// The digest of the prices that the user starts from.
    base: String,
    guard: HiddenFields,
}

struct ModelUsage {
    model: Option<String>,
    calls: u64,
    hits: u64,
    /// The input and output tokens that were paid for, and those that hits avoided.
    bought: [f64; 2],
    avoided: [f64; 2],
    price: Option<Price>,
    /// The sums of the costs that the records state: paid, and saved.
    recorded: [Option<f64>; 2],
    /// The calls that cannot be valued.
    uncounted: u64,
}

#[derive(Default)]
struct SavingsTotal {
    /// The amounts of the models that have a price, if any has.
    paid: Option<f64>,
    saved: Option<f64>,
    unpriced: Vec<String>,
    /// The calls of those models that cannot be valued.
    uncounted: u64,
}

impl Savings {
    pub(super) async fn load(console: &Console, view: &View, user: &User) -> anyhow::Result<Self> {
        let prices = Prices::read(&console.folder)?;
        let range = Frame::current().range.clone();
        let mut rows = usage_by_model(view, &range, &prices).await?;
        let total = SavingsTotal::from_rows(&rows);

        let mut previous = None;
        if let Some(range) = range.previous() {
            previous = Some(SavingsTotal::from_rows(
                &usage_by_model(view, &range, &prices).await?,
            ));
        }

        rows.truncate(LISTED_MAX);
        let called = rows.iter().filter_map(|row| row.model.as_ref());
        let models: BTreeSet<_> = called.chain(prices.model.keys()).collect();
        let inputs = models
            .into_iter()
            .map(|model| match prices.model.get(model) {
                Some(price) => [
                    model.clone(),
                    price.input.to_string(),
                    price.output.to_string(),
                ],
                None => [model.clone(), String::new(), String::new()],
            });

        Ok(Self {
            currency: prices.currency.clone(),
            prices: inputs.collect(),
            rows,
            total,
            previous,
            base: prices.digest()?,
            guard: HiddenFields::new(user),
        })
    }

    /// Returns the sums of the table.
    pub(super) fn tiles(&self) -> [Tile; 2] {
        let note = if !self.total.unpriced.is_empty() {
            "only models with a price"
        } else if self.rows.iter().any(|row| row.price.is_some()) {
            "at your own prices, where you have set any"
        } else if self.currency.is_empty() {
            "as recorded; no currency is set"
        } else {
            "at the recorded prices"
        };

        let tile = |label, select: fn(&SavingsTotal) -> Option<f64>| {
            let amount = select(&self.total);
            let compare = |before| change(Unit::Money, &self.currency, amount, select(before));
            Tile {
                label,
                value: self.money(amount),
                note: note.to_owned(),
                change: self.previous.as_ref().map(compare),
                path: "/cache",
            }
        };
        [
            tile("Paid", |total| total.paid),
            tile("Saved", |total| total.saved),
        ]
    }

    fn money(&self, amount: Option<f64>) -> String {
        amount.map_or_else(
            || "Unknown".to_owned(),
            |amount| money(amount, &self.currency),
        )
    }
}

fn parse_tokens(sum: Option<&str>) -> anyhow::Result<f64> {
    Ok(sum.unwrap_or("0").parse()?)
}

async fn usage_by_model(
    view: &View,
    range: &Range,
    prices: &Prices,
) -> anyhow::Result<Vec<ModelUsage>> {
    let mut rows = Vec::new();
    let add = |row: [Option<&str>; 11]| {
        let [model, calls, hits, without_tokens, rest @ ..] = row;
        let [bought_in, bought_out, saved_in, saved_out, rest @ ..] = rest;
        let [cost, cost_saved, without_cost] = rest;

        let price = model.and_then(|model| prices.model.get(model).copied());
        rows.push(ModelUsage {
            model: model.map(str::to_owned),
            calls: count(calls)?,
            hits: count(hits)?,
            bought: [parse_tokens(bought_in)?, parse_tokens(bought_out)?],
            avoided: [parse_tokens(saved_in)?, parse_tokens(saved_out)?],
            price,
            recorded: [cost, cost_saved].map(|sum| sum.and_then(|sum| sum.parse().ok())),
            uncounted: count(if price.is_some() {
                without_tokens
            } else {
                without_cost
            })?,
        });
        Ok(())
    };
    view.tables
        .each_row(USAGE_SQL, range.bounds()?, add)
        .await?;

    rows.sort_by_key(|row| Reverse((row.hits, row.calls)));
    Ok(rows)
}

pub(super) async fn save(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let mut prices = Prices::read(&shared.folder)?;
        form.require_seen_values(prices.digest()?, "the prices", &prices)?;
        prices.apply(&form)?;

        // Negotiated prices are confidential, so the ledger gets only their digest.
        let fields = serde_json::json!({
            "priced_models": prices.model.len(), "prices_sha256": prices.digest()?,
        });
        let entry = record_task(&client, "prices_saved", fields).await?;
        prices.write(&shared.folder)?;

        let seq = entry.seq();
        let actor = &entry.entry.actor;
        let text = format!("The prices are saved. Recorded in entry {seq}, by {actor}.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission
        .once(&console, Action::SetPrices, "/cache", change)
        .await
}

impl ModelUsage {
    fn name(&self) -> String {
        display_name(self.model.as_deref().unwrap_or("(no model named)"))
    }

    /// Returns what was paid and what was saved, unless the model has no price at all. Each is unknown
    /// if none of its calls can be valued.
    fn amounts(&self) -> Option<[Option<f64>; 2]> {
        let value = |price: Price, tokens| has_any(tokens).then(|| price.cost(tokens));
        let [paid, saved] = match (self.price, self.recorded) {
            (Some(price), _) => [value(price, self.bought), value(price, self.avoided)],
            (None, [None, None]) => return None,
            (None, recorded) => recorded,
        };
        let or_nothing = |amount: Option<f64>, calls| amount.or((calls == 0).then_some(0.0));
        Some([
            or_nothing(paid, self.calls - self.hits),
            or_nothing(saved, self.hits),
        ])
    }

    fn avoided_tokens(&self) -> String {
        if self.hits > 0 && !has_any(self.avoided) {
            return "Unknown".to_owned();
        }
        let text = format!("{:.0}", self.avoided.iter().sum::<f64>());
        text.parse::<u64>().map_or(text, format_thousands)
    }

    fn hit_rate(&self) -> String {
        percent(self.hits, self.calls)
    }
}

impl SavingsTotal {
    fn from_rows(rows: &[ModelUsage]) -> Self {
        let mut total = Self::default();
        for row in rows {
            if let Some([paid, saved]) = row.amounts() {
                total.paid = total.paid.into_iter().chain(paid).reduce(f64::add);
                total.saved = total.saved.into_iter().chain(saved).reduce(f64::add);
                total.uncounted += row.uncounted;
            } else {
                let hits = pluralize(row.hits, "hit");
                total.unpriced.push(format!("{} ({hits})", row.name()));
            }
        }
        total
    }
}

fn has_any(tokens: [f64; 2]) -> bool {
    tokens.iter().any(|count| *count > 0.0)
}

fn percent(part: u64, whole: u64) -> String {
    if whole == 0 {
        return "None".to_owned();
    }

    let tenths = (part * 1_000 + whole / 2) / whole;
    format!("{}.{}%", tenths / 10, tenths % 10)
}
