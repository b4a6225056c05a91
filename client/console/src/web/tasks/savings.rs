//! The cache's savings at the user's own prices.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::ensure;
use askama::Template;
use axum::extract::{Query, State};
use axum::response::Redirect;
use candor_ledger::time::Micros;

use super::prices::{Price, Prices};
use super::status::Status;
use super::submission::{Done, Guard, Outcome, Submission};
use super::{count, counted, grouped, record_task, shown};
use crate::sql::saved::time_bound;
use crate::web::Shared;
use crate::web::error::{PageError, PageResult, render};
use crate::web::frame::Frame;
use crate::web::session::User;

/// The number of models that have a row. The totals cover all.
const LISTED_MAX: usize = 200;

/// Counts tokens as the saved query `savings` does.
const USAGE_SQL: &str = "
    SELECT model, COUNT(*) AS calls, COUNT(CASE WHEN is_hit THEN 1 END) AS hits,
      COUNT(CASE WHEN is_hit AND COALESCE(tokens_saved_input, tokens_saved, tokens_input, tokens_output) IS NULL THEN 1 END) AS uncounted,
      SUM(CASE WHEN NOT is_hit THEN CAST(tokens_input AS DOUBLE) END) AS bought_in,
      SUM(CASE WHEN NOT is_hit THEN CAST(tokens_output AS DOUBLE) END) AS bought_out,
      SUM(CASE WHEN is_hit THEN CAST(COALESCE(tokens_saved_input, tokens_input) AS DOUBLE) END) AS saved_in,
      SUM(CASE WHEN is_hit THEN CAST(COALESCE(tokens_saved, tokens_output) AS DOUBLE) END) AS saved_out
    FROM (SELECT *, COALESCE(served_from IN ('exact', 'semantic'), FALSE) AS is_hit FROM calls) AS marked
    WHERE LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
    GROUP BY model ORDER BY hits DESC, calls DESC, model";

const READS_SQL: &str = "SELECT COUNT(*) FROM entries WHERE op = 'cache.read_hit'
    AND time BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)";

#[derive(Template)]
#[template(path = "tasks/savings.html")]
struct Page {
    outcome: Option<Outcome>,
    currency: String,
    rows: Vec<Row>,
    total: Total,
    /// The models of the price form, each with its two prices.
    prices: Vec<[String; 3]>,
    base: String,
    guard: Guard,
    as_of: String,
}

struct Row {
    model: Option<String>,
    calls: u64,
    hits: u64,
    /// The input and output tokens that were paid for, and those that hits avoided.
    bought: [f64; 2],
    avoided: [f64; 2],
    price: Option<Price>,
}

#[derive(Default)]
struct Total {
    calls: u64,
    hits: u64,
    /// The amounts of the models that have a price, if any has.
    paid: Option<f64>,
    saved: Option<f64>,
    unpriced: Vec<String>,
    /// The hits whose records have no token counts.
    uncounted: u64,
    /// The cache's hits in excess of the recorded calls that it served.
    unrecorded: u64,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<Done>,
) -> PageResult {
    let (view, prices) = (console.view().await?, Prices::read(&console.folder)?);
    let range = Frame::current().range.clone();
    let bound = |name: &str, time: Option<Micros>| {
        let time = time.map(|time| time.to_string()).unwrap_or_default();
        time_bound(name, &time).map(|time| (name.to_owned(), time))
    };
    let period = vec![bound("since", range.since)?, bound("until", range.until)?];
    let (mut rows, mut total, mut reads) = (Vec::new(), Total::default(), 0);
    let add = |row: [Option<&str>; 8]| {
        let [
            model,
            calls,
            hits,
            uncounted,
            bought_in,
            bought_out,
            saved_in,
            saved_out,
        ] = row;
        let tokens = |text: Option<&str>| text.unwrap_or("0").parse::<f64>();
        let row = Row {
            model: model.map(str::to_owned),
            calls: count(calls)?,
            hits: count(hits)?,
            bought: [tokens(bought_in)?, tokens(bought_out)?],
            avoided: [tokens(saved_in)?, tokens(saved_out)?],
            price: model.and_then(|model| prices.model.get(model).copied()),
        };
        total.add(&row, count(uncounted)?);
        rows.push(row);
        Ok(())
    };
    let set_reads = |[all]: [Option<&str>; 1]| count(all).map(|all| reads = all);
    tokio::try_join!(
        view.tables.each_row(USAGE_SQL, period.clone(), add),
        view.tables.each_row(READS_SQL, period, set_reads),
    )?;
    total.unrecorded = reads.saturating_sub(total.hits);
    rows.truncate(LISTED_MAX);
    let called = rows.iter().filter_map(|row| row.model.as_ref());
    let models: BTreeSet<_> = called.chain(prices.model.keys()).collect();
    let inputs = models.into_iter().map(|model| {
        let price = prices.model.get(model);
        let text = |of: fn(&Price) -> f64| price.map(|it| of(it).to_string()).unwrap_or_default();
        [model.clone(), text(|it| it.input), text(|it| it.output)]
    });
    render(&Page {
        outcome: done.outcome(&console, &user),
        currency: prices.currency.clone(),
        prices: inputs.collect(),
        rows,
        total,
        base: prices.digest()?,
        guard: Guard::new(&user),
        as_of: view.snapshot.as_of(),
    })
}

