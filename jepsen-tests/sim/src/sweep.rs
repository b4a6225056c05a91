//! Runs many seeds, each in its own process, because a process has only one clock and random
//! source.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use candor_jepsen::check::Coverage;
use clap::ValueEnum as _;
use parking_lot::Mutex;

use crate::run::Report;
use crate::shrink;
use crate::swarm::{Kind, Overrides};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SweepArguments {
    /// The first seed. Random by default, and printed.
    #[arg(long)]
    from: Option<u64>,
    /// Maximum number of seeds.
    #[arg(long, default_value_t = 500)]
    count: u64,
    /// Start no more seeds this many seconds after the first new one.
    #[arg(long)]
    within: Option<f64>,
    /// Skip the seeds that have failed in the past, which otherwise run first.
    #[arg(long)]
    only_new: bool,
    #[command(flatten)]
    overrides: Overrides,
    /// Write the coverage tables to this file, under `## Simulation`. Fails if some operation or
    /// checker was never exercised under some fault.
    #[arg(long)]
    coverage: Option<PathBuf>,
    /// Store each run here, in a directory named after its seed.
    #[arg(long)]
    store: Option<PathBuf>,
    /// Number of parallel processes.
    #[arg(long, default_value_t = 2)]
    jobs: u64,
}

/// The seeds that have failed in the past, one per line.
const KNOWN: &str = include_str!("../seeds.txt");

type Count = fn(&Report) -> u64;

/// The totals reported over all runs.
const SUMS: &[(&str, Count)] = &[
    ("operations", |report| report.operations),
    ("verified responses", |report| report.answered),
    ("ledger entries", |report| report.entries),
    ("expiries", |report| report.expiries),
    ("archived objects", |report| report.archived_objects),
    ("leader changes", |report| report.leader_changes),
    ("process crashes", |report| report.tally.crashes),
    ("power cuts of a node", |report| report.tally.power_cuts),
    ("membership changes", |report| {
        report.tally.membership_changes
    }),
    ("nodes lost by damage", |report| report.tally.nodes_lost),
    ("places corrupted", |report| report.tally.corruptions),
];

/// Runs the known seeds and then new ones. Returns whether all passed.
///
/// # Errors
/// Fails if a child process cannot be run.
pub(crate) fn run(arguments: &SweepArguments) -> anyhow::Result<bool> {
    let from = arguments
        .from
        .unwrap_or_else(|| rand::random::<u64>() >> 16);
    println!("seeds from {from}");

    let started_at = uptime()?;
    let known = if arguments.only_new {
        Vec::new()
    } else {
        known_seeds()?
    };
    let known_count = u64::try_from(known.len())?;

    let next = AtomicU64::new(0);
    let first_new = OnceLock::new();
    let results: Mutex<BTreeMap<u64, Result<Report, String>>> = Mutex::default();
    std::thread::scope(|scope| {
        let work = || -> anyhow::Result<()> {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let known_seed = usize::try_from(number)
                    .ok()
                    .and_then(|index| known.get(index));
                if known_seed.is_none() {
                    let now = uptime()?;
                    let since = now - *first_new.get_or_init(|| now);
                    let is_late = arguments.within.is_some_and(|within| since > within);
                    if number >= known_count + arguments.count || is_late {
                        return Ok(());
                    }
                }

                let seed = known_seed
                    .copied()
                    .unwrap_or_else(|| from + number - known_count);
                let result = arguments.run_seed(seed)?;
                if let Err(error) = &result {
                    let line = shrink::command_line(seed, &arguments.overrides);
                    println!("seed {seed} fails: {error}\n  {line}");
                }

                results.lock().insert(seed, result);
            }
        };

        let workers: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            worker
                .join()
                .map_err(|_| anyhow::anyhow!("a worker panicked"))??;
        }
        anyhow::Ok(())
    })?;

    let results = results.into_inner();
    let all_passed = print_summary(&results, uptime()? - started_at);
    if all_passed && let Some(file) = &arguments.coverage {
        return arguments.write_coverage(&results, from, file);
    }
    Ok(all_passed)
}

