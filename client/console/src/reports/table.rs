//! Answers as tables of pages and reports.

use askama::Template;
use candor_ledger::shown::shown;
use datafusion::arrow::array::{Array as _, RecordBatch};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::sql::Tables;
use crate::sql::saved::Search;

/// Rows that a page shows.
const SHOWN_MAX: usize = 200;

/// Rows that are counted for a page.
pub(crate) const COUNTED_MAX: usize = 1_000;

const TIME: &str = "%Y-%m-%d %H:%M:%S";

/// The height of the bars in a chart.
const HEIGHT: f64 = 100.0;

/// Places for bars, the last one on the right.
const PLACES: usize = 48;

#[derive(Template)]
#[template(path = "table.html")]
pub(crate) struct Table {
    pub(crate) title: String,
    pub(crate) heading: Vec<String>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// All there are.
    pub(crate) count: usize,
    /// Where the whole of it is, for spreadsheets.
    pub(crate) whole: Option<String>,
}

pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) is_number: bool,
    /// The case that it names.
    pub(crate) case: Option<String>,
}

/// Bars over time, one in front of the other, the oldest first.
#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    title: String,
    bars: Vec<Bar>,
    width: usize,
    most: f64,
}

struct Bar {
    label: String,
    at: usize,
    all: f64,
    part: f64,
}

impl Table {
    /// How many there are, as far as they were counted.
    pub(crate) fn counted(&self) -> String {
        match self.count {
            COUNTED_MAX.. => "1,000 or more".to_owned(),
            count => count.to_string(),
        }
    }

    /// The answer to a question that needs no values.
    pub(crate) async fn answer(tables: &Tables, search: &Search) -> anyhow::Result<Self> {
        let batches = tables
            .ask(search.sql, Vec::new(), Some(COUNTED_MAX))
            .await?;
        Self::of(search.title(), &batches)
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
            for row in 0..batch.num_rows().min(SHOWN_MAX - rows.len()) {
                let cells = columns.iter().zip(batch.columns()).zip(&names);
                let cells = cells.map(|((column, values), name)| {
                    let text = column.value(row).to_string();
                    let is_case = name == "decision" && !text.is_empty();
                    Cell {
                        text: shown(&text).to_string(),
                        is_number: values.data_type().is_numeric(),
                        case: is_case.then_some(text),
                    }
                });
                rows.push(cells.collect());
            }
        }
        Ok(Self {
            title: title.to_owned(),
            heading: names
                .iter()
                .map(|name| shown(&name.replace('_', " ")).to_string())
                .collect(),
            count: batches.iter().map(RecordBatch::num_rows).sum(),
            rows,
            whole: None,
        })
    }
}

impl Chart {
    /// The first column says when, the second how many, the third how many of these went wrong. The newest is first.
    pub(crate) fn of(table: &Table) -> Option<Self> {
        let number = |row: &[Cell], at: usize| row.get(at)?.text.parse::<f64>().ok();
        let rows = || table.rows.iter().rev();
        let most = rows().filter_map(|row| number(row, 1)).fold(0.0, f64::max);
        if most <= 0.0 {
            return None;
        }
        let first = PLACES.saturating_sub(table.rows.len());
        let bars = (first..).zip(rows()).filter_map(|(at, row)| {
            let (all, part) = (number(row, 1)?, number(row, 2).unwrap_or(0.0));
            Some(Bar {
                label: format!("{}: {all}, failed {part}", row.first()?.text),
                at: at * 10,
                all: all / most * HEIGHT,
                part: part / most * HEIGHT,
            })
        });
        Some(Self {
            title: table.title.clone(),
            bars: bars.collect(),
            width: PLACES * 10,
            most,
        })
    }
}
