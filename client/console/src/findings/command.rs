//! The commands `candor findings`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::escape::escaped;
use candor_records::judge::findings::{Action, Remedy};
use candor_records::judge::settings::Settings;
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray, UInt64Array};
use serde_json::json;

use super::Monitor;
use super::delivery::{http_client, post};
use super::message::MessageBuilder;
use super::settings::{self, AlertSettings};
use super::steps::{self, NOTE_MAX, StepDraft};
use super::store::{Facts, FindingStatus, FindingStore};
use crate::replica::Replica;
use crate::sql::Engine;
use crate::sql::output::Format;

/// Returns a new signing secret.
pub(crate) fn secret() -> String {
    settings::new_secret()
}

/// Sends a test message to each webhook.
pub(crate) async fn test(
    client: &Client,
    folder: &Path,
    secrets: &Path,
    format: Format,
) -> anyhow::Result<()> {
    // A file's webhooks can be tried without a cluster.
    let recorded = Box::pin(client.settings()).await.unwrap_or_else(|error| {
        eprintln!("warning: cannot read the settings in the ledger: {error}");
        Settings::default()
    });
    let AlertSettings {
        webhooks, unusable, ..
    } = AlertSettings::in_force(&recorded, folder, secrets)?;

    let total = webhooks.len() + unusable.len();
    ensure!(total > 0, "there is no webhook in the settings");

    let messages = MessageBuilder {
        ledger: "",
        tenant: client.tenant(),
        address: "",
    };
    let print = |name: &str, error: Option<String>| {
        let text = match &error {
            Some(error) => format!("{name}: failed: {error}"),
            None => format!("{name}: delivered"),
        };
        format.print(&json!({ "webhook": name, "error": error }), &text);
    };
    for (name, reason) in &unusable {
        print(name, Some(reason.clone()));
    }

    let mut failed = unusable.len();
    for webhook in &webhooks {
        match post(&http_client(webhook)?, webhook, &messages.test(webhook)).await {
            Ok(()) => print(&webhook.name, None),
            Err(failure) => {
                print(&webhook.name, Some(format!("{:#}", failure.error)));
                failed += 1;
            }
        }
    }

    ensure!(failed == 0, "{failed} of {total} webhooks failed");
    Ok(())
}

/// Brings the findings up to date, and lists the open ones, or all.
pub(crate) async fn list(
    replica: &Replica,
    engine: &Engine,
    folder: &Path,
    all: bool,
) -> anyhow::Result<RecordBatch> {
    let monitor = current_findings(replica, engine, folder).await?;
    to_table(&monitor.store(), all)
}

/// Closes findings under the client's actor: with a remedy, or else as accepted risks. Records
/// nothing unless all of them exist.
pub(crate) async fn resolve(
    replica: &Replica,
    engine: &Engine,
    folder: &Path,
    ids: &[String],
    remedy: Option<Remedy>,
    note: &str,
    format: Format,
) -> anyhow::Result<()> {
    ensure!(
        (1..=NOTE_MAX).contains(&note.trim().chars().count()),
        "`--note` must say what was done, and why, in at most {NOTE_MAX} characters"
    );
    let draft = StepDraft {
        action: if remedy.is_some() {
            Action::Resolve
        } else {
            Action::Accept
        },
        owner: None,
        remedy,
        note: Some(note.trim().to_owned()),
    };

    let monitor = current_findings(replica, engine, folder).await?;
    let actor = replica.client.whoami().await?.actor;
    let drafts = closing_steps(&monitor.store(), ids, &actor, &draft, format)?;

    let results = steps::record(&replica.client, &drafts).await?;
    let mut first_error = None;
    for ((facts, _), result) in drafts.iter().zip(results) {
        match result {
            Ok(recorded) => {
                let summary = escaped(&facts.summary);
                let seq = recorded.entry.seq.0;
                format.print(
                    &json!({ "id": facts.id, "closed": true, "entry": seq }),
                    &format!("{}: closed in entry {seq}. {summary}", facts.id),
                );
            }
            Err(error) => {
                format.print(
                    &json!({ "id": facts.id, "closed": false }),
                    &format!("{}: not confirmed.", facts.id),
                );
                first_error.get_or_insert(error);
            }
        }
    }
    first_error.map_or(Ok(()), |error| Err(error.into()))
}

/// Returns a step for each of the findings that is not closed yet.
fn closing_steps(
    store: &FindingStore,
    ids: &[String],
    actor: &str,
    draft: &StepDraft,
    format: Format,
) -> anyhow::Result<Vec<(Facts, StepDraft)>> {
    let mut drafts = Vec::new();
    for id in ids.iter().collect::<BTreeSet<_>>() {
        let status = store.find(id).with_context(|| {
            format!(
                "there is no finding `{}`, so nothing was recorded: see `candor findings list`",
                escaped(id)
            )
        })?;
        if status.lifecycle.closed_by.is_some() {
            format.print(
                &json!({ "id": id, "closed": true }),
                &format!("{id}: already closed."),
            );
        } else {
            store.require_may_close(actor, &status.finding.facts)?;
            drafts.push((status.finding.facts.clone(), draft.clone()));
        }
    }
    Ok(drafts)
}

pub(crate) async fn current_findings(
    replica: &Replica,
    engine: &Engine,
    folder: &Path,
) -> anyhow::Result<Monitor> {
    let monitor = Monitor::open(replica, folder, &folder.join(settings::SECRETS))?;
    monitor.judge_cases(replica, &engine.summaries).await;
    monitor.raise_failures(None);
    monitor.measure(replica);
    monitor.analyse(replica, engine).await;

    let problems = monitor.problems().len();
    ensure!(
        problems == 0,
        "the findings are incomplete, because {problems} tasks failed"
    );
    Ok(monitor)
}

fn to_table(store: &FindingStore, all: bool) -> anyhow::Result<RecordBatch> {
    let mut rows: Vec<_> = store
        .all()
        .filter(|status| all || status.is_open())
        .collect();
    rows.sort_by_key(|status| (status.finding.facts.kind, status.finding.announced()));

    let column = |value: fn(&FindingStatus<'_>) -> Option<String>| -> ArrayRef {
        Arc::new(rows.iter().map(value).collect::<StringArray>())
    };
    let cases = rows
        .iter()
        .map(|status| u64::try_from(status.finding.facts.case_count()?).ok());
    let cases: ArrayRef = Arc::new(cases.collect::<UInt64Array>());
    Ok(RecordBatch::try_from_iter([
        (
            "kind",
            column(|status| Some(status.finding.facts.kind.name().to_owned())),
        ),
        (
            "state",
            column(|status| Some(status.state().name().to_owned())),
        ),
        (
            "decision",
            column(|status| status.finding.facts.first_case().map(str::to_owned)),
        ),
        ("model", column(|status| status.finding.facts.model.clone())),
        (
            "model_version",
            column(|status| status.finding.facts.version.clone()),
        ),
        (
            "summary",
            column(|status| Some(status.finding.facts.summary.clone())),
        ),
        (
            "owner",
            column(|status| status.lifecycle.owner.map(str::to_owned)),
        ),
        (
            "closed_by",
            column(|status| Some(status.lifecycle.closed_by?.actor.clone())),
        ),
        (
            "finding",
            column(|status| Some(status.finding.facts.id.clone())),
        ),
        ("cases", cases),
    ])?)
}
