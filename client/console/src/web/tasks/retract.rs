//! Shows what a retraction would cover, and makes it.

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Redirect;
use candor_client::{Error, RetractionTarget};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use serde::Deserialize;

use super::escape_text;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::frame::url;
use crate::web::page::status::Status;
use crate::web::page::unit::{format_time, pluralize};
use crate::web::{Action, Shared};

const LISTED_MAX: usize = 50;

/// A run, an entry or else a case.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct TargetParams {
    id: String,
    run: String,
    entry: String,
}

#[derive(Template)]
#[template(path = "tasks/retract.html")]
struct RetractPage {
    outcome: Option<Outcome>,
    target: TargetParams,
    /// Such as "3 records of 2 cases".
    extent: String,
    rows: Vec<Row>,
    unlisted: usize,
    /// The sentence on the decisions that another run has made too.
    repeated: Option<String>,
    /// The newest entry that the preview covers.
    last: u64,
    guard: HiddenFields,
}

struct Row {
    seq: Seq,
    case: String,
    kind: String,
    result: String,
    time: String,
    actor: String,
    run: Option<String>,
}

impl TargetParams {
    fn parse(&self) -> Result<RetractionTarget, PageError> {
        if !self.run.is_empty() {
            return Ok(RetractionTarget::Run(self.run.clone()));
        }
        if self.entry.is_empty() {
            return Ok(RetractionTarget::Cases(vec![self.id.clone()]));
        }

        let seq = self.entry.parse().map_err(|_| not_found())?;
        Ok(RetractionTarget::Entries(vec![Seq(seq)]))
    }
}

impl Row {
    fn new(record: Record<'_>) -> Option<Self> {
        let Subject::Decision(id) = &record.entry.subject else {
            return None;
        };
        let result = record.get(field::PREDICTION).map(|label| label.to_string());
        Some(Self {
            seq: record.entry.seq,
            case: id.clone(),
            kind: escape_text(Some(&record.body.kind)),
            result: escape_text(result.as_deref()),
            time: format_time(record.occurred()),
            actor: escape_text(Some(&record.entry.actor)),
            run: record.get(field::CANDOR_RUN).map(str::to_owned),
        })
    }
}

fn not_found() -> PageError {
    let message = "This names no record that can be retracted.";
    PageError::Status(StatusCode::NOT_FOUND, message.to_owned())
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
    Query(target): Query<TargetParams>,
) -> PageResult {
    let preview = match user.client.preview_retraction(&target.parse()?).await {
        Err(Error::Field(_)) => return Err(not_found()),
        preview => preview?,
    };

    let entries = preview.entries();
    let listed = entries
        .iter()
        .take(LISTED_MAX)
        .filter_map(|entry| Record::of(entry));
    render(&RetractPage {
        outcome: done.outcome(&console, &user),
        target,
        extent: format!(
            "{} of {}",
            pluralize(entries.len(), "record"),
            pluralize(preview.case_count(), "case")
        ),
        rows: listed.filter_map(Row::new).collect(),
        repeated: preview.describe_remaining(),
        unlisted: entries.len().saturating_sub(LISTED_MAX),
        last: entries.last().map_or(0, |entry| entry.seq.0),
        guard: HiddenFields::new(&user),
    })
}

pub(super) async fn confirm(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = &submission.fields;
    let params = TargetParams {
        id: form.get("id").to_owned(),
        run: form.get("run").to_owned(),
        entry: form.get("entry").to_owned(),
    };
    let target = params.parse()?;
    let reason = form.word("reason")?;
    let approver = submission.user.actor.clone();
    let last = Seq(form.get("last").parse()?);

    let client = submission.user.client.clone();
    let change = async move {
        let mut preview = client.preview_retraction(&target).await?;
        // Records that arrived since the preview may be the right ones.
        preview.records.retain(|recorded| recorded.seq() <= last);
        client
            .retract_previewed(&preview, &reason, &approver)
            .await?;

        let count = pluralize(preview.records.len(), "record");
        Ok(Outcome::new(Status::Ok, format!("Retracted {count}.")))
    };
    let page = url(
        "/case/retract",
        &["id", "run", "entry"].map(|name| (name, form.get(name))),
    );
    submission
        .once(&console, Action::Retract, &page, change)
        .await
}
