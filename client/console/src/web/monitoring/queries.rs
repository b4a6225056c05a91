//! The pages for saved queries and ad hoc SQL.

use askama::Template;
use axum::Form;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Redirect, Response};
use datafusion::arrow::array::RecordBatch;
use tokio::task::block_in_place;

use crate::reports::table::Table;
use crate::sql::output::{self, csv};
use crate::sql::persons::pseudonyms;
use crate::sql::saved::{self, Parameter, ParameterError, SavedQuery};
use crate::sql::seq_condition;
use crate::sql::window::{Part, Source};
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::filter::PageFilter;
use crate::web::page::form::InField as _;
use crate::web::page::frame::{Frame, RANGE_PARAMS, url};
use crate::web::page::listing::{Listing, ROWS_COMPACT, ROWS_FULL_PAGE};
use crate::web::page::range::{Range, zoned_bound};
use crate::web::page::view::View;

/// The ID of the table on a query's page.
const RESULT: &str = "rows";

/// The saved queries that read no reviews, and nothing outside their time range.
const WITHIN_RANGE: [&str; 13] = [
    "anomalies",
    "approval-rates",
    "cache",
    "calls-by-hour",
    "calls-without-policy",
    "decision-latency",
    "latency",
    "model-decisions",
    "model-uses",
    "semantic-blocks",
    "semantic-checks",
    "semantic-savings",
    "without-policy",
];

#[derive(Template)]
#[template(path = "query.html")]
struct QueryPage {
    title: &'static str,
    filter: PageFilter,
    fields: Vec<Field>,
    sql: String,
    /// Whether the user can edit the SQL.
    is_editable: bool,
    result: Option<Result<Table, String>>,
    /// The parameter that the error in `result` is about.
    invalid_parameter: Option<String>,
    as_of: String,
}

#[derive(Template)]
#[template(path = "queries.html")]
struct QueryListPage {
    queries: [SavedQuery; saved::ALL.len()],
}

/// An input for a parameter of a saved query.
struct Field {
    name: &'static str,
    label: String,
    value: String,
    is_required: bool,
}

pub(in crate::web) async fn list(_: User) -> PageResult {
    render(&QueryListPage {
        queries: saved::ALL,
    })
}

/// Turns a query's form into its URL, in which a person appears only as pseudonyms.
pub(in crate::web) async fn submit(
    State(console): Shared,
    user: User,
    Form(mut form): Form<Vec<(String, String)>>,
) -> Result<Redirect, PageError> {
    for (name, value) in &mut form {
        if name == "person" && !value.trim().is_empty() {
            let candidates = pseudonyms(&user.client, value.trim())
                .await
                .in_field("person")?;
            *value = match console.view().await?.tables.recorded(&candidates).await? {
                (_, 0) => user.client.pseudonym(value.trim()),
                (recorded, _) => recorded,
            };
        }
    }

    let params: Vec<_> = form
        .iter()
        .filter(|(name, _)| name != "page")
        .map(|(name, value)| (name.as_str(), value.trim()))
        .collect();
    Ok(Redirect::to(&url(&Frame::current().path, &params)))
}

