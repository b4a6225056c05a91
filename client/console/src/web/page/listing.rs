//! Tables that sort, filter, page and link. Their state is in the URL, under the table's ID.

use std::ops::Range;

use candor_records::case::review::ReviewAction;
use candor_records::record::names;
use datafusion::arrow::array::RecordBatch;

use super::frame::{Frame, url};
use super::unit::{Unit, format_thousands, money};
use super::view::View;
use crate::reports::table::{Cell, Controls, SortLink, Table};
use crate::sql::names::{NAME_COLUMNS, with_typed_names};
use crate::sql::window::{Part, Source, Window};

/// The rows on a page of a table that has the page to itself.
pub(in crate::web) const ROWS_FULL_PAGE: usize = 50;

/// The rows on a page of one of several tables.
pub(in crate::web) const ROWS_COMPACT: usize = 10;

/// Keeps the offset of a page from overflowing.
const PAGE_MAX: usize = 1_000_000;

/// The definition of an interactive table.
pub(in crate::web) struct Listing<'l> {
    /// The prefix of its URL parameters, and its anchor.
    pub(in crate::web) id: &'l str,
    pub(in crate::web) title: &'l str,
    pub(in crate::web) source: Source<'l>,
    pub(in crate::web) rows: usize,
    /// The text to show if there are no rows.
    pub(in crate::web) empty: &'l str,
}

impl View {
    /// Lists one of the console's own results, whose columns are formatted and linked by name.
    pub(in crate::web) async fn list(&self, listing: Listing<'_>) -> anyhow::Result<Table> {
        let (mut table, names) = self.window(listing).await?;
        let frame = Frame::current();
        let version_column = names.iter().position(|name| name == "model_version");
        for row in &mut table.rows {
            let version = version_column
                .and_then(|index| row.get(index))
                .map(|cell| cell.text.clone())
                .unwrap_or_default();
            for (cell, column) in row.iter_mut().zip(&names) {
                cell.link = cell_link(column, cell, &version).map(|url| frame.link(&url));
                cell.badge = cell.badge.or_else(|| badge(column, &cell.text));
                format_cell(column, cell, &self.currency);
            }
        }

        for heading in table
            .heading
            .iter_mut()
            .filter(|heading| *heading == "decision")
        {
            "case".clone_into(heading);
        }
        Ok(table)
    }

    /// Returns the rows that a table has on all of its pages, filtered and sorted as it is.
    pub(in crate::web) async fn matching(
        &self,
        source: Source<'_>,
        id: &str,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let frame = Frame::current();
        let state = TableState::from_frame(&frame, id, 0);
        let batches = self
            .tables
            .part(&source, Part::Matching(state.window))
            .await?;
        if let Source::Typed(_) = source {
            return Ok(batches);
        }
        Ok(batches
            .iter()
            .map(with_typed_names)
            .collect::<Result<_, _>>()?)
    }

    /// Lists a result as it is, and returns the names of its columns too.
    pub(in crate::web) async fn window(
        &self,
        listing: Listing<'_>,
    ) -> anyhow::Result<(Table, Vec<String>)> {
        let frame = Frame::current();
        let state = TableState::from_frame(&frame, listing.id, listing.rows);
        let (batches, count) = self.tables.window(listing.source, &state.window).await?;
        let schema = batches.first().map(RecordBatch::schema);
        let names = schema
            .iter()
            .flat_map(|schema| schema.fields().iter())
            .map(|field| field.name().clone())
            .collect();

        let mut table = Table::from_batches(listing.title, &batches)?.in_zone(&frame.zone);
        let empty = match (state.window.filter.as_str(), state.page) {
            ("", 1) => listing.empty,
            (_, 1) => "No rows match the filter.",
            _ => "This page is past the last row.",
        };
        empty.clone_into(&mut table.empty);
        table.controls = Some(state.controls(&table, count));
        Ok((table, names))
    }
}

/// Returns the rows that the URL asks for, unless the table is sorted or filtered.
pub(in crate::web) fn requested_rows(frame: &Frame, id: &str, rows: usize) -> Option<Range<usize>> {
    let window = TableState::from_frame(frame, id, rows).window;
    let is_plain = window.sort.is_none() && window.filter.is_empty();
    is_plain.then(|| window.offset..window.offset + rows)
}

/// The state of one table, from the URL.
struct TableState<'s> {
    frame: &'s Frame,
    id: &'s str,
    window: Window,
    page: usize,
}

impl<'s> TableState<'s> {
    fn from_frame(frame: &'s Frame, id: &'s str, rows: usize) -> Self {
        let param = |name: &str| frame.param(&format!("{id}-{name}"));
        let page = param("page").parse().unwrap_or(1).clamp(1, PAGE_MAX);

        // The value is a column's number from 1, with a `-` for descending order.
        let sort = param("sort");
        let position = sort
            .trim_start_matches('-')
            .parse::<usize>()
            .ok()
            .and_then(|position| position.checked_sub(1));
        let window = Window {
            sort: position.map(|position| (position, !sort.starts_with('-'))),
            filter: param("filter").trim().to_owned(),
            offset: (page - 1) * rows,
            rows,
        };
        Self {
            frame,
            id,
            window,
            page,
        }
    }

