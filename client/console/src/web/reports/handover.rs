//! What a report's recipient needs, and what their check will say.

use std::path::PathBuf;

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use candor_ledger::internal::base64;
use candor_ledger::verify::Outcome;

use crate::reports::{Report, recipients_policy};
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::monitoring::queries::file;
use crate::web::page::error::{PageError, PageResult, render};

const VERIFIER_FILE: &str = "candor-verify.html";

#[derive(Template)]
#[template(path = "handover.html")]
struct HandoverPage {
    /// The class and the markup of the report's own headline.
    headline: Option<(&'static str, String)>,
    is_proved: bool,
    has_case_file: bool,
    outcome: &'static str,
    verdict: Vec<(&'static str, String)>,
    warnings: Vec<String>,
    /// The report in base64. The page carries it, so that the console keeps no copy of its contents.
    report: String,
    file_stem: String,
}

pub(in crate::web) fn page(mut report: Report) -> PageResult {
    // Stating the question is up to the recipient.
    report.verdict.unstated = None;
    let outcome = report.verdict.outcome;
    render(&HandoverPage {
        headline: headline(&report.html),
        is_proved: outcome == Outcome::Proved,
        outcome: outcome.as_str(),
        verdict: report.verdict.lines(candor_runtime::now(), "the report"),
        warnings: report.warnings,
        has_case_file: report.has_case_file,
        file_stem: report.file_stem,
        report: base64(report.html.as_bytes()),
    })
}

/// Copies the headline, because a report is proved even if it shows violations. The report's
/// renderer has escaped all recorded text.
fn headline(html: &str) -> Option<(&'static str, String)> {
    let (_, rest) = html.split_once("<p class=\"headline ")?;
    let (answer, rest) = rest.split_once("\">")?;
    let (markup, _) = rest.split_once("</p>")?;
    let class = match answer {
        "yes" => "ok",
        "no" => "bad",
        _ => "warn",
    };
    Some((class, markup.to_owned()))
}

pub(in crate::web) async fn policy(State(console): Shared, _: User) -> Result<Response, PageError> {
    let text = recipients_policy(&console.config)?.to_text();
    Ok(file(text.into(), "text/plain; charset=utf-8", "policy.txt"))
}

pub(in crate::web) async fn verifier(_: User) -> Result<Response, PageError> {
    let Some(path) = find_verifier() else {
        let problem = "The browser verifier is not installed.".to_owned();
        return Err(PageError::Status(StatusCode::NOT_FOUND, problem));
    };
    let page = tokio::fs::read(path).await?;
    Ok(file(page, "text/html; charset=utf-8", VERIFIER_FILE))
}

/// Looks where a release installs the page, and beside this program.
pub(in crate::web) fn find_verifier() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let programs = program.parent()?;
    ["../share/candor", "."]
        .into_iter()
        .map(|directory| programs.join(directory).join(VERIFIER_FILE))
        .find(|path| path.is_file())
}
