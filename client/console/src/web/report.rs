//! Reports to hand over: about a case, a person or a period.

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;

use super::Shared;
use super::error::{Problem, Shown, show};
use super::queries::file;
use super::session::Visitor;
use crate::reports::Question;

#[derive(Template)]
#[template(path = "reports.html")]
struct Page {}

#[derive(Deserialize)]
pub(super) struct Given {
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

pub(super) async fn ask(_: Visitor) -> Shown {
    show(&Page {})
}

pub(super) async fn report(
    State(console): Shared,
    visitor: Visitor,
    Query(given): Query<Given>,
) -> Result<Response, Problem> {
    let contents = given.contents.is_some();
    let about = [&given.case, &given.person, &given.since, &given.until];
    let question = Question::new(about.map(String::as_str), contents);
    let seen = console.copy.seen()?;
    let report = question
        .report(&visitor.client, &console.engine, &seen)
        .await?;
    Ok(file(
        report.into(),
        "text/html; charset=utf-8",
        "report.html",
    ))
}
