//! The draft of a mandate, and its approval. A draft is a file in the console's directory, so that
//! one person can write it and another approve it, and only the approved terms become permanent.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, Client, NewRecord};
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::{NOW, Role};
use candor_records::mandate::{Mandate, Vocabulary};
use candor_records::schema::{ModelEvent, RecordFields, RecordKind, field};
use candor_records::view::Record;
use candor_runtime::now;
use candor_storage::file;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::approvals::Approval;
use super::terms::Proposal;
use super::{recent, version_in_form};
use crate::governance::Judge;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, InField as _, invalid};
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::tasks::record_task;
use crate::web::{Console, Shared};

const DIRECTORY: &str = "drafts";

#[derive(Deserialize, Serialize)]
pub(super) struct MandateDraft {
    /// The subject of the model version, for whoever reads the file.
    model: String,
    pub(super) proposal: Proposal,
    pub(super) drafted_by: String,
    pub(super) drafted_at: String,
}

impl MandateDraft {
    pub(super) fn read(folder: &Path, subject: &Subject) -> anyhow::Result<Option<Self>> {
        let path = draft_path(folder, subject);
        let read = || match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            bytes => anyhow::Ok(Some(serde_json::from_slice(&bytes?)?)),
        };
        read().with_context(|| format!("cannot read `{}`", path.display()))
    }

    /// Returns every draft, with the model version that it is for.
    pub(super) fn all(folder: &Path) -> anyhow::Result<Vec<(Subject, Self)>> {
        let mut drafts = Vec::new();
        for file in std::fs::read_dir(folder.join(DIRECTORY))
            .into_iter()
            .flatten()
        {
            let path = file?.path();
            if path.extension().is_some_and(|ending| ending == "json") {
                let draft: Self = serde_json::from_slice(&std::fs::read(path)?)?;
                let subject = candor_records::parse_subject(&draft.model);
                drafts.push((subject.map_err(anyhow::Error::msg)?, draft));
            }
        }
        drafts.sort_by(|(left, _), (right, _)| left.cmp(right));
        Ok(drafts)
    }

    /// Returns the draft that the form's page showed, and fails if it has changed since.
    fn read_unchanged(
        folder: &Path,
        subject: &Subject,
        form: &Fields,
    ) -> anyhow::Result<Option<Self>> {
        let draft = Self::read(folder, subject)?;
        let digest = draft.as_ref().map(|draft| digest(&draft.proposal));
        ensure!(
            digest.unwrap_or_default() == form.get("draft"),
            "Someone changed the draft since you opened this page, and nothing was recorded. Read \
             it again."
        );
        Ok(draft)
    }
}

fn draft_path(folder: &Path, subject: &Subject) -> PathBuf {
    let name = hex::encode(sha256_parts(&[subject.to_string().as_bytes()]));
    folder.join(DIRECTORY).join(format!("{name:.32}.json"))
}

pub(super) fn digest(proposal: &Proposal) -> String {
    hex::encode(sha256_parts(&[json!(proposal).to_string().as_bytes()]))
}

pub(super) async fn save(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;
    let mut proposal = Proposal::from_form(&form)?;
    if form.has("derive-reference")
        && let Subject::Model(model) = &subject
    {
        let reference = recent::reference(&console.view().await?.tables, model).await;
        proposal.mandate.insert(
            "reference".to_owned(),
            reference.in_field("derive-reference")?,
        );
    }

    // Refuse a draft that could not be approved.
    approval_record(&client, &subject, &proposal)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let folder = &shared.folder;
        let _changing = shared.tasks.settings.lock().await;
        MandateDraft::read_unchanged(folder, &subject, &form)?;

        // The nodes check the user's right, which they would not for a file alone.
        let fields = json!({ "draft_sha256": digest(&proposal) });
        let entry = record_task(&client, "mandate_drafted", fields).await?.entry;

        let draft = MandateDraft {
            model: subject.to_string(),
            proposal,
            drafted_by: entry.actor,
            drafted_at: format_time(entry.time),
        };
        let path = draft_path(folder, &subject);
        let bytes = serde_json::to_vec_pretty(&draft)?;
        let written = std::fs::create_dir_all(folder.join(DIRECTORY))
            .and_then(|()| file::replace(&path, bytes));
        written.with_context(|| format!("cannot write `{}`", path.display()))?;

        let text = "The draft is saved. It has no effect until it is approved.";
        Ok(Outcome::new(Status::Ok, text.to_owned()))
    };
    submission.once(&console, &page, change).await
}

