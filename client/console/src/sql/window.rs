//! Sorts, filters and pages a result. The user's choices are expressions, never SQL text.

use std::time::Duration;

use candor_macros::compiled_once;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, plan_err};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::{Expr, LogicalPlan, cast};
use datafusion::prelude::{DataFrame, lit};
use futures::FutureExt as _;
use futures::future::ready;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::names::{NAME_COLUMNS, as_typed};
use super::session::{self, Statement};
use super::{Tables, number};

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
    /// A statement that somebody has typed.
    Typed(&'s str),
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
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Window {
    /// A column's position, and whether its order is ascending.
    pub(crate) sort: Option<(usize, bool)>,
    /// Text that one of a row's texts or integers must contain, in any case.
    pub(crate) filter: String,
    pub(crate) offset: usize,
    pub(crate) rows: usize,
}

/// What to return of a result.
#[derive(Deserialize, Serialize)]
pub(crate) enum Part {
    Window(Window),
    /// All rows that match the window's filter, in its order.
    Matching(Window),
    /// The number of rows that match a filter, in the column `total`.
    Count(String),
}

impl Part {
    /// Selects the first rows, or all.
    pub(crate) fn first(rows: Option<usize>) -> Self {
        match rows {
            Some(rows) => Self::Window(Window {
                rows,
                ..Window::default()
            }),
            None => Self::Matching(Window::default()),
        }
    }

    pub(super) fn of(self, statement: Statement) -> Statement {
        Box::pin(async move {
            let plan = statement.await?;
            let is_final = matches!(
                plan.logical_plan(),
                LogicalPlan::Analyze(_) | LogicalPlan::Explain(_) | LogicalPlan::Show(_)
            );
            let matching = |plan, window: &Window| {
                apply_sort(apply_filter(plan, &window.filter)?, window.sort)
            };

            match self {
                Self::Count(filter) => apply_filter(plan, &filter)?
                    .aggregate(Vec::new(), vec![count(lit(1)).alias("total")]),
                _ if is_final => Ok(plan),
                Self::Matching(window) => matching(plan, &window),
                Self::Window(window) => {
                    matching(plan, &window)?.limit(window.offset, Some(window.rows))
                }
            }
        })
    }
}

impl Tables {
    /// Returns the rows in the window, and the number of rows that match its filter.
    pub(crate) async fn window(
        &self,
        source: Source<'_>,
        window: &Window,
    ) -> anyhow::Result<(Vec<RecordBatch>, Option<usize>)> {
        if let Source::Excerpt { skipped, total, .. } = source {
            let mut within = window.clone();
            within.offset -= skipped;
            return Ok((self.part(&source, Part::Window(within)).await?, Some(total)));
        }
        let batches = self.part(&source, Part::Window(window.clone())).await?;

        // A window that is not full is the last one, so the total needs no second query.
        let fetched: usize = batches.iter().map(RecordBatch::num_rows).sum();
        if fetched < window.rows && (fetched > 0 || window.offset == 0) {
            return Ok((batches, Some(window.offset + fetched)));
        }

        let total = self.part(&source, Part::Count(window.filter.clone()));
        let total = timeout(COUNT_TIMEOUT, total)
            .await
            .ok()
            .and_then(Result::ok)
            .and_then(|total| number(&total, "total").ok()?);
        Ok((batches, total.and_then(|total| total.try_into().ok())))
    }

    #[compiled_once]
    pub(crate) async fn part(
        &self,
        source: &Source<'_>,
        part: Part,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let statement = match source {
            Source::Typed(sql) => return self.query_for_web(sql, part).await,
            Source::Counted {
                count_sql, params, ..
            } if matches!(&part, Part::Count(filter) if filter.is_empty()) => {
                return self
                    .collect(session::statement(
                        self.context(),
                        count_sql,
                        params.clone(),
                    ))
                    .await;
            }
            Source::Sql(sql, params)
            | Source::Counted { sql, params, .. }
            | Source::Excerpt { sql, params, .. } => {
                self.load_results_for(sql).await?;
                session::statement(self.context(), sql, params.clone())
            }
            Source::Rows(rows) => ready(self.context().read_batch(rows.clone())).boxed(),
        };
        self.collect(part.of(statement)).await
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
