//! The top-level command line: parsing and dispatch.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_ledger::escape::escaped;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum as _};
use clap_complete::Shell;

use crate::common::output::{Output, write_data};
use crate::model;
#[cfg(feature = "server")]
use crate::{anchor, config, dev, doctor, feed, gateway, init, mcp, node, serve};
use crate::{audit, backup, cache, certs, cluster, keys, record, replay, tenant, token, verify};

mod help;

/// Record AI decisions and model calls in a tamper-evident ledger that anyone can verify.
///
/// Candor records calls that pass through its gateway, and decisions that you add or import. The
/// ledger is replicated, and signed with three unrelated algorithms. Auditors verify its receipts,
/// evidence and reports offline, with public keys alone. Repeated calls can be served from a cache
/// whose every write, hit and miss is recorded too.
///
/// To get started, run `candor serve ledger`. For a demo on three local nodes, run `candor dev`.
#[derive(Parser)]
#[command(name = "candor", version, propagate_version = true, after_long_help = NOTES)]
#[command(help_template = help::template(&Command::augment_subcommands(clap::Command::new("candor"))))]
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
        matches!(self.command, Command::Get(_) | Command::Batch(_))
    }
}

#[derive(Subcommand)]
enum Command {
    #[cfg(feature = "server")]
    Anchor(anchor::Arguments),
    Attest(audit::AttestArgs),
    /// Verify a ledger, an export or evidence using only public keys (same as `candor-audit`).
    #[command(subcommand, after_long_help = candor_audit::EXIT_STATUS)]
    Audit(candor_audit::Command),
    Auditlog(audit::AuditlogArgs),
    /// Create, verify and restore backups.
    #[command(subcommand)]
    Backup(backup::Command),
    Batch(cache::batch::Arguments),
    /// Create a certificate authority and issue TLS certificates.
    #[command(subcommand)]
    Certs(certs::Command),
    Checkpoint(audit::CheckpointArgs),
    /// Initialize a cluster, show its status and manage its members.
    Cluster(cluster::Arguments),
    Completions(CompletionsArgs),
    /// Validate node configuration files, or print an example.
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Config(config::Command),
    #[cfg(feature = "server")]
    Dev(dev::Arguments),
    #[cfg(feature = "server")]
    Doctor(doctor::Arguments),
    Erase(record::erase::Arguments),
    Evidence(audit::EvidenceArgs),
    Export(audit::export::Arguments),
    #[cfg(feature = "server")]
    Feed(feed::Arguments),
    #[cfg(feature = "server")]
    Gateway(gateway::Arguments),
    Get(cache::GetArgs),
    #[cfg(feature = "server")]
    Health(node::health::Arguments),
    #[cfg(feature = "server")]
    Init(init::Arguments),
    /// Manage signing keys and access tokens.
    #[command(subcommand)]
    Keys(keys::Command),
    /// Approve a model version with a mandate, or derive the reference for one.
    #[command(subcommand)]
    Mandate(crate::mandate::Command),
    ManPages(ManPagesArgs),
    #[cfg(feature = "server")]
    Mcp(mcp::Arguments),
    #[command(subcommand)]
    Model(model::Command),
    #[cfg(feature = "server")]
    Node(node::Arguments),
    Receipt(audit::receipt::Arguments),
    #[command(subcommand)]
    Record(record::Command),
    Reinstate(cache::ReinstateArgs),
    Replay(replay::Arguments),
    Revoke(cache::RevokeArgs),
    Role(crate::role::Arguments),
    #[cfg(feature = "server")]
    Restore(crate::restore::Arguments),
    #[cfg(feature = "server")]
    Serve(serve::Arguments),
    Set(cache::SetArgs),
    /// Show or send the records that wait in a spool of Python's buffered mode.
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Spool(crate::spool::Command),
    Supersede(cache::SupersedeArgs),
    SupersedeModel(cache::SupersedeModelArgs),
    Tenant(tenant::Arguments),
    Token(token::Arguments),
    Verify(verify::Arguments),
}

/// Generate a shell completion script.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor completions bash > ~/.local/share/bash-completion/completions/candor
  candor completions zsh > ~/.zfunc/_candor    # any directory in $fpath
  candor completions fish > ~/.config/fish/completions/candor.fish")]
struct CompletionsArgs {
    /// Shell to generate the script for.
    shell: Shell,
}

