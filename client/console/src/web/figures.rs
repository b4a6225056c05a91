//! The figures over time behind the tiles and charts, from the segments' stored totals.

use std::collections::BTreeMap;

use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use tokio::task::block_in_place;

use super::buckets::Buckets;
use super::range::Range;
use super::view::View;
use crate::replica::outline::Span;
use crate::replica::{Snapshot, now};
use crate::totals::{self, Latencies, Total};

/// Selects the overrides that only a decision states. A review in any segment can replace one.
const STATED_OVERRIDES: &str = "SELECT CAST(LEAST(d.occurred, d.time) AS BIGINT) FROM decisions AS d
  LEFT JOIN (SELECT DISTINCT decision FROM reviews WHERE action = 'override') AS r ON r.decision = d.decision
  WHERE d.overridden AND r.decision IS NULL";

/// One value for each period, if it is known.
pub(super) type Values = Vec<Option<f64>>;

pub(super) struct Figures {
    pub(super) buckets: Buckets,
    columns: BTreeMap<&'static str, Values>,
    /// The number of decisions and calls, by model version.
    pub(super) named: BTreeMap<String, Values>,
}

impl Figures {
    pub(super) async fn load(view: &View, range: &Range) -> anyhow::Result<Self> {
        let span = extent(&view.snapshot, range);
        let mut figures = Self {
            buckets: Buckets::covering(Micros(span.first), Micros(span.last)),
            columns: BTreeMap::new(),
            named: BTreeMap::new(),
        };
        block_in_place(|| figures.add_totals(&view.snapshot, span))?;
        let mut outlines = view.snapshot.parts().map(|part| &part.outline);
        if outlines.any(|outline| outline.may_have("overridden", |flag| flag == "true")) {
            let add = |[time]: [Option<&str>; 1]| {
                let time = time.unwrap_or_default().parse()?;
                if span.contains(Span::at(time)) {
                    let period = figures.buckets.position(time);
                    figures.add("reviews", period, 1.0);
                    figures.add("overrides", period, 1.0);
                }
                Ok(())
            };
            let tables = &view.tables;
            tables.each_row(STATED_OVERRIDES, Vec::new(), add).await?;
        }
        Ok(figures)
    }

    fn add_totals(&mut self, snapshot: &Snapshot, span: Span) -> anyhow::Result<()> {
        let (mut overall, mut latencies) = (Latencies::default(), BTreeMap::<_, Latencies>::new());
        let mut uses = BTreeMap::new();
        for part in snapshot.parts() {
            for total in totals::within(part, span, |time| self.buckets.position(time))? {
                let time = total.occurred.map_or(0, |own| own.first);
                let period = self.buckets.position(time);
                self.add_total(period, &total);
                overall.add(&total);
                latencies.entry(period).or_default().add(&total);
                let count = f64::from(total.decisions + total.calls);
                *uses.entry((total.model, period)).or_insert(0.0) += count;
            }
        }
        for ((model, period), count) in uses.into_iter().filter(|(_, count)| *count > 0.0) {
            let values = self.named.entry(escaped(&model).to_string()).or_default();
            add_to(values, &self.buckets, period, count);
        }
        for (period, latencies) in latencies {
            self.add_percentiles(["p50", "p95"], period, &latencies);
        }
        self.add_percentiles(["overall_p50", "overall_p95"], 0, &overall);
        Ok(())
    }

    fn add_total(&mut self, period: usize, total: &Total) {
        let counts = [
            ("decisions", total.decisions),
            ("reviews", total.reviews),
            ("overrides", total.overrides),
            ("calls", total.calls),
            ("with_status", total.with_status),
            ("failed", total.failed),
            ("exact", total.exact),
            ("semantic", total.semantic),
            ("unpriced", total.unpriced),
        ];
        let counts = counts.map(|(name, count)| (name, (count > 0).then(|| f64::from(count))));
        let amounts = [("cost", total.cost), ("saved", total.saved)];
        for (name, value) in counts.into_iter().chain(amounts) {
            if let Some(value) = value {
                self.add(name, period, value);
            }
        }
    }

    fn add_percentiles(&mut self, names: [&'static str; 2], period: usize, latencies: &Latencies) {
        for (name, value) in names
            .into_iter()
            .zip(latencies.percentiles().into_iter().flatten())
        {
            self.add(name, period, value);
        }
    }

    fn add(&mut self, name: &'static str, period: usize, value: f64) {
        let values = self.columns.entry(name).or_default();
        add_to(values, &self.buckets, period, value);
    }

    pub(super) fn values(&self, name: &str) -> Values {
        let values = self.columns.get(name).into_iter().flatten();
        let mut values: Values = values.map(|it| it.filter(|sum| sum.is_finite())).collect();
        values.resize(self.buckets.periods.len(), None);
        values
    }

    /// Returns a count by period. A period without records has none, which is not a gap.
    pub(super) fn counts(&self, name: &str) -> Values {
        let values = self.values(name).into_iter();
        values.map(|count| count.or(Some(0.0))).collect()
    }

    pub(super) fn total(&self, name: &str) -> Option<f64> {
        self.values(name)
            .into_iter()
            .flatten()
            .reduce(|sum, value| sum + value)
    }

    pub(super) fn count(&self, name: &str) -> f64 {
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
fn extent(snapshot: &Snapshot, range: &Range) -> Span {
    let present = Span::at(now().max(snapshot.checkpoint.sealed()).0);
    let spans = snapshot.parts().filter_map(|part| part.outline.activity);
    let open = spans.reduce(Span::union).filter(|_| range.since.is_none());
    let open = open.unwrap_or(present);
    Span {
        first: range.since.map_or(open.first, |since| since.0),
        last: range.until.map_or(open.last, |until| until.0),
    }
}
