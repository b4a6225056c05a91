//! `candor ops`: the commands that set up and run a deployment.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use clap_complete::Shell;

use crate::common::output::{Output, write_data};
#[cfg(feature = "server")]
use crate::{anchor, config, feed, init, node};
use crate::{certs, console, keys, tenant};

#[derive(Subcommand)]
pub(crate) enum Command {
    #[cfg(feature = "server")]
    Init(Box<init::Arguments>),
    #[cfg(feature = "server")]
    Node(node::Arguments),
    /// Serve the web console, or follow and check its replica of the ledger.
    Console(console::Arguments),
    #[cfg(feature = "server")]
    Anchor(anchor::Arguments),
    #[cfg(feature = "server")]
    Feed(feed::Arguments),
    #[cfg(feature = "server")]
    Health(node::health::Arguments),
    Tenant(tenant::Arguments),
    /// Manage the keys of the log and of tenants, and the nodes' token files.
    #[command(subcommand)]
    Keys(keys::Command),
    /// Create a certificate authority and issue TLS certificates.
    #[command(subcommand)]
    Certs(certs::Command),
    /// Validate node configuration files, or print an example.
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Config(config::Command),
    Completions(CompletionsArgs),
    ManPages(ManPagesArgs),
}

/// Generate a shell completion script.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor ops completions bash > ~/.local/share/bash-completion/completions/candor
  candor ops completions zsh > ~/.zfunc/_candor    # any directory in $fpath
  candor ops completions fish > ~/.config/fish/completions/candor.fish")]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for.
    shell: Shell,
}

/// Generate a man page for each command.
#[derive(Args)]
pub(crate) struct ManPagesArgs {
    /// Output directory, such as `~/.local/share/man/man1`. Created if missing.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// `root` defines the whole command line, for completions and man pages.
pub(crate) fn run(
    command: Command,
    root: fn() -> clap::Command,
    output: Output,
) -> anyhow::Result<ExitCode> {
    match command {
        #[cfg(feature = "server")]
        Command::Init(args) => init::run(*args, output),
        #[cfg(feature = "server")]
        Command::Node(args) => node::run(&args, output),
        Command::Console(args) => args.run("candor ops console", &[], output),
        #[cfg(feature = "server")]
        Command::Anchor(args) => anchor::run(&args, output),
        #[cfg(feature = "server")]
        Command::Feed(args) => feed::run(&args, output),
        #[cfg(feature = "server")]
        Command::Health(args) => node::health::run(&args, output),
        Command::Tenant(args) => tenant::run(args, output),
        Command::Keys(command) => keys::run(command, output),
        Command::Certs(command) => certs::run(&command, output),
        #[cfg(feature = "server")]
        Command::Config(command) => config::run(&command, output),
        Command::Completions(args) => completions(&args, root()),
        Command::ManPages(args) => man_pages(&args, root()),
    }
}

fn completions(args: &CompletionsArgs, mut root: clap::Command) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut root, "candor", &mut script);
    write_data(&script)?;
    Ok(ExitCode::SUCCESS)
}

fn man_pages(args: &ManPagesArgs, root: clap::Command) -> anyhow::Result<ExitCode> {
    let folder = &args.folder;
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(root, folder))
        .with_context(|| format!("cannot write to `{}`", folder.display()))?;
    Ok(ExitCode::SUCCESS)
}
