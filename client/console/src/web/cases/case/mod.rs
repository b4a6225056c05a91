//! The case page: what was decided, its verdict, its timeline, its downloads and its forms.

use std::collections::HashSet;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::internal::find::Reader;
use candor_client::internal::{CaseSetExt as _, ClientExt as _, StoryExt as _};
use candor_client::{AnchorOptions, AuditTrail, Client, Error, ErrorCode, Story, internal};
use candor_ledger::entry::{Body, Subject, tenant};
use candor_ledger::escape::escaped;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry;
use candor_ledger::rules::{roles, settings};
use candor_records::record::view::Record;
use candor_records::transcript::Transcript;
use serde::Deserialize;

mod choices;
pub(super) mod consequence;
pub(in crate::web) mod conversation;
pub(in crate::web) mod review;
mod summary;
mod timeline;
mod trails;

use super::trace::Tree;
use crate::internal_records::is_internal;
use crate::replica::as_of;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams};
use crate::web::findings::attention::CaseFindings;
use crate::web::monitoring::queries::file;
use crate::web::page::error::{PageError, render};
use crate::web::page::frame::url;
use consequence::CaseJudge;
use conversation::Conversation;
use review::ReviewForm;
use summary::CaseSummary;
use timeline::Timeline;
pub(in crate::web) use trails::Trails;

#[derive(Template)]
#[template(path = "case.html")]
struct CasePage {
    id: String,
    name: String,
    outcome: Option<Outcome>,
    summary: CaseSummary,
    findings: Option<CaseFindings>,
    conversation: Option<Conversation>,
    timeline: Timeline,
    tree: Option<Tree>,
    review: ReviewForm,
    /// The other cases that the ID stands for.
    other_cases: Vec<String>,
    is_held: bool,
    /// The case of the wider hold that this one is a part of, such as a person's.
    wider_hold: Option<String>,
    /// Whether the page has read the contents, and whether there are any.
    shows_contents: bool,
    has_contents: bool,
    readers: Vec<Reader>,
    guard: HiddenFields,
    as_of: String,
}

#[derive(Deserialize)]
pub(in crate::web) struct CaseParams {
    id: String,
    contents: Option<String>,
    /// Accepts a download whose contents have a credential.
    credentials: Option<String>,
    /// A record on the page of the conversation that is wanted.
    at: Option<u64>,
}

/// Fetches the case that the URL names, without its contents. With `trails`, it gives no evidence.
async fn fetch_story(
    client: &Client,
    params: &CaseParams,
    trails: Option<&Trails>,
) -> Result<Story, PageError> {
    let subject = candor_records::parse_subject(&params.id).map_err(anyhow::Error::msg)?;
    let error = if tenant::is_subject(&subject) {
        "This is the tenant's register, not a case. Ledger entries lists its records.".to_owned()
    } else if roles::is_subject(&subject) {
        "These are the tenant's roles, not a case. Ledger entries lists their records.".to_owned()
    } else if settings::is_subject(&subject) {
        "These are the tenant's settings, not a case. The page Settings shows them.".to_owned()
    } else if expiry::is_subject(&subject)
        || subject == candor_records::judge::expiry::Verdicts::subject()
    {
        "These are the tenant's expiries, not a case. The page Retention shows them.".to_owned()
    } else {
        let story = match trails {
            Some(trails) => trails.story(client, &subject).await,
            None => client.story(&subject, false).await,
        };
        match story {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                format!("No case has the ID `{}`.", escaped(&params.id))
            }
            Err(error @ Error::SeveralCases { .. }) => {
                return Err(PageError::Status(StatusCode::CONFLICT, error.to_string()));
            }
            story => return Ok(story?),
        }
    };
    Err(PageError::Status(StatusCode::NOT_FOUND, error))
}

/// Shows the case page, or redirects to the page of a subject that is no case.
pub(in crate::web) async fn timeline(
    State(console): Shared,
    user: User,
    Query(params): Query<CaseParams>,
    Query(done): Query<OutcomeParams>,
) -> Result<Response, PageError> {
    let mut story = fetch_story(&user.client, &params, Some(&console.trails)).await?;
    if let Some(page) = redirect_target(&story) {
        return Ok(Redirect::to(&page).into_response());
    }

    let mut conversation = None;
    if params.contents.is_some() {
        conversation =
            Conversation::read(&user.client, &mut story, &params.id, params.at.map(Seq)).await?;
    }

    let trail = &story.trail;
    let entries = || trail.entries.iter().map(|event| &event.entry);
    let is_on_page = |seq| conversation.as_ref().is_none_or(|part| part.includes(seq));
    let tree = Tree::for_case(entries().filter(|entry| is_on_page(entry.seq)));
    let mut timeline = Timeline::from_story(&story, tree.is_some(), conversation.is_some());
    timeline.retain(is_on_page);
    let judge = CaseJudge::new(&story, &console)?;
    let judgement = judge.verdict();
    let checkpoint = trail.checkpoint.as_ref();
    let as_of = checkpoint.map(|checkpoint| as_of(checkpoint, Seq(0)));
    let review = ReviewForm::new(&judge);
    let may_file = !review.buttons.is_empty() && review.objection.is_none();
    let findings = match &trail.subject {
        Subject::Decision(id) => Some(console.case_findings(&user, id, may_file).await),
        _ => None,
    };

    let page = CasePage {
        findings,
        name: escaped(&params.id).to_string(),
        outcome: done.outcome(&console, &user),
        summary: CaseSummary::new(&story, &timeline, &judgement),
        conversation,
        timeline,
        tree,
        review,
        other_cases: other_cases(&user.client, &params.id, trail).await?,
        is_held: trail.hold().is_some(),
        wider_hold: wider_hold(&user.client, trail).await?,
        shows_contents: params.contents.is_some(),
        has_contents: has_contents(trail),
        readers: user.client.readers(trail).await?,
        guard: HiddenFields::new(&user),
        as_of: as_of.unwrap_or_default(),
        id: params.id,
    };
    Ok(render(&page)?.into_response())
}

