//! Compares each month's results with the reference in the model's mandate.

use std::collections::BTreeMap;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_records::mandate::{Approvals, Histogram};
use candor_records::view::{Record, value_text};
use datafusion::arrow::array::RecordBatch;

use super::{SELECTED, Selection, counts, numbers, texts};
use crate::sql::Tables;

/// With fewer records, the index often reaches its threshold by chance.
const RECORDS_MIN: u32 = 500;

/// The population stability index from which a month counts as drifted.
const THRESHOLD: f64 = 0.1;

/// One field of one mandate in one month.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    model: String,
    version: String,
    category: Option<String>,
    field: String,
    month: String,
    approval: Seq,
}

struct Row {
    series: Series,
    records: u32,
    psi: Option<f64>,
}

type Observed = (Histogram, BTreeMap<Option<usize>, u32>);

pub(crate) async fn measure(
    tables: &Tables,
    approvals: &Approvals,
    selection: &Selection,
) -> anyhow::Result<RecordBatch> {
    let (mut observed, params) = (BTreeMap::new(), selection.params()?);
    if approvals.has_mandate() {
        let sql = format!(
            "SELECT line FROM entries WHERE kind IN ('decision', 'inference') AND {SELECTED}"
        );
        let add = |entry: Entry| observe(&mut observed, approvals, &entry);
        tables.each_entry(&sql, params, add).await?;
    }
    let row = |(series, (reference, bins)): (Series, Observed)| {
        let records = bins.values().sum();
        Row {
            series,
            records,
            psi: (records >= RECORDS_MIN).then(|| reference.psi(&bins)),
        }
    };
    let rows: Vec<_> = observed.into_iter().map(row).collect();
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
        ("field", texts(&rows, |row| Some(&row.series.field))),
        ("month", texts(&rows, |row| Some(&row.series.month))),
        ("records", counts(&rows, |row| Some(row.records))),
        ("psi", numbers(&rows, |row| row.psi)),
        ("drifted", texts(&rows, |row| Some(row.drifted()))),
    ])?)
}

fn observe(observed: &mut BTreeMap<Series, Observed>, approvals: &Approvals, entry: &Entry) {
    let with_mandate = |record| Some((record, approvals.mandate_of(record)?));
    let Some((record, (approval, mandate))) = Record::of(entry).and_then(with_mandate) else {
        return;
    };
    for reference in mandate.reference.iter().flat_map(|one| &one.bins) {
        let Some(value) = record.field(reference.field()) else {
            continue;
        };
        let series = Series {
            model: record.text("model").unwrap_or_default().to_owned(),
            version: record.text("model_version").unwrap_or_default().to_owned(),
            category: mandate.category.clone(),
            field: reference.field().to_owned(),
            month: record.occurred().to_string().chars().take(7).collect(),
            approval,
        };
        let empty = || (reference.clone(), BTreeMap::new());
        let (_, bins) = observed.entry(series).or_insert_with(empty);
        *bins
            .entry(reference.bin_of(&value_text(value)))
            .or_default() += 1;
    }
}

impl Row {
    fn drifted(&self) -> &'static str {
        match self.psi {
            None => "not_evidenced",
            Some(psi) if psi >= THRESHOLD => "yes",
            Some(_) => "no",
        }
    }
}
