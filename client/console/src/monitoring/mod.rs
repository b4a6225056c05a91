//! Accuracy, fairness and drift, by model version, group and month.

use std::sync::Arc;

use clap::Args;
use datafusion::arrow::array::{ArrayRef, Float64Array, StringArray, UInt32Array};
use serde::Deserialize;

pub(crate) mod drift;
pub(crate) mod fairness;
mod groups;

/// The records to analyse.
#[derive(Args, Clone, Default, Deserialize)]
#[serde(default)]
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

/// The SQL condition for a [`Selection`].
const SELECTED: &str = "($model = '' OR model = $model)
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)";

impl Selection {
    fn params(&self) -> anyhow::Result<Vec<(String, String)>> {
        let mut params = vec![("model".to_owned(), self.model.trim().to_owned())];
        for (name, value) in [("since", &self.since), ("until", &self.until)] {
            let time = crate::sql::saved::time_bound(name, value.trim())?;
            params.push((name.to_owned(), time));
        }
        Ok(params)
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
