//! `candor-audit`: the auditor as a small program of its own.
#![forbid(unsafe_code)]

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use candor_audit::{COULD_NOT_CHECK, EXIT_STATUS, Output};
use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;

/// Check a Candor ledger, or a piece of evidence from one, with public keys alone.
///
/// No network is used unless you name a URL. Nothing that the ledger, the evidence or their makers
/// say about themselves is believed: what counts is the trust policy that you bring. It
/// names the log's three public keys, the nodes or witnesses that must have recomputed what was
/// signed, and perhaps a checkpoint you kept from before. Get it from the operator once, compare its
/// key-set id over another channel (`candor-audit policy --check FILE` prints it), and keep it.
#[derive(Debug, Parser)]
#[command(name = "candor-audit", version, after_long_help = EXIT_STATUS)]
struct Args {
    #[command(subcommand)]
    command: Command,

    /// How to print the result.
    #[arg(long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Audit(candor_audit::Command),
    Completions(CompletionsArgs),
    ManPages(ManPagesArgs),
}

/// Print a script with which your shell completes commands and options.
///
/// bash: `candor-audit completions bash > ~/.local/share/bash-completion/completions/candor-audit`;
/// zsh: into a file `_candor-audit` of a folder in `$fpath`; fish: into
/// `~/.config/fish/completions/candor-audit.fish`.
#[derive(Debug, clap::Args)]
struct CompletionsArgs {
    /// Which shell.
    shell: Shell,
}

/// Write a manual page for each command, for `man`.
#[derive(Debug, clap::Args)]
struct ManPagesArgs {
    /// Where to, for example `~/.local/share/man/man1`; made if need be.
    folder: PathBuf,
}

fn main() -> ExitCode {
    let args = Args::parse();
    match &args.command {
        Command::Audit(command) => candor_audit::run(command, args.output),
        Command::Completions(completions) => print_completions(completions.shell),
        Command::ManPages(pages) => write_man_pages(pages),
    }
}

fn print_completions(shell: Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "candor-audit", &mut script);
    // A reader that stops early, such as `head`, is no error.
    drop(io::stdout().write_all(&script));
    ExitCode::SUCCESS
}

fn write_man_pages(ManPagesArgs { folder }: &ManPagesArgs) -> ExitCode {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Args::command(), folder));
    if let Err(error) = written {
        eprintln!(
            "candor-audit: cannot write to `{}`: {error}",
            folder.display()
        );
        return ExitCode::from(COULD_NOT_CHECK);
    }
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Args::command().debug_assert();
    }
}
