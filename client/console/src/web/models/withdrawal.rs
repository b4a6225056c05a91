//! Withdraws the approvals of a model version.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_records::schema::{ModelEvent, RecordFields, RecordKind, field};

use super::draft::require_approver;
use super::version_in_form;
use crate::web::Shared;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::invalid;
use crate::web::page::status::Status;

/// Records a `rollback`, after which the version can be approved again.
pub(super) async fn record(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = &submission.fields;
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(form)?;
    if form.get("confirmed") != "yes" {
        let message = "Nothing was recorded: confirm that you withdraw the approval.";
        return Err(invalid("confirmed", message).into());
    }

    let fields =
        RecordFields::new(RecordKind::Model).with(field::MODEL_EVENT, ModelEvent::Rollback);
    let record = NewRecord::typed(subject, fields)?;

    let shared = Arc::clone(&console);
    let change = async move {
        require_approver(&shared, &client).await?;
        client.add_record(record, ChangeOptions::default()).await?;
        let text = "The approval is withdrawn. Each further use of this version is a violation.";
        Ok(Outcome::new(Status::Ok, text.to_owned()))
    };
    submission.once(&console, &page, change).await
}
