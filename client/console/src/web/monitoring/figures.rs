//! The figures over time behind the tiles and charts, from the segments' stored totals.

use std::collections::BTreeMap;

use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_runtime::now;
use tokio::task::{block_in_place, consume_budget};

use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;
use crate::totals::{self, Latencies, Total};
use crate::web::page::buckets::Buckets;
use crate::web::page::filter::PageFilter;
use crate::web::page::frame::{Frame, url};
use crate::web::page::range::Range;
use crate::web::page::view::View;

/// One value for each period, if it is known.
pub(in crate::web) type Values = Vec<Option<f64>>;

pub(in crate::web) struct Figures {
    pub(in crate::web) buckets: Buckets,
    columns: BTreeMap<&'static str, Values>,
    /// The number of decisions and calls, by model version.
    pub(in crate::web) uses_by_model: BTreeMap<String, Values>,
    /// The figures of the period before, if the range has a start.
    pub(in crate::web) previous: Option<Box<Self>>,
    pub(in crate::web) currency: String,
    filter: PageFilter,
    range: Range,
    span: Span,
    /// The latencies of each period.
    latencies: BTreeMap<usize, Latencies>,
    overall: Latencies,
}

impl Figures {
    pub(in crate::web) async fn load(view: &View, range: &Range) -> anyhow::Result<Self> {
        let mut figures = Self::within(view, range).await?;
        if let Some(previous) = range.previous() {
            figures.previous = Some(Box::new(Self::within(view, &previous).await?));
        }
        Ok(figures)
    }

    /// Like [`Self::load`], with the reviews and overrides. Those wait until every case is judged.
    pub(in crate::web) async fn load_with_reviews(
        view: &View,
        range: &Range,
    ) -> anyhow::Result<Self> {
        let mut figures = Self::load(view, range).await?;
        figures.add_reviews(view).await?;
        if let Some(previous) = &mut figures.previous {
            previous.add_reviews(view).await?;
        }
        Ok(figures)
    }

    /// Computes the figures of one range, without those of the period before.
    async fn within(view: &View, range: &Range) -> anyhow::Result<Self> {
        let span = extent(&view.snapshot, range)?;
        let mut figures = Self {
            buckets: Buckets::covering(
                Micros(span.first),
                Micros(span.last),
                &Frame::current().zone,
            ),
            columns: BTreeMap::new(),
            uses_by_model: BTreeMap::new(),
            previous: None,
            currency: view.currency.clone(),
            filter: view.filter.clone(),
            range: range.clone(),
            span,
            latencies: BTreeMap::new(),
            overall: Latencies::default(),
        };

        for part in view.snapshot.parts() {
            block_in_place(|| figures.add_stored(part))?;
            consume_budget().await;
        }

        for total in view
            .tables
            .cache_totals(span, figures.buckets.grain())
            .await?
        {
            figures.add_total(&total);
        }

        for (period, latencies) in std::mem::take(&mut figures.latencies) {
            figures.add_percentiles(["p50", "p95"], period, &latencies);
        }
        let overall = std::mem::take(&mut figures.overall);
        // These cover the whole range. Stored in one period only, they are their own total.
        figures.add_percentiles(["overall_p50", "overall_p95"], 0, &overall);
        Ok(figures)
    }

    async fn add_reviews(&mut self, view: &View) -> anyhow::Result<()> {
        let Span { first, last } = self.span;
        let grain = self.buckets.grain();
        let sql = format!(
            "SELECT MIN(moment), COUNT(*), COUNT(CASE WHEN is_override THEN 1 END)
             FROM (SELECT CAST(occurred AS BIGINT) AS moment, is_override FROM case_reviews) AS dated
             WHERE moment BETWEEN {first} AND {last} GROUP BY moment / {grain}"
);

        let add = |row: [Option<&str>; 3]| {
            let [time, reviews, overrides] = row.map(Option::unwrap_or_default);
            let period = self.buckets.position(time.parse()?);
            self.add("reviews", period, reviews.parse()?);
            self.add("overrides", period, overrides.parse()?);
            Ok(())
        };
        view.tables.each_row(&sql, Vec::new(), add).await
    }

