//! Renders query results as HTML tables.

use askama::Template;
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_records::value::zone::Zone;
use datafusion::arrow::array::{Array as _, RecordBatch};
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::sql::Tables;
use crate::sql::names::with_typed_names;
use crate::sql::saved::SavedQuery;

/// The maximum number of rows displayed.
pub(crate) const DISPLAYED_MAX: usize = 200;

/// The maximum number of rows fetched and counted.
pub(crate) const COUNTED_MAX: usize = 1_000;

const TIME: &str = "%Y-%m-%d %H:%M:%S";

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
    /// The time that the rows cover, if the page does not state it.
    pub(crate) scope: Option<String>,
    /// The text to show if there are no rows.
    pub(crate) empty: String,
    /// `None` in a report, which is a file.
    pub(crate) controls: Option<Controls>,
}

#[derive(Default)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) is_number: bool,
    pub(crate) is_time: bool,
    /// Whether its lines may break, however short it is.
    pub(crate) is_prose: bool,
    /// The instant, if the text is a time in UTC.
    pub(crate) instant: Option<Micros>,
    /// The class of the badge to show the text in: `ok`, `warn`, `bad` or `neutral`.
    pub(crate) badge: Option<&'static str>,
    pub(crate) link: Option<String>,
    /// The decision ID to link to.
    pub(crate) case: Option<String>,
}

/// The links and the form that sort, filter and page a table.
pub(crate) struct Controls {
    /// The table's anchor, and the prefix of its URL parameters.
    pub(crate) id: String,
    pub(crate) path: String,
    /// The URL parameters that the filter's form passes on.
    pub(crate) preserved_params: Vec<(String, String)>,
    pub(crate) filter: String,
    /// One for each column that the table can be sorted by.
    pub(crate) sort_links: Vec<Option<SortLink>>,
    pub(crate) position: Option<String>,
    pub(crate) previous: Option<String>,
    pub(crate) next: Option<String>,
}

pub(crate) struct SortLink {
    pub(crate) url: String,
    /// The value of `aria-sort`, if the table is sorted by this column.
    pub(crate) order: Option<&'static str>,
}

struct Column<'t> {
    name: &'t str,
    is_numeric: bool,
    sort: Option<&'t SortLink>,
}

impl Cell {
    pub(crate) fn text(text: &str) -> Self {
        Self {
            text: escaped(text).to_string(),
            ..Self::default()
        }
    }

    pub(crate) fn prose(text: &str) -> Self {
        Self {
            is_prose: true,
            ..Self::text(text)
        }
    }

    pub(crate) fn number(text: String) -> Self {
        Self {
            text,
            is_number: true,
            ..Self::text("")
        }
    }

    /// Formats the name of an answer, and marks the `alarming` one.
    pub(crate) fn answer(name: &str, alarming: &str) -> Self {
        let badge = match name {
            _ if name == alarming => "bad",
            "yes" | "no" => "ok",
            "not_required" => "neutral",
            _ => "warn",
        };
        let text = name.replace("as_stated", "as stated afterwards");
        Self {
            badge: Some(badge),
            ..Self::text(&text.replace('_', " "))
        }
    }

    fn from_value(column: &str, text: String, data_type: &DataType) -> Self {
        let is_number = data_type.is_numeric();
        let is_answer = matches!(
            text.as_str(),
            "yes" | "no" | "as_stated" | "not_evidenced" | "not_required"
        );
        match (column, text.as_str()) {
            ("late", "true") => Self {
                badge: Some("neutral"),
                ..Self::text("late")
            },
            ("late", "false") => Self::text(""),
            ("answer", _) if is_answer => Self::answer(&text, "no"),
            ("drifted", _) if is_answer => Self::answer(&text, "yes"),
            ("psi", _) if is_number => {
                Self::number(text.parse().map_or(text, |psi: f64| format!("{psi:.4}")))
            }
            _ => Self {
                is_number,
                instant: parse_instant(&text, data_type),
                is_time: data_type.is_temporal(),
                case: (column == "decision" && !text.is_empty()).then(|| text.clone()),
                ..Self::text(&text)
            },
        }
    }
}

/// A query that asks for another zone, or for a date, keeps what it asked for.
fn parse_instant(text: &str, data_type: &DataType) -> Option<Micros> {
    match data_type {
        DataType::Timestamp(_, Some(zone)) if ["UTC", "+00:00"].contains(&&**zone) => {
            Micros::parse_typed(&format!("{text}Z")).ok()
        }
        _ => None,
    }
}

