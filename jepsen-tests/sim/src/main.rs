//! A whole Candor cluster in one process, decided by one number.
//!
//! Nodes, clients and the auditor's checks are the code that runs elsewhere. Only the world under them is
//! another: their disks lose what was not synced, their clocks and packets obey a nemesis, and every
//! choice comes from the seed, so that a run can be had again, byte for byte.
//!
//! | file | is |
//! | --- | --- |
//! | `swarm` | what the seed chooses: how many nodes, which faults exist at all |
//! | `host` | the world under one node |
//! | `nemesis` | what breaks, and when |
//! | `damage` | bytes that change silently, and whether a node has healed |
//! | `calls` | calls that are lost, or made twice |
//! | `cluster` | founding, clients, observers, settling: all that a machine outside the nodes does |
//! | `canon`, `raft` | what is looked at all the time: one ledger; the invariants of Raft |
//! | `run` | one seed from start to verdict |
//! | `meta`, `sweep`, `shrink` | one seed twice; many seeds; fewer faults |
#![forbid(unsafe_code)]

mod agreement;
mod calls;
mod clock;
mod cluster;
mod damage;
mod determinism;
mod host;
mod machine;
mod nemesis;
mod raft;
mod run;
mod shrink;
mod streams;
mod swarm;
mod sweep;

use std::process::ExitCode;

use anyhow::anyhow;
use clap::{Parser, Subcommand};

/// Runs a simulated Candor cluster under faults, and judges what its clients saw.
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
    one: run::Arguments,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs seeds twice and compares all that they say, trace and history, byte by byte.
    Meta(determinism::Arguments),
    /// Is now `cargo run -p candor-jepsen -- mutants`.
    Mutants,
    /// Runs many seeds, each in a process of its own.
    Sweep(sweep::Arguments),
    /// Looks for the fewest faults with which a seed still fails.
    Shrink(shrink::Arguments),
}

fn main() -> ExitCode {
    let program = Program::parse();
    let done = match &program.command {
        _ if !cfg!(tokio_unstable) => Err(anyhow!(
            "run it with `cargo sim`: without `--cfg tokio_unstable`, tokio makes choices that no seed decides"
        )),
        Some(Command::Meta(arguments)) => determinism::run(arguments),
        Some(Command::Mutants) => Err(anyhow!("it is now `cargo run -p candor-jepsen -- mutants`")),
        Some(Command::Sweep(arguments)) => sweep::run(arguments),
        Some(Command::Shrink(arguments)) => shrink::run(arguments),
        None => run::run(&program.one),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(problem) => {
            eprintln!("{problem:#}");
            ExitCode::from(2)
        }
    }
}
