//! `candor backup`: copies everything that a cluster has recorded, and audits the copy before
//! committing it.

use std::path::PathBuf;
use std::process::ExitCode;

use candor_client::{Config, find_config};
use candor_ledger::policy::Policy;
use candor_services::backup;
use candor_storage::Storage;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::output::{Count, Output, progress_bar};
use crate::common::session::{Connection, block_on, read_text};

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
    Restore(RestoreArgs),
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

#[cfg(feature = "server")]
#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Backup directory or `s3://bucket/prefix`.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// New data directory for the node. It must be empty, except for the log keys.
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// Reapply the erasures and revocations made after the backup, before the node serves. SOURCE
    /// is a surviving node's data directory, an export or a newer backup. Repeatable.
    #[arg(long, alias = "later", value_name = "SOURCE")]
    reapply_from: Vec<String>,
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
        Command::Restore(args) => block_on(restore(args, output)),
    }
}

async fn create(args: &CreateArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (storage, connection) = (Storage::open(&args.location, true)?, &args.connection);
    let settings = connection.settings()?;
    let tls = connection.tls.files(Some(&connection.file()?))?;
    let created = Box::pin(backup::create(&settings, tls, &storage, progress())).await?;
    if let Some(warning) = &created.warning {
        eprintln!("warning: {warning}");
    }
    let backup = created.backup;
    let fields = json!({
        "entries": backup.entries,
        "new_entries": created.new_entries,
        "new_outputs": created.new_outputs,
        "missing_outputs": backup.missing_outputs,
        "sealed": backup.sealed.map(|time| time.to_string()),
    });
    output.print(fields, || {
        let counts = [backup.entries, created.new_entries, created.new_outputs];
        let [total, entries, outputs] = counts.map(Count);
        format!("proved; entries: {total}, new: {entries}; new outputs: {outputs}")
            + &missing_note(backup.missing_outputs)
    })
}

async fn verify(args: &VerifyArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (policy, storage) = (args.trust.policy()?, Storage::open(&args.location, false)?);
    let verified = backup::verify(&storage, &policy, progress()).await?;
    let backup = verified.backup;
    let fields = json!({
        "entries": backup.entries,
        "outputs": verified.outputs,
        "missing_outputs": backup.missing_outputs,
        "sealed": backup.sealed.map(|time| time.to_string()),
    });
    output.print(fields, || {
        let (entries, outputs) = (Count(backup.entries), Count(verified.outputs));
        format!("proved; entries: {entries}; outputs: {outputs}")
            + &missing_note(backup.missing_outputs)
    })
}

#[cfg(feature = "server")]
async fn restore(args: &RestoreArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (policy, storage) = (args.trust.policy()?, Storage::open(&args.from, false)?);
    let (folder, sources) = (&args.folder, &args.reapply_from);
    let restored = backup::restore(&storage, &policy, folder, sources, progress()).await?;
    for warning in &restored.warnings {
        eprintln!("warning: {warning}");
    }
    let (backup, folder) = (restored.backup, folder.display());
    let fields = json!({
        "entries": backup.entries,
        "outputs": restored.outputs,
        "missing_outputs": backup.missing_outputs,
        "later_entries_to_repeat": restored.entries_to_reapply,
        "warnings": restored.warnings,
    });
    output.print(fields, || {
        let (entries, outputs) = (Count(backup.entries), Count(restored.outputs));
        format!("proved and restored to `{folder}`; entries: {entries}; outputs: {outputs}")
            + &missing_note(backup.missing_outputs)
            + &match restored.entries_to_reapply {
                0 => String::new(),
                count => {
                    format!("\nlater erasures and revocations to reapply at startup: {count}")
                }
            }
    })
}

/// Returns a callback that draws a progress bar, which is cleared when it is dropped.
fn progress() -> impl Fn(u64, u64) + Sync {
    let bar = progress_bar(0, "entries");
    move |done, total| {
        if bar.length() != Some(total) {
            bar.set_length(total);
        }
        bar.set_position(done);
    }
}

fn missing_note(missing: usize) -> String {
    match missing {
        0 => String::new(),
        1 => "\n1 output is missing: no node had it".to_owned(),
        count => format!("\n{count} outputs are missing: no node had them"),
    }
}
