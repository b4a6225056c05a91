//! Accuracy, fairness and drift, by model version, group and month.

use std::sync::Arc;

use candor_ledger::time::Micros;
use clap::Args;
use datafusion::arrow::array::{ArrayRef, Float64Array, StringArray, UInt32Array};

use crate::governance::Models;
use crate::replica::Snapshot;
use crate::replica::expired_cases::ExpiredCases;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;
use crate::sql::saved::time_bound;

mod census;
pub(crate) mod drift;
pub(crate) mod fairness;
mod groups;
mod interval;
mod names;
mod parity;
pub(crate) mod saved;
mod stored;
#[cfg(test)]
mod tests;

pub(crate) use parity::{GROUP_MIN, Parity};

const PRUNED: &str = "records of this period may have been pruned from the console's copy";
const EXPIRED: &str = "cases of this model and period have expired, and could change the answer";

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
struct RecordFilter {
    /// The spellings of the model. Empty for all models.
    models: Vec<String>,
    period: Span,
    /// The latest time at which a pruned record can have occurred.
    pruned_until: Option<Micros>,
    /// The expired cases of the period's months.
    expired: ExpiredCases,
}

/// Stores what analyses need from a segment, unless it is stored already.
pub(crate) fn prepare(
    segment: &Segment,
    models: &Models,
    snapshot: &Snapshot,
) -> anyhow::Result<()> {
    stored::uses(segment, models, snapshot.first)?;
    stored::kinds(segment, models, snapshot.first).map(drop)
}

impl Selection {
    /// Returns whether a model's month, such as `2026-05`, or all its time, overlaps the selection.
    pub(crate) fn covers(&self, model: &str, month: Option<&str>) -> anyhow::Result<bool> {
        let month_bound = |name, text: &str| {
            anyhow::Ok(
                time_bound(name, text.trim())?
                    .chars()
                    .take("YYYY-MM".len())
                    .collect::<String>(),
            )
        };
        let first = month_bound("since", &self.since)?;
        let last = month_bound("until", &self.until)?;

        let is_model = is_selected(&self.model_spellings(), model);
        Ok(is_model && month.is_none_or(|month| (first.as_str()..=last.as_str()).contains(&month)))
    }

    fn model_spellings(&self) -> Vec<String> {
        let typed = self.model.trim();
        if typed.is_empty() {
            return Vec::new();
        }

        // A writer that does not use an SDK can store a name as it is.
        let mut spellings = candor_records::record::names::spellings(typed);
        spellings.push(typed.to_owned());
        spellings
    }

    fn filter(&self, snapshot: &Snapshot) -> anyhow::Result<RecordFilter> {
        let time = |name, text: &str| anyhow::Ok(Micros::parse(&time_bound(name, text.trim())?)?.0);
        let oldest = snapshot
            .parts()
            .find_map(|part| part.outline.recorded)
            .map_or(Micros::MAX, |span| Micros(span.first));

        let first = time("since", &self.since)?;
        let last = time("until", &self.until)?;

        Ok(RecordFilter {
            models: self.model_spellings(),
            period: Span { first, last },
            pruned_until: (snapshot.first.0 != 0).then_some(oldest),
            expired: ExpiredCases::of(snapshot).within(Some(Micros(first)), Some(Micros(last))),
        })
    }
}

impl RecordFilter {
    fn accepts(&self, model: &str, occurred: Micros) -> bool {
        let is_model = is_selected(&self.models, model);
        is_model && self.period.contains(Span::at(occurred.0))
    }

    /// Returns whether a segment's outline allows for a record that the filter accepts.
    fn may_accept(&self, segment: &Segment) -> bool {
        let outline = &segment.outline;
        let is_model = self.models.is_empty()
            || outline.may_have("model", |model| is_selected(&self.models, model));
        is_model
            && outline
                .activity
                .is_some_and(|span| span.overlaps(self.period))
    }

    /// Returns whether pruned records could belong to one month of the period, or to any.
    fn is_pruned(&self, month: Option<&str>) -> bool {
        self.pruned_until.is_some_and(|until| {
            self.period.first <= until.0 && month.is_none_or(|month| *month <= *until.to_string())
        })
    }
}

fn is_selected(spellings: &[String], model: &str) -> bool {
    spellings.is_empty() || spellings.iter().any(|spelling| spelling == model)
}

fn texts<R>(rows: &[R], value: fn(&R) -> Option<&str>) -> ArrayRef {
    Arc::new(rows.iter().map(value).collect::<StringArray>())
}

fn counts<R>(rows: &[R], value: fn(&R) -> Option<u32>) -> ArrayRef {
    Arc::new(rows.iter().map(value).collect::<UInt32Array>())
}

fn numbers<R>(rows: &[R], value: fn(&R) -> Option<f64>) -> ArrayRef {
    Arc::new(rows.iter().map(value).collect::<Float64Array>())
}
