//! Finding a case, reading its story, and deciding about it.

use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::{ChangeOptions, Client, NewRecord, Story};
use candor_ledger::ids::Seq;
use candor_ledger::shown::shown;
use serde::Deserialize;

use super::Shared;
use super::error::{Problem, Shown, show};
use super::queries::file;
use super::session::{Visitor, new_secret};
use crate::replica::as_of;

#[derive(Template)]
#[template(path = "case.html")]
struct Case {
    id: String,
    name: String,
    story: String,
    has_contents: bool,
    /// Tells this form from others.
    form: String,
    as_of: String,
}

#[derive(Deserialize)]
pub(super) struct Which {
    id: String,
    contents: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Review {
    id: String,
    reviewer: String,
    action: String,
    prediction: String,
    reason: String,
    form: String,
}

async fn story(client: &Client, which: &Which) -> Result<Story, Problem> {
    let subject = candor_records::subject(&which.id).map_err(anyhow::Error::msg)?;
    Ok(client.story(&subject, which.contents.is_some()).await?)
}

pub(super) async fn show_story(visitor: Visitor, Query(which): Query<Which>) -> Shown {
    let story = story(&visitor.client, &which).await?;
    let under = story.trail.checkpoint.as_ref();
    let as_of = under.map(|under| as_of(under, Seq(0)));
    show(&Case {
        name: shown(&which.id).to_string(),
        id: which.id,
        story: story.article()?,
        has_contents: which.contents.is_some(),
        form: new_secret(),
        as_of: as_of.unwrap_or_default(),
    })
}

pub(super) async fn evidence(
    visitor: Visitor,
    Query(which): Query<Which>,
) -> Result<Response, Problem> {
    let story = story(&visitor.client, &which).await?;
    let evidence = story.trail.evidence(&[])?.render();
    Ok(file(
        evidence.into(),
        "application/json",
        &format!("{}.json", which.id),
    ))
}

pub(super) async fn page(
    visitor: Visitor,
    Query(which): Query<Which>,
) -> Result<Response, Problem> {
    let page = story(&visitor.client, &which).await?.page()?;
    Ok(file(
        page.into(),
        "text/html; charset=utf-8",
        &format!("{}.html", which.id),
    ))
}

/// What a person decides about a case, with the reason as content that can be erased.
pub(super) async fn review(
    State(console): Shared,
    visitor: Visitor,
    Form(given): Form<Review>,
) -> Result<Response, Problem> {
    let id = askama::filters::urlencode_strict(&given.id)?;
    let story = Redirect::to(&format!("/case?id={id}")).into_response();
    if given.reason.trim().is_empty() && !["confirm", "use"].contains(&given.action.as_str()) {
        return Err(told("Say why: whoever looks into the case later will ask."));
    }
    if given.prediction.trim().is_empty() && given.action == "override" {
        return Err(told("Say what the decision is instead."));
    }
    let prediction = Some(given.prediction.trim()).filter(|instead| !instead.is_empty());
    let said = serde_json::json!({
        "action": given.action, "reviewer": given.reviewer.trim(), "prediction": prediction,
    });
    let subject = candor_records::subject(&given.id).map_err(anyhow::Error::msg)?;
    let schema = candor_records::schema_of("review");
    let mut record = NewRecord::new(subject, "review", &schema, &said.to_string())?;
    if !given.reason.trim().is_empty() {
        record = record.with(
            "reason",
            "text/plain; charset=utf-8",
            given.reason.trim().to_owned(),
        );
    }
    // It goes on when the browser does not wait, and a second click waits for the first.
    let recorded = tokio::spawn(async move {
        let mut sent = console.sent.lock().await;
        if !sent.contains(&given.form) {
            let options = ChangeOptions::default();
            visitor.client.add_record(record, options).await?;
            sent.insert(given.form);
        }
        anyhow::Ok(())
    });
    recorded.await??;
    Ok(story)
}

fn told(problem: &str) -> Problem {
    Problem::Told(StatusCode::UNPROCESSABLE_ENTITY, problem.to_owned())
}
