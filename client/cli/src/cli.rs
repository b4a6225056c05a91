//! What the command line offers, and who does it.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_ledger::shown::shown;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum as _};
use clap_complete::Shell;

use crate::common::output::{Output, write_data};
use crate::{audit, backup, cache, certs, cluster, keys, record, replay};
#[cfg(feature = "server")]
use crate::{config, dev, gateway, node};

/// A replicated, tamper-evident audit ledger with a verified result cache for AI inference.
///
/// Every write, hit and miss of the cache is one entry of one ledger, provable by itself under three
/// signatures of unrelated families. What a server says is verified here, against the public keys
/// in your trust policy, before it is shown.
///
/// Start with `candor dev`: three nodes on this machine, a recorded trace of real inferences, and
/// what happens when a node dies and when someone edits the ledger.
#[derive(Parser)]
#[command(name = "candor", version, propagate_version = true, after_long_help = NOTES)]
pub(crate) struct Arguments {
    /// How results are printed: for people, or as JSON with stable names and a `schema_version`.
    #[arg(long, value_enum, default_value_t = Output::Table, global = true)]
    pub(crate) output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Attest(audit::AttestArgs),
    /// Check a ledger, an export or evidence with public keys alone, as `candor-audit` does.
    #[command(subcommand, after_long_help = candor_audit::EXIT_STATUS)]
    Audit(candor_audit::Command),
    Auditlog(audit::AuditlogArgs),
    /// Copy the ledger and all stored outputs, check the copy, and make a node's folder of it.
    #[command(subcommand)]
    Backup(backup::Command),
    Batch(cache::batch::Arguments),
    /// Make TLS certificates: an authority of your own, and what nodes and programs show.
    #[command(subcommand)]
    Certs(certs::Command),
    Checkpoint(audit::CheckpointArgs),
    /// Found a cluster, look at it, change who is in it.
    Cluster(cluster::Arguments),
    Completions(CompletionsArgs),
    /// Check a node's configuration, or print the commented example.
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Config(config::Command),
    #[cfg(feature = "server")]
    Dev(dev::Arguments),
    Erase(record::EraseArgs),
    Evidence(audit::EvidenceArgs),
    Export(audit::export::Arguments),
    #[cfg(feature = "server")]
    Gateway(gateway::Arguments),
    Get(cache::GetArgs),
    #[cfg(feature = "server")]
    Health(node::health::Arguments),
    /// Make, install and show keys and tokens.
    #[command(subcommand)]
    Keys(keys::Command),
    ManPages(ManPagesArgs),
    #[cfg(feature = "server")]
    Node(node::Arguments),
    Receipt(audit::ReceiptArgs),
    #[command(subcommand)]
    Record(record::Command),
    Reinstate(cache::ReinstateArgs),
    Replay(replay::Arguments),
    Revoke(cache::RevokeArgs),
    Set(cache::SetArgs),
    Supersede(cache::SupersedeArgs),
    SupersedeModel(cache::SupersedeModelArgs),
}

/// Print a script with which your shell completes commands and options.
///
/// bash: `candor completions bash > ~/.local/share/bash-completion/completions/candor`; zsh: into a
/// file `_candor` of a folder in `$fpath`; fish: into `~/.config/fish/completions/candor.fish`.
#[derive(Args)]
struct CompletionsArgs {
    /// Which shell.
    shell: Shell,
}

/// Write a manual page for each command, for `man`.
#[derive(Args)]
struct ManPagesArgs {
    /// Where to, for example `~/.local/share/man/man1`; made if need be.
    folder: PathBuf,
}

/// Reads the command line, or says what is wrong with it and ends.
///
/// `--output` is a form, and `--out` a file. Who names a file with the first one means the second.
pub(crate) fn read() -> Arguments {
    let words: Vec<OsString> = std::env::args_os().collect();
    let error = match Arguments::try_parse_from(&words) {
        Ok(arguments) => return arguments,
        Err(error) => error,
    };
    let meant = with_file(&words);
    match meant.map(|(file, words)| (file, Arguments::try_parse_from(words))) {
        Some((file, Ok(arguments))) if is_path(&file) => arguments,
        Some((file, Ok(_))) => {
            drop(error.print());
            eprintln!("\n  tip: to write to a file: `--out {}`", shown(&file));
            std::process::exit(error.exit_code())
        }
        _ => error.exit(),
    }
}

/// The words with `--out` in the place of an `--output` that names no form, and what it names.
fn with_file(words: &[OsString]) -> Option<(String, Vec<OsString>)> {
    let is_file = |value: &str| Output::from_str(value, false).is_err();
    let mut words = words.to_vec();
    for at in 1..words.len() {
        let word = words.get(at)?.to_str()?.to_owned();
        if let Some(file) = word.strip_prefix("--output=").filter(|file| is_file(file)) {
            *words.get_mut(at)? = format!("--out={file}").into();
            return Some((file.to_owned(), words));
        }
        let next = words.get(at + 1).and_then(|next| next.to_str());
        if let Some(file) = next.filter(|next| word == "--output" && is_file(next)) {
            let file = file.to_owned();
            *words.get_mut(at)? = "--out".into();
            return Some((file, words));
        }
    }
    None
}

/// A word alone may as well be a misspelt form.
fn is_path(file: &str) -> bool {
    file.contains(['.', '/'])
}

/// Does what was asked.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let output = arguments.output;
    match arguments.command {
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
        Command::Erase(args) => record::erase(&args, output),
        #[cfg(feature = "server")]
        Command::Gateway(args) => gateway::run(args, output),
        Command::Evidence(args) => audit::evidence(&args, output),
        Command::Export(args) => audit::export::run(&args, output),
        Command::Get(args) => cache::get(&args, output),
        #[cfg(feature = "server")]
        Command::Health(args) => node::health::run(&args),
        Command::Keys(command) => keys::run(command),
        Command::ManPages(args) => man_pages(&args),
        #[cfg(feature = "server")]
        Command::Node(args) => node::run(&args, output),
        Command::Receipt(args) => audit::receipt(&args, output),
        Command::Record(command) => record::run(&command, output),
        Command::Reinstate(args) => cache::reinstate(&args, output),
        Command::Replay(args) => replay::run(&args, output),
        Command::Revoke(args) => cache::revoke(&args, output),
        Command::Set(args) => cache::set(&args, output),
        Command::Supersede(args) => cache::supersede(&args, output),
        Command::SupersedeModel(args) => cache::supersede_model(&args, output),
    }
}

/// `candor completions`
fn completions(args: &CompletionsArgs) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Arguments::command(), "candor", &mut script);
    write_data(&script, false)?;
    Ok(ExitCode::SUCCESS)
}

/// `candor man-pages`
fn man_pages(args: &ManPagesArgs) -> anyhow::Result<ExitCode> {
    let folder = &args.folder;
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), folder))
        .with_context(|| format!("cannot write to `{}`", folder.display()))?;
    Ok(ExitCode::SUCCESS)
}

const NOTES: &str = "\
Connection settings come from the first of: --config FILE, $CANDOR_CONFIG, ./.candor-dev/client.toml.
Nodes at https:// are checked by --ca, by `ca_file` of those settings, or by $CANDOR_CA_FILE.
Data goes to standard output, everything else to standard error.

Exit status:
  0  done, and verified where there was something to verify
  1  failed, refused by the ledger's rules, or not verified; a log that contradicts itself is
     written to a file, which is named
  2  wrong usage
  3  `get`: there is no result to serve; with --as-of there was none, or its value is not kept any
     more; the reason is on standard error

`candor audit` checks evidence and ledgers with the public keys alone, and has its own exit statuses.";
