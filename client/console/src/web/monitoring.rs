//! The pages on accuracy, fairness and drift.

use std::path::Path;

use anyhow::{Context as _, anyhow};
use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use candor_ledger::time::Micros;
use serde::Deserialize;

use super::Shared;
use super::error::{PageResult, render};
use super::frame::Frame;
use super::session::User;
use crate::governance::Judge;
use crate::monitoring::fairness::{Analysis, GROUP_MIN, Row};
use crate::monitoring::{Selection, drift};
use crate::reports::table::{Cell, Table};

/// The subdirectory of the console's directory with the files that assign decisions to groups.
const GROUPS_DIR: &str = "groups";

const PREDICTIONS_SQL: &str = "SELECT model, prediction, COUNT(*) AS decisions FROM decisions \
    WHERE prediction IS NOT NULL GROUP BY model, prediction ORDER BY decisions DESC, model, prediction";

#[derive(Template)]
#[template(path = "fairness.html")]
struct FairnessPage {
    form: FairnessForm,
    files: Vec<String>,
    tables: Result<Vec<Table>, String>,
    group_min: u32,
    as_of: String,
}

#[derive(Template)]
#[template(path = "drift.html")]
struct DriftPage {
    selection: Selection,
    table: Table,
    as_of: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct FairnessForm {
    token: String,
    positive: String,
    positive_truth: String,
    attribute: String,
    groups: String,
    id_column: String,
    #[serde(flatten)]
    selection: Selection,
}

pub(super) async fn fairness_form(State(console): Shared, user: User) -> PageResult {
    let view = console.view().await?;
    let predictions = view.tables.query(PREDICTIONS_SQL, Vec::new(), Some(20));
    let predictions = Table::of("The most frequent predictions", &predictions.await?)?;
    let files = group_files(&console.folder)?;
    render(&FairnessPage {
        form: FairnessForm {
            groups: files.first().cloned().unwrap_or_default(),
            token: user.form_token,
            ..FairnessForm::default()
        },
        files,
        tables: Ok(vec![predictions]),
        group_min: GROUP_MIN,
        as_of: view.snapshot.as_of(),
    })
}

/// Runs an analysis. This is a `POST`, because reading attributes adds entries to the ledger.
pub(super) async fn fairness(
    State(console): Shared,
    user: User,
    Form(form): Form<FairnessForm>,
) -> PageResult {
    user.check_form(&form.token)?;
    let files = group_files(&console.folder)?;
    if !form.groups.is_empty() && !files.contains(&form.groups) {
        return Err(anyhow!("there is no file `{}` in `{GROUPS_DIR}`", form.groups).into());
    }
    let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    let list = |text: &str| text.split(',').map(str::to_owned).collect();
    let analysis = Analysis {
        positive: list(&form.positive),
        positive_truth: list(&form.positive_truth),
        attribute: given(&form.attribute),
        groups: (!form.groups.is_empty())
            .then(|| console.folder.join(GROUPS_DIR).join(&form.groups)),
        id_column: given(&form.id_column),
        selection: form.selection.clone(),
    };
    let view = console.view().await?;
    let rows = analysis.run(&view.tables, &user.client).await;
    let tables = rows.map(|rows| tables(&rows, analysis.attribute.is_some()));
    render(&FairnessPage {
        form,
        files,
        tables: tables.map_err(|error| format!("{error:#}")),
        group_min: GROUP_MIN,
        as_of: view.snapshot.as_of(),
    })
}

pub(super) async fn drift(
    State(console): Shared,
    _: User,
    Query(mut selection): Query<Selection>,
) -> PageResult {
    let range = &Frame::current().range;
    let text = |time: Option<Micros>| time.map(|time| time.to_string()).unwrap_or_default();
    (selection.since, selection.until) = (text(range.since), text(range.until));
    let view = console.view().await?;
    let judge = Judge::load(&view.tables, &view.snapshot, &console.folder).await?;
    let rows = drift::measure(&view.tables, &judge.approvals, &selection).await?;
    render(&DriftPage {
        selection,
        table: Table::of("Population stability index (PSI) by month", &[rows])?,
        as_of: view.snapshot.as_of(),
    })
}

fn group_files(folder: &Path) -> anyhow::Result<Vec<String>> {
    let folder = folder.join(GROUPS_DIR);
    let files = match std::fs::read_dir(&folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        files => files.with_context(|| format!("cannot list `{}`", folder.display()))?,
    };
    let names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
    let mut names: Vec<_> = names.filter(|name| !name.starts_with('.')).collect();
    names.sort();
    Ok(names)
}

/// Makes one table for each combination of grouping by month and by group.
fn tables(rows: &[Row], has_groups: bool) -> Vec<Table> {
    let layouts = [
        ("By group", false, true),
        ("By model version", false, false),
        ("By month", true, false),
        ("By month and group", true, true),
    ];
    let tables = layouts
        .into_iter()
        .filter_map(|(title, by_month, by_group)| {
            let is_own = |row: &&Row| {
                row.slice.month.is_some() == by_month && row.group.is_some() == by_group
            };
            let own = rows.iter().filter(is_own);
            Table::of_cells(title, own.map(|row| cells(row, has_groups)).collect())
        });
    tables.collect()
}

fn cells(row: &Row, has_groups: bool) -> Vec<(&'static str, Cell)> {
    let (slice, counts) = (&row.slice, row.counts);
    let figure = |text: Option<String>| Cell::number(text.unwrap_or_else(|| "too few".to_owned()));
    let percent = |rate: Option<f64>| figure(rate.map(|rate| format!("{:.2}%", rate * 100.0)));
    let count = |count: u32| Cell::number(count.to_string());
    let model = format!("{} {}", slice.model, slice.version);
    let mut cells = vec![("model", Cell::text(model.trim_end()))];
    cells.extend(slice.month.iter().map(|month| ("month", Cell::text(month))));
    cells.extend(row.group.iter().map(|group| ("group", Cell::text(group))));
    cells.extend([
        ("decisions", count(counts.decisions)),
        ("selection rate", percent(counts.selection_rate())),
        ("with an outcome", count(counts.outcomes())),
        ("accuracy", percent(counts.accuracy())),
        ("false positive rate", percent(counts.false_positive_rate())),
        ("false negative rate", percent(counts.false_negative_rate())),
    ]);
    if let Some(parity) = row.parity.filter(|_| has_groups) {
        // Round down, so that a ratio that fails never shows as 0.800.
        let ratio = parity.ratio.map(|ratio| (ratio * 1e3 + 1e-9).floor() / 1e3);
        cells.extend([
            (
                "selection ratio",
                figure(ratio.map(|ratio| format!("{ratio:.3}"))),
            ),
            ("four fifths met", Cell::answer(parity.four_fifths(), "no")),
            ("not compared", count(parity.not_compared)),
        ]);
    }
    cells
}
