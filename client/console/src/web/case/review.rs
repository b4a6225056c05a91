//! Records a human review of a case.

use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_records::review::ReviewAction;
use candor_records::schema::{RecordFields, RecordKind, field};

use crate::web::Shared;
use crate::web::error::PageError;
use crate::web::form::{Fields, invalid};
use crate::web::frame::url;
use crate::web::status::Status;
use crate::web::submission::{Outcome, Submission};

pub(in crate::web) async fn record(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = &submission.fields;
    let client = submission.user.client.clone();
    let record = review_record(form)?;

    let change = async move {
        let entry = client.add_record(record, ChangeOptions::default()).await?;
        let seq = entry.seq();
        let actor = &entry.entry.actor;
        let text = format!("The review is recorded in entry {seq}, under the actor {actor}.");
        Ok(Outcome::new(Status::Ok, text))
    };

    let page = url("/case", &[("id", form.get("id"))]);
    submission.once(&console, &page, change).await
}

/// The reason is stored as erasable content.
fn review_record(form: &Fields) -> anyhow::Result<NewRecord> {
    let Some(action) = ReviewAction::parse(form.get("action")) else {
        return Err(invalid("action", "Select an action."));
    };

    let reason = form.optional("reason");
    if reason.is_none() && action.is_override() {
        return Err(invalid("reason", "A reason is required for this action."));
    }
    if form.get("prediction").is_empty() && action == ReviewAction::Override {
        let message = "An override requires the new decision.";
        return Err(invalid("prediction", message));
    }

    let fields = RecordFields::new(RecordKind::Review)
        .with(field::REVIEW_ACTION, action)
        .with(field::REVIEWER, form.word("reviewer")?)
        .with_optional(field::PREDICTION, form.optional("prediction"))
        .with_optional(
            field::REASON_CODE,
            form.has("contested").then_some("contested"),
        );
    let subject = candor_records::parse_subject(form.get("id")).map_err(anyhow::Error::msg)?;
    let record = NewRecord::typed(subject, fields)?;
    Ok(match reason {
        Some(reason) => record.with("reason", "text/plain; charset=utf-8", reason),
        None => record,
    })
}