/// Shows a saved query's page, or downloads its rows if the URL has a `format`.
pub(in crate::web) async fn run_saved(
    State(console): Shared,
    user: User,
    Path(name): Path<String>,
) -> Result<Response, PageError> {
    let query = saved::find(&name)?;
    let frame = Frame::current();
    let is_range =
        |name: &str| name == "range" || (query.has_range() && RANGE_PARAMS.contains(&name));

    // A dashboard's filter applies to any query that has no parameter of that name.
    let is_filter = |name: &str| {
        ["model", "environment"].contains(&name)
            && query.parameters().all(|parameter| parameter.name != name)
    };
    let mut filter = PageFilter::from_frame(&frame);
    if !is_filter("model") {
        filter.model.clear();
    }

    let supplied = frame.params_except(|name| {
        is_range(name) || is_filter(name) || name == "format" || name.starts_with(RESULT)
    });
    let owned = supplied
        .iter()
        .map(|(name, value)| ((*name).to_owned(), zoned_bound(name, value, &frame.zone)));
    let mut params: Vec<_> = owned.collect();
    if query.has_range() {
        params.extend(frame.range.bounds()?);
    }

    let is_within_range = query.has_range() && WITHIN_RANGE.contains(&query.name);
    let period = is_within_range.then(|| frame.range.period());
    let view = console.filtered_view_of(filter, period).await?;
    if !frame.param("format").is_empty() {
        let params = query.bind(&user.client, &params).await?;
        let sql = view.narrowed(&query, &params).await?;
        let rows = view.matching(Source::Sql(&sql, params), RESULT).await?;
        if frame.param("format") == "excel" {
            return Ok(spreadsheet(&rows, &name)?);
        }

        let bytes = csv(&rows)?;
        let name = format!("{name}.csv");
        return Ok(file(bytes, "text/csv; charset=utf-8", &name));
    }

    let fields: Vec<_> = query
        .parameters()
        .filter(|parameter| !is_range(parameter.name))
        .map(|parameter| Field::new(parameter, &frame))
        .collect();
    let result = async {
        let params = query.bind(&user.client, &params).await?;
        let sql = view.narrowed(&query, &params).await?;
        let listing = Listing {
            id: RESULT,
            title: "Result",
            source: saved_source(&name, &sql, params),
            rows: ROWS_FULL_PAGE,
            empty: empty_text(&name),
        };
        let csv_url = Some(frame.link(&view.csv_url(&name, RESULT, supplied.clone())));
        anyhow::Ok(Table {
            csv_url,
            ..view.list(listing).await?
        })
    };
    let awaits_input = supplied.is_empty() && fields.iter().any(|field| field.is_required);
    let result = if awaits_input {
        None
    } else {
        Some(result.await)
    };

    let invalid_parameter = match &result {
        Some(Err(error)) => ParameterError::parameter_name(error).map(str::to_owned),
        _ => None,
    };
    let page = QueryPage {
        title: query.title(),
        filter: view.filter.clone(),
        fields,
        sql: query.sql.to_owned(),
        is_editable: false,
        invalid_parameter,
        result: result.map(|result| result.map_err(|error| format!("{error:#}"))),
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

/// Shows the result of a typed statement, or downloads it if the URL has a `format`.
pub(in crate::web) async fn sql(State(console): Shared, _: User) -> Result<Response, PageError> {
    let view = console.view().await?;
    let frame = Frame::current();
    let sql = frame.param("sql");
    if !frame.param("format").is_empty() {
        let rows = view.matching(Source::Typed(sql), RESULT).await?;
        return Ok(block_in_place(|| spreadsheet(&rows, "query"))?);
    }

    let mut result = None;
    if sql.trim().is_empty() {
        // A worker gets ready while the user types.
        tokio::spawn(async move {
            if let Ok(view) = console.view().await {
                drop(
                    view.tables
                        .part(&Source::Typed("SELECT 1"), Part::first(None))
                        .await,
                );
            }
        });
    } else {
        let listing = Listing {
            id: RESULT,
            title: "Result",
            source: Source::Typed(sql),
            rows: ROWS_FULL_PAGE,
            empty: "The query returned no rows.",
        };
        let mut params = frame.params_except(|name| name.ends_with("-page"));
        params.push(("format", "excel"));
        let csv_url = Some(url("/sql", &params));
        let table = view.window(listing).await;
        result = Some(table.map(|(table, _)| Table { csv_url, ..table }));
    }

    let page = QueryPage {
        title: "SQL query",
        filter: PageFilter::default(),
        fields: Vec::new(),
        sql: sql.to_owned(),
        is_editable: true,
        invalid_parameter: None,
        result: result.map(|result| result.map_err(|error| format!("{error:#}"))),
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

impl Field {
    fn new(Parameter { name, description }: Parameter, frame: &Frame) -> Self {
        let mut words = description.trim_start_matches("the ").chars();
        let initial = words.next().map(|initial| initial.to_ascii_uppercase());
        Self {
            name,
            label: initial.into_iter().chain(words).collect(),
            value: frame.param(name).to_owned(),
            is_required: !description.contains("(optional)"),
        }
    }
}

impl QueryPage {
    /// Returns the query's error, if it is about this field.
    fn error_in(&self, field: &Field) -> Option<&str> {
        match &self.result {
            Some(Err(error)) if self.invalid_parameter.as_deref() == Some(field.name) => {
                Some(error)
            }
            _ => None,
        }
    }

    /// Returns whether an error is shown beside an input: the SQL, or a parameter.
    fn has_field_error(&self) -> bool {
        self.is_editable
            || self
                .fields
                .iter()
                .any(|field| self.error_in(field).is_some())
    }
}

/// For a saved query that joins stored results to `entries`, selects the entries that it joins.
fn joined_entries(name: &str) -> Option<&'static str> {
    Some(match name {
        "overrides" => {
            "WITH listed AS (
               SELECT seq, decision_seq FROM case_reviews WHERE is_override
                 AND occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
             ) SELECT seq FROM listed UNION ALL SELECT decision_seq FROM listed"
        }
        "waiting-for-review" => "SELECT seq FROM required_reviews WHERE is_waiting",
        "without-approval" => "SELECT seq FROM unapproved_uses",
        _ => return None,
    })
}

/// Returns the rows of a saved query. If each is a stored result, counting them reads no segment.
fn saved_source<'s>(name: &str, sql: &'s str, params: Vec<(String, String)>) -> Source<'s> {
    let count_sql = match name {
        "overrides" => {
            "SELECT COUNT(*) AS total FROM case_reviews WHERE is_override
               AND occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)"
        }
        _ => return Source::Sql(sql, params),
    };
    Source::Counted {
        sql,
        params,
        count_sql,
    }
}

