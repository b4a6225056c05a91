//! Sorts, filters and pages a result. The user's choices are expressions, never SQL text.

use std::time::Duration;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, plan_err};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::{Expr, LogicalPlan, cast};
use datafusion::prelude::{DataFrame, lit};
use futures::FutureExt as _;
use futures::future::ready;
use tokio::time::timeout;

use super::names::{NAME_COLUMNS, as_typed};
use super::planner::Statement;
use super::{Tables, guard, number};

/// A page is shown without the total if counting fails or takes longer.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// The rows of a table.
pub(crate) enum Source<'s> {
    Sql(&'s str, Vec<(String, String)>),
    /// A query, and a cheaper one for the number of its rows. That has the column `total`, and needs
    /// no other tables or parameters. It is of no use for a filtered window.
    Counted {
        sql: &'s str,
        params: Vec<(String, String)>,
        count_sql: &'s str,
    },
    Rows(RecordBatch),
    /// A query for some rows of a result that is neither sorted nor filtered. They must cover the
    /// window. `skipped` rows precede them.
    Excerpt {
        sql: &'s str,
        params: Vec<(String, String)>,
        skipped: usize,
        total: usize,
    },
}

/// The part of a result to show.
pub(crate) struct Window<'w> {
    /// A column's position, and whether its order is ascending.
    pub(crate) sort: Option<(usize, bool)>,
    /// Text that one of a row's texts or integers must contain, in any case.
    pub(crate) filter: &'w str,
    pub(crate) offset: usize,
    pub(crate) rows: usize,
}

impl Tables {
    /// Returns the rows in the window, and the number of rows that match its filter.
    pub(crate) async fn window(
        &self,
        source: Source<'_>,
        window: &Window<'_>,
    ) -> anyhow::Result<(Vec<RecordBatch>, Option<usize>)> {
        if let Source::Sql(sql, _) | Source::Counted { sql, .. } = &source {
            guard::check_complexity(sql)?;
            self.load_results_for(sql).await?;
        }

        let Window {
            sort, offset, rows, ..
        } = *window;
        let (skip, known_total) = match source {
            Source::Excerpt { skipped, total, .. } => (offset - skipped, Some(total)),
            _ => (offset, None),
        };

        let plan = self.plan(&source);
        let filter = window.filter.to_owned();
        let statement = Box::pin(async move {
            let plan = plan.await?;
            match plan.logical_plan() {
                LogicalPlan::Analyze(_) | LogicalPlan::Explain(_) | LogicalPlan::Show(_) => {
                    Ok(plan)
                }
                _ => apply_sort(apply_filter(plan, &filter)?, sort)?.limit(skip, Some(rows)),
            }
        });
        let batches = self.collect(statement).await?;
        if known_total.is_some() {
            return Ok((batches, known_total));
        }

        // A window that is not full is the last one, so the total needs no second query.
        let fetched: usize = batches.iter().map(RecordBatch::num_rows).sum();
        if fetched < rows && (fetched > 0 || offset == 0) {
            return Ok((batches, Some(offset + fetched)));
        }

        let total = self.collect(self.count_plan(&source, window.filter));
        let total = timeout(COUNT_TIMEOUT, total)
            .await
            .ok()
            .and_then(Result::ok)
            .and_then(|total| number(&total, "total").ok()?);
        Ok((batches, total.and_then(|total| total.try_into().ok())))
    }

    /// Returns all rows that match the window's filter, in its order.
    pub(crate) async fn matching(
        &self,
        source: Source<'_>,
        window: &Window<'_>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        if let Source::Sql(sql, _) | Source::Counted { sql, .. } = &source {
            self.load_results_for(sql).await?;
        }

        let plan = self.plan(&source);
        let filter = window.filter.to_owned();
        let sort = window.sort;
        let statement = async move { apply_sort(apply_filter(plan.await?, &filter)?, sort) };
        self.collect(statement.boxed()).await
    }

    fn plan(&self, source: &Source<'_>) -> Statement {
        match source {
            Source::Sql(sql, params)
            | Source::Counted { sql, params, .. }
            | Source::Excerpt { sql, params, .. } => self.statement(sql, params.clone(), None),
            Source::Rows(rows) => ready(self.context().read_batch(rows.clone())).boxed(),
        }
    }

    /// Returns a plan whose column `total` is the number of rows that match a filter.
    fn count_plan(&self, source: &Source<'_>, filter: &str) -> Statement {
        if let Source::Counted {
            count_sql, params, ..
        } = source
            && filter.is_empty()
        {
            return self.statement(count_sql, params.clone(), None);
        }

        let plan = self.plan(source);
        let filter = filter.to_owned();
        Box::pin(async move {
            apply_filter(plan.await?, &filter)?
                .aggregate(Vec::new(), vec![count(lit(1)).alias("total")])
        })
    }
}

fn apply_filter(plan: DataFrame, text: &str) -> Result<DataFrame> {
    if text.is_empty() {
        return Ok(plan);
    }

    let literal = text
        .replace('\\', "\\\\")
        .replace('%', "\\%")
        .replace('_', "\\_");
    let pattern = lit(format!("%{literal}%"));
    let is_integer = text.bytes().all(|byte| byte.is_ascii_digit());

    let columns = plan.schema().columns().into_iter();
    let tests = columns
        .zip(plan.schema().fields())
        .filter_map(|(column, field)| {
            let column = Expr::Column(column);
            let text = match field.data_type() {
                DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => column,
                other if is_integer && other.is_integer() => cast(column, DataType::Utf8),
                _ => return None,
            };

            let matches = text.clone().ilike(pattern.clone());
            if NAME_COLUMNS.contains(&field.name().as_str()) {
                return Some(matches.or(as_typed().call(vec![text]).ilike(pattern.clone())));
            }
            Some(matches)
        });

    let any = tests.reduce(Expr::or).unwrap_or_else(|| lit(false));
    plan.filter(any)
}

fn apply_sort(plan: DataFrame, sort: Option<(usize, bool)>) -> Result<DataFrame> {
    let Some((position, is_ascending)) = sort else {
        return Ok(plan);
    };

    let mut columns = plan.schema().columns();
    // The other columns break ties, so that no row is on two pages or on none.
    let Some(reordered) = columns.get_mut(..=position) else {
        return plan_err!("there is no column {} to sort by", position + 1);
    };

    reordered.rotate_right(1);
    let keys = columns.into_iter().map(Expr::Column);
    plan.sort(keys.map(|key| key.sort(is_ascending, false)).collect())
}
