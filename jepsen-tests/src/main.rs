//! `candor-jepsen`: runs the fault tests and benchmarks, and the nodes of their clusters.

use std::fmt::Write as _;
use std::path::PathBuf;

use candor_jepsen::benchmarks::Benchmark;
use clap::{Args, Parser, Subcommand};

mod commands;

use commands::FaultTest;

#[global_allocator]
static ALLOCATOR: candor_node::process::Allocator = candor_node::process::Allocator;

/// Fault tests and benchmarks for Candor
#[derive(Parser)]
#[command(name = "candor-jepsen", version, override_help = grouped_help())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    FaultTest(FaultTest),
    #[command(flatten)]
    Benchmark(Benchmark),
    #[command(flatten)]
    Other(Other),
}

#[derive(Subcommand)]
enum Other {
    /// What a test cluster runs, under the names that `candor` has for it
    #[command(subcommand)]
    Ops(Ops),
}

#[derive(Subcommand)]
enum Ops {
    /// Run one node, exactly as `candor ops node` does
    Node(NodeArguments),
}

#[derive(Args)]
struct NodeArguments {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Also stop when standard input closes.
    #[arg(long)]
    exit_with_stdin: bool,
}

fn main() -> anyhow::Result<()> {
    match Arguments::parse().command {
        Command::FaultTest(test) => test.run(),
        Command::Benchmark(benchmark) => benchmark.run(),
        Command::Other(Other::Ops(Ops::Node(arguments))) => Ok(candor_node::process::run(
            &arguments.config,
            arguments.exit_with_stdin,
        )?),
    }
}

/// Renders the top-level help by hand, because clap cannot group subcommands under headings.
fn grouped_help() -> String {
    format!(
        "Fault tests and benchmarks for Candor\n\nUsage: candor-jepsen <COMMAND>\n\n\
         Fault tests:\n{}\nBenchmarks:\n{}\nOther commands:\n{}\nOptions:\n  \
         -h, --help         Print help; after a command, print its options\n  \
         -V, --version      Print version\n",
        list::<FaultTest>(),
        list::<Benchmark>(),
        list::<Other>(),
    )
}

/// Lists the subcommands of a group with their summaries.
fn list<Group: Subcommand>() -> String {
    let mut text = String::new();
    for command in Group::augment_subcommands(clap::Command::new("")).get_subcommands() {
        let about = command.get_about().cloned().unwrap_or_default();
        let _ = writeln!(text, "  {:<18} {about}", command.get_name());
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_help_lists_fault_tests_and_benchmarks_separately() {
        let help = Arguments::command().render_long_help().to_string();
        let (faults, benchmarks) = help.split_once("\nBenchmarks:\n").unwrap();
        assert!(faults.contains("Fault tests:\n  smoke "), "{help}");
        assert!(benchmarks.starts_with("  bench "), "{help}");
    }
}
