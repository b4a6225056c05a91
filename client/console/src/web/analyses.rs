//! The form that saves an analysis of fairness, or removes one.

use std::sync::Arc;

use anyhow::ensure;
use axum::extract::State;
use axum::response::Redirect;
use candor_client::Client;
use serde_json::json;

use super::error::PageError;
use super::form::{Fields, InField as _};
use super::frame::url;
use super::status::Status;
use super::submission::{Outcome, Submission, require_erase_right};
use super::tasks::record_task;
use super::{Console, Shared};
use crate::monitoring::saved::SavedAnalysis;

/// Saves or removes an analysis. It needs the right `write`, because a saved analysis reads
/// contents with the console's token, and removing one ends its alerts.
pub(super) async fn change(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let saved = parse_definition(&form)?;
    let page = url("/fairness", &[("saved", &saved.name)]);

    let shared = Arc::clone(&console);
    let change = async move {
        require_erase_right(&client).await?;
        let _changing = shared.analyses_file.lock().await;
        match form.optional("remove") {
            Some(name) => remove(&shared, &client, &name).await,
            None => add(&shared, &client, saved).await,
        }
    };
    submission.once(&console, &page, change).await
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

async fn add(console: &Console, client: &Client, saved: SavedAnalysis) -> anyhow::Result<Outcome> {
    let mut analyses = SavedAnalysis::read_all(&console.folder)?;
    let name = saved.name.clone();
    let checked = saved.check().and_then(|()| {
        ensure!(
            analyses.iter().all(|other| other.name != name),
            "An analysis has this name already."
        );
        Ok(())
    });
    checked.in_field("name")?;

    let fields = json!({ "analysis": name, "grouped_by": saved.attribute });
    let seq = record_task(client, "fairness_analysis_saved", fields)
        .await?
        .seq();
    analyses.push(saved);
    SavedAnalysis::write_all(&console.folder, analyses)?;

    let text = format!("Saved, and recorded in entry {seq}. The analysis now runs by itself.");
    Ok(Outcome::new(Status::Ok, text))
}

async fn remove(console: &Console, client: &Client, name: &str) -> anyhow::Result<Outcome> {
    let mut analyses = SavedAnalysis::read_all(&console.folder)?;
    ensure!(
        analyses.iter().any(|saved| saved.name == name),
        "There is no such analysis."
    );

    let seq = record_task(
        client,
        "fairness_analysis_removed",
        json!({ "analysis": name }),
    )
    .await?
    .seq();
    analyses.retain(|saved| saved.name != name);
    SavedAnalysis::write_all(&console.folder, analyses)?;

    let text = format!("Removed, and recorded in entry {seq}. Its findings stay.");
    Ok(Outcome::new(Status::Ok, text))
}
