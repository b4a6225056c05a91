//! Sets or lifts the legal hold on all cases of a person.

use anyhow::Context as _;
use axum::extract::State;
use axum::response::Redirect;

use super::retention::{describe_hold_change, hold_action};
use crate::web::Shared;
use crate::web::access::submission::Submission;
use crate::web::page::error::PageError;
use crate::web::page::status::Status;

pub(super) async fn change(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = &submission.fields;
    let client = submission.user.client.clone();
    let approver = submission.user.actor.clone();
    let person = form.optional("person");
    let person = person.context("Enter the person's identifier.")?;
    let reason = form
        .optional("reason")
        .map(|_| form.word_without("reason", &person));
    let reason = reason.transpose()?;
    let is_lifted = form.get("action") == "lift";

    let change = async move {
        let reason = reason.as_deref();
        let (change, text) = if is_lifted {
            let change = client.lift_person_hold(&person, &approver, reason);
            (change.await?, "The hold on this person's cases is lifted.")
        } else {
            let change = client.set_person_hold(&person, &approver, reason);
            (
                change.await?,
                "This person's cases are under a legal hold, also later ones.",
            )
        };
        Ok(describe_hold_change(&change, Status::Ok, text).about(person))
    };
    submission
        .once(&console, hold_action(form), "/access-request", change)
        .await
}
