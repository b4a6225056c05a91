//! The figures over time behind the tiles and charts. A page runs one query for each measure.

use std::collections::BTreeMap;

use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Float64Type, UInt64Type};
use futures::future::try_join_all;

use super::buckets::Buckets;
use super::range::Range;
use super::view::View;
use crate::replica::now;
use crate::sql::number;

/// A query for some figures. It selects the `bucket`, optionally the name of a `series`, and then
/// the figures. `{bucket}` and `{within}` stand for a row's period and the condition on its time.
pub(super) type Measure = &'static str;

pub(super) const CALLS: Measure = "SELECT {bucket} AS bucket, COUNT(*) AS calls,
    COUNT(status) AS with_status, COUNT(CASE WHEN status <> 'ok' THEN 1 END) AS failed,
    COUNT(CASE WHEN served_from = 'exact' THEN 1 END) AS exact,
    COUNT(CASE WHEN served_from = 'semantic' THEN 1 END) AS semantic,
    COUNT(CASE WHEN cost IS NULL AND cost_saved IS NULL THEN 1 END) AS unpriced,
    SUM(cost) AS cost, SUM(cost_saved) AS saved
  FROM calls WHERE {within} GROUP BY 1";

pub(super) const DECISIONS: Measure =
    "SELECT {bucket} AS bucket, COUNT(*) AS decisions FROM decisions WHERE {within} GROUP BY 1";

pub(super) const LATENCY: Measure = "SELECT {bucket} AS bucket,
    percentile_cont(0.5) WITHIN GROUP (ORDER BY latency_ms) AS p50,
    percentile_cont(0.95) WITHIN GROUP (ORDER BY latency_ms) AS p95
  FROM calls WHERE latency_ms IS NOT NULL AND {within} GROUP BY 1";

/// The percentiles of the whole range, which those of its periods do not determine.
pub(super) const OVERALL_LATENCY: Measure = "SELECT 0 AS bucket,
    percentile_cont(0.5) WITHIN GROUP (ORDER BY latency_ms) AS overall_p50,
    percentile_cont(0.95) WITHIN GROUP (ORDER BY latency_ms) AS overall_p95
  FROM calls WHERE latency_ms IS NOT NULL AND {within}";

/// Counts the same overrides as the saved query of that name.
pub(super) const REVIEWS: Measure = "SELECT {bucket} AS bucket, COUNT(*) AS reviews,
    COUNT(CASE WHEN action IN ('override', 'reverse', 'stop', 'not_use') THEN 1 END) AS overrides
  FROM (
    SELECT occurred, time, action FROM reviews
    UNION ALL
    SELECT d.occurred, d.time, 'override' FROM decisions AS d
    LEFT JOIN (SELECT DISTINCT decision FROM reviews WHERE action = 'override') AS r ON r.decision = d.decision
    WHERE d.overridden AND r.decision IS NULL
  ) AS reviewed WHERE {within} GROUP BY 1";

pub(super) const MODELS: Measure =
    "SELECT bucket, concat_ws(' ', model, model_version) AS series, uses
  FROM (
    SELECT {bucket} AS bucket, model, model_version, COUNT(*) AS uses
    FROM entries WHERE kind IN ('decision', 'inference') AND {within} GROUP BY 1, 2, 3
  ) AS counted";

const EXTENT: &str = "SELECT CAST(MIN(LEAST(occurred, time)) AS BIGINT) AS first,
    CAST(MAX(LEAST(occurred, time)) AS BIGINT) AS last
  FROM entries WHERE kind IN ('decision', 'inference', 'review')";

/// One value for each period, if it is known.
pub(super) type Values = Vec<Option<f64>>;

pub(super) struct Figures {
    pub(super) buckets: Buckets,
    columns: BTreeMap<String, Values>,
    /// The figures of the measure that names its series.
    pub(super) named: BTreeMap<String, Values>,
}

impl Figures {
    pub(super) async fn load(
        view: &View,
        range: &Range,
        measures: &[Measure],
    ) -> anyhow::Result<Self> {
        let (first, last) = extent(view, range).await?;
        let buckets = Buckets::covering(first, last);
        let within = format!(
            "CAST(LEAST(occurred, time) AS BIGINT) BETWEEN {} AND {}",
            first.0, last.0
        );
        let statements = measures.iter().map(|measure| {
            measure
                .replace("{bucket}", &buckets.position)
                .replace("{within}", &within)
        });
        let statements: Vec<_> = statements.collect();
        let queries: Vec<_> = statements
            .iter()
            .map(|sql| view.tables.query(sql, Vec::new(), None))
            .collect();
        let results = try_join_all(queries).await?;
        let mut figures = Self {
            buckets,
            columns: BTreeMap::new(),
            named: BTreeMap::new(),
        };
        for batch in results.iter().flatten() {
            figures.add(batch)?;
        }
        Ok(figures)
    }

    fn add(&mut self, batch: &RecordBatch) -> anyhow::Result<()> {
        let positions = cast(batch.column(0), &DataType::UInt64)?;
        let names = batch.column_by_name("series");
        let names = names
            .map(|names| cast(names, &DataType::Utf8))
            .transpose()?;
        let columns = batch.schema_ref().fields().iter().zip(batch.columns());
        for (field, column) in columns.skip(1 + usize::from(names.is_some())) {
            let column = cast(column, &DataType::Float64)?;
            let rows = positions.as_primitive::<UInt64Type>().iter();
            for (row, cell) in rows.zip(column.as_primitive::<Float64Type>()).enumerate() {
                let (Some(position), Some(value)) = cell else {
                    continue;
                };
                let series = match &names {
                    Some(names) => self
                        .named
                        .entry(escaped(names.as_string::<i32>().value(row)).to_string()),
                    None => self.columns.entry(field.name().clone()),
                };
                let values = series.or_insert_with(|| vec![None; self.buckets.periods.len()]);
                if let Some(sum) = values.get_mut(usize::try_from(position)?) {
                    *sum = Some(sum.unwrap_or(0.0) + value).filter(|sum| sum.is_finite());
                }
            }
        }
        Ok(())
    }

    pub(super) fn values(&self, name: &str) -> Values {
        let values = self.columns.get(name).cloned();
        values.unwrap_or_else(|| vec![None; self.buckets.periods.len()])
    }

    /// Returns a count by period. A period without records has none, which is not a gap.
    pub(super) fn counts(&self, name: &str) -> Values {
        let values = self.values(name).into_iter();
        values.map(|count| count.or(Some(0.0))).collect()
    }

    pub(super) fn total(&self, name: &str) -> Option<f64> {
        self.values(name)
            .into_iter()
            .flatten()
            .reduce(|sum, value| sum + value)
    }

    pub(super) fn count(&self, name: &str) -> f64 {
        self.total(name).unwrap_or(0.0)
    }
}

/// Returns the bounds of the range. An open one ends with the records.
async fn extent(view: &View, range: &Range) -> anyhow::Result<(Micros, Micros)> {
    let present = now().max(view.snapshot.checkpoint.sealed());
    if let Some(since) = range.since {
        return Ok((since, range.until.unwrap_or(present)));
    }
    let extent = view.tables.query(EXTENT, Vec::new(), None).await?;
    let time = |name| {
        let micros = number(&extent, name)?;
        anyhow::Ok(micros.map_or(present, |micros| Micros(micros.unsigned_abs())))
    };
    Ok((time("first")?, range.until.unwrap_or(time("last")?)))
}
