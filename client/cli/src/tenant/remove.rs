//! `candor ops tenant remove`: revokes a tenant's tokens, erases its data, and exports its entries.
//!
//! Each step starts from what the ledger says, so running the command again finishes an interrupted
//! removal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{
    Caller, ChangeOptions, Client, ErrorCode, RangeItem, VerifiedCheckpoint, WaitFor,
};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::owned;
use clap::Args;
use futures::{StreamExt as _, stream};
use serde_json::json;

use super::usage;
use crate::audit::export;
use crate::common::admin::{AdminFlags, time_after};
use crate::common::anchors::AnchorArgs;
use crate::common::error::Usage;
use crate::common::output::{self, Count, Lines, Output};

/// The reason of the erasures, and the actor of the token that makes them.
const REMOVAL: &str = "tenant-removal";
/// The lifetime of that token. It matters only if the command is killed, with the token's secret.
const TOKEN_LIFETIME: Duration = Duration::from_hours(7 * 24);
const CONCURRENT_ERASURES: usize = 64;
/// How often, and how many times, to look for an entry on a node that may lag.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLLS_MAX: usize = 150;

/// Remove a tenant: revoke its tokens, erase its contents and outputs, and export its entries.
///
/// This cannot be undone, and the name cannot be used again. The tenant's entries remain. The
/// export has them, with the proof of each erasure, and no contents. If a legal hold keeps anything,
/// the rest is erased and the exit status is 1. Run the command again to finish a removal.
#[derive(Args)]
pub(super) struct Arguments {
    /// The tenant.
    name: String,
    /// Directory for the export. It must not exist.
    #[arg(long, value_name = "DIR")]
    export: PathBuf,
    /// Approver as a single word. It stays in the ledger permanently.
    #[arg(long)]
    approver: String,
    /// Go ahead. Without this flag, the command only says what it would remove.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    anchors: AnchorArgs,
    #[command(flatten)]
    pub(super) flags: AdminFlags,
}

#[derive(Default)]
struct ErasureSummary {
    values: u64,
    /// The subjects whose values a legal hold has kept.
    held: BTreeSet<String>,
    /// The newest erasure, or the entry after which the tenant has added nothing.
    last: Seq,
}

pub(super) async fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let name = &args.name;
    let client = args.flags.client()?;
    // Whatever could fail the export is checked before the step that cannot be undone.
    export::check_destination(&args.export)?;
    args.anchors.options()?;
    if !args.yes {
        let entries = Count(usage::find(&client, name).await?.entries);
        return Err(Usage(format!(
            "nothing was changed: this would revoke all tokens of `{name}`, and erase the contents \
             and outputs of its {entries} entries for good. To go ahead, add --yes"
        ))
        .into());
    }

    client.admin().remove_tenant(name, &args.approver).await?;
    let unfinished = || format!("the removal of `{name}` is not finished (run the command again)");
    let (erased, digest) = erase_and_export(&client, args)
        .await
        .with_context(unfinished)?;

    let folder = args.export.display().to_string();
    let fields = json!({
        "tenant": name,
        "erased": erased.values,
        "held": erased.held,
        "folder": folder,
        "export": digest,
    });
    output.print(fields, || {
        let mut text = Lines::default();
        text.push(format_args!("revoked    all tokens of {name}"));
        text.push(format_args!(
            "erased     {} contents and outputs",
            Count(erased.values)
        ));
        text.push(format_args!("exported   {folder} ({digest})"));
        for subject in &erased.held {
            text.push(format_args!(
                "remains    {}: under a legal hold",
                escaped(subject)
            ));
        }
        text.push("remains    the entries, and anything in backups that were made before now");
        text.into_text()
    })?;

    ensure!(
        erased.held.is_empty(),
        "legal holds keep some contents: lift them with a new token of `{name}`, and run the command again"
    );
    Ok(ExitCode::SUCCESS)
}

