//! Compares each month's results with the reference in the model's mandate.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use candor_records::mandate::{Histogram, Rating};
use datafusion::arrow::array::RecordBatch;

use super::index::{self, Index, Months, SharedIndex};
use super::{Filter, PRUNED, Selection, counts, numbers, texts};
use crate::sql::Tables;

/// With fewer records, the index often reaches its threshold by chance.
const RECORDS_MIN: u32 = 500;

/// The population stability index from which a month counts as drifted.
pub(crate) const THRESHOLD: f64 = 0.1;

/// Counts by [bin](Histogram::bin_of).
type Bins = BTreeMap<Option<usize>, u32>;

/// One field of one mandate in one month. Decisions without a reference have no field.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    model: String,
    version: String,
    category: Option<String>,
    field: Option<String>,
    month: String,
    approval: Seq,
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

struct Row {
    series: Series,
    records: u32,
    missing: u32,
    psi: Option<f64>,
    drifted: Rating,
    reason: Option<&'static str>,
}

pub(crate) async fn measure(
    tables: &Tables,
    index: &SharedIndex,
    selection: &Selection,
) -> anyhow::Result<RecordBatch> {
    let filter = selection.filter(tables).await?;
    let rows = rows(&*index.updated(tables).await?, &filter);
    Ok(RecordBatch::try_from_iter([
        ("model", texts(&rows, |row| Some(&row.series.model))),
        (
            "model_version",
            texts(&rows, |row| Some(&row.series.version)),
        ),
        (
            "category",
            texts(&rows, |row| row.series.category.as_deref()),
        ),
        ("field", texts(&rows, |row| row.series.field.as_deref())),
        ("month", texts(&rows, |row| Some(&row.series.month))),
        ("records", counts(&rows, |row| Some(row.records))),
        ("psi", numbers(&rows, |row| row.psi)),
        ("drifted", texts(&rows, |row| Some(row.drifted.name()))),
        ("missing", counts(&rows, |row| Some(row.missing))),
        ("reason", texts(&rows, |row| row.reason)),
    ])?)
}

fn rows(index: &Index, filter: &Filter<'_>) -> Vec<Row> {
    let mut months = Months::default();
    let mut rows = without_reference(index, filter, &mut months);
    for ((approval, _), observed) in &index.series {
        for (month, sample) in samples(observed, filter, &mut months) {
            let month = months.names.get(month).clone();
            let records = sample.bins.values().sum();
            let (drifted, reason) = if filter.is_pruned(Some(&month)) {
                (Rating::NotEvidenced, Some(PRUNED))
            } else {
                sample.drifted(&observed.reference)
            };
            rows.push(Row {
                series: Series {
                    model: observed.model.clone(),
                    version: observed.version.clone(),
                    category: observed.category.clone(),
                    field: Some(observed.reference.field().to_owned()),
                    month,
                    approval: *approval,
                },
                records,
                missing: sample.missing,
                psi: (records >= RECORDS_MIN).then(|| observed.reference.psi(&sample.bins)),
                drifted,
                reason,
            });
        }
    }
    rows.sort_by(|one, other| one.series.cmp(&other.series));
    rows
}

fn without_reference(index: &Index, filter: &Filter<'_>, months: &mut Months) -> Vec<Row> {
    let mut counts: BTreeMap<(usize, usize), u32> = BTreeMap::new();
    for one in index.decisions.iter().filter(|one| !one.has_reference) {
        if filter.accepts(one.seq, &index.models.get(one.model).0, one.occurred) {
            let month = months.number(one.occurred);
            *counts.entry((one.model, month)).or_default() += 1;
        }
    }
    let rows = counts.into_iter().map(|((model, month), records)| {
        let (model, version) = index.models.get(model).clone();
        Row {
            series: Series {
                model,
                version,
                month: months.names.get(month).clone(),
                ..Series::default()
            },
            records,
            missing: 0,
            psi: None,
            drifted: Rating::NotEvidenced,
            reason: Some("no mandate with a reference applies to these decisions"),
        }
    });
    rows.collect()
}

/// Returns the sample of each month.
fn samples(
    series: &index::Series,
    filter: &Filter<'_>,
    months: &mut Months,
) -> BTreeMap<usize, Sample> {
    // A field of decisions is not missing from their calls, nor the other way round.
    let with_value = series.uses.iter().filter(|one| one.has_value);
    let mut kinds = BTreeSet::new();
    kinds.extend(with_value.map(|one| one.is_call));
    let mut samples: BTreeMap<usize, Sample> = BTreeMap::new();
    for one in &series.uses {
        let is_expected = kinds.is_empty() || kinds.contains(&one.is_call);
        if is_expected && filter.accepts(one.seq, &series.model, one.occurred) {
            let sample = samples.entry(months.number(one.occurred)).or_default();
            sample.is_as_stated |= one.is_as_stated;
            if one.has_value {
                *sample.bins.entry(one.bin).or_default() += 1;
            } else {
                sample.missing += 1;
            }
        }
    }
    samples
}

impl Sample {
    /// Answers whether the month has drifted, with a reason unless that is settled.
    fn drifted(&self, reference: &Histogram) -> (Rating, Option<&'static str>) {
        let (grade, reason) = if self.bins.values().sum::<u32>() < RECORDS_MIN {
            (Rating::NotEvidenced, "too few records have the field")
        } else if reference.psi(&self.closest(reference)) >= THRESHOLD {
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
        (grade, Some(reason))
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
    fn closest(&self, reference: &Histogram) -> Bins {
        let mut bins = self.bins.clone();
        for _ in 0..self.missing {
            let level = |(bin, expected): &(usize, &u32)| {
                let count = bins.get(&Some(*bin)).copied().unwrap_or(0);
                (f64::from(count) + 0.5) / f64::from(**expected)
            };
            let all = reference.counts().iter().enumerate();
            let lowest = all.min_by(|one, other| level(one).total_cmp(&level(other)));
            *bins.entry(lowest.map(|(bin, _)| bin)).or_default() += 1;
        }
        bins
    }
}
