//! `candor anchor`: gives the ledger's state to parties outside the operator, off the commit path.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use candor_ledger::policy::Policy;
use candor_ledger::signing::HeadKey;
use clap::{Args, Subcommand};
use serde_json::json;
use tracing_subscriber::EnvFilter;

use self::config::{Config, EXAMPLE};
use crate::common::output::{Lines, Output, write_data};
use crate::common::secrets::{fill_random, write_secret};
use crate::common::session::{Connection, block_on, read_text};

mod authority;
mod config;
mod daily;
mod heads;
mod http;
mod indexing;
mod listener;
mod metrics;
mod service;
mod task;
mod timestamps;
mod witness;

pub(crate) use service::run_file;

/// The name of the group of all witnesses in a trust policy.
const GROUP: &str = "outside-witnesses";

/// Send the ledger's state to witnesses, time-stamp authorities and a locked bucket.
///
/// The operator holds every key that signs the ledger, and could sign a second history. This process
/// rules that out: witnesses cosign a head each minute, authorities time-stamp a checkpoint each
/// hour, and one checkpoint a day goes to a directory or bucket of the auditor's. Cosignatures and
/// time stamps are stored in the ledger, from where evidence and exports take them. It also builds
/// the index behind proofs of completeness.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Examples:
  candor anchor example > anchor.toml
  candor anchor keygen --out head.key
  candor anchor --config anchor.toml")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Anchor configuration file.
    #[arg(long, value_name = "FILE", default_value = "anchor.toml")]
    config: PathBuf,
    /// Run each task once and exit, with status 1 if any failed.
    #[arg(long)]
    once: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Print an example configuration that documents every key.
    Example,
    /// Create the key that signs heads, and print its verifier key for the witnesses.
    ///
    /// Witnesses register this key once, so back it up. A thief could make them refuse your ledger,
    /// but could not forge evidence.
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
        Some(Command::Example) => write_data(EXAMPLE.as_bytes(), false)?,
        Some(Command::Keygen {
            origin,
            out,
            connection,
        }) => return keygen(origin.as_deref(), out, connection, output),
        Some(Command::Policy { config, trust }) => {
            let text = policy(&Config::read(config)?, trust.as_deref())?;
            return output.print(json!({ "policy": text }), || text.clone());
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn serve(args: &Arguments) -> anyhow::Result<()> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_target(false)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr)
        .init();
    block_on(async {
        let stop = candor_runtime::stop_signal()?;
        run_file(&args.config, args.once, stop).await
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
    let key = HeadKey::generate(&origin, &mut fill_random)?;
    write_secret(out, &key.to_secret_text())?;
    let public = key.verifier_key().to_string();
    output.print(json!({ "origin": origin, "key": public }), || {
        public.clone()
    })
}

/// Returns the policy lines for a configuration, or the policy in `trust` with them.
fn policy(config: &Config, trust: Option<&Path>) -> anyhow::Result<String> {
    let mut lines = Lines::default();
    if let Some(heads) = &config.heads {
        let key = heads::read_key(&heads.key)?;
        lines.push(format_args!("head {}", key.verifier_key()));
        for witness in &heads.witnesses {
            let keyword = if witness.checker {
                "checker"
            } else {
                "witness"
            };
            lines.push(format_args!("{keyword} {} {}", witness.name, witness.key));
        }
        let names: Vec<_> = heads.witnesses.iter().map(|it| it.name.as_str()).collect();
        let (quorum, names) = (heads.quorum(), names.join(" "));
        lines.push(format_args!(
            "group {GROUP} {quorum} {names}\nwitnessed {GROUP}"
        ));
    }
    for authority in config.timestamps.iter().flat_map(|it| &it.authorities) {
        lines.push(authority::policy_line(authority)?);
    }
    let lines = lines.into_text();
    let Some(path) = trust else {
        return Ok(lines);
    };
    let name = path.display();
    let policy = Policy::parse(&read_text(path)?).with_context(|| format!("`{name}`"))?;
    let extended = policy.with_lines(&lines).with_context(|| {
        format!("cannot add the lines to `{name}`: start from a policy that has no witnesses yet")
    })?;
    Ok(extended.to_text())
}
