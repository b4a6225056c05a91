//! The forms with which an approver approves a draft, or joins another's approval.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, Client, NewRecord};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::{NOW, Role};
use candor_records::judge::mandate::Signatures;

use super::draft::{MandateDraft, approval_record, draft_path, draft_state};
use super::{approvals, version_in_form};
use crate::governance::Judge;
use crate::web::access::submission::{Outcome, Submission, wait_for_replica};
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, invalid};
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::{Action, Console, Shared};

/// Returns what an approver must have seen of a version: its newest event.
pub(super) fn version_state(judge: &Judge, subject: &Subject) -> Seq {
    let lifecycle = judge.models.lifecycle(subject);
    lifecycle.last().map(|entry| entry.seq).unwrap_or_default()
}

/// The same with the draft that is to be approved.
pub(super) fn approval_state(version: Seq, draft: Option<&MandateDraft>) -> String {
    format!("{version}.{}", draft_state(draft))
}

pub(super) async fn approve(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;
    require_confirmed(&form)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let folder = &shared.folder;
        let _turn = shared.take_turn(&client).await?;
        let judge = shared.judge()?;
        let draft = MandateDraft::read(folder, &subject)?;
        let state = approval_state(version_state(&judge, &subject), draft.as_ref());
        form.require_seen(state, "this version or its draft")?;

        let draft = draft.context("This version has no draft.")?;
        let record = approval_record(&client, &subject, &draft.proposal)?;
        shared.claim_first_roles(&client).await?;
        // The count of approvers needs the role that this may have granted.
        wait_for_replica(Arc::clone(&shared), client.clone()).await?;
        let mut outcome = record_approval(&shared, &client, shared.judge()?, record).await?;

        if let Err(error) = std::fs::remove_file(draft_path(folder, &subject)) {
            outcome.status = Status::Attention;
            outcome.text = format!("{} Its draft could not be removed: {error}.", outcome.text);
        }
        Ok(outcome)
    };
    submission
        .once(&console, Action::Approve, &page, change)
        .await
}

/// Adds the user's approval to one that needs a further approver, by recording the same terms.
pub(super) async fn countersign(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;
    require_confirmed(&form)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let _turn = shared.take_turn(&client).await?;
        let judge = shared.judge()?;
        form.require_seen(version_state(&judge, &subject), "this version")?;

        let mut current = approvals::current(&judge.models.lifecycle(&subject), &judge).into_iter();
        let first = current
            .find(|approval| approval.seq.to_string() == form.get("approval"))
            .context("This version has no such approval.")?;
        ensure!(
            !first.is_signed_by_user(),
            "Nothing was recorded: you have approved these terms already. They need somebody else."
        );

        let record = approval_record(&client, &subject, &first.proposal)?;
        record_approval(&shared, &client, judge, record).await
    };
    submission
        .once(&console, Action::Approve, &page, change)
        .await
}

fn require_confirmed(form: &Fields) -> anyhow::Result<()> {
    if form.get("confirmed") == "yes" {
        return Ok(());
    }
    Err(invalid(
        "confirmed",
        "Confirm that you approve these terms.",
    ))
}

/// Records an approval, and says whether it has put the terms in force.
async fn record_approval(
    console: &Console,
    client: &Client,
    mut judge: Judge,
    record: NewRecord,
) -> anyhow::Result<Outcome> {
    require_listed(console, client).await?;
    let is_named =
        !judge.approvers.is_empty() || client.roles().await?.names_anybody(Role::Approve);
    let entry = client
        .add_record(record, ChangeOptions::default())
        .await?
        .entry;

    let frame = Frame::current();
    let receipt = format!(
        "in entry {}, under the name {}.",
        entry.seq,
        frame.person(&entry.actor)
    );
    if !is_named {
        let text = format!(
            "Your approval is recorded {receipt} But it does not count, because nobody is named as \
             an approver. Have an administrator give you that role under People, and approve again."
        );
        return Ok(Outcome::new(Status::Attention, text));
    }

    let approvals = &mut judge.models.approvals;
    approvals.add(&entry);
    let signatures = match &entry.subject {
        Subject::Model(model) => approvals.signatures(model, entry.seq, &judge.approvers),
        _ => Signatures::default(),
    };

    let given = signatures.actors.len();
    let required = signatures.required;
    if required > 1 && given < required {
        let text = format!(
            "Your approval is {given} of {required}, and the terms are not in force until another \
             approver joins it. It is recorded {receipt}"
        );
        return Ok(Outcome::new(Status::Attention, text));
    }
    let text = format!("The mandate is approved {receipt}");
    Ok(Outcome::new(Status::Ok, text))
}

/// Fails if the settings list approvers, and the client's actor is not among them and has no role.
/// Their approval would make each later decision a violation.
pub(super) async fn require_listed(console: &Console, client: &Client) -> anyhow::Result<()> {
    let frame = Frame::current();
    let actor = frame.actor();
    let listed = console.approvers()?;
    let is_listed = listed.is_empty() || listed.iter().any(|approver| approver == actor);
    ensure!(
        is_listed || client.roles().await?.holds(actor, Role::Approve, NOW),
        "`{actor}` is not in the console's list of approvers, and nothing was recorded."
    );
    Ok(())
}