/// Returns a column's heading. Its name is also a key in JSON and CSV, and cannot change.
fn heading(name: &str, names: &[String]) -> String {
    let heading = match name {
        "time" if names.iter().any(|other| other == "occurred") => "recorded",
        "actor" => "recorded by",
        "as_stated" => "as stated afterwards",
        "gateway" if names.iter().any(|other| other == "numbered") => "gateway or SDK",
        "stated_by" => "named in the record",
        "from_the_cache" => "cache hits",
        "tokens_in" => "input tokens",
        "tokens_out" => "output tokens",
        "model_version" => "version",
        "latency_ms" => "latency (ms)",
        "ratio" if names.iter().any(|other| other == "four_fifths") => "selection ratio",
        "ratio_low" if names.iter().any(|other| other == "four_fifths") => "interval from",
        "ratio_high" if names.iter().any(|other| other == "four_fifths") => "interval to",
        "four_fifths" => "four fifths met",
        "psi" => "PSI",
        "half" => "p50",
        "95 of 100" => "p95",
        "99 of 100" => "p99",
        name => name,
    };
    escaped(&heading.replace('_', " ")).to_string()
}

impl Table {
    /// Shows the times in a zone. Where they then differ from UTC, they name it.
    pub(crate) fn in_zone(mut self, zone: &Zone) -> Self {
        for cell in self.rows.iter_mut().flatten() {
            if let Some(time) = cell.instant
                && zone.wall_time(time) != time
            {
                cell.text = zone.format(time);
            }
        }
        self
    }

    pub(crate) fn is_numeric(&self, column: usize) -> bool {
        self.rows
            .first()
            .and_then(|row| row.get(column))
            .is_some_and(|cell| cell.is_number)
    }

    pub(crate) fn remove_last_column(&mut self) {
        self.heading.pop();
        for row in &mut self.rows {
            row.pop();
        }
        if let Some(controls) = &mut self.controls {
            controls.sort_links.truncate(self.heading.len());
        }
    }

    /// Adds a column that the query does not have, and that therefore cannot be sorted.
    pub(crate) fn insert_column(
        &mut self,
        index: usize,
        name: &str,
        cells: impl Iterator<Item = Cell>,
    ) {
        self.heading.insert(index, name.to_owned());
        for (row, cell) in self.rows.iter_mut().zip(cells) {
            row.insert(index, cell);
        }
        if let Some(controls) = &mut self.controls {
            controls.sort_links.insert(index, None);
        }
    }

    fn columns(&self) -> Vec<Column<'_>> {
        let links = self.controls.as_ref().map(|controls| &controls.sort_links);
        let names = self.heading.iter().enumerate();
        let columns = names.map(|(index, name)| Column {
            name,
            is_numeric: self.is_numeric(index),
            sort: links.and_then(|links| links.get(index)?.as_ref()),
        });
        columns.collect()
    }

    /// Formats the row count, noting if it reached the counting limit.
    pub(crate) fn counted(&self) -> String {
        match self.count {
            COUNTED_MAX.. => "1,000 or more".to_owned(),
            count => count.to_string(),
        }
    }

    /// Runs a saved query that needs no parameters, over all time.
    pub(crate) async fn from_saved_query(
        tables: &Tables,
        saved_query: &SavedQuery,
    ) -> anyhow::Result<Self> {
        let batches = tables
            .query(saved_query.sql, saved_query.all_time()?, Some(COUNTED_MAX))
            .await?;
        let batches: Vec<_> = batches
            .iter()
            .map(with_typed_names)
            .collect::<Result<_, _>>()?;
        Self::from_batches(saved_query.title(), &batches)
    }

    pub(crate) fn from_batches(title: &str, batches: &[RecordBatch]) -> anyhow::Result<Self> {
        let format = FormatOptions::new()
            .with_timestamp_format(Some(TIME))
            .with_timestamp_tz_format(Some(TIME));
        let schema = batches.first().map(RecordBatch::schema);
        let names: Vec<String> = schema
            .iter()
            .flat_map(|schema| schema.fields().iter())
            .map(|field| field.name().clone())
            .collect();

        let mut rows = Vec::new();
        for batch in batches {
            let columns = batch
                .columns()
                .iter()
                .map(|column| ArrayFormatter::try_new(column, &format))
                .collect::<Result<Vec<_>, _>>()?;
            for row in 0..batch.num_rows().min(DISPLAYED_MAX - rows.len()) {
                let cells = columns.iter().zip(batch.columns()).zip(&names).map(
                    |((column, values), name)| {
                        let text = column.value(row).to_string();
                        Cell::from_value(name, text, values.data_type())
                    },
                );
                rows.push(cells.collect());
            }
        }

        Ok(Self {
            title: title.to_owned(),
            heading: names.iter().map(|name| heading(name, &names)).collect(),
            count: batches.iter().map(RecordBatch::num_rows).sum(),
            rows,
            csv_url: None,
            scope: None,
            empty: "No results.".to_owned(),
            controls: None,
        })
    }
}
