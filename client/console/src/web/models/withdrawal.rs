//! Withdraws the approvals of a model version.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_records::record::schema::{ModelEvent, RecordFields, RecordKind, field};

use super::approving::{require_listed, version_state};
use super::version_in_form;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::invalid;
use crate::web::page::status::Status;
use crate::web::{Action, Shared};

/// Records a `rollback`, after which the version can be approved again.
pub(super) async fn record(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;
    if form.get("confirmed") != "yes" {
        let message = "Nothing was recorded: confirm that you withdraw the approval.";
        return Err(invalid("confirmed", message).into());
    }

    let fields =
        RecordFields::new(RecordKind::Model).with(field::MODEL_EVENT, ModelEvent::Rollback);
    let record = NewRecord::typed(subject.clone(), fields)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let _turn = shared.take_turn(&client).await?;
        form.require_seen(version_state(&shared.judge()?, &subject), "this version")?;
        require_listed(&shared, &client).await?;
        client.add_record(record, ChangeOptions::default()).await?;
        let text = "The approval is withdrawn. Each further use of this version is a violation.";
        Ok(Outcome::new(Status::Ok, text.to_owned()))
    };
    submission
        .once(&console, Action::Approve, &page, change)
        .await
}
