//! The totals of each segment, by period and model version, from which pages draw their figures.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::replica::outline::Span;
use crate::replica::segment::Segment;

/// The periods to choose from, in microseconds: a minute, an hour and a day.
const PERIODS: [u64; 3] = [60_000_000, 3_600_000_000, 86_400_000_000];

/// A segment has the shortest periods of which it needs at most this many.
const PERIODS_MAX: usize = 128;

/// A segment with more latencies rounds them, so that they repeat.
const EXACT_LATENCIES_MAX: usize = 1_000;

/// The bits of a mantissa that rounding drops. The error is below 0.8 %.
const DROPPED_BITS: u32 = 46;

const COLUMNS: [&str; 11] = [
    "action",
    "cost",
    "cost_saved",
    "kind",
    "latency_ms",
    "model",
    "model_version",
    "occurred",
    "served_from",
    "status",
    "time",
];

/// The decisions, calls and reviews of one model version in one period.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Total {
    /// The name and the version, separated by a space.
    pub(crate) model: String,
    pub(crate) occurred: Option<Span>,
    pub(crate) decisions: u32,
    pub(crate) reviews: u32,
    pub(crate) overrides: u32,
    pub(crate) calls: u32,
    pub(crate) with_status: u32,
    pub(crate) failed: u32,
    pub(crate) exact: u32,
    pub(crate) semantic: u32,
    pub(crate) unpriced: u32,
    pub(crate) cost: Option<f64>,
    pub(crate) saved: Option<f64>,
    /// The bits of each latency, with the number of calls that had it.
    pub(crate) latencies: Vec<(u64, u32)>,
}

/// Numbers of calls by the bits of their latency.
#[derive(Clone, Default)]
pub(crate) struct Latencies(HashMap<u64, u64>);

/// Returns a segment's stored totals.
pub(crate) fn stored(segment: &Segment) -> anyhow::Result<Vec<Total>> {
    segment.derive("totals", &(), || {
        let rows = segment.read(&["occurred", "time"])?;
        let mut times: Vec<_> = (0..rows.len()).filter_map(rows.occurred()).collect();
        times.sort_unstable();
        let count = |width: u64| times.chunk_by(|a, b| a.0 / width == b.0 / width).count();
        let [.., longest] = PERIODS;
        let width = PERIODS.into_iter().find(|it| count(*it) <= PERIODS_MAX);
        compute(segment, |time| Some(time / width.unwrap_or(longest)))
    })
}

/// Returns a segment's totals within a span, each of which lies in one period. `period_of` numbers
/// the periods in order. The records are read only if a stored total crosses a boundary.
pub(crate) fn within(
    segment: &Segment,
    span: Span,
    period_of: impl Fn(u64) -> usize,
) -> anyhow::Result<Vec<Total>> {
    if !segment.outline.activity.is_some_and(|it| it.overlaps(span)) {
        return Ok(Vec::new());
    }
    if segment.path().is_some() {
        let mut totals = stored(segment)?;
        totals.retain(|total| total.occurred.is_some_and(|own| own.overlaps(span)));
        let fits = |own: Span| span.contains(own) && period_of(own.first) == period_of(own.last);
        if totals.iter().filter_map(|total| total.occurred).all(fits) {
            return Ok(totals);
        }
    }

    compute(segment, |time| {
        let period = span.contains(Span::at(time)).then(|| period_of(time));
        period?.try_into().ok()
    })
}

