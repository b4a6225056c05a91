//! The commands `candor-console alerts`.

use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use candor_client::Client;
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray};

use super::Monitor;
use super::delivery::{http_client, post};
use super::message::MessageBuilder;
use super::settings::{self, AlertSettings};
use super::store::{FindingStatus, FindingStore};
use crate::replica::Replica;
use crate::sql::Engine;

/// Returns a new signing secret.
pub(crate) fn secret() -> String {
    settings::new_secret()
}

/// Sends a test message to each webhook.
pub(crate) async fn test(client: &Client, folder: &Path) -> anyhow::Result<()> {
    let webhooks = AlertSettings::read(folder)?.webhooks;
    let file = folder.join(settings::FILE);
    ensure!(
        !webhooks.is_empty(),
        "there is no `[[webhook]]` in `{}`",
        file.display()
    );

    let messages = MessageBuilder {
        ledger: "",
        tenant: client.tenant(),
        address: "",
    };
    let mut failed = 0;
    for webhook in &webhooks {
        match post(&http_client(webhook)?, webhook, &messages.test(webhook)).await {
            Ok(()) => println!("{}: delivered", webhook.name),
            Err(failure) => {
                println!("{}: failed: {:#}", webhook.name, failure.error);
                failed += 1;
            }
        }
    }

    ensure!(
        failed == 0,
        "{failed} of {} webhooks failed",
        webhooks.len()
    );
    Ok(())
}

/// Brings the findings up to date, and lists the open ones, or all.
pub(crate) async fn list(
    replica: &Replica,
    engine: &Engine,
    folder: &Path,
    all: bool,
) -> anyhow::Result<RecordBatch> {
    let monitor = Monitor::open(replica, folder)?;
    monitor.judge_cases(replica, &engine.summaries).await;
    monitor.raise_failures(None);
    monitor.measure(replica);
    monitor.analyse(replica, engine).await;

    let problems = monitor.problems().len();
    ensure!(
        problems == 0,
        "the findings are incomplete, because {problems} tasks failed"
    );
    to_table(&monitor.store(), all)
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
            column(|status| status.finding.facts.case.clone()),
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
    ])?)
}