    /// Returns the parameters that stay when `name` changes. Any change leaves the current page.
    fn without(&self, name: &str) -> Vec<(&str, &str)> {
        let dropped = [name, "page"].map(|name| format!("{}-{name}", self.id));
        self.frame
            .params_except(|name| dropped.iter().any(|dropped_name| dropped_name == name))
    }

    fn url_with(&self, name: &str, value: &str) -> String {
        let mut params = self.without(name);
        let name = format!("{}-{name}", self.id);
        params.push((&name, value));
        format!("{}#{}", url(&self.frame.path, &params), self.id)
    }

    fn controls(&self, table: &Table, count: Option<usize>) -> Controls {
        let sort_link = |position: usize| {
            let current = self.window.sort.filter(|(sorted, _)| *sorted == position);
            let is_ascending = current.map(|(_, is_ascending)| is_ascending);
            // The first click shows the largest numbers, or the first texts.
            let descends = is_ascending.unwrap_or_else(|| table.is_numeric(position));
            let sign = if descends { "-" } else { "" };
            SortLink {
                url: self.url_with("sort", &format!("{sign}{}", position + 1)),
                order: is_ascending.map(|is_ascending| {
                    if is_ascending {
                        "ascending"
                    } else {
                        "descending"
                    }
                }),
            }
        };

        let offset = self.window.offset;
        let rows = self.window.rows;
        let end = offset + table.rows.len();
        let last_page = count.map_or(usize::MAX, |count| count.div_ceil(rows).max(1));
        let page_url = |page: usize| self.url_with("page", &page.to_string());
        let total = count.map_or_else(
            || "many".to_owned(),
            |count| format_thousands(&count.to_string()),
        );
        let first = format_thousands(&(offset + 1).to_string());
        let last = format_thousands(&end.to_string());

        Controls {
            id: self.id.to_owned(),
            path: self.frame.path.clone(),
            preserved_params: self
                .without("filter")
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            filter: self.window.filter.clone(),
            sort_links: (0..table.heading.len()).map(sort_link).map(Some).collect(),
            position: (end > offset).then(|| format!("Rows {first} to {last} of {total}")),
            previous: (self.page > 1).then(|| page_url(last_page.min(self.page - 1))),
            next: (self.page < last_page && table.rows.len() == rows)
                .then(|| page_url(self.page + 1)),
        }
    }
}

/// Returns the URL of the page about a cell's value. `version` is the model version in its row.
fn cell_link(column: &str, cell: &Cell, version: &str) -> Option<String> {
    let (path, name) = match column {
        _ if cell.text.is_empty() => return None,
        "decision" => return Some(url("/case", &[("id", cell.case.as_deref()?)])),
        "entry" => ("/entry", "seq"),
        "model" => return Some(url("/model", &[("name", &cell.text), ("version", version)])),
        "subject" => ("/entries", "subject"),
        "trace_id" => ("/trace", "id"),
        _ => return None,
    };
    Some(url(path, &[(name, &cell.text)]))
}

/// Returns the class of the badge for a value.
pub(in crate::web) fn badge(column: &str, text: &str) -> Option<&'static str> {
    Some(match (column, text) {
        (_, "") => return None,
        ("status", "ok") | ("event", "deployment_approved") | ("approval", "approved") => "ok",
        ("status", "error" | "timeout") | ("risk", "critical") | ("approval", "not approved") => {
            "bad"
        }
        ("approval", "retired") => return Some("neutral"),
        ("status" | "approval", _) | ("risk", "high") | ("event", "rollback" | "retired") => "warn",
        ("action", name) => match ReviewAction::parse(name) {
            Some(action) if action.is_override() => "warn",
            Some(_) => "ok",
            None => "neutral",
        },
        ("risk" | "event" | "kind", _) => "neutral",
        _ => return None,
    })
}

/// Rewrites a cell for display, by the name of its column.
fn format_cell(column: &str, cell: &mut Cell, currency: &str) {
    let is_rate = column.ends_with("_rate") || column == "accuracy";
    if column == "four_fifths" {
        *cell = Cell::answer(&cell.text, "no");
    } else if column == "overdue" {
        let is_overdue = cell.text == "true";
        *cell = Cell::text(if is_overdue { "overdue" } else { "" });
        cell.badge = is_overdue.then_some("bad");
    } else if column == "actor" {
        cell.text = Frame::current().person(&cell.text);
    } else if NAME_COLUMNS.contains(&column) {
        cell.text = names::display(&cell.text).into_owned();
    } else if ["event", "question"].contains(&column) {
        cell.text = cell.text.replace('_', " ");
    } else if cell.text.is_empty()
        && (is_rate || ["ratio", "ratio_low", "ratio_high", "psi"].contains(&column))
    {
        "too few".clone_into(&mut cell.text);
    } else if cell.is_number
        && let Ok(value) = cell.text.parse::<f64>()
    {
        cell.text = match column {
            _ if is_rate => Unit::Rate.format(value * 100.0),
            "entry" | "psi" => return,
            "ratio" | "ratio_low" | "ratio_high" => Unit::Ratio.format(value),
            "cost" | "saved" | "paid" | "checking_cost" | "net_saved" => money(value, currency),
            "share" => Unit::Percent.format(value * 100.0),
            "confidence" | "latency_ms" => format_thousands(cell.text.trim_end_matches(".0")),
            _ => format_thousands(&cell.text),
        };
    }
}