fn known_seeds() -> anyhow::Result<Vec<u64>> {
    let mut seeds = Vec::new();
    for line in KNOWN.lines().filter(|line| !line.starts_with('#')) {
        let seed = line.split_whitespace().next().context("a seed")?;
        seeds.push(seed.parse()?);
    }
    Ok(seeds)
}

impl SweepArguments {
    /// Runs one seed in a child process.
    fn run_seed(&self, seed: u64) -> anyhow::Result<Result<Report, String>> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg(seed.to_string())
            .args(self.overrides.to_arguments());
        if let Some(folder) = &self.store {
            command.arg("--store").arg(folder.join(seed.to_string()));
        }
        let outcome = command.stderr(Stdio::piped()).output()?;

        let output = String::from_utf8_lossy(&outcome.stdout);
        let report = output
            .lines()
            .find_map(|line| serde_json::from_str::<Report>(line).ok());
        Ok(match report {
            Some(report) if outcome.status.success() => Ok(report),
            Some(report) => Err(report.wrong.join("; ")),
            None => {
                let output = String::from_utf8_lossy(&outcome.stderr);
                let panicked = first_panic(&output).unwrap_or_else(|| output.trim().to_owned());
                Err(format!("{}: {panicked}", outcome.status))
            }
        })
    }

    /// Writes the coverage of all runs. Returns whether it has no gaps.
    fn write_coverage(
        &self,
        results: &BTreeMap<u64, Result<Report, String>>,
        from: u64,
        file: &Path,
    ) -> anyhow::Result<bool> {
        let mut coverage = Coverage::default();
        for report in results.values().flatten() {
            coverage.add(&report.covered);
        }

        let count = self.count;
        let flags = self.overrides.to_arguments().join(" ");
        let command = format!("cargo sim sweep --from {from} --count {count} {flags}");
        coverage.write(file, "Simulation", &command)?;

        let kinds: Vec<&str> = Kind::value_variants()
            .iter()
            .map(|kind| kind.name())
            .collect();
        let holes = coverage.holes(&kinds);
        for hole in &holes {
            println!("not covered: {hole}");
        }
        Ok(holes.is_empty())
    }
}

/// Prints the totals of all runs. Returns whether all passed.
fn print_summary(results: &BTreeMap<u64, Result<Report, String>>, elapsed_s: f64) -> bool {
    let passed: Vec<&Report> = results
        .values()
        .filter_map(|result| result.as_ref().ok())
        .collect();
    let sum = |count: Count| passed.iter().map(|report| count(report)).sum::<u64>();
    let minutes =
        std::time::Duration::from_millis(sum(|report| report.simulated_ms)).as_secs_f64() / 60.0;

    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for report in &passed {
        for (kind, times) in &report.tally.faults {
            *faults.entry(kind.name()).or_default() += times;
        }
    }

    let failed = results.len() - passed.len();
    println!("{} seeds, {failed} failed, {elapsed_s:.0} s", results.len());
    println!("simulated hours        {:>10.2}", minutes / 60.0);
    let speedup = minutes * 60.0 / elapsed_s.max(0.01);
    println!("simulated min per min  {speedup:>10.1}");
    for (label, count) in SUMS {
        println!("{label:<23}{:>10}", sum(*count));
    }

    for (kind, times) in faults {
        println!("fault {kind:<17}{times:>10}");
    }
    failed == 0
}

/// Returns the machine's uptime in seconds, because this process's clocks are simulated.
pub(crate) fn uptime() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/uptime")
        .context("cannot read `/proc/uptime`: a sweep needs Linux")?;
    let first = text.split_whitespace().next().context("no uptime")?;
    Ok(first.parse()?)
}

/// Extracts the first panic from a process's standard error.
fn first_panic(errors: &str) -> Option<String> {
    let mut lines = errors
        .lines()
        .skip_while(|line| !line.contains("panicked at"));
    let header = lines.next()?;
    let message = lines.next().unwrap_or_default();
    let (_, location) = header.split_once("panicked at ")?;
    let location = location.rsplit('/').next().unwrap_or(location);
    Some(format!("panic: {message} ({location})"))
}