pub(super) async fn approve(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;
    if form.get("confirmed") != "yes" {
        return Err(invalid("confirmed", "Confirm that you approve these terms.").into());
    }

    let shared = Arc::clone(&console);
    let change = async move {
        let folder = &shared.folder;
        let _changing = shared.tasks.settings.lock().await;
        let draft = MandateDraft::read_unchanged(folder, &subject, &form)?;
        let draft = draft.context("This version has no draft.")?;
        let record = approval_record(&client, &subject, &draft.proposal)?;
        shared.claim_first_roles(&client).await?;
        require_approver(&shared, &client).await?;
        let is_named =
            !shared.approvers()?.is_empty() || client.roles().await?.names_anybody(Role::Approve);

        let entry = client.add_record(record, ChangeOptions::default()).await?;

        let seq = entry.seq();
        let actor = &entry.entry.actor;
        let text = format!("The mandate is approved in entry {seq}, under the name {actor}.");
        Ok(match std::fs::remove_file(draft_path(folder, &subject)) {
            Ok(()) if is_named => Outcome::new(Status::Ok, text),
            Ok(()) => {
                let text = format!(
                    "{text} But it does not count, because nobody is named as an approver. Have an \
                     administrator give you that role under People, and approve again."
                );
                Outcome::new(Status::Attention, text)
            }
            Err(error) => {
                let text = format!("{text} Its draft could not be removed: {error}.");
                Outcome::new(Status::Attention, text)
            }
        })
    };
    submission.once(&console, &page, change).await
}

/// Adds the user's approval to one that needs a further approver, by recording the same terms.
pub(super) async fn countersign(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = &submission.fields;
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(form)?;
    if form.get("confirmed") != "yes" {
        return Err(invalid("confirmed", "Confirm that you approve these terms.").into());
    }
    let first = form.get("approval").parse().ok().map(Seq);

    let shared = Arc::clone(&console);
    let change = async move {
        require_approver(&shared, &client).await?;
        let judge = Judge::load(&shared.replica.snapshot()?, &shared.folder)?;
        let proposal = first
            .and_then(|seq| Record::of(&judge.models.event(seq)?.entry))
            .filter(|record| record.entry.subject == subject && record.has(field::MANDATE))
            .filter(|record| !Vocabulary::is_statement(*record))
            .map(|record| Approval::from_event(record).proposal)
            .context("This version has no such approval.")?;

        let record = approval_record(&client, &subject, &proposal)?;
        client.add_record(record, ChangeOptions::default()).await?;
        let text = "Your approval of these terms is recorded.".to_owned();
        Ok(Outcome::new(Status::Ok, text))
    };
    submission.once(&console, &page, change).await
}

pub(super) async fn discard(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;

    let shared = Arc::clone(&console);
    let change = async move {
        let folder = &shared.folder;
        let _changing = shared.tasks.settings.lock().await;
        let draft = MandateDraft::read_unchanged(folder, &subject, &form)?;
        let draft = draft.context("This version has no draft.")?;

        let fields = json!({ "draft_sha256": digest(&draft.proposal) });
        record_task(&client, "mandate_draft_discarded", fields).await?;
        std::fs::remove_file(draft_path(folder, &subject))?;
        let text = "The draft is discarded.".to_owned();
        Ok(Outcome::new(Status::Ok, text))
    };
    submission.once(&console, &page, change).await
}

/// Fails if approvers are named, and the client's actor is not among them. Anybody else's approval
/// would not count, or would make each later decision a violation.
pub(super) async fn require_approver(console: &Console, client: &Client) -> anyhow::Result<()> {
    let Some(caller) = client.caller().await? else {
        return Ok(());
    };

    // The replica may not have the latest revocation yet.
    let actor = &caller.actor;
    let roles = client.roles().await?;
    ensure!(
        roles.permits(actor, Role::Approve, NOW),
        "`{actor}` does not hold the role `approve`, and nothing was recorded."
    );
    if roles.holds(actor, Role::Approve, NOW) {
        return Ok(());
    }

    let accepted = console.approvers()?;
    ensure!(
        accepted.is_empty() || accepted.contains(actor),
        "`{actor}` is not in the console's list of approvers, and nothing was recorded."
    );
    Ok(())
}

/// Returns the record that approves a proposal, if the ledger would store all of its terms.
fn approval_record(
    client: &Client,
    subject: &Subject,
    proposal: &Proposal,
) -> anyhow::Result<NewRecord> {
    let terms = proposal.mandate.clone().into();
    let mandate = Mandate::parse(&terms).map_err(anyhow::Error::msg)?;
    if mandate.until.is_some_and(|until| until < now()) {
        return Err(invalid("until", "The last day is in the past."));
    }

    let fields = RecordFields::new(RecordKind::Model)
        .with(field::MODEL_EVENT, ModelEvent::DeploymentApproved)
        .with_optional(field::ARTIFACT, proposal.artifact.as_deref())
        .with(field::MANDATE, terms);
    let record = NewRecord::typed(subject.clone(), fields)?;
    ensure!(
        client
            .ledger_fields(&record)
            .get(field::MANDATE.name())
            .is_some(),
        "The mandate contains prose or personal data, which cannot be permanent. Use short labels."
    );
    Ok(record)
}
