//! The list of cases: one row for each, with its verdict.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use candor_records::judge::mandate::Rating;
use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray};
use datafusion::arrow::compute::{cast, concat_batches};
use datafusion::arrow::datatypes::DataType;
use tokio::task::block_in_place;

use super::case_rows::{CaseRow, CaseRows, Replacement};
use super::case_usage::add_usage_columns;
use super::first_words;
use crate::governance::{GOVERNED, Judge, Verdicts};
use crate::internal_records::exclusion_sql;
use crate::inventory::{Traits, locate_all, locate_newest};
use crate::replica::filter::{Filter, KeyColumn};
use crate::reports::table::{Cell, Table};
use crate::sql::persons::pseudonyms;
use crate::sql::window::Source;
use crate::sql::{number, seq_condition};
use crate::web::access::session::User;
use crate::web::monitoring::queries::{run_saved, spreadsheet};
use crate::web::page::error::{PageError, describe_error, render};
use crate::web::page::filter::{CONDITION, Choices, PageFilter};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::{Listing, ROWS_FULL_PAGE};
use crate::web::page::unit::format_thousands;
use crate::web::page::view::View;
use crate::web::{Action, Console, Shared};

/// The ID of the table.
const TABLE: &str = "rows";

/// The position of `result` among the columns of the query.
const RESULT_COLUMN: usize = 1;

/// The newest records from which the list is made, unless it is sorted, searched or downloaded.
const RECORDS_MAX: u16 = if cfg!(test) { 100 } else { 20_000 };

/// The newest cases that are listed for one verdict.
const WITH_VERDICT_MAX: usize = 5_000;

/// The kinds that date a case. A review or an outcome can come months later.
const LEADING: [&str; 7] = [
    "agent",
    "agent_step",
    "api_call",
    "decision",
    "inference",
    "tool",
    "user_prompt",
];

/// A value of the parameter `only`, which charts link to.
struct Subset {
    name: &'static str,
    description: &'static str,
    kind: &'static str,
    /// What else it requires: in SQL, and of a group in the inventory.
    condition: &'static str,
    test: fn(&Traits) -> bool,
}

const SUBSETS: [Subset; 4] = [
    Subset {
        name: "decisions",
        description: "a decision",
        kind: "decision",
        condition: "TRUE",
        test: |_| true,
    },
    Subset {
        name: "calls",
        description: "a model call",
        kind: "inference",
        condition: "TRUE",
        test: |_| true,
    },
    Subset {
        name: "failed",
        description: "a failed call",
        kind: "inference",
        condition: "status <> 'ok'",
        test: |traits| traits.has_failed,
    },
    Subset {
        name: "cached",
        description: "a call that the cache answered",
        kind: "inference",
        condition: "served_from IN ('exact', 'semantic')",
        test: |traits| traits.is_cached,
    },
];

#[derive(Template)]
#[template(path = "cases.html")]
struct CasesPage {
    choices: Choices,
    subset: Option<&'static str>,
    /// The URL of this page with the first words of its chats, if it can show them and does not.
    words_url: Option<String>,
    /// Says which cases are left out, if any are.
    truncation_notice: Option<String>,
    table: Result<Table, String>,
    as_of: String,
}

/// The cases that the URL selects.
struct CaseSelection {
    view: View,
    judge: Judge,
    condition: String,
    params: Vec<(String, String)>,
    /// Whether the inventory knows all that the condition tests. Otherwise it names cases or a person.
    uses_inventory: bool,
    truncation_notice: Option<String>,
}

