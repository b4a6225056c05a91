//! The result of an analysis of fairness, for each of the results that a case can have.

use std::collections::BTreeMap;

use datafusion::arrow::array::RecordBatch;
use serde::{Deserialize, Serialize};

use super::{FairnessRow, Slice};
use crate::monitoring::census::DecisionClass;
use crate::monitoring::parity::{NoVerdict, Parity};
use crate::monitoring::{counts, numbers, texts};

/// Which result of a case is compared.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Basis {
    /// The prediction of its latest decision.
    Latest,
    /// The result that stands after the reviews.
    Final,
    /// The prediction of its first decision, so that deciding again erases no failure.
    First,
}

/// The result of an analysis.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Rates {
    /// Those of the latest predictions.
    pub(crate) rows: Vec<FairnessRow>,
    /// Those of each other basis, for the model versions in which a case differs by it.
    pub(super) further: Vec<(Basis, Vec<FairnessRow>)>,
}

impl Basis {
    /// Returns the month and the result of a class.
    pub(super) fn of(self, class: &DecisionClass) -> (u32, Option<u32>) {
        match self {
            Self::Latest => (class.month, class.prediction),
            Self::Final => (class.month, class.result),
            Self::First => class.first,
        }
    }

    /// Returns the words that follow a verdict on it.
    pub(crate) fn qualifier(self) -> &'static str {
        match self {
            Self::Latest => "",
            Self::Final => " in the results after review",
            Self::First => " before cases were decided again",
        }
    }
}

impl Rates {
    /// Returns the rows of each basis that has any.
    pub(crate) fn by_basis(&self) -> impl Iterator<Item = (Basis, &[FairnessRow])> {
        let further = self.further.iter().map(|(basis, rows)| (*basis, &**rows));
        [(Basis::Latest, &*self.rows)].into_iter().chain(further)
    }

    /// Returns the bases by which a slice fails the rule.
    pub(crate) fn failures_of<'r>(&'r self, slice: &'r Slice) -> impl Iterator<Item = Basis> + 'r {
        let fails = move |row: &FairnessRow| {
            row.slice == *slice && row.parity.is_some_and(|parity| parity.is_met == Ok(false))
        };
        self.by_basis()
            .filter_map(move |(basis, rows)| rows.iter().any(fails).then_some(basis))
    }

    /// Returns every verdict.
    pub(crate) fn parities(&self) -> impl Iterator<Item = Parity> {
        let rows = self.by_basis().flat_map(|(_, rows)| rows);
        rows.filter_map(|row| row.parity)
    }

    /// Returns a table of the latest predictions, with columns for the other bases.
    pub(crate) fn to_table(&self) -> anyhow::Result<RecordBatch> {
        let under = |wanted: Basis| -> Vec<_> {
            let found = self.by_basis().filter(|(basis, _)| *basis == wanted);
            let others: BTreeMap<_, _> = found
                .flat_map(|(_, rows)| rows)
                .map(|row| ((&row.slice, &row.group), row))
                .collect();
            let rows = self.rows.iter();
            rows.map(|row| {
                others
                    .get(&(&row.slice, &row.group))
                    .copied()
                    .unwrap_or(row)
            })
            .collect()
        };
        let last = under(Basis::Final);
        let first = under(Basis::First);

        let table = to_table(&self.rows)?;
        let schema = table.schema();
        let names = schema.fields().iter().map(|field| field.name().as_str());
        let further = [
            (
                "final_selection_rate",
                numbers(&last, |row| row.counts.selection_rate()),
            ),
            ("final_ratio", numbers(&last, |row| row.parity?.ratio)),
            (
                "final_four_fifths",
                texts(&last, |row| Some(row.parity?.four_fifths())),
            ),
            (
                "first_four_fifths",
                texts(&first, |row| Some(row.parity?.four_fifths())),
            ),
        ];
        let columns = names.zip(table.columns().iter().cloned());
        Ok(RecordBatch::try_from_iter(columns.chain(further))?)
    }
}

/// Returns the rows as a table. A null `month` or `group` stands for all of them.
pub(crate) fn to_table(rows: &[FairnessRow]) -> anyhow::Result<RecordBatch> {
    Ok(RecordBatch::try_from_iter([
        ("model", texts(rows, |row| Some(&row.slice.model))),
        ("model_version", texts(rows, |row| Some(&row.slice.version))),
        ("month", texts(rows, |row| row.slice.month.as_deref())),
        ("group", texts(rows, |row| row.group.as_deref())),
        ("decisions", counts(rows, |row| Some(row.counts.decisions))),
        (
            "selection_rate",
            numbers(rows, |row| row.counts.selection_rate()),
        ),
        ("outcomes", counts(rows, |row| Some(row.counts.outcomes()))),
        ("accuracy", numbers(rows, |row| row.counts.accuracy())),
        (
            "false_positive_rate",
            numbers(rows, |row| row.counts.false_positive_rate()),
        ),
        (
            "false_negative_rate",
            numbers(rows, |row| row.counts.false_negative_rate()),
        ),
        ("ratio", numbers(rows, |row| row.parity?.ratio)),
        (
            "four_fifths",
            texts(rows, |row| Some(row.parity?.four_fifths())),
        ),
        (
            "not_compared",
            counts(rows, |row| Some(row.parity?.not_compared)),
        ),
        (
            "reason",
            texts(rows, |row| row.parity?.is_met.err().map(NoVerdict::text)),
        ),
        (
            "ratio_low",
            numbers(rows, |row| Some(row.parity?.interval?.low)),
        ),
        (
            "ratio_high",
            numbers(rows, |row| Some(row.parity?.interval?.high)),
        ),
    ])?)
}
