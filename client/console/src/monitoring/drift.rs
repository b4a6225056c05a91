//! Compares the results of each month, and of the whole period, with the reference in the model's
//! mandate.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Histogram, Rating};
use datafusion::arrow::array::RecordBatch;
use serde_json::Value;
use tokio::task::block_in_place;

use super::names::Interner;
use super::stored::{self, Observation, SeriesKey};
use super::{EXPIRED, PRUNED, RecordFilter, Selection, counts, numbers, texts};
use crate::governance::Models;
use crate::replica::Snapshot;

/// With fewer records, the index often reaches its threshold by chance.
const RECORDS_MIN: u32 = 500;

/// The population stability index from which a month counts as drifted.
pub(crate) const THRESHOLD: f64 = 0.1;

/// Counts by [bin](Histogram::bin_of).
type Bins = BTreeMap<Option<usize>, u32>;

/// One field of one mandate in one month. Decisions without a reference have no field.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DriftSeries {
    pub(crate) model: String,
    pub(crate) version: String,
    pub(crate) category: Option<String>,
    pub(crate) field: Option<String>,
    /// For a whole period, its first and last month.
    pub(crate) month: String,
    pub(crate) approval: Seq,
}

/// The records of a series.
#[derive(Default)]
struct Sample {
    bins: Bins,
    /// The number of records that lack the field.
    missing: u32,
    /// Whether one of them occurred before the reference was recorded.
    is_as_stated: bool,
}

/// The records of a stored series, in all segments.
#[derive(Default)]
struct SeriesSamples {
    /// By month, and by whether they are calls.
    samples: BTreeMap<(u32, bool), Sample>,
    /// Whether decisions, calls or both have the field, at any time.
    kinds: BTreeSet<bool>,
}

pub(crate) struct DriftRow {
    pub(crate) series: DriftSeries,
    pub(crate) records: u32,
    missing: u32,
    pub(crate) psi: Option<f64>,
    pub(crate) drifted: Rating,
    pub(crate) reason: Option<&'static str>,
    pub(crate) shares: Vec<Share>,
    /// Whether it sums all months of its field.
    pub(crate) is_period: bool,
    /// Whether another row says all that this one does.
    pub(crate) is_redundant: bool,
}

/// The percentage of values in one bin, in the reference and in the month.
pub(crate) struct Share {
    pub(crate) name: String,
    pub(crate) expected: f64,
    pub(crate) found: f64,
}

/// Returns the monthly rows of [`compare`] as a table.
pub(crate) fn measure(snapshot: &Snapshot, selection: &Selection) -> anyhow::Result<RecordBatch> {
    let mut rows = compare(snapshot, selection)?;
    rows.retain(|row| !row.is_period);
    to_table(&rows)
}

/// Compares the selected records with their references: one row for each [`DriftSeries`], and one
/// for the whole period of each field that has several months.
pub(crate) fn compare(snapshot: &Snapshot, selection: &Selection) -> anyhow::Result<Vec<DriftRow>> {
    let filter = selection.filter(snapshot)?;
    let models = Models::load(snapshot)?;
    block_in_place(|| compare_series(snapshot, &models, &filter))
}

pub(crate) fn to_table(rows: &[DriftRow]) -> anyhow::Result<RecordBatch> {
    Ok(RecordBatch::try_from_iter([
        ("model", texts(rows, |row| Some(&row.series.model))),
        (
            "model_version",
            texts(rows, |row| Some(&row.series.version)),
        ),
        (
            "category",
            texts(rows, |row| row.series.category.as_deref()),
        ),
        ("field", texts(rows, |row| row.series.field.as_deref())),
        ("month", texts(rows, |row| Some(&row.series.month))),
        ("records", counts(rows, |row| Some(row.records))),
        ("psi", numbers(rows, |row| row.psi)),
        ("drifted", texts(rows, |row| Some(row.drifted.name()))),
        ("missing", counts(rows, |row| Some(row.missing))),
        ("reason", texts(rows, |row| row.reason)),
    ])?)
}

