//! The top-level command line: parsing and dispatch.

use std::ffi::OsString;
use std::process::ExitCode;

use candor_ledger::escape::escaped;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum as _};

use crate::common::output::Output;
use crate::{audit, backup, cache, cluster, console, model, ops, record, role, token, verify};
#[cfg(feature = "server")]
use crate::{dev, doctor, gateway, mcp, restore, serve};

mod help;

/// Record AI model calls and decisions in a tamper-evident ledger that anyone can verify.
#[derive(Parser)]
#[command(name = "candor", version, propagate_version = true, after_long_help = NOTES)]
pub(crate) struct Arguments {
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = Output::Table, global = true)]
    pub(crate) output: Output,
    #[command(subcommand)]
    command: Command,
}

impl Arguments {
    /// Returns whether the command has an exit status for a cache miss.
    pub(crate) fn reports_misses(&self) -> bool {
        matches!(
            self.command,
            Command::Cache(cache::Command::Get(_) | cache::Command::Batch(_))
        )
    }
}

#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
enum Command {
    #[cfg(feature = "server")]
    Serve(serve::Arguments),
    #[command(subcommand)]
    Record(record::Command),
    #[command(subcommand)]
    Model(model::Command),
    #[cfg(feature = "server")]
    Gateway(gateway::Arguments),
    #[cfg(feature = "server")]
    Mcp(mcp::Arguments),
    #[command(subcommand)]
    Cache(cache::Command),

    /// Write a verifiable report on a case, a person or a period.
    Report(console::Arguments),
    /// List and resolve violations, and whatever else needs attention.
    Findings(console::Arguments),
    /// Query the records with SQL.
    Sql(console::Arguments),
    /// Run a saved query, or list them.
    Query(console::Arguments),
    Erase(record::erase::Arguments),
    #[command(subcommand)]
    Hold(record::hold::Command),
    /// Show and delete what is due under the retention rules.
    Retention(console::Arguments),
    /// Show and change retention rules, webhooks and other settings.
    Settings(console::Arguments),

    Evidence(audit::EvidenceArgs),
    Verify(verify::Arguments),
    Auditlog(audit::AuditlogArgs),
    #[command(subcommand)]
    Prove(audit::ProveCommand),
    /// Audit or watch a whole ledger, as an outsider does.
    #[command(subcommand, after_long_help = candor_audit::EXIT_STATUS)]
    Audit(audit::AuditCommand),

    #[cfg(feature = "server")]
    Doctor(doctor::Arguments),
    /// Create, list and verify backups.
    #[command(subcommand)]
    Backup(backup::Command),
    #[cfg(feature = "server")]
    Restore(restore::Arguments),
    Token(token::Arguments),
    Role(role::Arguments),
    /// Show a cluster's status, and manage its members.
    Cluster(cluster::Arguments),
    /// Deploy a cluster, run its services, and manage keys and tenants.
    #[command(subcommand)]
    Ops(ops::Command),
    #[cfg(feature = "server")]
    Dev(dev::Arguments),
}

/// Returns the definition of the whole command line.
fn command() -> clap::Command {
    let root = Arguments::command();
    let template = help::template(&root);
    root.help_template(template)
}

fn try_parse(argv: &[OsString]) -> Result<Arguments, clap::Error> {
    let root = command();
    let argv = console::escape_arguments(&root, argv.to_vec());
    Arguments::from_arg_matches_mut(&mut root.try_get_matches_from(argv)?)
}

/// Parses the command line, or prints a usage error and exits.
///
/// Treats `--output FILE` as `--out FILE`, because `--output` (the format) is easily mistaken for
/// it.
pub(crate) fn parse() -> Arguments {
    let argv: Vec<OsString> = std::env::args_os().collect();
    let error = match try_parse(&argv) {
        Ok(arguments) => return arguments,
        Err(error) => error,
    };

    let Some((file, rewritten)) = rewrite_output_flag(&argv) else {
        error.exit()
    };
    match try_parse(&rewritten) {
        Ok(arguments) if is_path(&file) => arguments,
        Ok(_) => {
            drop(error.print());
            eprintln!("\n  tip: to write to a file: `--out {}`", escaped(&file));
            std::process::exit(error.exit_code())
        }
        Err(_) => error.exit(),
    }
}

