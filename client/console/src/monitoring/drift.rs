//! Compares each month's results with the reference in the model's mandate.

use std::collections::BTreeMap;

use candor_ledger::ids::Seq;
use candor_records::mandate::Approvals;
use datafusion::arrow::array::RecordBatch;

use super::index::{Index, Months, SharedIndex};
use super::{Filter, Selection, counts, numbers, texts};
use crate::sql::Tables;

/// With fewer records, the index often reaches its threshold by chance.
const RECORDS_MIN: u32 = 500;

/// The population stability index from which a month counts as drifted.
pub(crate) const THRESHOLD: f64 = 0.1;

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

pub(crate) async fn measure(
    tables: &Tables,
    index: &SharedIndex,
    approvals: &Approvals,
    selection: &Selection,
) -> anyhow::Result<RecordBatch> {
    let filter = selection.filter(tables)?;
    let rows = if approvals.has_mandate() {
        rows(&*index.updated(tables).await?, &filter)
    } else {
        Vec::new()
    };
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

fn rows(index: &Index, filter: &Filter<'_>) -> Vec<Row> {
    let (mut rows, mut months) = (Vec::new(), Months::default());
    for ((approval, _), observed) in &index.series {
        let mut by_month: BTreeMap<usize, BTreeMap<Option<usize>, u32>> = BTreeMap::new();
        for &(seq, occurred, bin) in &observed.values {
            if filter.accepts(seq, &observed.model, occurred) {
                *by_month
                    .entry(months.number(occurred))
                    .or_default()
                    .entry(bin)
                    .or_default() += 1;
            }
        }
        rows.extend(by_month.into_iter().map(|(month, bins)| {
            let records = bins.values().sum();
            Row {
                series: Series {
                    model: observed.model.clone(),
                    version: observed.version.clone(),
                    category: observed.category.clone(),
                    field: observed.reference.field().to_owned(),
                    month: months.names.get(month).clone(),
                    approval: *approval,
                },
                records,
                psi: (records >= RECORDS_MIN).then(|| observed.reference.psi(&bins)),
            }
        }));
    }
    rows.sort_by(|one, other| one.series.cmp(&other.series));
    rows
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