pub(in crate::web) async fn page(
    State(console): Shared,
    user: User,
) -> Result<Response, PageError> {
    let frame = Frame::current();
    if !matches!(frame.param("format"), "" | "excel") {
        // Programs get the records of the saved query, as they always have.
        return run_saved(State(console), user, Path("cases".to_owned())).await;
    }

    let mut selection = CaseSelection::from_request(&console, &user, &frame).await?;
    if frame.param("format") == "excel" {
        let rows = selection.all_rows(&console, &frame).await?;
        return Ok(spreadsheet(&[rows], "cases")?);
    }

    let table = selection
        .table(&console, &user, &frame)
        .await
        .map_err(|error| describe_error(&error));
    let view = selection.view;
    let filter = PageFilter::from_frame(&frame);

    // What fails the list usually fails this too, and the list says why.
    let choices = filter.choices(&view.tables).await;
    let has_chats = table
        .as_ref()
        .is_ok_and(|table| table.heading.iter().any(|name| name == "turns"));
    let offers_words =
        has_chats && frame.may(Action::ReadContents) && frame.param("contents").is_empty();
    let mut params = frame.params_except(|_| false);
    params.push(("contents", "1"));
    let page = CasesPage {
        words_url: offers_words.then(|| url("/cases", &params)),
        choices: choices.unwrap_or_else(|_| filter.into()),
        subset: subset(&frame).map(|subset| subset.description),
        truncation_notice: selection.truncation_notice,
        table,
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

fn subset(frame: &Frame) -> Option<Subset> {
    SUBSETS
        .into_iter()
        .find(|subset| subset.name == frame.param("only"))
}

/// Returns a test of whether the URL selects the records of a group in the inventory.
fn selected_traits(frame: &Frame) -> impl Fn(&Traits) -> bool {
    let subset = subset(frame);
    let filter = PageFilter::from_frame(frame);
    move |traits: &Traits| {
        let kind = traits.kind.as_deref().unwrap_or_default();
        let is_listed = match &subset {
            Some(subset) => kind == subset.kind && (subset.test)(traits),
            None => LEADING.contains(&kind),
        };
        is_listed
            && traits.is_in_case
            && filter.matches(traits.model.as_deref(), traits.environment.as_deref())
    }
}

impl CaseSelection {
    async fn from_request(console: &Console, user: &User, frame: &Frame) -> anyhow::Result<Self> {
        let verdict = Rating::ALL
            .into_iter()
            .find(|rating| rating.name() == frame.param("verdict"));
        let mut selection = if let Some(verdict) = verdict {
            Self::with_verdict(console, frame, verdict).await?
        } else {
            let view = console.view().await?;
            let mut judge = Judge::load(&view.snapshot, &console.folder)?;
            judge.strays = console.monitor.strays();
            Self::new(view, judge, "TRUE".to_owned())
        };

        let case = frame.param("case").trim();
        let person = frame.param("person").trim();
        let person = match person {
            "" => String::new(),
            person => pseudonyms(&user.client, person).await?,
        };
        let is_unnamed = case.is_empty() && person.is_empty();
        selection.uses_inventory = is_unnamed && verdict.is_none();
        let kinds = match subset(frame) {
            Some(subset) => format!("kind = '{}' AND {}", subset.kind, subset.condition),
            None if is_unnamed => format!("kind IN ('{}')", LEADING.join("', '")),
            None => format!("kind IS NOT NULL AND {}", exclusion_sql()),
        };
        selection.condition = format!(
            "{} AND {kinds} AND decision IS NOT NULL AND NOT retracted(seq) AND {CONDITION}
             AND ($case = '' OR decision IN ($case, as_stored($case))) AND ($person = '' OR concerns(line, $person))
             AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)",
            selection.condition
        );

        selection.params = [
            frame.range.bounds()?,
            PageFilter::from_frame(frame).params(),
        ]
        .concat();
        selection.params.push(("case".to_owned(), case.to_owned()));
        selection.params.push(("person".to_owned(), person));
        Ok(selection)
    }

    fn new(view: View, judge: Judge, condition: String) -> Self {
        Self {
            view,
            judge,
            condition,
            params: Vec::new(),
            uses_inventory: false,
            truncation_notice: None,
        }
    }

    /// Selects the newest cases in the time range that have this verdict.
    async fn with_verdict(
        console: &Console,
        frame: &Frame,
        verdict: Rating,
    ) -> anyhow::Result<Self> {
        let period = Some(frame.range.period());
        let select = |verdicts: &Verdicts<'_>| {
            let newest = verdicts.newest(period, GOVERNED, verdict, WITH_VERDICT_MAX)?;
            Ok((verdicts.tally(period)?.count(GOVERNED, verdict), newest))
        };
        let (view, judge, (total, newest)) = console.query_verdicts(select).await?;

        let truncation_notice = (total > WITH_VERDICT_MAX.try_into()?).then(|| {
            let max = WITH_VERDICT_MAX.to_string();
            let total = total.to_string();
            format!(
                "Only the newest {} of the {} cases with this verdict are searched and downloaded. \
                 Narrow the time range to see others.",
                format_thousands(&max),
                format_thousands(&total)
            )
        });

        let mut ids = Vec::new();
        let add = |[id]: [Option<&str>; 1]| {
            ids.extend(id.map(str::to_owned));
            Ok(())
        };
        view.tables.each_row(&newest, Vec::new(), add).await?;

        let ids = Filter::from_values(ids.iter().map(String::as_str));
        let find = || {
            view.snapshot
                .parts_with(KeyColumn::Decision, &ids, u64::MAX)
        };
        let seqs = seq_condition(block_in_place(find)?.iter().map(|part| part.seqs.clone()));
        let condition = format!("decision IN ({newest}) AND {seqs}");
        Ok(Self {
            truncation_notice,
            ..Self::new(view, judge, condition)
        })
    }

    /// Returns a query for one row of each case: that of its latest decision, or else of a call.
    /// With `is_limited`, it reads only the newest records, and counts them in a last column.
    fn sql(&self, is_limited: bool) -> String {
        let (count, limit) = if is_limited {
            let limit = format!("ORDER BY 2 DESC, seq DESC LIMIT {RECORDS_MAX}");
            (", records", limit)
        } else {
            ("", String::new())
        };

        format!(
            "SELECT decision, result, occurred, model, model_version, time{count} FROM (
               SELECT *, COUNT(*) OVER () AS records,
                 ROW_NUMBER() OVER (PARTITION BY decision ORDER BY weight DESC, seq DESC) AS place
               FROM (
                 SELECT decision, LEAST(occurred, time) AS occurred, time, seq, model, model_version,
                   CASE WHEN kind = 'decision' THEN prediction END AS result,
                   CASE kind WHEN 'decision' THEN 2 WHEN 'inference' THEN 1 ELSE 0 END AS weight
                 FROM entries WHERE {} {limit}
               ) AS matching
             ) AS ranked WHERE place = 1 ORDER BY occurred DESC, seq DESC",
            self.condition
        )
    }

    /// Leaves out the segments without a selected record, or without one of the newest.
    fn skip_segments(&mut self, frame: &Frame, is_limited: bool) -> anyhow::Result<()> {
        if !self.uses_inventory {
            return Ok(());
        }

        let snapshot = &self.view.snapshot;
        let period = frame.range.period();
        let is_selected = selected_traits(frame);
        let seqs = if is_limited {
            block_in_place(|| locate_newest(snapshot, RECORDS_MAX.into(), period, &is_selected))?
        } else {
            block_in_place(|| locate_all(snapshot, period, &is_selected))?
        };
        self.condition = format!("{} AND {}", self.condition, seq_condition(seqs));
        Ok(())
    }

    /// Returns the newest cases, in a time that does not grow with their number.
    async fn newest(&mut self, frame: &Frame) -> anyhow::Result<RecordBatch> {
        self.skip_segments(frame, true)?;

        let tables = &self.view.tables;
        let sql = self.sql(true);
        let mut rows = concatenate(&tables.query(&sql, self.params.clone(), None).await?)?;
        if rows.num_rows() > 0
            && number(&[rows.slice(0, 1)], "records")? == Some(RECORDS_MAX.into())
        {
            self.truncation_notice = Some(format!(
                "These are the newest {} cases. Choose a time range or filter the rows to see \
                 older ones. The download has all.",
                format_thousands(&rows.num_rows().to_string())
            ));
        }

        // The last column, `records`, only served the check above.
        rows.remove_column(rows.num_columns() - 1);
        Ok(rows)
    }

    /// Returns the requested page of the list, with each case's verdict and review.
    async fn table(
        &mut self,
        console: &Console,
        user: &User,
        frame: &Frame,
    ) -> anyhow::Result<Table> {
        let is_sorted = !frame.param(&format!("{TABLE}-sort")).is_empty();
        let is_filtered = !frame.param(&format!("{TABLE}-filter")).is_empty();
        let sql;
        let count_sql;
        let source = if !is_sorted && !is_filtered && self.truncation_notice.is_none() {
            Source::Rows(self.newest(frame).await?)
        } else {
            self.skip_segments(frame, false)?;
            sql = self.sql(false);
            // Counting the cases need not rank the records of each.
            count_sql = format!(
                "SELECT COUNT(DISTINCT decision) AS total FROM entries WHERE {}",
                self.condition
            );
            Source::Counted {
                sql: &sql,
                params: self.params.clone(),
                count_sql: &count_sql,
            }
        };
        let listing = Listing {
            id: TABLE,
            title: "Cases",
            source,
            rows: ROWS_FULL_PAGE,
            empty: "No case matches in this time range. Part of a name finds nothing.",
        };
        let mut table = self.view.list(listing).await?;

        let id_of = |row: &Vec<Cell>| row.first().and_then(|cell| cell.case.clone());
        let ids: StringArray = table.rows.iter().map(id_of).collect();
        let judged = self.case_rows(console, &ids).await?;
        let cases = || ids.iter().map(|id| judged.get(id?));
        for (row, case) in table.rows.iter_mut().zip(cases()) {
            if let Some(Replacement(result)) = case.and_then(|case| case.replacement.as_ref())
                && let Some(cell) = row.get_mut(RESULT_COLUMN)
            {
                *cell = Cell::prose(&describe_replacement(result.as_deref(), &cell.text));
            }
        }
        let reviews = cases().map(|case| Cell::text(case.map_or("", |case| &case.review)));
        table.insert_column(2, "review", reviews);

        let verdicts = cases().map(|case| match case {
            Some(case) => Cell::answer(case.rating.name(), "no"),
            None => Cell::text("not judged"),
        });
        table.insert_column(1, "governed?", verdicts);
        add_usage_columns(&mut table, &self.view, &ids).await?;
        // The download and the case's page have the time of recording.
        table.remove_last_column();

        if !frame.param("contents").is_empty() {
            let listed: Vec<_> = ids.iter().flatten().collect();
            let words = first_words::read(&self.view, &user.client, &listed).await?;
            let text = |id: Option<&str>| words.get(id?).map(String::as_str);
            let cells = ids
                .iter()
                .map(|id| Cell::prose(text(id).unwrap_or_default()));
            table.insert_column(1, "first words", cells);
        }

        let is_dropped = |name: &str| name.ends_with("-page") || name == "contents";
        let mut params = frame.params_except(is_dropped);
        params.push(("format", "excel"));
        table.csv_url = Some(url("/cases", &params));
        Ok(table)
    }

    /// Returns every row that the table has on any page.
    async fn all_rows(&mut self, console: &Console, frame: &Frame) -> anyhow::Result<RecordBatch> {
        self.skip_segments(frame, false)?;
        let sql = self.sql(false);
        let source = Source::Sql(&sql, self.params.clone());
        let rows = concatenate(&self.view.matching(source, TABLE).await?)?;
        let ids = cast(rows.column(0), &DataType::Utf8)?;
        let ids = ids.as_string::<i32>();
        let judged = self.case_rows(console, ids).await?;

        let column = |value: fn(&CaseRow) -> &str| -> ArrayRef {
            let cases = ids.iter().map(|id| judged.get(id?));
            Arc::new(cases.map(|case| case.map(value)).collect::<StringArray>())
        };
        let predicted = cast(rows.column(RESULT_COLUMN), &DataType::Utf8)?;
        let results = ids
            .iter()
            .zip(predicted.as_string::<i32>())
            .map(
                |(id, predicted)| match id.and_then(|id| judged.get(id)?.replacement.as_ref()) {
                    Some(Replacement(result)) => result.as_deref(),
                    None => predicted,
                },
            );
        let mut columns = rows.columns().to_vec();
        if let Some(column) = columns.get_mut(RESULT_COLUMN) {
            *column = Arc::new(results.collect::<StringArray>());
        }

        let names = rows
            .schema_ref()
            .fields()
            .iter()
            .map(|field| field.name().as_str());
        let added = [
            ("review", column(|case| &case.review)),
            ("governed", column(|case| case.rating.name())),
            ("model_result", predicted),
        ];
        let columns = names.zip(columns).chain(added);
        Ok(RecordBatch::try_from_iter(columns)?)
    }

    async fn case_rows(&self, console: &Console, ids: &StringArray) -> anyhow::Result<CaseRows> {
        let ids = ids.iter().flatten().map(str::to_owned).collect();
        let snapshot = &self.view.snapshot;
        console.case_rows(snapshot, &self.judge, ids).await
    }
}

/// Keeps the model's result in view, because the list is sorted and filtered by it.
fn describe_replacement(result: Option<&str>, predicted: &str) -> String {
    let result = result.unwrap_or("none");
    if predicted.is_empty() || predicted == result {
        return result.to_owned();
    }
    format!("{result} (the model: {predicted})")
}

fn concatenate(batches: &[RecordBatch]) -> anyhow::Result<RecordBatch> {
    let schema = batches
        .first()
        .map(RecordBatch::schema)
        .expect("invariant: a result has a batch, even if it has no rows");
    Ok(concat_batches(&schema, batches)?)
}
