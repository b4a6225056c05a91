//! Accuracy, fairness and drift, by model version, group and month.

use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use clap::Args;
use datafusion::arrow::array::{ArrayRef, Float64Array, StringArray, UInt32Array};

use crate::sql::saved::time_bound;
use crate::sql::{Tables, number};

pub(crate) mod drift;
pub(crate) mod fairness;
mod groups;
mod index;
mod parity;
#[cfg(test)]
mod tests;

pub(crate) use index::SharedIndex;
pub(crate) use parity::GROUP_MIN;

const PRUNED: &str = "records of this period may have been pruned from the replica";

/// The records to analyse.
#[derive(Args, Clone, Default)]
pub(crate) struct Selection {
    /// Include only this model.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) model: String,
    /// Include only what occurred on or after this day.
    #[arg(
        long,
        value_name = "DATE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) since: String,
    /// Include only what occurred on or before this day.
    #[arg(
        long,
        value_name = "DATE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) until: String,
}

/// A [`Selection`] within one snapshot.
struct Filter<'s> {
    model: &'s str,
    period: RangeInclusive<Micros>,
    end: u64,
    /// The latest time at which a pruned record can have occurred.
    pruned_until: Option<Micros>,
}

impl Selection {
    async fn filter(&self, tables: &Tables) -> anyhow::Result<Filter<'_>> {
        let time = |name, text: &str| anyhow::Ok(Micros::parse(&time_bound(name, text.trim())?)?);
        let mut pruned_until = None;
        if tables.is_pruned() {
            let sql = "SELECT CAST(MIN(time) AS BIGINT) AS first FROM ledger";
            let first = number(&tables.query(sql, Vec::new(), None).await?, "first")?;
            pruned_until = Some(first.map_or(Micros::MAX, |time| Micros(time.unsigned_abs())));
        }
        Ok(Filter {
            model: self.model.trim(),
            period: time("since", &self.since)?..=time("until", &self.until)?,
            end: tables.entries.end,
            pruned_until,
        })
    }
}

impl Filter<'_> {
    fn accepts(&self, seq: Seq, model: &str, occurred: Micros) -> bool {
        let is_model = self.model.is_empty() || self.model == model;
        is_model && seq.0 < self.end && self.period.contains(&occurred)
    }

    /// Returns whether pruned records could belong to one month of the period, or to any.
    fn is_pruned(&self, month: Option<&str>) -> bool {
        self.pruned_until.is_some_and(|until| {
            *self.period.start() <= until && month.is_none_or(|it| *it <= *until.to_string())
        })
    }
}

fn texts<R>(rows: &[R], of: fn(&R) -> Option<&str>) -> ArrayRef {
    Arc::new(rows.iter().map(of).collect::<StringArray>())
}

fn counts<R>(rows: &[R], of: fn(&R) -> Option<u32>) -> ArrayRef {
    Arc::new(rows.iter().map(of).collect::<UInt32Array>())
}

fn numbers<R>(rows: &[R], of: fn(&R) -> Option<f64>) -> ArrayRef {
    Arc::new(rows.iter().map(of).collect::<Float64Array>())
}