/// Rewrites an `--output` whose value is not a format to `--out`. Returns the value and the new
/// arguments.
fn rewrite_output_flag(argv: &[OsString]) -> Option<(String, Vec<OsString>)> {
    let is_file = |value: &str| Output::from_str(value, false).is_err();
    let mut argv = argv.to_vec();
    for index in 1..argv.len() {
        let argument = argv.get(index)?.to_str()?.to_owned();
        if let Some(file) = argument.strip_prefix("--output=")
            && is_file(file)
        {
            *argv.get_mut(index)? = format!("--out={file}").into();
            return Some((file.to_owned(), argv));
        }

        let next = argv.get(index + 1).and_then(|next| next.to_str());
        if argument == "--output"
            && let Some(file) = next
            && is_file(file)
        {
            let file = file.to_owned();
            *argv.get_mut(index)? = "--out".into();
            return Some((file, argv));
        }
    }
    None
}

/// Returns whether a value looks like a path. A bare word may be a misspelled format.
fn is_path(file: &str) -> bool {
    file.contains(['.', '/'])
}

/// Runs the selected command.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let output = arguments.output;
    match arguments.command {
        #[cfg(feature = "server")]
        Command::Serve(args) => serve::run(args, output),
        Command::Record(command) => record::run(&command, output),
        Command::Model(command) => model::run(command, output),
        #[cfg(feature = "server")]
        Command::Gateway(args) => gateway::run(args, output),
        #[cfg(feature = "server")]
        Command::Mcp(args) => mcp::run(args),
        Command::Cache(command) => cache::run(&command, output),

        Command::Report(args) => args.run("candor", &["report"], output),
        Command::Findings(args) => args.run("candor", &["findings"], output),
        Command::Sql(args) => args.run("candor", &["sql"], output),
        Command::Query(args) => args.run("candor", &["query"], output),
        Command::Erase(args) => record::erase::run(&args, output),
        Command::Hold(command) => record::hold::run(&command, output),
        Command::Retention(args) => args.run("candor", &["retention"], output),
        Command::Settings(args) => args.run("candor", &["settings"], output),

        Command::Evidence(args) => audit::evidence(&args, output),
        Command::Verify(args) => Ok(verify::run(args, output)),
        Command::Auditlog(args) => audit::auditlog(&args, output),
        Command::Prove(command) => command.run(output),
        Command::Audit(command) => command.run(output),

        #[cfg(feature = "server")]
        Command::Doctor(args) => doctor::run(&args, output),
        Command::Backup(command) => backup::run(&command, output),
        #[cfg(feature = "server")]
        Command::Restore(args) => restore::run(args, output),
        Command::Token(args) => token::run(args, output),
        Command::Role(args) => role::run(&args, output),
        Command::Cluster(args) => cluster::run(args, output),
        Command::Ops(command) => ops::run(command, self::command, output),
        #[cfg(feature = "server")]
        Command::Dev(args) => dev::run(&args),
    }
}

/// For the reference and the man page. The help leaves it out, to fit on a screen.
const NOTES: &str = "\
Configuration:
  Commands use the first of --config, $CANDOR_CONFIG, ./.candor-dev/client.toml and ./ledger.
  In a ledger's directory they choose the token that they need, unless you name one of its files.
  Nodes at https:// addresses are verified with --ca, the configured `ca_file`, or $CANDOR_CA_FILE.
  Data is written to standard output, and everything else to standard error.

Exit status:
  0  success; everything that can be verified was verified
  1  failure, rejection by the ledger's rules, or a verification error; if the log contradicts
     itself, the proof is saved to the file named in the error
  2  usage error
  3  cache miss in `cache get` or `batch`; with --as-of, no result existed then or its value is no
     longer stored; in other commands, archived entries could not be read
  4  the receiver of `ops feed` rejected records
  `candor verify` and `candor audit` have their own exit statuses.";

#[cfg(all(test, feature = "server"))]
mod tests;
