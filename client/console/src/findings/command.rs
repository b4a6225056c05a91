//! The commands `candor-console alerts`.

use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use candor_client::Client;
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray};

use super::Monitor;
use super::board::{Board, Standing};
use super::delivery::{http_client, post};
use super::message::Sender;
use super::settings::{self, Settings};
use crate::replica::Replica;

/// Returns a new signing secret.
pub(crate) fn secret() -> String {
    settings::new_secret()
}

/// Sends a test message to each webhook.
pub(crate) async fn test(client: &Client, folder: &Path) -> anyhow::Result<()> {
    let webhooks = Settings::read(folder)?.webhooks;
    let mut failed = 0;
    let file = folder.join(settings::FILE);
    ensure!(
        !webhooks.is_empty(),
        "there is no `[[webhook]]` in `{}`",
        file.display()
    );

    let sender = Sender {
        ledger: "",
        tenant: client.tenant(),
        address: "",
    };
    for webhook in &webhooks {
        match post(&http_client(webhook)?, webhook, &sender.test(webhook)).await {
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
    folder: &Path,
    all: bool,
) -> anyhow::Result<RecordBatch> {
    let monitor = Monitor::open(replica, folder)?;
    monitor
        .judge_cases(replica, &tokio::sync::Mutex::default())
        .await;
    monitor.note_failures(None);
    monitor.measure(replica);
    monitor.analyse(replica).await;
    let problems = monitor.problems().len();
    ensure!(
        problems == 0,
        "the findings are incomplete, because {problems} tasks failed"
    );
    to_table(&monitor.board(), all)
}

fn to_table(board: &Board, all: bool) -> anyhow::Result<RecordBatch> {
    let mut rows: Vec<_> = board.all().filter(|one| all || one.is_open()).collect();
    rows.sort_by_key(|one| (one.finding.facts.kind, one.finding.announced()));
    let text = |of: fn(&Standing<'_>) -> Option<String>| -> ArrayRef {
        Arc::new(rows.iter().map(of).collect::<StringArray>())
    };
    Ok(RecordBatch::try_from_iter([
        (
            "kind",
            text(|one| Some(one.finding.facts.kind.name().to_owned())),
        ),
        ("state", text(|one| Some(one.state().name().to_owned()))),
        ("decision", text(|one| one.finding.facts.case.clone())),
        ("model", text(|one| one.finding.facts.model.clone())),
        (
            "model_version",
            text(|one| one.finding.facts.version.clone()),
        ),
        (
            "summary",
            text(|one| Some(one.finding.facts.summary.clone())),
        ),
        ("owner", text(|one| one.life.owner.map(str::to_owned))),
        (
            "closed_by",
            text(|one| Some(one.life.closed_by?.actor.clone())),
        ),
        ("finding", text(|one| Some(one.finding.facts.id.clone()))),
    ])?)
}
