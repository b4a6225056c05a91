//! Accuracy, fairness and drift, by model version, group and month.

use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use clap::Args;
use datafusion::arrow::array::{ArrayRef, Float64Array, StringArray, UInt32Array};

use crate::sql::Tables;
use crate::sql::saved::time_bound;

pub(crate) mod drift;
pub(crate) mod fairness;
mod groups;
mod index;
#[cfg(test)]
mod tests;

pub(crate) use index::SharedIndex;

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
}

impl Selection {
    fn filter(&self, tables: &Tables) -> anyhow::Result<Filter<'_>> {
        let time = |name, text: &str| anyhow::Ok(Micros::parse(&time_bound(name, text.trim())?)?);
        Ok(Filter {
            model: self.model.trim(),
            period: time("since", &self.since)?..=time("until", &self.until)?,
            end: tables.entries.end,
        })
    }
}

impl Filter<'_> {
    fn accepts(&self, seq: Seq, model: &str, occurred: Micros) -> bool {
        let is_model = self.model.is_empty() || self.model == model;
        is_model && seq.0 < self.end && self.period.contains(&occurred)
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
