//! Deterministic simulation of a complete Candor cluster in one process.
//!
//! The nodes, clients and audit checks are the production code. Only their environment is
//! simulated: disks lose unsynced data, a nemesis controls clocks and packets, and every choice
//! derives from the seed, so a run is reproducible byte for byte.
//!
//! | module | role |
//! | --- | --- |
//! | `swarm` | the seed's choices: the number of nodes and the enabled faults |
//! | `host`, `machine` | one node's environment |
//! | `nemesis` | fault injection and its schedule |
//! | `damage` | silent corruption and its repair |
//! | `archive` | the shared archive and its outages |
//! | `calls` | lost and duplicated requests |
//! | `cluster` | the client host: initialization, workload, observers and settling |
//! | `agreement`, `raft` | continuous invariant checks of the ledger and of Raft |
//! | `regions` | distant nodes, and the progress that they must make |
//! | `run` | one seed from start to verdict |
//! | `determinism`, `sweep`, `shrink` | one seed twice; many seeds; minimizing a failure |
#![forbid(unsafe_code)]

mod agreement;
mod archive;
mod calls;
mod clock;
mod cluster;
mod damage;
mod determinism;
mod host;
mod machine;
mod nemesis;
mod raft;
mod regions;
mod run;
mod shrink;
mod streams;
mod swarm;
mod sweep;

use std::process::ExitCode;

use anyhow::anyhow;
use clap::{Parser, Subcommand};

/// Runs a simulated Candor cluster under faults and checks the clients' history.
#[derive(Debug, Parser)]
#[command(
    name = "sim",
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true
)]
struct Program {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    single_run: run::RunArguments,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run seeds twice and compare their traces and histories byte by byte.
    Determinism(determinism::DeterminismArguments),
    /// Moved to `cargo run -p candor-jepsen -- mutants`.
    Mutants,
    /// Run many seeds, each in its own process.
    Sweep(sweep::SweepArguments),
    /// Find the fewest faults with which a seed still fails.
    Shrink(shrink::ShrinkArguments),
}

fn main() -> ExitCode {
    let program = Program::parse();
    let result = match &program.command {
        _ if !cfg!(tokio_unstable) => Err(anyhow!(
            "run this with `cargo sim`: without `--cfg tokio_unstable`, tokio's choices do \
                 not depend on the seed"
        )),
        Some(Command::Determinism(arguments)) => determinism::run(arguments),
        Some(Command::Mutants) => Err(anyhow!(
            "this command moved to `cargo run -p candor-jepsen -- mutants`"
        )),
        Some(Command::Sweep(arguments)) => sweep::run(arguments),
        Some(Command::Shrink(arguments)) => shrink::run(arguments),
        None => run::run(&program.single_run),
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
    }
}