    fn add_stored(&mut self, part: &Segment) -> anyhow::Result<()> {
        for total in totals::within(part, self.span, |time| self.buckets.position(time))? {
            let model = total.stored_model.as_deref();
            if self.filter.counts(model, total.environment.as_deref()) {
                self.add_total(&total);
            }
        }
        Ok(())
    }

    /// Returns, for each period, the URL of a list that is restricted to it and to the filter.
    pub(in crate::web) fn links(&self, path: &str, only: &str) -> Vec<String> {
        let link = |(start, end)| {
            let range = self.range.key_within(start, end, &Frame::current().zone);
            let [model, environment] = self.filter.pairs();
            url(
                path,
                &[("range", &range), model, environment, ("only", only)],
            )
        };
        self.buckets.bounds().map(link).collect()
    }

    fn add_total(&mut self, total: &Total) {
        let time = total.occurred.map_or(0, |span| span.first);
        let period = self.buckets.position(time);
        self.overall.add(total);
        self.latencies.entry(period).or_default().add(total);

        let uses = total.decisions + total.calls;
        if uses > 0 {
            let name = escaped(&total.model).to_string();
            let values = self.uses_by_model.entry(name).or_default();
            add_to(values, &self.buckets, period, f64::from(uses));
        }

        let counts = [
            ("decisions", total.decisions),
            ("calls", total.calls),
            ("with_status", total.with_status),
            ("failed", total.failed),
            ("exact", total.exact),
            ("semantic", total.semantic),
            ("unpriced", total.unpriced),
        ];
        for (name, count) in counts {
            if count > 0 {
                self.add(name, period, f64::from(count));
            }
        }

        for (name, value) in [("cost", total.cost), ("saved", total.saved)] {
            if let Some(value) = value {
                self.add(name, period, value);
            }
        }
    }

    fn add_percentiles(&mut self, names: [&'static str; 2], period: usize, latencies: &Latencies) {
        let Some(percentiles) = latencies.percentiles() else {
            return;
        };
        for (name, value) in names.into_iter().zip(percentiles) {
            self.add(name, period, value);
        }
    }

    fn add(&mut self, name: &'static str, period: usize, value: f64) {
        let values = self.columns.entry(name).or_default();
        add_to(values, &self.buckets, period, value);
    }

    /// Returns a figure by period. It is `None` where it is unknown or not finite.
    pub(in crate::web) fn values(&self, name: &str) -> Values {
        let mut values: Values = self
            .columns
            .get(name)
            .into_iter()
            .flatten()
            .map(|value| value.filter(|sum| sum.is_finite()))
            .collect();
        values.resize(self.buckets.periods.len(), None);
        values
    }

    /// Returns a count by period. A period without records has none, which is not a gap.
    pub(in crate::web) fn counts(&self, name: &str) -> Values {
        self.values(name)
            .into_iter()
            .map(|count| count.or(Some(0.0)))
            .collect()
    }

    /// Sums a figure over all periods. Returns `None` if no period has it.
    pub(in crate::web) fn total(&self, name: &str) -> Option<f64> {
        self.values(name)
            .into_iter()
            .flatten()
            .reduce(|sum, value| sum + value)
    }

    pub(in crate::web) fn count(&self, name: &str) -> f64 {
        self.total(name).unwrap_or(0.0)
    }
}

fn add_to(values: &mut Values, buckets: &Buckets, period: usize, value: f64) {
    values.resize(buckets.periods.len(), None);
    if let Some(sum) = values.get_mut(period) {
        *sum = Some(sum.unwrap_or(0.0) + value);
    }
}

/// Returns the bounds of the range. An open one ends with the records.
fn extent(snapshot: &Snapshot, range: &Range) -> anyhow::Result<Span> {
    let present = Span::at(now().max(snapshot.checkpoint.sealed()).0);
    let spans = snapshot.parts().filter_map(|part| part.outline.activity);
    let fallback = if range.since.is_some() {
        present
    } else {
        let first_write = block_in_place(|| totals::first_sdk_write(snapshot))?;
        let of_cache = first_write.map(|time| present.union(Span::at(time)));
        spans.chain(of_cache).reduce(Span::union).unwrap_or(present)
    };

    Ok(Span {
        first: range.since.map_or(fallback.first, |since| since.0),
        last: range.until.map_or(fallback.last, |until| until.0),
    })
}
