//! The drift page.

use std::collections::BTreeMap;

use anyhow::Context as _;
use askama::Template;
use axum::extract::State;
use candor_ledger::escape::escaped;
use candor_records::judge::mandate::Rating;
use candor_records::record::names;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::datatypes::Float64Type;

use crate::findings::{FindingStore, drift_id};
use crate::monitoring::drift::{self, DriftRow, THRESHOLD};
use crate::reports::table::Table;
use crate::sql::window::Source;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::buckets::every_month;
use crate::web::page::chart::{COLOURS, Chart, Series, Shape};
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::{Listing, ROWS_COMPACT, ROWS_FULL_PAGE};
use crate::web::page::unit::{Unit, display_name};

#[derive(Template)]
#[template(path = "drift.html")]
struct DriftPage {
    /// The number of rows with each answer.
    drifted: usize,
    stable: usize,
    as_stated: usize,
    open: usize,
    has_period_drifted: bool,
    distributions: Vec<Distribution>,
    chart: Chart,
    /// The fields that have several months, each over all of them.
    periods: Option<Table>,
    table: Table,
    as_of: String,
}

/// One month's distribution of a field, beside the reference.
struct Distribution {
    model: String,
    field: String,
    month: String,
    psi: String,
    has_drifted: bool,
    /// Names the bin that has grown most.
    sentence: String,
    /// The URL and the state of its finding.
    finding: Option<(String, &'static str)>,
    bins: Vec<Bin>,
}

struct Bin {
    name: String,
    expected: String,
    found: String,
    /// The lengths of the two bars, as percentages of the longest of all.
    widths: (f64, f64),
}

/// The number of distributions that the page draws.
const DISTRIBUTIONS_MAX: usize = 4;

/// The index by month, for each model version and field.
type Indexes = BTreeMap<String, BTreeMap<String, f64>>;

pub(in crate::web) async fn page(State(console): Shared, _: User) -> PageResult {
    let view = console.view().await?;
    let frame = Frame::current();
    let selection = frame
        .range
        .calendar_selection(frame.param("model"), &frame.zone);
    let compared = drift::compare(&view.snapshot, &selection)?;
    let distributions = distributions(&console.monitor.store(), &compared);

    let (periods, months): (Vec<_>, Vec<_>) = compared.into_iter().partition(|row| row.is_period);
    let has_period_drifted = periods.iter().any(|row| row.drifted == Rating::Yes);
    let periods = if periods.is_empty() {
        None
    } else {
        let table = view.list(Listing {
            id: "periods",
            title: "Over all months of the time range",
            source: Source::Rows(drift::to_table(&periods)?),
            rows: ROWS_COMPACT,
            empty: "No field matches.",
        });
        Some(table.await?)
    };

    let rows = drift::to_table(&months)?;
    let columns = psi_by_series(&rows).zip(count_answers(&rows));
    let (indexes, [drifted, as_stated, open, stable]) =
        columns.context("the drift table lacks a column")?;
    let table = view.list(Listing {
        id: "rows",
        title: "Population stability index (PSI) by month",
        source: Source::Rows(rows),
        rows: ROWS_FULL_PAGE,
        empty: "No decision, and no call with a reference, is in this time range.",
    });

    render(&DriftPage {
        drifted,
        stable,
        as_stated,
        open,
        has_period_drifted,
        distributions,
        chart: chart(indexes),
        periods,
        table: table.await?,
        as_of: view.snapshot.as_of(),
    })
}

/// Draws each field's latest month that drifted. If none did, it draws the latest with an index. A
/// whole period stands in where no month has one.
fn distributions(store: &FindingStore, rows: &[DriftRow]) -> Vec<Distribution> {
    let has_drifted = |row: &DriftRow| row.drifted == Rating::Yes;
    let any_drifted = rows.iter().any(has_drifted);
    let mut latest = BTreeMap::new();
    for row in rows
        .iter()
        .filter(|row| row.psi.is_some() && !row.is_redundant && has_drifted(row) == any_drifted)
    {
        let series = &row.series;
        latest.insert(
            (
                &series.model,
                &series.version,
                &series.category,
                &series.field,
            ),
            row,
        );
    }

    let mut latest: Vec<_> = latest.into_values().collect();
    latest.sort_by(|left, right| right.series.month.cmp(&left.series.month));
    latest
        .into_iter()
        .take(DISTRIBUTIONS_MAX)
        .map(|row| Distribution::from_row(store, row))
        .collect()
}

impl Distribution {
    fn from_row(store: &FindingStore, row: &DriftRow) -> Self {
        let series = &row.series;
        let percent = |share| Unit::Percent.format(share);
        let longest = row
            .shares
            .iter()
            .map(|share| share.expected.max(share.found))
            .fold(1.0, f64::max);
        let bins = row.shares.iter().map(|share| Bin {
            name: escaped(&share.name).to_string(),
            expected: percent(share.expected),
            found: percent(share.found),
            widths: (
                100.0 * share.expected / longest,
                100.0 * share.found / longest,
            ),
        });

        let largest_rise = row
            .shares
            .iter()
            .max_by(|a, b| (a.found - a.expected).total_cmp(&(b.found - b.expected)));
        let sentence = largest_rise.map(|share| {
            let name = escaped(&share.name);
            let expected = percent(share.expected);
            let found = percent(share.found);
            format!("The largest rise is in “{name}”, from {expected} to {found} of the records.")
        });

        let id = drift_id(row);
        Self {
            model: format!(
                "{} {}",
                display_name(&series.model),
                display_name(&series.version)
            ),
            field: escaped(series.field.as_deref().unwrap_or_default()).to_string(),
            month: series.month.clone(),
            psi: format!("{:.2}", row.psi.unwrap_or_default()),
            has_drifted: row.drifted == Rating::Yes,
            sentence: sentence.unwrap_or_default(),
            finding: store
                .find(&id)
                .map(|status| (url("/finding", &[("id", &id)]), status.state().name())),
            bins: bins.collect(),
        }
    }
}

/// Counts the rows with each of [`Rating::ALL`].
fn count_answers(rows: &RecordBatch) -> Option<[usize; 4]> {
    let answers = rows.column_by_name("drifted")?.as_string_opt::<i32>()?;
    let count = |rating: Rating| {
        answers
            .iter()
            .filter(|answer| *answer == Some(rating.name()))
            .count()
    };
    Some(Rating::ALL.map(count))
}

/// Returns the known indexes by series.
fn psi_by_series(rows: &RecordBatch) -> Option<Indexes> {
    let text = |name, row| {
        Some(
            rows.column_by_name(name)?
                .as_string_opt::<i32>()?
                .value(row),
        )
    };
    let values = rows
        .column_by_name("psi")?
        .as_primitive_opt::<Float64Type>()?;

    let mut indexes = Indexes::new();
    for (row, psi) in values.iter().enumerate() {
        let Some(psi) = psi else { continue };
        let model = names::display(text("model", row)?);
        let version = names::display(text("model_version", row)?);
        let name = format!("{model} {version}: {}", text("field", row)?);
        let months = indexes.entry(escaped(&name).to_string()).or_default();
        // A month has several rows if it has several categories or approvals.
        let highest = months.entry(text("month", row)?.to_owned()).or_default();
        *highest = highest.max(psi);
    }
    Some(indexes)
}

/// Charts the PSI by month, of the series in which it is highest.
fn chart(indexes: Indexes) -> Chart {
    let periods = every_month(
        indexes
            .values()
            .flat_map(BTreeMap::keys)
            .map(String::as_str),
    );

    let highest = |months: &BTreeMap<String, f64>| months.values().copied().fold(0.0, f64::max);
    let mut indexes = Vec::from_iter(indexes);
    indexes.sort_by(|(_, left), (_, right)| highest(right).total_cmp(&highest(left)));

    let series = indexes.iter().zip(COLOURS).map(|((name, months), colour)| {
        let values = periods
            .iter()
            .map(|period| months.get(&period.name).copied());
        Series::new(name, colour, values.collect())
    });
    let note = if indexes.len() > COLOURS.len() {
        "per month, the six highest"
    } else {
        "per month"
    };

    Chart {
        title: "PSI".to_owned(),
        note: note.to_owned(),
        series: series.collect(),
        periods,
        unit: Unit::Index,
        links: Vec::new(),
        shape: Shape::Lines,
        limit: Some((THRESHOLD, "Threshold")),
        empty: "No month in this time range has a reference and 500 records.",
    }
}
