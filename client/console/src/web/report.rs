//! The report form and the report download.

use anyhow::anyhow;
use askama::Template;
use axum::Form;
use axum::extract::State;
use axum::response::Response;
use clap::ValueEnum as _;

use super::Shared;
use super::error::{PageError, PageResult, render};
use super::queries::file;
use super::session::User;
use crate::reports::law::Law;
use crate::reports::{Disclosure, ReportArgs, Sources};

#[derive(Template)]
#[template(path = "reports.html")]
struct Page {
    laws: Vec<(&'static str, String)>,
}

pub(super) async fn form_page(_: User) -> PageResult {
    render(&Page {
        laws: Law::built_in()?,
    })
}

/// Takes its fields from a link, or from a posted form, which keeps a person's name out of the URL.
pub(super) async fn report(
    State(console): Shared,
    user: User,
    Form(form): Form<Vec<(String, String)>>,
) -> Result<Response, PageError> {
    let (mut args, laws) = (ReportArgs::default(), Law::built_in()?);
    for (name, value) in form {
        let text = Some(value.trim().to_owned()).filter(|text| !text.is_empty());
        match name.as_str() {
            "case" => args.filter.case = text,
            "person" => args.filter.person = text,
            "since" => args.filter.since = text,
            "until" => args.filter.until = text,
            "contents" => args.contents = true,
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
    let sources = Sources {
        client: &user.client,
        engine: &console.engine,
        snapshot: &console.replica.snapshot()?,
        folder: &console.folder,
        config: &console.config,
    };
    Ok(file(
        args.report(&sources).await?.html.into(),
        "text/html; charset=utf-8",
        "report.html",
    ))
}
