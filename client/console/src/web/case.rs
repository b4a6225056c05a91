//! The case page: a decision's timeline, its downloads and the review form.

use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::{AnchorOptions, ChangeOptions, Client, NewRecord, Story};
use candor_ledger::entry::tenant;
use candor_ledger::escape::escaped;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::ids::Seq;
use serde::Deserialize;

use super::Shared;
use super::error::{PageError, PageResult, render};
use super::queries::file;
use super::session::{User, new_secret};
use super::trace::Tree;
use crate::governance::approvers;
use crate::replica::as_of;
use crate::reports::verdict::CaseVerdict;

#[derive(Template)]
#[template(path = "case.html")]
struct CasePage {
    id: String,
    name: String,
    story: String,
    verdict: Option<CaseVerdict>,
    tree: Option<Tree>,
    has_contents: bool,
    token: String,
    /// A random ID that detects duplicate submissions of the form.
    form: String,
    as_of: String,
}

#[derive(Deserialize)]
pub(super) struct CaseParams {
    id: String,
    contents: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct ReviewForm {
    id: String,
    reviewer: String,
    action: String,
    prediction: String,
    reason: String,
    contested: Option<String>,
    form: String,
    #[serde(default)]
    token: String,
}

async fn story(client: &Client, params: &CaseParams) -> Result<Story, PageError> {
    let subject = candor_records::parse_subject(&params.id).map_err(anyhow::Error::msg)?;
    if tenant::is_subject(&subject) {
        let error = "This is the tenant's register, not a case. Ledger entries lists its records.";
        return Err(PageError::Status(StatusCode::NOT_FOUND, error.to_owned()));
    }
    Ok(client.story(&subject, params.contents.is_some()).await?)
}

pub(super) async fn timeline(
    State(console): Shared,
    user: User,
    Query(params): Query<CaseParams>,
) -> PageResult {
    let story = story(&user.client, &params).await?;
    let checkpoint = story.trail.checkpoint.as_ref();
    let as_of = checkpoint.map(|checkpoint| as_of(checkpoint, Seq(0)));
    render(&CasePage {
        name: escaped(&params.id).to_string(),
        id: params.id,
        story: story.article()?,
        verdict: CaseVerdict::of(&story.judge(&approvers(&console.folder)?)),
        tree: Tree::of_case(story.trail.entries.iter().map(|event| &event.entry)),
        token: user.form_token,
        has_contents: params.contents.is_some(),
        form: new_secret(),
        as_of: as_of.unwrap_or_default(),
    })
}

/// Returns a case's evidence, with the heads and time stamps that the ledger has.
async fn anchored(client: &Client, story: &Story) -> anyhow::Result<EvidenceFile> {
    let (evidence, options) = (story.trail.evidence(&[])?, AnchorOptions::default());
    Ok(client.anchor_evidence(evidence, &options).await?)
}

pub(super) async fn evidence(
    user: User,
    Query(params): Query<CaseParams>,
) -> Result<Response, PageError> {
    let story = story(&user.client, &params).await?;
    let evidence = anchored(&user.client, &story).await?.render();
    Ok(file(
        evidence.into(),
        "application/json",
        &format!("{}.json", params.id),
    ))
}

pub(super) async fn page(
    user: User,
    Query(params): Query<CaseParams>,
) -> Result<Response, PageError> {
    let story = story(&user.client, &params).await?;
    let page = story.page_with(&anchored(&user.client, &story).await?)?;
    Ok(file(
        page.into(),
        "text/html; charset=utf-8",
        &format!("{}.html", params.id),
    ))
}

/// Records a human review. The reason is stored as erasable content.
pub(super) async fn review(
    State(console): Shared,
    user: User,
    Form(form): Form<ReviewForm>,
) -> Result<Response, PageError> {
    user.check_form(&form.token)?;
    let id = askama::filters::urlencode_strict(&form.id)?;
    let story = Redirect::to(&format!("/case?id={id}")).into_response();
    if form.reason.trim().is_empty() && !["confirm", "use"].contains(&form.action.as_str()) {
        return Err(invalid_input("A reason is required for this action."));
    }
    if form.prediction.trim().is_empty() && form.action == "override" {
        return Err(invalid_input("An override requires the new decision."));
    }
    let prediction = Some(form.prediction.trim()).filter(|text| !text.is_empty());
    let fields = serde_json::json!({
        "action": form.action, "reviewer": form.reviewer.trim(), "prediction": prediction,
        "reason_code": form.contested.as_ref().map(|_| "contested"),
    });
    let subject = candor_records::parse_subject(&form.id).map_err(anyhow::Error::msg)?;
    let schema = candor_records::schema_of("review");
    let mut record = NewRecord::new(subject, "review", &schema, &fields.to_string())?;
    if !form.reason.trim().is_empty() {
        record = record.with(
            "reason",
            "text/plain; charset=utf-8",
            form.reason.trim().to_owned(),
        );
    }
    // The task completes even if the browser disconnects. The lock makes a duplicate wait for the
    // first submission.
    let recorded = tokio::spawn(async move {
        let mut submitted_forms = console.submitted_forms.lock().await;
        if !submitted_forms.contains(&form.form) {
            let options = ChangeOptions::default();
            user.client.add_record(record, options).await?;
            submitted_forms.insert(form.form);
        }
        anyhow::Ok(())
    });
    recorded.await??;
    Ok(story)
}

fn invalid_input(error: &str) -> PageError {
    PageError::Status(StatusCode::UNPROCESSABLE_ENTITY, error.to_owned())
}
