//! The form that saves an analysis of fairness, or removes one.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::extract::State;
use axum::response::Redirect;
use candor_client::internal::ClientExt as _;
use candor_records::judge::settings::Section;

use crate::findings::record_failed_tests;
use crate::monitoring::saved::{SavedAnalyses, SavedAnalysis};
use crate::settings::Change;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, InField as _};
use crate::web::page::frame::url;
use crate::web::page::status::Status;
use crate::web::{Action, Shared};

/// Saves or removes an analysis.
pub(in crate::web) async fn change(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let saved = parse_definition(&form)?;
    let page = url("/fairness", &[("saved", &saved.name)]);

    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.saving_analyses.lock().await;
        let settings = Box::pin(client.settings()).await?;
        let mut analysis = SavedAnalysis::in_force(&settings, &shared.folder)?;

        let text = if let Some(name) = form.optional("remove") {
            let position = analysis.iter().position(|other| other.name == name);
            let removed = analysis.remove(position.context("There is no such analysis.")?);
            record_failed_tests(&client, &shared.replica.snapshot()?, &removed).await?;
            "Removed. Its findings stay, also in reports."
        } else {
            check_new(&saved, &analysis).in_field("name")?;
            analysis.push(saved);
            "Saved. The analysis now runs by itself."
        };

        let base = settings.revision(Section::Fairness);
        Change::of(base, &SavedAnalyses { analysis })?
            .save(&client)
            .await?;
        Ok(Outcome::new(Status::Ok, text.to_owned()))
    };
    submission
        .once(&console, Action::Configure, &page, change)
        .await
}

fn parse_definition(form: &Fields) -> anyhow::Result<SavedAnalysis> {
    let list = |name| {
        form.get(name)
            .split(',')
            .map(str::trim)
            .filter(|value| !value.is_empty())
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };

    Ok(SavedAnalysis {
        name: form.get("name").to_owned(),
        positive: list("positive"),
        positive_truth: Some(list("positive_truth")).filter(|values| !values.is_empty()),
        attribute: form.get("attribute").to_owned(),
        groups: form.optional("groups"),
        id_column: form.optional("id_column"),
        model: form.optional("model"),
        days: form.optional("days").map(|days| days.parse()).transpose()?,
        every: None,
    })
}

fn check_new(saved: &SavedAnalysis, others: &[SavedAnalysis]) -> anyhow::Result<()> {
    ensure!(
        others.iter().all(|other| other.name != saved.name),
        "An analysis has this name already."
    );
    saved.check()
}
