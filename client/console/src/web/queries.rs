//! Pages of answers: one question, or several that belong together.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use datafusion::arrow::array::RecordBatch;

use super::error::{Problem, Shown, show};
use super::session::Visitor;
use super::{Console, Shared};
use crate::replica::Seen;
use crate::reports::table::{COUNTED_MAX, Chart, Table};
use crate::sql::Tables;
use crate::sql::output::csv;
use crate::sql::saved::{self, Parameter, Search};

/// Questions on one page, by its name.
const SHEETS: [(&str, &str, &[&str]); 4] = [
    ("reviews", "Reviews", &["waiting-for-review", "overrides"]),
    ("calls", "Calls", &["calls-by-hour", "latency", "anomalies"]),
    ("cache", "Cache and savings", &["cache"]),
    (
        "models",
        "Models",
        &["without-approval", "model-changes", "approval-rates"],
    ),
];

#[derive(Template)]
#[template(path = "dashboard.html")]
struct Sheet {
    title: &'static str,
    parts: Vec<(Option<Chart>, Table)>,
    /// An address, and what is there.
    more: Option<(&'static str, &'static str)>,
    as_of: String,
}

#[derive(Template)]
#[template(path = "query.html")]
struct Question {
    title: &'static str,
    name: &'static str,
    fields: Vec<(Parameter, String)>,
    sql: String,
    /// People may write their own.
    is_own: bool,
    answer: Option<Result<Table, String>>,
    as_of: String,
}

#[derive(Template)]
#[template(path = "queries.html")]
struct List {
    searches: [Search; saved::ALL.len()],
}

/// The copy as one person may see it.
pub(super) struct View {
    pub(super) seen: Seen,
    pub(super) tables: Tables,
}

type Given = Query<BTreeMap<String, String>>;

pub(super) async fn list(_: Visitor) -> Shown {
    show(&List {
        searches: saved::ALL,
    })
}

pub(super) async fn sheet(State(console): Shared, _: Visitor, Path(name): Path<String>) -> Shown {
    let sheet = SHEETS.into_iter().find(|(own, ..)| *own == name);
    let Some((_, title, names)) = sheet else {
        let problem = "There is no such page.".to_owned();
        return Err(Problem::Told(StatusCode::NOT_FOUND, problem));
    };
    let view = console.view().await?;
    let mut parts = Vec::new();
    for name in names {
        let table = view.table(name).await?;
        let chart = if *name == "calls-by-hour" {
            Chart::of(&table)
        } else {
            None
        };
        parts.push((chart, table));
    }
    let as_of = view.seen.as_of();
    let savings = ("/questions/savings", "Count it at your own prices");
    show(&Sheet {
        title,
        parts,
        more: (name == "cache").then_some(savings),
        as_of,
    })
}

pub(super) async fn cases(
    console: Shared,
    visitor: Visitor,
    given: Given,
) -> Result<Response, Problem> {
    question(console, visitor, Path("cases".to_owned()), given).await
}

pub(super) async fn question(
    State(console): Shared,
    visitor: Visitor,
    Path(name): Path<String>,
    Query(mut given): Given,
) -> Result<Response, Problem> {
    let search = saved::find(&name)?;
    let wants_csv = given.remove("format").is_some();
    let fields: Vec<_> = search
        .parameters()
        .map(|field| (field, given.get(field.name).cloned().unwrap_or_default()))
        .collect();
    let view = console.view().await?;
    let most = (!wants_csv).then_some(COUNTED_MAX);
    let is_asked = fields.is_empty() || !given.is_empty();
    let answered = if is_asked {
        Some(
            view.answer(
                &search,
                &visitor,
                &given.into_iter().collect::<Vec<_>>(),
                most,
            )
            .await,
        )
    } else {
        None
    };
    if wants_csv {
        let batches = answered.unwrap_or_else(|| Ok(Vec::new()))?;
        return Ok(file(
            csv(&batches)?,
            "text/csv; charset=utf-8",
            &format!("{name}.csv"),
        ));
    }
    let answer = answered.map(|answered| table(search.title(), answered));
    let page = Question {
        title: search.title(),
        name: search.name,
        fields,
        sql: search.sql.to_owned(),
        is_own: false,
        answer,
        as_of: view.seen.as_of(),
    };
    Ok(show(&page)?.into_response())
}

pub(super) async fn sql(State(console): Shared, _: Visitor, Query(given): Given) -> Shown {
    let view = console.view().await?;
    let sql = given.get("sql").cloned().unwrap_or_default();
    let answer = match sql.trim() {
        "" => None,
        sql => Some(table(
            "Answer",
            view.tables.ask(sql, Vec::new(), Some(COUNTED_MAX)).await,
        )),
    };
    show(&Question {
        title: "Ask in SQL",
        name: "",
        fields: Vec::new(),
        sql,
        is_own: true,
        answer,
        as_of: view.seen.as_of(),
    })
}

/// A file to save.
pub(super) fn file(bytes: Vec<u8>, kind: &'static str, name: &str) -> Response {
    let plain = |char: char| {
        if char.is_ascii_alphanumeric() || char == '.' {
            char
        } else {
            '-'
        }
    };
    let name: String = name.chars().map(plain).collect();
    let headers = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
    ];
    (headers, bytes).into_response()
}

fn table(title: &str, answered: anyhow::Result<Vec<RecordBatch>>) -> Result<Table, String> {
    let table = answered.and_then(|batches| Table::of(title, &batches));
    table.map_err(|problem| format!("{problem:#}"))
}

impl Console {
    /// The entries of the tenant that this console is for.
    pub(super) async fn view(&self) -> anyhow::Result<View> {
        let seen = self.copy.seen()?;
        let tenant = self.copy.client.tenant();
        let tables = self.engine.tables(&seen, Some(tenant), None).await?;
        Ok(View { seen, tables })
    }
}

impl View {
    /// The sums of some columns of a question that needs no values.
    pub(super) async fn sums(&self, name: &str, columns: &[&str]) -> anyhow::Result<Table> {
        let sums: Vec<_> = columns
            .iter()
            .map(|column| format!("SUM({column})"))
            .collect();
        let (sums, search) = (sums.join(", "), saved::find(name)?);
        let sql = format!("SELECT {sums} FROM (\n{}\n) AS t", search.sql);
        Table::of(
            search.title(),
            &self.tables.ask(&sql, Vec::new(), None).await?,
        )
    }

    /// The answer to a question that needs no values, with the way to all of it.
    pub(super) async fn table(&self, name: &str) -> anyhow::Result<Table> {
        let table = Table::answer(&self.tables, &saved::find(name)?).await?;
        let whole = Some(format!("/questions/{name}?format=csv"));
        Ok(Table { whole, ..table })
    }

    pub(super) async fn answer(
        &self,
        search: &Search,
        visitor: &Visitor,
        given: &[(String, String)],
        most: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let with = search.fill(&visitor.client, given)?;
        self.tables.ask(search.sql, with, most).await
    }
}
