//! The pages for saved queries, dashboards and ad hoc SQL.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use datafusion::arrow::array::RecordBatch;

use super::error::{PageError, PageResult, render};
use super::session::User;
use super::{Console, Shared};
use crate::replica::Snapshot;
use crate::reports::table::{COUNTED_MAX, Chart, Table};
use crate::sql::Tables;
use crate::sql::output::csv;
use crate::sql::saved::{self, Parameter, SavedQuery};

/// The dashboards: URL name, title and saved queries.
const DASHBOARDS: [(&str, &str, &[&str]); 5] = [
    ("reviews", "Reviews", &["waiting-for-review", "overrides"]),
    ("calls", "Calls", &["calls-by-hour", "latency", "anomalies"]),
    ("cache", "Cache and savings", &["cache"]),
    (
        "semantic",
        "Semantic cache",
        &["semantic-savings", "semantic-checks", "semantic-blocks"],
    ),
    (
        "models",
        "Models",
        &["without-approval", "model-changes", "approval-rates"],
    ),
];

#[derive(Template)]
#[template(path = "dashboard.html")]
struct DashboardPage {
    title: &'static str,
    parts: Vec<(Option<Chart>, Table)>,
    /// A related link: URL and text.
    related: Option<(&'static str, &'static str)>,
    as_of: String,
}

#[derive(Template)]
#[template(path = "query.html")]
struct QueryPage {
    title: &'static str,
    name: &'static str,
    fields: Vec<(Parameter, String)>,
    sql: String,
    /// Whether the user can edit the SQL.
    is_editable: bool,
    result: Option<Result<Table, String>>,
    as_of: String,
}

#[derive(Template)]
#[template(path = "queries.html")]
struct QueryListPage {
    queries: [SavedQuery; saved::ALL.len()],
}

/// The tables of the console's tenant at one snapshot.
pub(super) struct View {
    pub(super) snapshot: Snapshot,
    pub(super) tables: Tables,
}

type QueryString = Query<BTreeMap<String, String>>;

pub(super) async fn list(_: User) -> PageResult {
    render(&QueryListPage {
        queries: saved::ALL,
    })
}

pub(super) async fn dashboard(
    State(console): Shared,
    _: User,
    Path(name): Path<String>,
) -> PageResult {
    let dashboard = DASHBOARDS.into_iter().find(|(key, ..)| *key == name);
    let Some((_, title, names)) = dashboard else {
        let error = "Page not found.".to_owned();
        return Err(PageError::Status(StatusCode::NOT_FOUND, error));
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
    let as_of = view.snapshot.as_of();
    let related = match name.as_str() {
        "cache" => Some(("/queries/savings", "Calculate savings at your own prices")),
        "models" => Some((
            "/findings",
            "See expired approvals, failed evaluations and other findings",
        )),
        _ => None,
    };
    render(&DashboardPage {
        title,
        parts,
        related,
        as_of,
    })
}

pub(super) async fn cases(
    console: Shared,
    user: User,
    params: QueryString,
) -> Result<Response, PageError> {
    run_saved(console, user, Path("cases".to_owned()), params).await
}

pub(super) async fn run_saved(
    State(console): Shared,
    user: User,
    Path(name): Path<String>,
    Query(mut params): QueryString,
) -> Result<Response, PageError> {
    let saved_query = saved::find(&name)?;
    let wants_csv = params.remove("format").is_some();
    let fields: Vec<_> = saved_query
        .parameters()
        .map(|field| (field, params.get(field.name).cloned().unwrap_or_default()))
        .collect();
    let view = console.view().await?;
    let max_rows = (!wants_csv).then_some(COUNTED_MAX);
    let should_run = fields.is_empty() || !params.is_empty();
    let batches_result = if should_run {
        Some(
            view.run(
                &saved_query,
                &user,
                &params.into_iter().collect::<Vec<_>>(),
                max_rows,
            )
            .await,
        )
    } else {
        None
    };
    if wants_csv {
        let batches = batches_result.unwrap_or_else(|| Ok(Vec::new()))?;
        return Ok(file(
            csv(&saved_query.in_csv_order(&batches)?)?,
            "text/csv; charset=utf-8",
            &format!("{name}.csv"),
        ));
    }
    let result = batches_result.map(|batches_result| table(saved_query.title(), batches_result));
    let page = QueryPage {
        title: saved_query.title(),
        name: saved_query.name,
        fields,
        sql: saved_query.sql.to_owned(),
        is_editable: false,
        result,
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

pub(super) async fn sql(State(console): Shared, _: User, Query(params): QueryString) -> PageResult {
    let view = console.view().await?;
    let sql = params.get("sql").cloned().unwrap_or_default();
    let result = match sql.trim() {
        "" => None,
        sql => Some(table(
            "Result",
            view.tables.query(sql, Vec::new(), Some(COUNTED_MAX)).await,
        )),
    };
    render(&QueryPage {
        title: "SQL query",
        name: "",
        fields: Vec::new(),
        sql,
        is_editable: true,
        result,
        as_of: view.snapshot.as_of(),
    })
}

/// Builds a response that downloads a file.
pub(super) fn file(bytes: Vec<u8>, content_type: &'static str, name: &str) -> Response {
    let sanitize = |char: char| {
        if char.is_ascii_alphanumeric() || char == '.' {
            char
        } else {
            '-'
        }
    };
    let name: String = name.chars().map(sanitize).collect();
    let headers = [
        (header::CONTENT_TYPE, content_type.to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
    ];
    (headers, bytes).into_response()
}

fn table(title: &str, batches_result: anyhow::Result<Vec<RecordBatch>>) -> Result<Table, String> {
    let table = batches_result.and_then(|batches| Table::of(title, &batches));
    table.map_err(|error| format!("{error:#}"))
}

impl Console {
    /// Returns a view of the entries of the console's tenant.
    pub(super) async fn view(&self) -> anyhow::Result<View> {
        let snapshot = self.replica.snapshot()?;
        let tenant = self.replica.client.tenant();
        let tables = self.engine.tables(&snapshot, Some(tenant), None).await?;
        Ok(View { snapshot, tables })
    }
}

impl View {
    /// Sums columns of a saved query that has no parameters.
    pub(super) async fn sums(&self, name: &str, columns: &[&str]) -> anyhow::Result<Table> {
        let sums: Vec<_> = columns
            .iter()
            .map(|column| format!("SUM({column})"))
            .collect();
        let (sums, saved_query) = (sums.join(", "), saved::find(name)?);
        let sql = format!("SELECT {sums} FROM (\n{}\n) AS t", saved_query.sql);
        Table::of(
            saved_query.title(),
            &self.tables.query(&sql, Vec::new(), None).await?,
        )
    }

    /// Runs a saved query that has no parameters, and adds its CSV link.
    pub(super) async fn table(&self, name: &str) -> anyhow::Result<Table> {
        let table = Table::from_saved_query(&self.tables, &saved::find(name)?).await?;
        let csv_url = Some(format!("/queries/{name}?format=csv"));
        Ok(Table { csv_url, ..table })
    }

    pub(super) async fn run(
        &self,
        saved_query: &SavedQuery,
        user: &User,
        params: &[(String, String)],
        max_rows: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let bound = saved_query.bind(&user.client, params)?;
        self.tables.query(saved_query.sql, bound, max_rows).await
    }
}