/// Generate a man page for each command.
#[derive(Args)]
struct ManPagesArgs {
    /// Output directory, such as `~/.local/share/man/man1`. Created if missing.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Parses the command line, or prints a usage error and exits.
///
/// Treats `--output FILE` as `--out FILE`, because `--output` (the format) is easily mistaken for
/// it.
pub(crate) fn parse() -> Arguments {
    let argv: Vec<OsString> = std::env::args_os().collect();
    let error = match Arguments::try_parse_from(&argv) {
        Ok(arguments) => return arguments,
        Err(error) => error,
    };

    let Some((file, rewritten)) = rewrite_output_flag(&argv) else {
        error.exit()
    };
    match Arguments::try_parse_from(rewritten) {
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
        Command::Anchor(args) => anchor::run(&args, output),
        Command::Attest(args) => audit::attest(&args, output),
        Command::Audit(command) => Ok(candor_audit::run(&command, output.into())),
        Command::Auditlog(args) => audit::auditlog(&args, output),
        Command::Backup(command) => backup::run(&command, output),
        Command::Batch(args) => cache::batch::run(&args),
        Command::Certs(command) => certs::run(&command),
        Command::Checkpoint(args) => audit::checkpoint(&args, output),
        Command::Cluster(args) => cluster::run(args, output),
        Command::Completions(args) => completions(&args),
        #[cfg(feature = "server")]
        Command::Config(command) => config::run(&command),
        #[cfg(feature = "server")]
        Command::Dev(args) => dev::run(&args),
        #[cfg(feature = "server")]
        Command::Doctor(args) => doctor::run(&args, output),
        Command::Erase(args) => record::erase::run(&args, output),
        #[cfg(feature = "server")]
        Command::Gateway(args) => gateway::run(args, output),
        Command::Evidence(args) => audit::evidence(&args, output),
        Command::Export(args) => audit::export::run(&args, output),
        #[cfg(feature = "server")]
        Command::Feed(args) => feed::run(&args, output),
        Command::Get(args) => cache::get(&args, output),
        #[cfg(feature = "server")]
        Command::Health(args) => node::health::run(&args),
        #[cfg(feature = "server")]
        Command::Init(args) => init::run(args, output),
        Command::Keys(command) => keys::run(command, output),
        Command::Mandate(command) => crate::mandate::run(&command, output),
        Command::ManPages(args) => man_pages(&args),
        #[cfg(feature = "server")]
        Command::Mcp(args) => mcp::run(args),
        Command::Model(command) => model::run(&command, output),
        #[cfg(feature = "server")]
        Command::Node(args) => node::run(&args, output),
        Command::Receipt(args) => audit::receipt::run(&args, output),
        Command::Record(command) => record::run(&command, output),
        Command::Reinstate(args) => cache::reinstate(&args, output),
        Command::Replay(args) => replay::run(&args, output),
        #[cfg(feature = "server")]
        Command::Restore(args) => crate::restore::run(args, output),
        Command::Revoke(args) => cache::revoke(&args, output),
        #[cfg(feature = "server")]
        Command::Serve(args) => serve::run(args, output),
        Command::Set(args) => cache::set(&args, output),
        #[cfg(feature = "server")]
        Command::Spool(command) => crate::spool::run(&command, output),
        Command::Supersede(args) => cache::supersede(&args, output),
        Command::SupersedeModel(args) => cache::supersede_model(&args, output),
        Command::Role(args) => crate::role::run(&args, output),
        Command::Tenant(args) => tenant::run(&args, output),
        Command::Token(args) => token::run(&args, output),
        Command::Verify(args) => Ok(verify::run(args, output)),
    }
}

/// Runs `candor completions`.
fn completions(args: &CompletionsArgs) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Arguments::command(), "candor", &mut script);
    write_data(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `candor man-pages`.
fn man_pages(args: &ManPagesArgs) -> anyhow::Result<ExitCode> {
    let folder = &args.folder;
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), folder))
        .with_context(|| format!("cannot write to `{}`", folder.display()))?;
    Ok(ExitCode::SUCCESS)
}

const NOTES: &str = "\
Configuration:
  The client configuration is the first of --config, $CANDOR_CONFIG and ./.candor-dev/client.toml.
  Nodes at https:// addresses are verified with --ca, the configured `ca_file`, or $CANDOR_CA_FILE.
  Data is written to standard output, and everything else to standard error.

Exit status:
  0  success; everything that can be verified was verified
  1  failure, rejection by the ledger's rules, or a verification error; if the log contradicts
     itself, the proof is saved to the file named in the error
  2  usage error
  3  cache miss in `get` or `batch`; with --as-of, no result existed then or its value is no
     longer stored; in other commands, archived entries could not be read
  4  the receiver of `feed` rejected records
  `candor verify` and `candor audit` have their own exit statuses.";

#[cfg(all(test, feature = "server"))]
mod tests;