/// Explains why a saved query may have no rows.
fn empty_text(name: &str) -> &'static str {
    match name {
        "cases" | "person" => "No records match in this time range. Part of a name finds nothing.",
        "anomalies" => {
            "No decision or call in this time range had low confidence, high latency or an error."
        }
        "approval-rates" => {
            "No model version made 20 decisions of one category in this time range."
        }
        "cache" | "calls-by-hour" | "latency" => {
            "No model calls in this time range. The gateway records them."
        }
        "not-cached" => {
            "No record in this time range gives a reason. The gateway records one for each response that it could not cache."
        }
        "completeness" => {
            "No gateway or buffered SDK has numbered a record more than ten minutes ago."
        }
        "erased" => "Nothing has been erased.",
        "holds" => "No case is under a legal hold.",
        "model-changes" => "No model events in this time range.",
        "overrides" => "No decision was overridden in this time range.",
        "semantic-blocks" | "semantic-checks" | "semantic-savings" => {
            "Nothing in this time range. The semantic cache is enabled for each route of the gateway."
        }
        "waiting-for-review" => "No decision is waiting for a review.",
        "without-approval" => "No recorded decision or call used a model version without approval.",
        _ => "No results.",
    }
}

/// Builds a response that downloads a file.
pub(in crate::web) fn file(bytes: Vec<u8>, content_type: &'static str, name: &str) -> Response {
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

/// Builds a response that downloads rows as CSV for Excel.
pub(in crate::web) fn spreadsheet(rows: &[RecordBatch], name: &str) -> anyhow::Result<Response> {
    let bytes = output::spreadsheet(rows)?;
    let name = format!("{name}.csv");
    Ok(file(bytes, "text/csv; charset=utf-8", &name))
}

impl View {
    /// Returns a saved query's SQL. If stored results have its rows, it reads only their segments.
    async fn narrowed(
        &self,
        query: &SavedQuery,
        params: &[(String, String)],
    ) -> anyhow::Result<String> {
        let Some((joined, segment)) =
            joined_entries(query.name).zip(self.snapshot.segments.first())
        else {
            return Ok(query.sql.to_owned());
        };

        let size = segment.seqs.end - segment.seqs.start;
        let sql = format!(
            "SELECT DISTINCT CAST(seq AS BIGINT) / {size} AS number FROM ({joined}) AS joined
             WHERE seq IS NOT NULL ORDER BY number"
        );
        let mut seqs = Vec::new();
        let add = |[number]: [Option<&str>; 1]| {
            let first = number.unwrap_or_default().parse::<u64>()? * size;
            seqs.push(first..first + size);
            Ok(())
        };
        self.tables.each_row(&sql, params.to_vec(), add).await?;

        let within = seq_condition(seqs);
        Ok(format!(
            "WITH entries AS (SELECT * FROM entries WHERE {within})\n{}",
            query.sql
        ))
    }

    /// Returns the URL of a saved query's rows, filtered and sorted like those of a table.
    fn csv_url(&self, name: &str, table: &str, params: Vec<(&str, &str)>) -> String {
        let frame = Frame::current();
        let state = ["filter", "sort"].map(|control| {
            (
                format!("{RESULT}-{control}"),
                frame.param(&format!("{table}-{control}")),
            )
        });
        let state = state.iter().map(|(name, value)| (name.as_str(), *value));
        let pairs = params
            .into_iter()
            .chain(self.filter.pairs())
            .chain(state)
            .chain([("format", "excel")])
            .collect::<Vec<_>>();
        url(&format!("/queries/{name}"), &pairs)
    }

    /// Lists a saved query that needs no parameters, in the page's time range if both have one.
    pub(in crate::web) async fn table(&self, name: &str) -> anyhow::Result<Table> {
        let query = saved::find(name)?;
        let frame = Frame::current();
        let is_ranged = query.has_range() && frame.has_range();
        let params = if is_ranged {
            frame.range.bounds()?
        } else {
            query.all_time()?
        };
        let sql = self.narrowed(&query, &params).await?;
        let table = self.list(Listing {
            id: name,
            title: query.title(),
            source: saved_source(name, &sql, params),
            rows: ROWS_COMPACT,
            empty: empty_text(name),
        });

        let range = if is_ranged {
            frame.range.key.as_str()
        } else {
            ""
        };
        Ok(Table {
            csv_url: Some(self.csv_url(name, name, vec![("range", range)])),
            scope: (frame.has_range() && !is_ranged).then(|| Range::default().label),
            ..table.await?
        })
    }
}
