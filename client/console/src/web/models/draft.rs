//! The draft of a mandate. A draft is a file in the console's directory, so that
//! one person can write it and another approve it, and only the approved terms become permanent.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{Client, NewRecord};
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Subject;
use candor_records::judge::mandate::Mandate;
use candor_records::record::schema::{ModelEvent, RecordFields, RecordKind, field};
use candor_runtime::now;
use candor_storage::file;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::terms::Proposal;
use super::{recent, version_in_form};
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, InField as _, invalid};
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::tasks::record_task;
use crate::web::{Action, Shared};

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

    /// Returns the action by which the user would discard it.
    pub(super) fn discarding(&self) -> Action {
        if Frame::current().is_user(&self.drafted_by) {
            Action::Draft
        } else {
            Action::Approve
        }
    }
}

/// Returns what a form must have seen of a version's draft.
pub(super) fn draft_state(draft: Option<&MandateDraft>) -> String {
    draft
        .map(|draft| digest(&draft.proposal))
        .unwrap_or_default()
}

/// Returns the draft, unless it has changed since the form's page showed it.
fn read_unchanged(
    folder: &Path,
    subject: &Subject,
    form: &Fields,
) -> anyhow::Result<Option<MandateDraft>> {
    let draft = MandateDraft::read(folder, subject)?;
    form.require_seen(draft_state(draft.as_ref()), "the draft")?;
    Ok(draft)
}

pub(super) fn draft_path(folder: &Path, subject: &Subject) -> PathBuf {
    let name = hex::encode(sha256_parts(&[subject.to_string().as_bytes()]));
    folder.join(DIRECTORY).join(format!("{name:.32}.json"))
}

fn digest(proposal: &Proposal) -> String {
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
        read_unchanged(folder, &subject, &form)?;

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
    submission
        .once(&console, Action::Draft, &page, change)
        .await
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
        let draft = read_unchanged(folder, &subject, &form)?;
        let draft = draft.context("This version has no draft.")?;
        draft.discarding().require(&client).await?;

        let fields = json!({ "draft_sha256": digest(&draft.proposal) });
        record_task(&client, "mandate_draft_discarded", fields).await?;
        std::fs::remove_file(draft_path(folder, &subject))?;
        let text = "The draft is discarded.".to_owned();
        Ok(Outcome::new(Status::Ok, text))
    };
    submission
        .once(&console, Action::Draft, &page, change)
        .await
}

/// Returns the record that approves a proposal, if the ledger would store all of its terms.
pub(super) fn approval_record(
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