pub(super) async fn save(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let (form, client) = (submission.fields.clone(), submission.user.client.clone());
    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        let mut prices = Prices::read(&shared.folder)?;
        ensure!(
            prices.digest()? == form.get("base"),
            "Someone changed the prices while you edited them, and nothing was saved. Reload the \
             page."
        );
        prices.apply(&form)?;
        // Negotiated prices are confidential, so the ledger gets only their digest.
        let fields = serde_json::json!({
            "priced_models": prices.model.len(), "prices_sha256": prices.digest()?,
        });
        let entry = record_task(&client, "prices_saved", fields).await?;
        prices.write(&shared.folder)?;
        let (seq, actor) = (entry.seq(), &entry.entry.actor);
        let text =
            format!("The prices are saved. Recorded in entry {seq}, under the actor {actor}.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission.once(&console, "/savings", change).await
}

impl Page {
    /// Formats an amount. Small ones get more digits, so that they do not look like zero.
    fn money(&self, amount: Option<f64>) -> String {
        let Some(amount) = amount else {
            return "Unknown".to_owned();
        };
        let digits = if amount > 0.0 && amount < 0.1 { 6 } else { 2 };
        let text = format!("{amount:.digits$}");
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, "00"));
        let whole = whole.parse::<u64>().map_or(whole.to_owned(), grouped);
        format!("{whole}.{fraction} {}", self.currency)
    }
}

impl Row {
    fn name(&self) -> String {
        shown(Some(self.model.as_deref().unwrap_or("(no model named)")))
    }

    fn paid(&self) -> Option<f64> {
        self.price.map(|price| price.of(self.bought))
    }

    fn saved(&self) -> Option<f64> {
        self.price.map(|price| price.of(self.avoided))
    }

    fn avoided_tokens(&self) -> String {
        let text = format!("{:.0}", self.avoided.iter().sum::<f64>());
        text.parse::<u64>().map_or(text, grouped)
    }

    fn hit_rate(&self) -> String {
        percent(self.hits, self.calls)
    }
}

impl Total {
    fn add(&mut self, row: &Row, uncounted: u64) {
        self.calls += row.calls;
        self.hits += row.hits;
        self.uncounted += uncounted;
        if let Some((paid, saved)) = row.paid().zip(row.saved()) {
            *self.paid.get_or_insert(0.0) += paid;
            *self.saved.get_or_insert(0.0) += saved;
        } else {
            let hits = counted(row.hits, "hit");
            self.unpriced.push(format!("{} ({hits})", row.name()));
        }
    }

    fn hit_rate(&self) -> String {
        percent(self.hits, self.calls)
    }
}

fn percent(part: u64, whole: u64) -> String {
    let tenths = (part * 1_000 + whole / 2).checked_div(whole);
    tenths.map_or("None".to_owned(), |it| format!("{}.{}%", it / 10, it % 10))
}
