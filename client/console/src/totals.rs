//! The totals of each segment, by period, model version and environment, from which pages draw
//! their figures.

use std::collections::{BTreeMap, HashMap};

use candor_ledger::entry::Entry;
use candor_records::record::names;
use candor_records::record::schema::{RecordKind, ServedFrom, Status};
use serde::{Deserialize, Serialize};

use crate::replica::Snapshot;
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
    "cost",
    "cost_saved",
    "environment",
    "kind",
    "latency_ms",
    "model",
    "model_version",
    "occurred",
    "served_from",
    "status",
    "time",
];

/// The decisions and calls of one model version in one environment and period.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Total {
    /// The name and the version as they were typed, separated by a space.
    pub(crate) model: String,
    pub(crate) stored_model: Option<String>,
    pub(crate) stored_version: Option<String>,
    pub(crate) environment: Option<String>,
    pub(crate) occurred: Option<Span>,
    pub(crate) decisions: u32,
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
    segment.derive("totals", &segment.copies.as_slice(), || {
        let rows = segment.read(&["occurred", "time"])?;
        let mut times: Vec<_> = (0..rows.len()).filter_map(rows.occurred()).collect();
        times.sort_unstable();

        let count = |width: u64| times.chunk_by(|a, b| a.0 / width == b.0 / width).count();
        let [.., longest] = PERIODS;
        let width = PERIODS
            .into_iter()
            .find(|width| count(*width) <= PERIODS_MAX);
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
    if !segment
        .outline
        .activity
        .is_some_and(|activity| activity.overlaps(span))
    {
        return Ok(Vec::new());
    }

    if segment.path().is_some() {
        let mut totals = stored(segment)?;
        totals.retain(|total| {
            total
                .occurred
                .is_some_and(|occurred| occurred.overlaps(span))
        });
        let fits = |occurred: Span| {
            span.contains(occurred) && period_of(occurred.first) == period_of(occurred.last)
        };
        if totals.iter().filter_map(|total| total.occurred).all(fits) {
            return Ok(totals);
        }
    }

    compute(segment, |time| {
        if !span.contains(Span::at(time)) {
            return None;
        }
        period_of(time).try_into().ok()
    })
}

/// Returns the time of the first result that no gateway has cached. Without one, every call has a
/// record, and so is in the stored totals.
pub(crate) fn first_sdk_write(snapshot: &Snapshot) -> anyhow::Result<Option<u64>> {
    for part in snapshot.parts() {
        if part.outline.may_have("op", |op| op == "cache.write")
            && let Some(time) = part.derive("sdk-write", &(), || first_sdk_write_in(part))?
        {
            return Ok(Some(time));
        }
    }
    Ok(None)
}

fn first_sdk_write_in(segment: &Segment) -> anyhow::Result<Option<u64>> {
    let rows = segment.read_with_retracted(&["op"])?;
    let operations = rows.texts("op");
    let mut seqs = Vec::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        if operations.get(row) == Some("cache.write") {
            seqs.push(*seq);
        }
    }

    // As in the view `sdk_cache`.
    let is_of_sdk =
        |line: &&str| !line.contains("candor_api") && !line.contains("\"candor-import-lock\"");
    let lines = segment.lines_at(&seqs)?;
    let Some(line) = lines.texts("line").values().find(is_of_sdk) else {
        return Ok(None);
    };
    Ok(Some(Entry::parse(line.as_bytes())?.time.0))
}