/// Acts as the tenant, with a token that exists only for the duration. Returns the export's digest.
async fn erase_and_export(
    admin: &Client,
    args: &Arguments,
) -> anyhow::Result<(ErasureSummary, String)> {
    let mut holder = Caller::default();
    holder.tenant.clone_from(&args.name);
    REMOVAL.clone_into(&mut holder.actor);
    holder.rights = ["write", "entries"].map(str::to_owned).into();
    holder.expires = Some(time_after(TOKEN_LIFETIME));
    let (secret, token) = admin.admin().create_token(&holder).await?;

    let work = async {
        let client = args.flags.client_of(&args.name, &secret, None)?;

        let last_seq = Seq(token
            .seq
            .context("the node named no entry for the new token")?);
        let erased = erase_all(&client, last_seq, &args.approver).await?;
        let checkpoint = wait_for_checkpoint(&client, erased.last).await?;
        let digest =
            export::write_complete(&client, checkpoint, &args.export, &args.anchors).await?;
        anyhow::Ok((erased, digest))
    };
    let outcome = work.await;

    // The token is revoked even after a failure, whose error takes precedence.
    let revoked = admin
        .admin()
        .revoke_tokens(std::slice::from_ref(&token.id))
        .await;
    let outcome = outcome?;
    revoked?;
    Ok(outcome)
}

/// Erases every value that the tenant has stored up to the entry `last_seq`.
async fn erase_all(
    client: &Client,
    last_seq: Seq,
    approver: &str,
) -> anyhow::Result<ErasureSummary> {
    let values = stored_values(client, last_seq).await?;
    let progress = output::progress_bar(u64::try_from(values.len())?, "erasures");
    let options = ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        ..ChangeOptions::default()
    };
    let erase = |(digest, subject): ([u8; 32], Subject)| async move {
        let outcome = client
            .erase(&subject, digest, REMOVAL, approver, options)
            .await;
        (subject, outcome)
    };
    let mut outcomes = stream::iter(values)
        .map(erase)
        .buffer_unordered(CONCURRENT_ERASURES);

    let mut erased = ErasureSummary {
        last: last_seq,
        ..ErasureSummary::default()
    };
    while let Some((subject, outcome)) = outcomes.next().await {
        progress.inc(1);
        match outcome {
            Ok(recorded) => {
                erased.values += 1;
                erased.last = erased.last.max(recorded.entry.seq);
            }
            Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => {
                erased.held.insert(subject.to_string());
            }
            Err(error) => return Err(error.into()),
        }
    }

    progress.finish_and_clear();
    Ok(erased)
}

/// Returns the digests that are not erased yet, each with a subject that refers to it.
async fn stored_values(client: &Client, last: Seq) -> anyhow::Result<BTreeMap<[u8; 32], Subject>> {
    let mut range = client.range(Seq(0), last, wait_for_checkpoint(client, last).await?)?;
    let mut values = BTreeMap::new();
    let progress = output::progress_bar(last.0 + 1, "entries");

    while let Some(page) = range.page().await? {
        progress.inc(u64::try_from(page.len())?);
        for item in page {
            let RangeItem::Entry(line) = item else {
                continue;
            };

            let entry = Entry::parse(&line)?;
            for digest in owned::stored_values(&entry) {
                values.insert(digest, entry.subject.clone());
            }
            if let Body::Erase(erase) = &entry.body {
                values.remove(&erase.digest);
            }
        }
    }

    progress.finish_and_clear();
    Ok(values)
}

/// Waits for a checkpoint that covers an entry. A node that lags may not even know the token yet.
async fn wait_for_checkpoint(client: &Client, seq: Seq) -> anyhow::Result<Arc<VerifiedCheckpoint>> {
    for _ in 0..POLLS_MAX {
        match client.checkpoint(None).await {
            Ok(checkpoint) if checkpoint.size().covers(seq) => return Ok(checkpoint),
            Err(error) if error.error_code() != Some(ErrorCode::Unauthenticated) => {
                return Err(error.into());
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    bail!("no node has sealed entry {seq}")
}
