//! The report form and the report download.

use anyhow::{Context as _, anyhow};
use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::response::Response;
use candor_runtime::now;
use clap::ValueEnum as _;
use serde::Deserialize;

use super::report_job;
use crate::reports::law::Law;
use crate::reports::{Disclosure, ReportArgs, Sources};
use crate::sql::saved::time_bound;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::monitoring::queries::file;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::form::{InField as _, invalid};
use crate::web::page::frame::Frame;
use crate::web::page::range::zoned_bound;

#[derive(Template)]
#[template(path = "reports.html")]
struct ReportPage {
    laws: Vec<(&'static str, String)>,
    models: Vec<String>,
    chosen: InitialValues,
}

/// The fields that a link to the form fills in.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::web) struct InitialValues {
    model: String,
    version: String,
    category: String,
    since: String,
    until: String,
}

pub(in crate::web) async fn form_page(
    State(console): Shared,
    user: User,
    Query(chosen): Query<InitialValues>,
) -> PageResult {
    let snapshot = console.replica.snapshot()?;
    let tenant = Some(user.client.tenant());
    let tables = console.engine.tables(&snapshot, tenant, None).await?;

    let mut models = Vec::new();
    let add = |[model]: [Option<&str>; 1]| {
        models.extend(model.map(str::to_owned));
        Ok(())
    };
    let sql = "SELECT DISTINCT as_typed(model) FROM lifecycle ORDER BY 1 LIMIT 200";
    tables.each_row(sql, Vec::new(), add).await?;

    render(&ReportPage {
        laws: Law::built_in()?,
        models,
        chosen,
    })
}

/// Takes its fields from a link, or from a posted form, which keeps a person's name out of the URL.
pub(in crate::web) async fn report(
    State(console): Shared,
    user: User,
    Form(form): Form<Vec<(String, String)>>,
) -> Result<Response, PageError> {
    let mut args = ReportArgs::default();
    let mut shows_verdict = false;
    let mut is_last_quarter = false;
    let laws = Law::built_in()?;
    for (name, value) in form {
        let text = Some(zoned_bound(&name, value.trim(), &Frame::current().zone))
            .filter(|text| !text.is_empty());
        match name.as_str() {
            "case" => args.filter.case = text,
            "person" => args.filter.person = text,
            "since" => args.filter.since = text,
            "until" => args.filter.until = text,
            "model" => args.filter.model = text,
            "version" | "model_version" => args.filter.model_version = text,
            "category" => args.filter.category = text,
            "include" => args.include.push(value),
            "contents" => args.contents = true,
            // The form's buttons share this name, so that only one of them can count.
            "check" => {
                shows_verdict = !value.is_empty();
                is_last_quarter = value == "last-quarter";
            }
            "no_proof" => args.no_proof = true,
            "disclose" => {
                let disclosure = Disclosure::from_str(&value, false);
                args.disclose
                    .push(disclosure.map_err(|error| anyhow!(error))?);
            }
            // Any other name would be read as a file on the server.
            "law" if laws.iter().any(|(law, _)| *law == value) => args.law.push(value.into()),
            "law" => return Err(anyhow!("unknown law `{value}`").into()),
            _ => {}
        }
    }

    if is_last_quarter {
        let zone = &Frame::current().zone;
        let (first, last) = quarter_before(&zone.day(now())).context("today has no date")?;
        args.filter.since = Some(zoned_bound("since", &first, zone));
        args.filter.until = Some(zoned_bound("until", &last, zone));
    }

    if !args.include.is_empty() && !args.contents {
        let message =
            "No report was made: a candidate can only be added together with the contents.";
        return Err(invalid("contents", message).into());
    }

    let filter = &args.filter;
    if filter.model_version.is_some() && filter.model.is_none() {
        return Err(invalid("model", "Enter the model that this version belongs to.").into());
    }
    time_bound("since", filter.since.as_deref().unwrap_or_default()).in_field("since")?;
    filter.check_period().in_field("until")?;

    args.catch_up(&console.replica).await?;
    if shows_verdict {
        return report_job::start(console, user, args).await;
    }

    let sources = Sources {
        client: &user.client,
        engine: &console.engine,
        snapshot: &console.replica.snapshot()?,
        folder: &console.folder,
        config: &console.config,
    };
    let report = args.report(&sources, None).await?;
    let name = format!("{}.html", report.file_stem);
    Ok(file(report.html.into(), "text/html; charset=utf-8", &name))
}

/// Returns the first and the last day of the quarter before a day such as `2027-02-14`.
fn quarter_before(day: &str) -> Option<(String, String)> {
    let year: u32 = day.get(..4)?.parse().ok()?;
    let month: u32 = day.get(5..7)?.parse().ok()?;
    let (year, first, last) = match month {
        1..=3 => (year - 1, "10-01", "12-31"),
        4..=6 => (year, "01-01", "03-31"),
        7..=9 => (year, "04-01", "06-30"),
        _ => (year, "07-01", "09-30"),
    };
    Some((format!("{year}-{first}"), format!("{year}-{last}")))
}