/// Sums the segments' observations by series and month, and compares each with its reference.
fn compare_series(
    snapshot: &Snapshot,
    models: &Models,
    filter: &RecordFilter,
) -> anyhow::Result<Vec<DriftRow>> {
    let mut names = Interner::default();
    let mut by_series = BTreeMap::<_, SeriesSamples>::new();
    for part in snapshot.parts() {
        // Other segments only tell whether decisions or calls have a field.
        if !filter.may_accept(part) {
            for (series, is_call) in stored::kinds(part, models, snapshot.first)? {
                by_series.entry(series).or_default().kinds.insert(is_call);
            }
            continue;
        }

        for (series, uses) in stored::uses(part, models, snapshot.first)? {
            let observed = by_series.entry(series.clone()).or_default();
            for (observation, count) in uses {
                if observation.has_value {
                    observed.kinds.insert(observation.is_call);
                }
                if filter.accepts(&series.model, Micros(observation.occurred)) {
                    let key = (
                        names.month(Micros(observation.occurred)),
                        observation.is_call,
                    );
                    observed
                        .samples
                        .entry(key)
                        .or_default()
                        .add(observation, count);
                }
            }
        }
    }

    let mut rows = Vec::new();
    for (series, observed) in by_series {
        let reference = series
            .reference
            .map(|key| find_reference(models, key))
            .transpose()?;
        let months = observed.by_month().into_iter();
        let months = months.map(|(month, sample)| (names.get(month), sample));
        match &reference {
            Some(reference) => {
                rows.extend(compare_months(&series, months.collect(), reference, filter));
            }
            None => rows.extend(months.map(|(month, sample)| {
                DriftRow::without_reference(DriftSeries::new(&series, month), &sample)
            })),
        }
    }

    rows.sort_by(|left, right| left.series.cmp(&right.series));
    Ok(rows)
}

/// Compares each month of one field, and then all of them together.
fn compare_months(
    key: &SeriesKey,
    months: BTreeMap<&str, Sample>,
    reference: &Reference,
    filter: &RecordFilter,
) -> Vec<DriftRow> {
    let mut rows = Vec::new();
    let mut whole = Sample::default();
    for (month, sample) in months {
        let series = DriftSeries::new(key, month);
        let row = DriftRow::compared(series, &sample, reference);
        rows.push(row.qualified(filter, Some(month)));
        whole.merge(sample);
    }

    let [first, .., last] = &rows[..] else {
        return rows;
    };
    let label = format!("{} to {}", first.series.month, last.series.month);
    let series = DriftSeries::new(key, &label);
    let mut period = DriftRow::compared(series, &whole, reference).qualified(filter, None);
    period.is_period = true;

    // A month that drifted says more than its period, and one with too few records says less.
    let has_drifted = |row: &DriftRow| row.drifted == Rating::Yes;
    period.is_redundant = has_drifted(&period) && rows.iter().any(has_drifted);
    for row in &mut rows {
        row.is_redundant = row.records < RECORDS_MIN;
    }

    rows.push(period);
    rows
}

impl DriftSeries {
    fn new(key: &SeriesKey, month: &str) -> Self {
        Self {
            model: key.model.clone(),
            version: key.version.clone(),
            month: month.to_owned(),
            ..Self::default()
        }
    }
}

/// The reference for one field, with the entry of its approval and the category of its mandate.
struct Reference {
    approval: Seq,
    category: Option<String>,
    histogram: Histogram,
}

fn find_reference(models: &Models, (approval, field): (u64, usize)) -> anyhow::Result<Reference> {
    let find = || {
        let mandate = models.event(Seq(approval))?.mandate()?;
        let histogram = mandate.reference?.bins.get(field)?.clone();
        Some(Reference {
            approval: Seq(approval),
            category: mandate.category,
            histogram,
        })
    };
    find().with_context(|| format!("entry {approval} has no reference"))
}

impl DriftRow {
    fn compared(series: DriftSeries, sample: &Sample, reference: &Reference) -> Self {
        let Reference {
            approval,
            category,
            histogram,
        } = reference;
        let records = sample.bins.values().sum();
        let (drifted, reason) = sample.drifted(histogram);

        Self {
            series: DriftSeries {
                category: category.clone(),
                field: Some(histogram.field().to_owned()),
                approval: *approval,
                ..series
            },
            records,
            missing: sample.missing,
            psi: (records >= RECORDS_MIN).then(|| histogram.psi(&sample.bins)),
            drifted,
            reason,
            shares: shares(histogram, &sample.bins),
            is_period: false,
            is_redundant: false,
        }
    }

    /// Withdraws an answer that absent records could change. Expiry never hides a drift.
    fn qualified(mut self, filter: &RecordFilter, month: Option<&str>) -> Self {
        if filter.is_pruned(month) {
            self.reason = Some(PRUNED);
        } else if self.drifted != Rating::Yes && filter.expired.has_uses(&self.series.model, month)
        {
            self.reason = Some(EXPIRED);
        } else {
            return self;
        }
        self.drifted = Rating::NotEvidenced;
        self
    }

    fn without_reference(series: DriftSeries, sample: &Sample) -> Self {
        Self {
            series,
            records: sample.missing,
            missing: 0,
            psi: None,
            drifted: Rating::NotEvidenced,
            reason: Some("no mandate with a reference applies to these decisions"),
            shares: Vec::new(),
            is_period: false,
            is_redundant: false,
        }
    }
}

