//! Renders query results as HTML tables and charts.

use askama::Template;
use candor_ledger::escape::escaped;
use datafusion::arrow::array::{Array as _, RecordBatch};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::sql::Tables;
use crate::sql::saved::SavedQuery;

/// The maximum number of rows displayed.
const DISPLAYED_MAX: usize = 200;

/// The maximum number of rows fetched and counted.
pub(crate) const COUNTED_MAX: usize = 1_000;

const TIME: &str = "%Y-%m-%d %H:%M:%S";

/// The height of the bars in a chart.
const HEIGHT: f64 = 100.0;

/// The number of bar positions. Bars are aligned to the right.
const BAR_SLOTS: usize = 48;

#[derive(Template)]
#[template(path = "table.html")]
pub(crate) struct Table {
    pub(crate) title: String,
    pub(crate) heading: Vec<String>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// The number of rows in the result, including those not displayed.
    pub(crate) count: usize,
    /// The URL of the complete result as CSV.
    pub(crate) csv_url: Option<String>,
}

pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) is_number: bool,
    /// Whether the cell reports a violation.
    pub(crate) is_alarming: bool,
    /// The decision ID to link to.
    pub(crate) case: Option<String>,
}

/// A bar chart over time, oldest first, with failures drawn over totals.
#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    title: String,
    bars: Vec<Bar>,
    width: usize,
    max: f64,
}

struct Bar {
    label: String,
    at: usize,
    total: f64,
    failed: f64,
}

impl Cell {
    pub(crate) fn text(text: &str) -> Self {
        Self {
            text: escaped(text).to_string(),
            is_number: false,
            is_alarming: false,
            case: None,
        }
    }

    pub(crate) fn number(text: String) -> Self {
        Self {
            text,
            is_number: true,
            ..Self::text("")
        }
    }

    /// Formats `yes`, `no` or `not_evidenced`, and marks the `alarming` one.
    pub(crate) fn answer(name: &str, alarming: &str) -> Self {
        Self {
            is_alarming: name == alarming,
            ..Self::text(&name.replace('_', " "))
        }
    }

    fn of(column: &str, text: String, is_number: bool) -> Self {
        let is_answer = matches!(text.as_str(), "yes" | "no" | "not_evidenced");
        match (column, text.as_str()) {
            ("late", "true") => Self::text("late"),
            ("late", "false") => Self::text(""),
            ("answer", _) if is_answer => Self::answer(&text, "no"),
            ("drifted", _) if is_answer => Self::answer(&text, "yes"),
            ("psi", _) if is_number => {
                Self::number(text.parse().map_or(text, |psi: f64| format!("{psi:.4}")))
            }
            _ => Self {
                is_number,
                case: (column == "decision" && !text.is_empty()).then(|| text.clone()),
                ..Self::text(&text)
            },
        }
    }
}

/// Returns a column's heading. Its name is also a key in JSON and CSV, and cannot change.
fn heading(name: &str, names: &[String]) -> String {
    let heading = match name {
        "time" if names.iter().any(|other| other == "occurred") => "recorded",
        "actor" => "recorded by",
        "stated_by" => "named in the record",
        "half" => "p50",
        "95 of 100" => "p95",
        "99 of 100" => "p99",
        name => name,
    };
    escaped(&heading.replace('_', " ")).to_string()
}

impl Table {
    /// Builds a table from rows of headings and cells. Returns `None` if there are no rows.
    pub(crate) fn of_cells(title: &str, rows: Vec<Vec<(&str, Cell)>>) -> Option<Self> {
        let cells = |row: Vec<_>| row.into_iter().map(|(_, cell)| cell).collect();
        Some(Self {
            title: title.to_owned(),
            heading: rows
                .first()?
                .iter()
                .map(|(name, _)| (*name).to_owned())
                .collect(),
            count: rows.len(),
            rows: rows.into_iter().take(DISPLAYED_MAX).map(cells).collect(),
            csv_url: None,
        })
    }

    /// Formats the row count, noting if it reached the counting limit.
    pub(crate) fn counted(&self) -> String {
        match self.count {
            COUNTED_MAX.. => "1,000 or more".to_owned(),
            count => count.to_string(),
        }
    }

    /// Runs a saved query that has no parameters.
    pub(crate) async fn from_saved_query(
        tables: &Tables,
        saved_query: &SavedQuery,
    ) -> anyhow::Result<Self> {
        let batches = tables
            .query(saved_query.sql, Vec::new(), Some(COUNTED_MAX))
            .await?;
        Self::of(saved_query.title(), &batches)
    }

    pub(crate) fn of(title: &str, batches: &[RecordBatch]) -> anyhow::Result<Self> {
        let format = FormatOptions::new()
            .with_timestamp_format(Some(TIME))
            .with_timestamp_tz_format(Some(TIME));
        let schema = batches.first().map(RecordBatch::schema);
        let names = schema.iter().flat_map(|schema| schema.fields().iter());
        let names: Vec<String> = names.map(|field| field.name().clone()).collect();
        let mut rows = Vec::new();
        for batch in batches {
            let columns = batch.columns().iter();
            let columns = columns.map(|column| ArrayFormatter::try_new(column, &format));
            let columns = columns.collect::<Result<Vec<_>, _>>()?;
            for row in 0..batch.num_rows().min(DISPLAYED_MAX - rows.len()) {
                let cells = columns.iter().zip(batch.columns()).zip(&names);
                let cells = cells.map(|((column, values), name)| {
                    let text = column.value(row).to_string();
                    Cell::of(name, text, values.data_type().is_numeric())
                });
                rows.push(cells.collect());
            }
        }
        Ok(Self {
            title: title.to_owned(),
            heading: names.iter().map(|name| heading(name, &names)).collect(),
            count: batches.iter().map(RecordBatch::num_rows).sum(),
            rows,
            csv_url: None,
        })
    }
}

impl Chart {
    /// Builds a chart from rows of time, total and failures, newest first.
    pub(crate) fn of(table: &Table) -> Option<Self> {
        let number = |row: &[Cell], at: usize| row.get(at)?.text.parse::<f64>().ok();
        let rows = || table.rows.iter().rev();
        let max = rows().filter_map(|row| number(row, 1)).fold(0.0, f64::max);
        if max <= 0.0 {
            return None;
        }
        let first = BAR_SLOTS.saturating_sub(table.rows.len());
        let bars = (first..).zip(rows()).filter_map(|(at, row)| {
            let (total, failed) = (number(row, 1)?, number(row, 2).unwrap_or(0.0));
            Some(Bar {
                label: format!("{}: {total}, failed {failed}", row.first()?.text),
                at: at * 10,
                total: total / max * HEIGHT,
                failed: failed / max * HEIGHT,
            })
        });
        Some(Self {
            title: table.title.clone(),
            bars: bars.collect(),
            width: BAR_SLOTS * 10,
            max,
        })
    }
}
