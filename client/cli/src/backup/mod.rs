//! `candor backup`: copies everything that a cluster has recorded, and audits the copy before
//! committing it.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_client::{Config, find_config};
use candor_ledger::policy::Policy;
use candor_storage::Storage;
use clap::{Args, Subcommand};
use serde_json::json;

use self::manifest::{MANIFEST, Manifest, UNFINISHED_MANIFEST};
use self::verify::BackupAudit;
use crate::common::output::{Count, Output, progress_bar};
use crate::common::session::{Connection, block_on, read_text};

mod create;
#[cfg(feature = "server")]
mod holds;
#[cfg(feature = "server")]
mod later_entries;
mod manifest;
#[cfg(feature = "server")]
mod restore;
mod verify;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a backup, or update it to the cluster's latest checkpoint.
    ///
    /// Backups are incremental and run while the cluster is serving. The entire ledger is audited
    /// before the new backup replaces the previous one. An interrupted run is resumed by the next.
    /// Requires a token with the `backup` right.
    #[command(after_help = "\
Example:
  candor backup create s3://backups/candor --config backup.toml")]
    Create(CreateArgs),
    /// Audit a backup and check each stored output against its entry.
    Verify(VerifyArgs),
    /// Restore a backup into a new data directory, auditing it on the way.
    #[cfg(feature = "server")]
    #[command(after_help = "\
Examples:
  candor backup restore --from s3://backups/candor --folder node-4 --trust policy
  candor node recover --config node-4.toml --force-new-cluster")]
    Restore(restore::Arguments),
}

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// Backup directory (created if missing) or `s3://bucket/prefix`.
    #[arg(value_name = "LOCATION")]
    location: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// Backup directory or `s3://bucket/prefix`.
    #[arg(value_name = "LOCATION")]
    location: String,
    #[command(flatten)]
    trust: TrustArgs,
}

/// The flags that select the trust policy for an audit.
#[derive(Args)]
struct TrustArgs {
    /// Trust policy file. Default: the policy in the client configuration.
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Client configuration file. Default: `$CANDOR_CONFIG`, then `./.candor-dev/client.toml`.
    #[arg(long, value_name = "FILE", conflicts_with = "trust")]
    config: Option<PathBuf>,
}

impl TrustArgs {
    fn policy(&self) -> anyhow::Result<Policy> {
        let text = match &self.trust {
            Some(path) => read_text(path)?,
            None => Config::read(&find_config(self.config.as_deref())?)?.policy,
        };
        Ok(Policy::parse(&text)?)
    }
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Create(args) => block_on(create(args, output)),
        Command::Verify(args) => block_on(verify(args, output)),
        #[cfg(feature = "server")]
        Command::Restore(args) => block_on(restore::restore(args, output)),
    }
}

async fn create(args: &CreateArgs, output: Output) -> anyhow::Result<ExitCode> {
    let storage = Storage::open(&args.location, true)?;
    let created = Box::pin(create::create(&args.connection, &storage)).await?;
    let missing = created.manifest.missing.len();
    let fields = json!({
        "entries": created.manifest.size,
        "new_entries": created.new_entries,
        "new_outputs": created.new_values,
        "missing_outputs": missing,
        "sealed": created.report.newest.and_then(|newest| newest.sealed).map(|time| time.to_string()),
    });
    output.print(fields, || {
        let new = [created.new_entries, created.new_values].map(Count);
        let [entries, outputs] = new;
        let total = Count(created.manifest.size);
        format!("proved; entries: {total}, new: {entries}; new outputs: {outputs}")
            + &missing_note(missing)
    })
}

async fn verify(args: &VerifyArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (policy, storage) = (args.trust.policy()?, Storage::open(&args.location, false)?);
    let manifest = load_manifest(&storage).await?;
    let progress = progress_bar(manifest.size, "entries");
    let checkpoints = manifest.checkpoints.clone();
    let mut audit = BackupAudit::new(&policy, &storage, checkpoints, &progress);
    audit.stored(&storage, &manifest, |_| Ok(())).await?;
    let outputs = audit.values(&storage, &manifest, |_, _| Ok(())).await?;
    let report = audit.finish().await?;
    progress.finish_and_clear();
    let missing = manifest.missing.len();
    let fields = json!({
        "entries": manifest.size,
        "outputs": outputs,
        "missing_outputs": missing,
        "sealed": report.newest.and_then(|newest| newest.sealed).map(|time| time.to_string()),
    });
    output.print(fields, || {
        let (entries, outputs) = (Count(manifest.size), Count(outputs));
        format!("proved; entries: {entries}; outputs: {outputs}") + &missing_note(missing)
    })
}

async fn load_manifest(storage: &Storage) -> anyhow::Result<Manifest> {
    let manifest = Manifest::load(storage, MANIFEST).await?;
    manifest.with_context(|| {
        let (done, unfinished) = (
            storage.describe(MANIFEST),
            storage.describe(UNFINISHED_MANIFEST),
        );
        format!(
            "{done} does not exist; if {unfinished} exists, no backup run has completed yet: \
             run `candor backup create` again"
        )
    })
}

fn missing_note(missing: usize) -> String {
    match missing {
        0 => String::new(),
        1 => "\n1 output is missing: no node had it".to_owned(),
        count => format!("\n{count} outputs are missing: no node had them"),
    }
}
