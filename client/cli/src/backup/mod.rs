//! `candor backup`: a copy of everything that a cluster recorded, audited before it counts.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_client::{Config, find_config};
use candor_ledger::policy::Policy;
use clap::{Args, Subcommand};
use serde_json::json;

use self::manifest::{DONE, Manifest, UNFINISHED};
use self::storage::Place;
use self::verify::Check;
use crate::common::output::{Count, Output, bar};
use crate::common::session::{Connection, block_on, text_of};

mod create;
#[cfg(feature = "server")]
mod later_entries;
mod manifest;
#[cfg(feature = "server")]
mod restore;
mod storage;
mod verify;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Bring a backup up to the cluster's newest checkpoint, or make the first one.
    ///
    /// Only what is new is copied, while the cluster goes on. The whole ledger is audited before the new
    /// backup takes the place of the former. A run that was cut off is gone on with by the next. The token
    /// needs the right `backup`.
    Create(CreateArgs),
    /// Audit a backup, and compare each stored output with its entry.
    Verify(VerifyArgs),
    /// Make a node's folder of a backup, which is audited on the way.
    #[cfg(feature = "server")]
    Restore(restore::Arguments),
}

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// The backup's folder, made if need be, or `s3://bucket/prefix`.
    place: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// The backup's folder, or `s3://bucket/prefix`.
    place: String,
    #[command(flatten)]
    trust: Trust,
}

/// Whom an audit believes.
#[derive(Args)]
struct Trust {
    /// Trust policy. Default: that of the client configuration.
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Client configuration. Default: `$CANDOR_CONFIG`, else `./.candor-dev/client.toml`.
    #[arg(long, value_name = "FILE", conflicts_with = "trust")]
    config: Option<PathBuf>,
}

impl Trust {
    fn policy(&self) -> anyhow::Result<Policy> {
        let text = match &self.trust {
            Some(path) => text_of(path)?,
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
    let place = Place::open(&args.place, true)?;
    let created = create::create(&args.connection, &place).await?;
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
        let all = Count(created.manifest.size);
        format!("proved; entries: {all}, new: {entries}; new outputs: {outputs}")
            + &of_missing(missing)
    })
}

async fn verify(args: &VerifyArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (policy, place) = (args.trust.policy()?, Place::open(&args.place, false)?);
    let manifest = backup_at(&place).await?;
    let progress = bar(manifest.size, "entries");
    let checkpoints = manifest.checkpoints.clone();
    let mut check = Check::new(&policy, &place, checkpoints, &progress);
    check.stored(&place, &manifest, |_| Ok(())).await?;
    let outputs = check.values(&place, &manifest, |_, _| Ok(())).await?;
    let report = check.finish().await?;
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
        format!("proved; entries: {entries}; outputs: {outputs}") + &of_missing(missing)
    })
}

async fn backup_at(place: &Place) -> anyhow::Result<Manifest> {
    let found = Manifest::load(place, DONE).await?;
    found.with_context(|| {
        let (done, unfinished) = (place.of(DONE), place.of(UNFINISHED));
        format!("there is no {done}. If there is {unfinished}, no run has ended yet: start another")
    })
}

fn of_missing(missing: usize) -> String {
    match missing {
        0 => String::new(),
        1 => "\n1 output is not there: no node held it".to_owned(),
        more => format!("\n{more} outputs are not there: no node held them"),
    }
}
