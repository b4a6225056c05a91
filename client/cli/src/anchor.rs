//! `candor ops anchor`: gives the ledger's state to parties outside the operator, off the commit path.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use candor_services::anchor::{self, EXAMPLE};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::log::start_log;
use crate::common::output::{Output, write_data};
use crate::common::session::{Connection, block_on};

mod add;

/// Send the ledger's state to witnesses, time-stamp authorities and a locked bucket.
///
/// The operator holds every key that signs the ledger, and could sign a second history. This process
/// rules that out: witnesses cosign a head each minute, authorities time-stamp a checkpoint each
/// hour, and one checkpoint a day goes to a directory or bucket of the auditor's. Cosignatures and
/// time stamps are stored in the ledger, from where evidence and exports take them. It also builds
/// the index behind proofs of completeness, and backs up continuously.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Examples:
  candor ops anchor example > anchor.toml
  candor ops anchor keygen --out head.key
  candor ops anchor --config anchor.toml")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Anchor configuration file.
    #[arg(long, value_name = "FILE", default_value = "anchor.toml")]
    config: PathBuf,
    /// Run each task once and exit, with status 1 if any failed.
    #[arg(long)]
    once: bool,
    /// For compose.yaml, whose users keep their `anchor.toml`: where to back up if that does not say.
    #[arg(
        long,
        hide = true,
        requires = "default_backup_client",
        conflicts_with = "once"
    )]
    default_backup_to: Option<String>,
    /// The client configuration for that backup.
    #[arg(long, hide = true, requires = "default_backup_to")]
    default_backup_client: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Add a witness or a time-stamp authority to a running ledger.
    ///
    /// It is tried first. If it answers, the anchor's configuration and the trust policy name it.
    Add(add::Arguments),
    /// Print an example configuration that documents every key.
    Example,
    /// Create the key that signs heads, and print its verifier key for the witnesses.
    ///
    /// Witnesses register this key once, so back it up. A thief could make them refuse your ledger,
    /// and could deceive a verifier of tlog-proofs that requires no checker.
    Keygen {
        /// The ledger's origin. Default: the one in the client configuration.
        #[arg(long)]
        origin: Option<String>,
        /// File to create.
        #[arg(long, short = 'o', value_name = "FILE")]
        out: PathBuf,
        #[command(flatten)]
        connection: Connection,
    },
    /// Print the trust policy lines for the configured head key, witnesses and authorities.
    ///
    /// Auditors should confirm each key with its owner: a witness that the operator invented proves
    /// nothing.
    Policy {
        /// Anchor configuration file.
        #[arg(long, value_name = "FILE", default_value = "anchor.toml")]
        config: PathBuf,
        /// Print this trust policy with the lines added.
        #[arg(long, value_name = "POLICY")]
        trust: Option<PathBuf>,
    },
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    match &args.command {
        None => serve(args)?,
        Some(Command::Add(args)) => return add::run(args, output),
        Some(Command::Example) => write_data(EXAMPLE.as_bytes())?,
        Some(Command::Keygen {
            origin,
            out,
            connection,
        }) => return keygen(origin.as_deref(), out, connection, output),
        Some(Command::Policy { config, trust }) => {
            let text = anchor::policy(config, trust.as_deref())?;
            return output.print(json!({ "policy": text }), || text.clone());
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn serve(args: &Arguments) -> anyhow::Result<()> {
    start_log();
    block_on(async {
        let stop = candor_runtime::stop_signal()?;
        match args
            .default_backup_to
            .clone()
            .zip(args.default_backup_client.clone())
        {
            Some((to, client)) => {
                anchor::run_file_with_default_backup(&args.config, to, client, stop).await
            }
            None => anchor::run_file(&args.config, args.once, stop).await,
        }
    })
}

fn keygen(
    origin: Option<&str>,
    out: &Path,
    connection: &Connection,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let origin = match origin {
        Some(origin) => origin.to_owned(),
        None => block_on(async { Ok(connection.client()?.origin().to_owned()) })
            .context("the origin is unknown: pass `--origin`")?,
    };

    let verifier_key = anchor::create_head_key(&origin, out)?.to_string();
    output.print(json!({ "origin": origin, "key": verifier_key }), || {
        verifier_key.clone()
    })
}
