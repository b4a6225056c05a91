//! The report form and the report download.

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;

use super::Shared;
use super::error::{PageError, PageResult, render};
use super::queries::file;
use super::session::User;
use crate::reports::ReportArgs;

#[derive(Template)]
#[template(path = "reports.html")]
struct Page {}

#[derive(Deserialize)]
pub(super) struct ReportForm {
    #[serde(default)]
    case: String,
    #[serde(default)]
    person: String,
    #[serde(default)]
    since: String,
    #[serde(default)]
    until: String,
    contents: Option<String>,
}

pub(super) async fn form_page(_: User) -> PageResult {
    render(&Page {})
}

pub(super) async fn report(
    State(console): Shared,
    user: User,
    Query(form): Query<ReportForm>,
) -> Result<Response, PageError> {
    let contents = form.contents.is_some();
    let scope = [&form.case, &form.person, &form.since, &form.until];
    let args = ReportArgs::new(scope.map(String::as_str), contents);
    let snapshot = console.replica.snapshot()?;
    let report = args
        .report(&user.client, &console.engine, &snapshot)
        .await?;
    Ok(file(
        report.into(),
        "text/html; charset=utf-8",
        "report.html",
    ))
}