/// Sums the records for which `period_of` returns a period.
fn compute(
    segment: &Segment,
    period_of: impl Fn(u64) -> Option<u64>,
) -> anyhow::Result<Vec<Total>> {
    let rows = segment.read(&COLUMNS)?;
    let [actions, kinds, models, versions, origins, statuses] = [
        "action",
        "kind",
        "model",
        "model_version",
        "served_from",
        "status",
    ]
    .map(|it| rows.texts(it));
    let [costs, savings, latencies] =
        ["cost", "cost_saved", "latency_ms"].map(|it| rows.floats(it));
    let is_exact = (0..rows.len()).filter_map(&latencies).count() <= EXACT_LATENCIES_MAX;
    let occurred = rows.occurred();
    let mut totals = BTreeMap::<_, Total>::new();
    for row in 0..rows.len() {
        let (Some(kind @ ("decision" | "inference" | "review")), Some(time)) =
            (kinds.get(row), occurred(row))
        else {
            continue;
        };
        let Some(period) = period_of(time.0) else {
            continue;
        };

        let model = [models.get(row), versions.get(row)];
        let total = totals.entry((period, model)).or_insert_with(|| Total {
            model: model.into_iter().flatten().collect::<Vec<_>>().join(" "),
            ..Total::default()
        });
        Span::include(&mut total.occurred, time.0);
        match kind {
            "decision" => total.decisions += 1,
            "review" => total.add_review(actions.get(row)),
            _ => {
                total.add_call(statuses.get(row), origins.get(row));
                total.add_prices(costs(row), savings(row));
                let latency = latencies(row).filter(|latency| latency.is_finite());
                let bits = latency.map(|it| if is_exact { it.to_bits() } else { rounded(it) });
                total.latencies.extend(bits.map(|bits| (bits, 1)));
            }
        }
    }
    totals.values_mut().for_each(Total::merge_latencies);
    Ok(totals.into_values().collect())
}

fn rounded(latency: f64) -> u64 {
    (latency.to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS << DROPPED_BITS
}

impl Total {
    /// Counts the same overrides as the saved query of that name.
    fn add_review(&mut self, action: Option<&str>) {
        self.reviews += 1;
        let is_override = matches!(action, Some("override" | "reverse" | "stop" | "not_use"));
        self.overrides += u32::from(is_override);
    }

    fn add_call(&mut self, status: Option<&str>, served_from: Option<&str>) {
        self.calls += 1;
        self.with_status += u32::from(status.is_some());
        self.failed += u32::from(status.is_some_and(|status| status != "ok"));
        self.exact += u32::from(served_from == Some("exact"));
        self.semantic += u32::from(served_from == Some("semantic"));
    }

    fn add_prices(&mut self, cost: Option<f64>, saved: Option<f64>) {
        self.unpriced += u32::from(cost.or(saved).is_none());
        for (sum, amount) in [(&mut self.cost, cost), (&mut self.saved, saved)] {
            *sum = sum.iter().copied().chain(amount).reduce(|sum, it| sum + it);
        }
    }

    fn merge_latencies(&mut self) {
        self.latencies.sort_unstable();
        self.latencies.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            kept.1 += if is_same { next.1 } else { 0 };
            is_same
        });
    }
}

impl Latencies {
    pub(crate) fn add(&mut self, total: &Total) {
        for (bits, calls) in &total.latencies {
            *self.0.entry(*bits).or_default() += u64::from(*calls);
        }
    }

    /// Returns the median and the 95th percentile. Like `percentile_cont`, it interpolates.
    pub(crate) fn percentiles(&self) -> Option<[f64; 2]> {
        let counts = self.0.iter().map(|(bits, n)| (f64::from_bits(*bits), *n));
        let mut counts: Vec<_> = counts.collect();
        counts.sort_by(|one, other| one.0.total_cmp(&other.0));
        let last = self.0.values().sum::<u64>().checked_sub(1)?;
        let at = |rank: u64| {
            let mut seen = 0;
            let found = counts.iter().find(|(_, count)| {
                seen += count;
                seen > rank.min(last)
            });
            found.map(|(latency, _)| *latency)
        };
        let percentile = |percent: u64| {
            let rank = last * percent / 100;
            let hundredths = last * percent % 100;
            let low = at(rank)?;
            let high = at(rank + 1)?;
            Some(low + (high - low) * f64::from(u8::try_from(hundredths).ok()?) / 100.0)
        };
        Some([percentile(50)?, percentile(95)?])
    }
}
