//! The page on accuracy and fairness.
//!
//! An analysis can read thousands of contents, and each read is permanent. So it runs in the
//! background, and its rates are kept for a while: sorting or reloading reads nothing again.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_ledger::escape::escaped;
use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::compute::filter_record_batch;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::findings::is_analysis_finding;
use crate::monitoring::GROUP_MIN;
use crate::monitoring::fairness::{Analysis, Counts, FairnessRow, Rates, Slice, to_table};
use crate::monitoring::saved::{AnalysisResult, GROUPS_DIR, SavedAnalysis};
use crate::reports::table::Table;
use crate::sql::window::Source;
use crate::web::Action;
use crate::web::Shared;
use crate::web::access::session::{User, new_secret};
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams};
use crate::web::page::buckets::every_month;
use crate::web::page::chart::{COLOURS, Chart, Comparison, Series, Shape};
use crate::web::page::error::{PageError, describe_error, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::{Listing, ROWS_COMPACT};
use crate::web::page::range::Range;
use crate::web::page::recent::Recent;
use crate::web::page::unit::{Unit, display_name, pluralize};
use crate::web::page::view::View;

const PREDICTIONS_SQL: &str = "SELECT model, prediction, COUNT(*) AS decisions FROM decisions
    WHERE WITHIN AND prediction IS NOT NULL AND NOT is_left_out(environment)
      AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
    GROUP BY model, prediction ORDER BY decisions DESC, model, prediction";

/// The number of finished analyses that are kept.
const RUNS_MAX: usize = 32;

/// The time that a request waits for its analysis before it shows the progress.
const WAIT: Duration = Duration::from_secs(3);

/// The most model versions in the charts.
const CHARTED_VERSIONS_MAX: usize = 4;

/// The most groups of each.
const CHARTED_GROUPS_MAX: usize = 12;

const GROUP_LABEL_CHARS_MAX: usize = 36;

/// The tables of a result: ID, title, whether the rows are by month, and their columns.
const LAYOUTS: [(&str, &str, bool, Columns); 6] = [
    ("groups", "By group", false, Columns::GroupRates),
    ("versions", "By model version", false, Columns::Rates),
    (
        "ratios",
        "Four-fifths rule by model version",
        false,
        Columns::Parity,
    ),
    ("months", "By month", true, Columns::Rates),
    (
        "monthly-ratios",
        "Four-fifths rule by month",
        true,
        Columns::Parity,
    ),
    ("both", "By month and group", true, Columns::GroupRates),
];

/// Rates and ratios have separate tables, because together they are wider than a screen.
#[derive(Clone, Copy, PartialEq)]
enum Columns {
    Rates,
    GroupRates,
    Parity,
}

/// The columns that compare groups, in the order in which the tables end with them.
const PARITY_COLUMNS: [&str; 6] = [
    "ratio",
    "ratio_low",
    "ratio_high",
    "four_fifths",
    "not_compared",
    "reason",
];

/// The recent analyses of all sessions, oldest first.
#[derive(Default)]
pub(in crate::web) struct AnalysisRuns(Mutex<VecDeque<Arc<AnalysisRun>>>);

struct AnalysisRun {
    id: String,
    /// The submitted form. Its token identifies the only session that may see the run.
    form: FairnessForm,
    range: Range,
    analysis: Analysis,
    as_of: String,
    result: OnceLock<Result<Rates, String>>,
}

#[derive(Default, Template)]
#[template(path = "fairness.html")]
struct FairnessPage {
    form: FairnessForm,
    files: Vec<String>,
    /// The contents that a running analysis has read, and how many it needs.
    progress: Option<(usize, usize)>,
    error: Option<String>,
    /// The time range of the result.
    covered: Option<String>,
    saved: Vec<SavedItem>,
    /// Whether the result is that of an analysis which can be saved.
    may_save: bool,
    /// `None` unless the user may save and remove analyses.
    guard: Option<HiddenFields>,
    outcome: Option<Outcome>,
    conclusions: Vec<Conclusion>,
    comparisons: Vec<Comparison>,
    /// By month: the selection ratio or rate, and the accuracy.
    trends: Vec<Chart>,
    tables: Vec<Table>,
    as_of: String,
}

/// Whether a model version meets the four-fifths rule.
struct Conclusion {
    /// The class of its badge.
    class: &'static str,
    answer: &'static str,
    reason: String,
}

/// A saved analysis, with its latest result in short.
struct SavedItem {
    name: String,
    url: String,
    class: &'static str,
    verdict: &'static str,
    text: String,
    is_shown: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(in crate::web) struct FairnessForm {
    token: String,
    positive: String,
    positive_truth: String,
    attribute: String,
    groups: String,
    id_column: String,
    model: String,
    range: String,
    since: String,
    until: String,
}

pub(in crate::web) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
) -> Result<Response, PageError> {
    let view = console.view().await?;
    let frame = Frame::current();
    let mut page = FairnessPage {
        files: group_files(&console.folder)?,
        guard: Frame::current()
            .may(Action::Configure)
            .then(|| HiddenFields::new(&user)),
        outcome: done.outcome(&console, &user),
        as_of: view.snapshot.as_of(),
        ..FairnessPage::default()
    };

    let id = frame.param("analysis");
    let run = console
        .analyses
        .find(|run| run.id == id && run.form.token == user.form_token);
    if let Some(run) = run {
        page.show_run(&run, &view).await?;
    } else {
        page.form.groups = page.files.first().cloned().unwrap_or_default();
        page.form.token = user.form_token;
        if !id.is_empty() {
            let expired =
                "This analysis has expired or belongs to another session. Compute it again.";
            page.error = Some(expired.to_owned());
        }
        page.show_saved(&console.folder, &view, &frame).await?;
    }

    if page.tables.is_empty() && page.progress.is_none() {
        let recent = Recent::with(&view.snapshot, |[kind, ..]| kind == "decision")?;
        let is_all = recent.is_all || frame.has_chosen_range();
        let sql =
            PREDICTIONS_SQL.replace("WITHIN", if is_all { "TRUE" } else { &recent.condition });
        let predictions = view.list(Listing {
            id: "predictions",
            title: if is_all {
                "Recorded predictions"
            } else {
                "The newest predictions"
            },
            source: Source::Sql(&sql, frame.range.bounds()?),
            rows: ROWS_COMPACT,
            empty: "No decision in this time range has a prediction.",
        });
        page.tables.push(predictions.await?);
    }

    let refresh = page.progress.map(|_| [(header::REFRESH, "3")]);
    Ok((refresh, render(&page)?).into_response())
}

/// Starts an analysis. This is a `POST`, because reading attributes adds entries to the ledger.
pub(in crate::web) async fn start(
    State(console): Shared,
    user: User,
    Form(form): Form<FairnessForm>,
) -> Result<Redirect, PageError> {
    user.check_form(&form.token)?;
    if !form.groups.is_empty() && !group_files(&console.folder)?.contains(&form.groups) {
        return Err(anyhow!("there is no file `{}` in `{GROUPS_DIR}`", form.groups).into());
    }

    let range = Range::requested(
        &form.range,
        &form.since,
        &form.until,
        &Frame::current().zone,
    )?;
    let view = console.view().await?;
    let (run, is_new) = console.analyses.add(AnalysisRun {
        id: new_secret(),
        analysis: form.analysis(&console.folder, &range),
        form,
        range,
        as_of: view.snapshot.as_of(),
        result: OnceLock::new(),
    });
    let address = url(
        "/fairness",
        &[("analysis", &run.id), ("range", &run.range.key)],
    );

    if is_new {
        let task = tokio::spawn(async move {
            let rates = run.analysis.run(&view.tables, &user.client).await;
            run.result
                .get_or_init(|| rates.map_err(|error| describe_error(&error)));
        });
        // After the timeout, the task goes on in the background.
        drop(tokio::time::timeout(WAIT, task).await);
    }
    Ok(Redirect::to(&address))
}

impl AnalysisRuns {
    fn find(&self, matches: impl Fn(&AnalysisRun) -> bool) -> Option<Arc<AnalysisRun>> {
        let runs = self.0.lock();
        runs.iter().find(|run| matches(run)).cloned()
    }

    /// Adds a run, unless its session has one running. Returns the session's run, and whether it is
    /// the new one.
    fn add(&self, run: AnalysisRun) -> (Arc<AnalysisRun>, bool) {
        let mut runs = self.0.lock();
        let is_busy = |other: &&Arc<AnalysisRun>| {
            other.form.token == run.form.token && other.result.get().is_none()
        };
        if let Some(running) = runs.iter().find(is_busy) {
            return (Arc::clone(running), false);
        }

        if runs.len() >= RUNS_MAX
            && let Some(oldest) = runs.iter().position(|run| run.result.get().is_some())
        {
            runs.remove(oldest);
        }

        let run = Arc::new(run);
        runs.push_back(Arc::clone(&run));
        (run, true)
    }
}

impl FairnessForm {
    /// Suggests a name under which to save the analysis.
    fn name(&self) -> String {
        let name = format!("{} by {}", self.model, self.attribute);
        name.split(|char: char| !char.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join("-")
    }

    fn analysis(&self, folder: &Path, range: &Range) -> Analysis {
        let non_empty = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        Analysis {
            positive: list(&self.positive),
            positive_truth: list(&self.positive_truth),
            attribute: non_empty(&self.attribute),
            groups: (!self.groups.is_empty()).then(|| folder.join(GROUPS_DIR).join(&self.groups)),
            id_column: non_empty(&self.id_column),
            selection: range.selection(&self.model),
            progress: Arc::default(),
        }
    }
}

impl FairnessPage {
    /// Fills the page with a run's progress, its error or its result.
    async fn show_run(&mut self, run: &AnalysisRun, view: &View) -> anyhow::Result<()> {
        self.form = run.form.clone();
        self.as_of.clone_from(&run.as_of);
        match run.result.get() {
            None => {
                let progress = &run.analysis.progress;
                let read = progress.read.load(Ordering::Relaxed);
                let needed = progress.needed.load(Ordering::Relaxed);
                self.progress = Some((read, needed));
            }
            Some(Err(error)) => self.error = Some(error.clone()),
            Some(Ok(rates)) => {
                self.may_save = run.analysis.attribute.is_some();
                self.show_rows(view, rates, self.may_save, &run.range.label)
                    .await?;
                self.covered = Some(run.range.label.clone());
            }
        }
        Ok(())
    }

    /// Lists the saved analyses, and shows the one that the URL names, or else the worst.
    async fn show_saved(
        &mut self,
        folder: &Path,
        view: &View,
        frame: &Frame,
    ) -> anyhow::Result<()> {
        let analyses =
            SavedAnalysis::in_force(&view.snapshot.settings, folder).unwrap_or_else(|error| {
                self.error = Some(format!("{error:#}"));
                Vec::new()
            });
        let analyses: Vec<_> = analyses
            .into_iter()
            .map(|saved| (saved.stored(&view.snapshot).unwrap_or_default(), saved))
            .collect();

        let chosen = analyses.iter().min_by_key(|(stored, saved)| {
            let is_requested = saved.name == frame.param("saved")
                || is_analysis_finding(saved, stored, frame.param("finding"));
            let has_failure = verdicts(&stored.rates).any(|is_met| is_met == Some(false));
            // `false` sorts first.
            (!is_requested, !has_failure)
        });
        let is_shown =
            |saved: &SavedAnalysis| chosen.is_some_and(|(_, chosen)| chosen.name == saved.name);
        self.saved = analyses
            .iter()
            .map(|(stored, saved)| SavedItem::new(saved, stored, is_shown(saved)))
            .collect();

        let Some((stored, _)) = chosen else {
            return Ok(());
        };
        if stored.rates.rows.is_empty() {
            return Ok(());
        }

        let label = match stored.since.as_str() {
            "" => "All time".to_owned(),
            since => format!("Since {since}"),
        };
        self.as_of.clone_from(&stored.as_of);
        self.covered = (!frame.range.key.is_empty()).then(|| label.clone());
        // A saved analysis always has an attribute.
        let has_groups = true;
        self.show_rows(view, &stored.rates, has_groups, &label)
            .await
    }

    async fn show_rows(
        &mut self,
        view: &View,
        rates: &Rates,
        has_groups: bool,
        label: &str,
    ) -> anyhow::Result<()> {
        let rows = &rates.rows;
        if has_groups {
            self.conclusions = conclusions(rates);
        }
        self.comparisons = comparisons(rows);
        self.trends = vec![selection_trend(rows, has_groups), accuracy_trend(rows)];
        self.tables = tables(view, rows, has_groups).await?;
        for table in &mut self.tables {
            table.scope = Some(label.to_owned());
        }
        Ok(())
    }
}

/// Returns whether each model version met the rule, in each month and in all.
fn verdicts(rates: &Rates) -> impl Iterator<Item = Option<bool>> {
    rates.parities().map(|parity| parity.is_met.ok())
}

impl SavedItem {
    fn new(saved: &SavedAnalysis, stored: &AnalysisResult, is_shown: bool) -> Self {
        let count = |verdict| {
            verdicts(&stored.rates)
                .filter(|is_met| *is_met == verdict)
                .count()
        };
        let failed = count(Some(false));
        let inconclusive = stored
            .rates
            .parities()
            .filter(|parity| parity.is_inconclusive())
            .count();
        let unevidenced = count(None) - inconclusive;
        let met = count(Some(true));
        let (class, verdict) = match &stored.error {
            _ if failed > 0 => ("bad", "Failed"),
            None if unevidenced + inconclusive + met == 0 => ("neutral", "No result yet"),
            None if unevidenced + inconclusive == 0 => ("ok", "Met"),
            None if unevidenced == 0 => ("warn", "Inconclusive"),
            _ => ("warn", "Not evidenced"),
        };

        let model = saved.model.as_deref().unwrap_or("all models");
        let mut parts = vec![format!("Groups by {}, for {model}.", saved.attribute)];
        if !stored.rates.rows.is_empty() {
            let all = pluralize(failed + met + inconclusive + unevidenced, "comparison");
            parts.push(format!(
                "Of {all} by model version and month, {failed} failed the four-fifths rule, {met} \
                 met it, {inconclusive} had too few decisions to tell, and {unevidenced} lacked data."
            ));
        }

        if let Some(error) = &stored.error {
            parts.push(format!("Its last run gave no result: {error}."));
        }

        Self {
            name: saved.name.clone(),
            url: url("/fairness", &[("saved", &saved.name)]),
            class,
            verdict,
            text: escaped(&parts.join(" ")).to_string(),
            is_shown: is_shown && !stored.rates.rows.is_empty(),
        }
    }
}

/// Answers for each model version, in a sentence that names the groups and the months.
fn conclusions(rates: &Rates) -> Vec<Conclusion> {
    let mut conclusions = Vec::new();
    for (basis, rows) in rates.by_basis() {
        for (name, rows) in by_version(rows, |_| true) {
            conclusions.extend(conclude(&format!("{name}{}", basis.qualifier()), &rows));
        }
    }
    conclusions.sort_by_key(|conclusion| conclusion.class != "bad");
    conclusions
}

/// Describes the rows of one model version.
fn conclude(name: &str, rows: &[&FairnessRow]) -> Option<Conclusion> {
    let overall = || rows.iter().filter(|row| row.slice.month.is_none());
    let parity = overall().find_map(|row| row.parity)?;
    let mut rates: Vec<_> = overall()
        .filter_map(|row| Some((row.group.as_deref()?, row.counts.selection_rate()?)))
        .collect();
    rates.sort_by(|(_, left), (_, right)| left.total_cmp(right));

    let mut parts = vec![format!("{name}:")];
    if let [(low, lowest), .., (high, highest)] = rates[..] {
        let ratio = parity
            .describe_ratio()
            .map(|text| format!(" ({text})"))
            .unwrap_or_default();
        let lowest = Unit::Percent.format(100.0 * lowest);
        let highest = Unit::Percent.format(100.0 * highest);
        parts.push(format!(
            "“{low}” got a positive result in {lowest} of decisions, and “{high}” in {highest}{ratio}."
        ));
    }

    if let Err(reason) = parity.is_met {
        parts.push(format!("There is no verdict, because {}.", reason.text()));
    }

    let failed = rows
        .iter()
        .filter(|row| row.parity.is_some_and(|parity| parity.is_met == Ok(false)));
    let months: Vec<_> = failed
        .filter_map(|row| row.slice.month.as_deref())
        .collect();
    if !months.is_empty() {
        parts.push(format!("Months that fail: {}.", months.join(", ")));
    }

    let is_month_without_verdict = |row: &&&FairnessRow| {
        row.slice.month.is_some() && row.parity.is_some_and(|parity| parity.is_met.is_err())
    };
    let unevidenced = rows.iter().filter(is_month_without_verdict).count();
    if unevidenced > 0 {
        let months = pluralize(unevidenced, "month");
        parts.push(format!("Taken alone, {months} gave no verdict."));
    }

    let (class, answer) = match parity.is_met {
        Ok(false) => ("bad", "No"),
        _ if !months.is_empty() => ("bad", "Not in every month"),
        Ok(true) => ("ok", "Yes, overall"),
        Err(_) if parity.is_inconclusive() => ("warn", "Inconclusive"),
        Err(_) => ("warn", "Not evidenced"),
    };
    Some(Conclusion {
        class,
        answer,
        reason: escaped(&parts.join(" ")).to_string(),
    })
}

/// Lists the names of the files that assign decisions to groups.
fn group_files(folder: &Path) -> anyhow::Result<Vec<String>> {
    let folder = folder.join(GROUPS_DIR);
    let files = match std::fs::read_dir(&folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        files => files.with_context(|| format!("cannot list `{}`", folder.display()))?,
    };

    let mut names: Vec<_> = files
        .filter_map(|file| file.ok()?.file_name().into_string().ok())
        .filter(|name| !name.starts_with('.'))
        .collect();
    names.sort();
    Ok(names)
}

/// Makes a table for each layout that applies.
async fn tables(view: &View, rows: &[FairnessRow], has_groups: bool) -> anyhow::Result<Vec<Table>> {
    let all_rows = to_table(rows)?;
    let mut tables = Vec::new();
    for (id, title, by_month, shown) in LAYOUTS {
        let by_group = shown == Columns::GroupRates;
        if shown != Columns::Rates && !has_groups {
            continue;
        }

        let fits_layout = |row: &FairnessRow| {
            Some(row.slice.month.is_some() == by_month && row.group.is_some() == by_group)
        };
        let selected = filter_record_batch(
            &all_rows,
            &rows.iter().map(fits_layout).collect::<BooleanArray>(),
        )?;
        let name = |column: &usize| all_rows.schema_ref().field(*column).name().as_str();
        let is_shown = |column: &usize| match name(column) {
            "month" => by_month,
            "group" => by_group,
            "model" | "model_version" | "decisions" => true,
            name => PARITY_COLUMNS.contains(&name) == (shown == Columns::Parity),
        };
        let mut columns: Vec<_> = (0..all_rows.num_columns()).filter(is_shown).collect();
        columns.sort_by_key(|column| {
            PARITY_COLUMNS
                .iter()
                .position(|other| *other == name(column))
        });

        let table = view.list(Listing {
            id,
            title,
            source: Source::Rows(selected.project(&columns)?),
            rows: 2 * ROWS_COMPACT,
            empty: "Every group is too small to be shown.",
        });
        tables.push(table.await?);
    }
    Ok(tables)
}

fn version_label(slice: &Slice) -> String {
    let name = format!(
        "{} {}",
        display_name(&slice.model),
        display_name(&slice.version)
    );
    name.trim_end().to_owned()
}

/// Returns the rows that `accept` selects for each model version, the most used version first.
fn by_version(
    rows: &[FairnessRow],
    accept: fn(&FairnessRow) -> bool,
) -> Vec<(String, Vec<&FairnessRow>)> {
    let mut versions: BTreeMap<String, Vec<&FairnessRow>> = BTreeMap::new();
    for row in rows.iter().filter(|row| accept(row)) {
        versions
            .entry(version_label(&row.slice))
            .or_default()
            .push(row);
    }

    let mut versions = Vec::from_iter(versions);
    let decisions =
        |rows: &[&FairnessRow]| rows.iter().map(|row| row.counts.decisions).sum::<u32>();
    versions.sort_by_key(|(_, rows)| std::cmp::Reverse(decisions(rows)));
    versions
}

/// Charts the rates of the largest groups, for each of the most used model versions.
fn comparisons(rows: &[FairnessRow]) -> Vec<Comparison> {
    let versions = by_version(rows, |row| row.slice.month.is_none() && row.group.is_some());
    let compare = |(note, mut rows): (String, Vec<&FairnessRow>)| {
        rows.sort_by_key(|row| std::cmp::Reverse(row.counts.decisions));
        rows.truncate(CHARTED_GROUPS_MAX);

        let series = |name: &str, colour, rate: fn(Counts) -> Option<f64>| {
            let rates = rows.iter().map(|row| Some(100.0 * rate(row.counts)?));
            Series::new(name, colour, rates.collect())
        };
        let mut series = vec![
            series("Selection rate", "s0", Counts::selection_rate),
            series("False positive rate", "s2", Counts::false_positive_rate),
            series("False negative rate", "s1", Counts::false_negative_rate),
        ];
        series.retain(|rates| rates.values.iter().any(Option::is_some));

        let groups = rows.iter().filter_map(|row| row.group.as_deref());
        Comparison {
            title: "Rates by group".to_owned(),
            note,
            groups: groups
                .map(|group| {
                    escaped(group)
                        .to_string()
                        .chars()
                        .take(GROUP_LABEL_CHARS_MAX)
                        .collect()
                })
                .collect(),
            series,
        }
    };

    versions
        .into_iter()
        .take(CHARTED_VERSIONS_MAX)
        .map(compare)
        .collect()
}

/// Charts the selection ratio by month, or the selection rate if there are no groups to compare.
fn selection_trend(rows: &[FairnessRow], has_groups: bool) -> Chart {
    if !has_groups {
        return trend("Selection rate", rows, |row| {
            Some(100.0 * row.counts.selection_rate()?)
        });
    }

    Chart {
        note: "per month, of the shown groups".to_owned(),
        unit: Unit::Ratio,
        limit: Some((0.8, "Four fifths")),
        ..trend("Selection ratio", rows, |row| row.parity?.ratio)
    }
}

fn accuracy_trend(rows: &[FairnessRow]) -> Chart {
    Chart {
        note: "per month, where the true result is known".to_owned(),
        empty: "No month has enough decisions with a true result.",
        ..trend("Accuracy", rows, |row| Some(100.0 * row.counts.accuracy()?))
    }
}

/// Charts a percentage by month, for each of the most used model versions.
fn trend(title: &str, rows: &[FairnessRow], value: fn(&FairnessRow) -> Option<f64>) -> Chart {
    let versions = by_version(rows, |row| row.slice.month.is_some() && row.group.is_none());
    let periods = every_month(rows.iter().filter_map(|row| row.slice.month.as_deref()));
    let series = versions.iter().zip(COLOURS).map(|((name, rows), colour)| {
        let values = periods.iter().map(|period| {
            let row = rows
                .iter()
                .find(|row| row.slice.month.as_ref() == Some(&period.name))?;
            value(row)
        });
        Series::new(name, colour, values.collect())
    });

    Chart {
        title: title.to_owned(),
        note: "per month".to_owned(),
        series: series.collect(),
        periods,
        unit: Unit::Rate,
        links: Vec::new(),
        shape: Shape::Lines,
        limit: None,
        empty: "No month has enough decisions.",
    }
}