async fn other_cases(client: &Client, id: &str, shown: &AuditTrail) -> anyhow::Result<Vec<String>> {
    let subject = candor_records::parse_subject(id).map_err(anyhow::Error::msg)?;
    let set = client.cases_of(&subject).await?;
    Ok(internal::other_cases(client, &set, shown).await?)
}

async fn wider_hold(client: &Client, trail: &AuditTrail) -> anyhow::Result<Option<String>> {
    let hold = trail.hold().and_then(|hold| Record::of(&hold.entry));
    let Some(origin) = hold.and_then(internal::origin_of_hold) else {
        return Ok(None);
    };
    let case = client.entry(origin).await?.entry.subject;
    Ok(Some(candor_records::record::names::display_subject(&case)))
}

/// Returns whether any content is not erased.
fn has_contents(trail: &AuditTrail) -> bool {
    let mut stored = Vec::new();
    let mut erased = HashSet::new();
    for event in &trail.entries {
        match &event.entry.body {
            Body::RecordAdd(record) => stored.extend(record.content.values()),
            Body::Erase(erase) => {
                erased.insert(erase.digest);
            }
            _ => {}
        }
    }
    stored
        .iter()
        .any(|content| !erased.contains(&content.digest))
}

/// Returns the page of a subject that is no case.
fn redirect_target(story: &Story) -> Option<String> {
    let subject = &story.trail.subject;
    if let Subject::Model(model) = subject {
        let params = [("name", &*model.name), ("version", &*model.version)];
        return Some(url("/model", &params));
    }

    let entries = story.trail.entries.iter().map(|event| &event.entry);
    let mut records = entries.filter(|entry| Record::of(entry).is_some());
    let entries_url = url("/entries", &[("subject", &subject.to_string())]);
    records.all(is_internal).then_some(entries_url)
}

/// Returns a case's evidence, with the heads and time stamps that the ledger has.
async fn anchored_evidence(
    client: &Client,
    story: &Story,
    with_contents: bool,
) -> anyhow::Result<EvidenceFile> {
    let options = AnchorOptions::default();
    let set = client.prove_cases(
        story.trail.clone(),
        Vec::new(),
        with_contents,
        Some(&options),
    );
    Ok(set.await?.first().clone())
}

/// Downloads the case's evidence file.
pub(in crate::web) async fn evidence(
    user: User,
    Query(params): Query<CaseParams>,
) -> Result<Response, PageError> {
    fetch_story(&user.client, &params, None).await?;
    let subject = candor_records::parse_subject(&params.id).map_err(anyhow::Error::msg)?;
    let subject = subject.to_string();
    let anchors = AnchorOptions::default();
    let (evidence, _) = user
        .client
        .evidence_of(&subject, false, Some(&anchors))
        .await?;
    let evidence = evidence.render();
    let name = format!("{}.json", params.id);
    Ok(file(evidence.into(), "application/json", &name))
}

/// Downloads the case as one HTML file, with its evidence.
pub(in crate::web) async fn download_page(
    user: User,
    Query(params): Query<CaseParams>,
) -> Result<Response, PageError> {
    let mut story = fetch_story(&user.client, &params, None).await?;
    let client = &user.client;
    let subject = candor_records::parse_subject(&params.id).map_err(anyhow::Error::msg)?;
    client.cases_of(&subject).await?.ensure_single()?;
    let mut transcript = Transcript::default();
    let with_contents = params.contents.is_some();
    let evidence = match anchored_evidence(client, &story, with_contents).await {
        // Some cannot be read. The page then has the others, marked as not verified.
        Err(_) if with_contents => {
            transcript = client.read_transcript(&mut story, None, 0).await?;
            anchored_evidence(client, &story, false).await?
        }
        evidence => evidence?,
    };

    // A download has no other place for a warning.
    if params.credentials.is_none()
        && let Some(warning) = candor_records::record::credentials::warning_for_evidence(&evidence)
    {
        let problem = format!(
            "Nothing was downloaded, because {warning}. Then add `&credentials=yes` to this address."
        );
        return Err(PageError::Status(StatusCode::CONFLICT, problem));
    }

    let page = story.page_with_transcript(&evidence, &transcript)?;
    let name = format!("{}.html", params.id);
    Ok(file(page.into(), "text/html; charset=utf-8", &name))
}
