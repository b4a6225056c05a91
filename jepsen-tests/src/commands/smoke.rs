//! `candor-jepsen smoke`: the arguments and the report.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use candor_jepsen::check::{Coverage, Verdict};
use candor_jepsen::faults::trial::{self, Bounds, FaultClass, Plan};
use clap::Args;

use super::{Seed, check};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of nodes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=31))]
    nodes: u64,
    /// Number of concurrent clients.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    clients: u64,
    /// Duration of the faults, in seconds. Every kind of fault occurs at least once in 30.
    #[arg(long, default_value_t = 75, value_parser = clap::value_parser!(u64).range(30..=86_400))]
    fault_seconds: u64,
    /// Duration of the fault-free period afterwards, in seconds.
    #[arg(long, default_value_t = 15)]
    quiet_seconds: u64,
    /// Minimum number of verified responses.
    #[arg(long, default_value_t = 10_000)]
    min_ok: u64,
    /// Minimum number of leader changes.
    #[arg(long, default_value_t = 3)]
    min_leader_changes: usize,
    /// Minimum number of catch-ups by snapshot. In a short run, no node may be down long enough.
    #[arg(long, default_value_t = 1)]
    min_catch_ups: usize,
    /// Check only for hangs, not for speed. Use this with debug builds or on a busy machine.
    #[arg(long)]
    relaxed_timeouts: bool,
    #[command(flatten)]
    seed: Seed,
    /// Number of runs, with consecutive seeds. Stops at the first invalid run.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// Store the run in this empty or new directory, for `candor-jepsen check` and Jepsen's tools.
    /// With several runs, each gets a subdirectory named after its seed. Default: a new temporary
    /// directory.
    #[arg(long, value_name = "DIR")]
    store: Option<PathBuf>,
    /// Write the coverage tables to this file, under `## Real processes`.
    #[arg(long, value_name = "FILE")]
    coverage: Option<PathBuf>,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let first = arguments.seed.choose();
    let mut coverage_total = Coverage::default();
    for offset in 0..arguments.runs {
        coverage_total.add(&run_seed(arguments, first.wrapping_add(offset)).await?);
    }

    if let Some(file) = &arguments.coverage {
        let command = format!(
            "candor-jepsen smoke --seed {first} --runs {} --nodes {} --clients {} --fault-seconds {}",
            arguments.runs, arguments.nodes, arguments.clients, arguments.fault_seconds
        );
        coverage_total.write(file, "Real processes", &command)?;
    }
    Ok(())
}

/// Performs one run, prints its results and returns its coverage. Fails if the run is invalid.
async fn run_seed(arguments: &Arguments, seed: u64) -> anyhow::Result<Coverage> {
    let plan = Plan {
        nodes: arguments.nodes,
        clients: arguments.clients,
        faults: Duration::from_secs(arguments.fault_seconds),
        quiet: Duration::from_secs(arguments.quiet_seconds),
        fault_classes: BTreeSet::from([
            FaultClass::Machines,
            FaultClass::Network,
            FaultClass::Power,
        ]),
        bounds: if arguments.relaxed_timeouts {
            Bounds::RELAXED
        } else {
            Bounds::PROMISED
        },
        min_ok: arguments.min_ok,
        seed,
        program: std::env::current_exe()?,
        folder: folder(arguments, seed)?,
    };
    println!(
        "{} nodes, {} clients, seed {}, stored in {}",
        plan.nodes,
        plan.clients,
        plan.seed,
        plan.folder.display()
    );

    let report = trial::run(&plan).await?;
    let acknowledged = report.run.all().iter().filter(|op| op.response().is_some());
    println!(
        "{:.1?}: {} operations, {} verified responses, {} entries; {} leader changes, {} \
             catch-ups by snapshot",
        report.took,
        report.run.all().len(),
        acknowledged.count(),
        report.run.ledger().len(),
        report.leader_changes,
        report.installed
    );
    if let Some(packet_counts) = report.packet_counts {
        println!(
            "packets: {} delivered, {} of them duplicated; {} lost",
            packet_counts.arrived, packet_counts.twice, packet_counts.lost
        );
    }

    for check_result in &report.check_results {
        check::print(check_result);
    }

    let failed_checkers: Vec<&str> = report
        .check_results
        .iter()
        .filter(|result| result.verdict != Verdict::True)
        .map(|result| result.checker)
        .collect();
    ensure!(
        failed_checkers.is_empty(),
        "invalid run with seed {}: {}",
        plan.seed,
        failed_checkers.join(", ")
    );
    ensure!(
        report.leader_changes >= arguments.min_leader_changes,
        "too few leader changes: see `--min-leader-changes`"
    );
    ensure!(
        report.installed >= arguments.min_catch_ups,
        "too few catch-ups by snapshot: see `--min-catch-ups`"
    );

    Ok(Coverage::of(&report.run, &report.check_results))
}

/// Returns the directory to store a run in.
fn folder(arguments: &Arguments, seed: u64) -> anyhow::Result<PathBuf> {
    let Some(folder) = &arguments.store else {
        let mut new = tempfile::Builder::new();
        return Ok(new.prefix("candor-run-").tempdir()?.keep());
    };

    let folder = if arguments.runs == 1 {
        folder.clone()
    } else {
        folder.join(seed.to_string())
    };
    let is_free = fs::read_dir(&folder).map_or(true, |mut files| files.next().is_none());
    ensure!(is_free, "`{}` is not empty", folder.display());
    Ok(folder)
}