/// Returns each bin's share, and one more for any values that fit no bin.
fn shares(reference: &Histogram, bins: &Bins) -> Vec<Share> {
    let percent = |count: u32, total: f64| 100.0 * f64::from(count) / total.max(1.0);
    let expected_total = reference.counts().iter().copied().map(f64::from).sum();
    let total = bins.values().copied().map(f64::from).sum();
    let share = |bin: Option<usize>, name: String, expected: u32| Share {
        name,
        expected: percent(expected, expected_total),
        found: percent(bins.get(&bin).copied().unwrap_or(0), total),
    };

    let mut shares: Vec<_> = bin_names(reference)
        .into_iter()
        .zip(reference.counts())
        .enumerate()
        .map(|(bin, (name, expected))| share(Some(bin), name, *expected))
        .collect();
    if bins.contains_key(&None) {
        shares.push(share(None, "any other value".to_owned(), 0));
    }
    shares
}

fn bin_names(reference: &Histogram) -> Vec<String> {
    let json = reference.to_json();
    let member = |name: &str| {
        json.get(name)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let edges: Vec<_> = member("edges").filter_map(Value::as_f64).collect();
    let Some((first, last)) = edges.first().zip(edges.last()) else {
        return member("labels")
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect();
    };

    let between = edges
        .iter()
        .zip(edges.iter().skip(1))
        .map(|(low, high)| format!("{low} to {high}"));
    std::iter::once(format!("below {first}"))
        .chain(between)
        .chain([format!("{last} or more")])
        .collect()
}

impl SeriesSamples {
    /// Merges each month's samples of decisions and of calls.
    fn by_month(self) -> BTreeMap<u32, Sample> {
        let mut months: BTreeMap<u32, Sample> = BTreeMap::new();
        for ((month, is_call), sample) in self.samples {
            // A field of decisions is not missing from their calls, nor the other way round.
            if self.kinds.is_empty() || self.kinds.contains(&is_call) {
                months.entry(month).or_default().merge(sample);
            }
        }
        months
    }
}

impl Sample {
    fn add(&mut self, observation: Observation, count: u32) {
        self.is_as_stated |= observation.is_as_stated;
        if observation.has_value {
            *self.bins.entry(observation.bin).or_default() += count;
        } else {
            self.missing += count;
        }
    }

    fn merge(&mut self, other: Self) {
        self.is_as_stated |= other.is_as_stated;
        self.missing += other.missing;
        for (bin, count) in other.bins {
            *self.bins.entry(bin).or_default() += count;
        }
    }

    /// Answers whether the month has drifted, with a reason unless that is settled.
    fn drifted(&self, reference: &Histogram) -> (Rating, Option<&'static str>) {
        let (rating, reason) = if self.bins.values().sum::<u32>() < RECORDS_MIN {
            (Rating::NotEvidenced, "too few records have the field")
        } else if reference.psi(&self.closest_bins(reference)) >= THRESHOLD {
            return (Rating::Yes, None);
        } else if self.highest_psi(reference) >= THRESHOLD {
            let reason = "the records without the field could change the answer";
            (Rating::NotEvidenced, reason)
        } else if self.is_as_stated {
            let reason = "no drift as stated afterwards: the reference was recorded later";
            (Rating::AsStated, reason)
        } else {
            return (Rating::No, None);
        };
        (rating, Some(reason))
    }

    /// The index is convex, so it is highest when all missing values are in one bin.
    fn highest_psi(&self, reference: &Histogram) -> f64 {
        let bins = (0..reference.counts().len()).map(Some).chain([None]);
        let indexes = bins.map(|bin| {
            let mut filled = self.bins.clone();
            *filled.entry(bin).or_default() += self.missing;
            reference.psi(&filled)
        });
        indexes.fold(0.0, f64::max)
    }

    /// Returns the counts with the lowest index: each missing value goes to the bin that is
    /// furthest below its share in the reference.
    fn closest_bins(&self, reference: &Histogram) -> Bins {
        let mut bins = self.bins.clone();
        for _ in 0..self.missing {
            let fill_ratio = |(bin, expected): &(usize, &u32)| {
                let count = bins.get(&Some(*bin)).copied().unwrap_or(0);
                (f64::from(count) + 0.5) / f64::from(**expected)
            };
            let expected_counts = reference.counts().iter().enumerate();
            let lowest = expected_counts
                .min_by(|left, right| fill_ratio(left).total_cmp(&fill_ratio(right)));
            *bins.entry(lowest.map(|(bin, _)| bin)).or_default() += 1;
        }
        bins
    }
}