/// Sums the records for which `period_of` returns a period.
fn compute(
    segment: &Segment,
    period_of: impl Fn(u64) -> Option<u64>,
) -> anyhow::Result<Vec<Total>> {
    let rows = segment.read(&COLUMNS)?;
    let kinds = rows.texts("kind");
    let models = rows.texts("model");
    let versions = rows.texts("model_version");
    let environments = rows.texts("environment");
    let origins = rows.texts("served_from");
    let statuses = rows.texts("status");
    let costs = rows.floats("cost");
    let savings = rows.floats("cost_saved");
    let latencies = rows.floats("latency_ms");

    let is_exact = (0..rows.len()).filter_map(&latencies).count() <= EXACT_LATENCIES_MAX;
    let occurred = rows.occurred();
    let mut totals = BTreeMap::<_, Total>::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        if segment.is_copy(*seq) {
            continue;
        }
        let (Some(kind @ (RecordKind::Decision | RecordKind::Inference)), Some(time)) =
            (kinds.get(row).and_then(RecordKind::parse), occurred(row))
        else {
            continue;
        };
        let Some(period) = period_of(time.0) else {
            continue;
        };

        let model = [models.get(row), versions.get(row)];
        let environment = environments.get(row);
        let key = (period, model, environment);
        let total = totals
            .entry(key)
            .or_insert_with(|| Total::of(models.get(row), versions.get(row), environment));

        Span::include(&mut total.occurred, time.0);
        if kind == RecordKind::Decision {
            total.decisions += 1;
            continue;
        }

        total.add_call(statuses.get(row), origins.get(row));
        total.add_prices(costs(row), savings(row));
        if let Some(latency) = latencies(row)
            && latency.is_finite()
        {
            let bits = if is_exact {
                latency.to_bits()
            } else {
                rounded_bits(latency)
            };
            total.latencies.push((bits, 1));
        }
    }

    totals.values_mut().for_each(Total::merge_latencies);
    Ok(totals.into_values().collect())
}

/// Returns the bits of a latency, rounded to the nearest value whose last [`DROPPED_BITS`] are zero.
fn rounded_bits(latency: f64) -> u64 {
    (latency.to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS << DROPPED_BITS
}

impl Total {
    /// Returns an empty total of a model version.
    pub(crate) fn of(
        model: Option<&str>,
        version: Option<&str>,
        environment: Option<&str>,
    ) -> Self {
        let typed = model.into_iter().chain(version).map(names::display);
        Self {
            model: typed.collect::<Vec<_>>().join(" "),
            stored_model: model.map(str::to_owned),
            stored_version: version.map(str::to_owned),
            environment: environment.map(str::to_owned),
            ..Self::default()
        }
    }

    fn add_call(&mut self, status: Option<&str>, served_from: Option<&str>) {
        self.calls += 1;
        if let Some(status) = status {
            self.with_status += 1;
            if status != Status::Ok {
                self.failed += 1;
            }
        }

        match served_from.and_then(ServedFrom::parse) {
            Some(ServedFrom::Exact) => self.exact += 1,
            Some(ServedFrom::Semantic) => self.semantic += 1,
            _ => {}
        }
    }

    fn add_prices(&mut self, cost: Option<f64>, saved: Option<f64>) {
        if cost.is_none() && saved.is_none() {
            self.unpriced += 1;
        }

        for (sum, amount) in [(&mut self.cost, cost), (&mut self.saved, saved)] {
            if let Some(amount) = amount {
                *sum = Some(sum.map_or(amount, |sum| sum + amount));
            }
        }
    }

    /// Merges equal latencies, and adds up their calls.
    fn merge_latencies(&mut self) {
        self.latencies.sort_unstable();
        self.latencies
            .dedup_by(|(next_bits, next_calls), (bits, calls)| {
                let is_same = next_bits == bits;
                if is_same {
                    *calls += *next_calls;
                }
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
        let mut counts: Vec<_> = self
            .0
            .iter()
            .map(|(bits, calls)| (f64::from_bits(*bits), *calls))
            .collect();
        counts.sort_by(|(left, _), (right, _)| left.total_cmp(right));
        let last = self.0.values().sum::<u64>().checked_sub(1)?;

        let latency_at = |rank: u64| {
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
            let low = latency_at(rank)?;
            let high = latency_at(rank + 1)?;
            Some(low + (high - low) * f64::from(u8::try_from(hundredths).ok()?) / 100.0)
        };
        Some([percentile(50)?, percentile(95)?])
    }
}
