//! Runs many seeds, each in its own process, because a process has only one clock and random
//! source.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use anyhow::Context as _;
use candor_jepsen::check::Coverage;
use clap::ValueEnum as _;

use crate::run::Report;
use crate::shrink;
use crate::swarm::{Kind, Overrides};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Arguments {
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
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let from = arguments
        .from
        .unwrap_or_else(|| rand::random::<u64>() >> 16);
    println!("seeds from {from}");
    let started_at = uptime()?;
    let known = KNOWN
        .lines()
        .filter(|line| !arguments.only_new && !line.starts_with('#'));
    let known = known.map(|line| Ok(line.split_whitespace().next().context("a seed")?.parse()?));
    let known: Vec<u64> = known.collect::<anyhow::Result<_>>()?;
    let old = u64::try_from(known.len())?;
    let next = AtomicU64::new(0);
    let first_new = OnceLock::new();
    let results: Mutex<BTreeMap<u64, Result<Report, String>>> = Mutex::default();
    std::thread::scope(|scope| {
        let work = || -> anyhow::Result<()> {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let again = usize::try_from(number).ok().and_then(|at| known.get(at));
                if again.is_none() {
                    let now = uptime()?;
                    let since = now - *first_new.get_or_init(|| now);
                    let late = arguments.within.is_some_and(|within| since > within);
                    if number >= old + arguments.count || late {
                        return Ok(());
                    }
                }

                let seed = again.copied().unwrap_or_else(|| from + number - old);
                let one = arguments.one(seed)?;
                if let Err(error) = &one {
                    let line = shrink::line(seed, &arguments.overrides);
                    println!("seed {seed} fails: {error}\n  {line}");
                }

                let mut results = results
                    .lock()
                    .map_err(|_| anyhow::anyhow!("a worker panicked"))?;
                results.insert(seed, one);
            }
        };
        let workers: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(work)).collect();
        let joined = workers.into_iter().map(|worker| {
            worker
                .join()
                .map_err(|_| anyhow::anyhow!("a worker panicked"))?
        });
        joined.collect::<anyhow::Result<()>>()
    })?;

    let results = results.into_inner().context("a worker panicked")?;
    let good = summary(&results, uptime()? - started_at);
    if let (true, Some(file)) = (good, &arguments.coverage) {
        return arguments.covered(&results, from, file);
    }
    Ok(good)
}

impl Arguments {
    /// Runs one seed in a child process.
    fn one(&self, seed: u64) -> anyhow::Result<Result<Report, String>> {
        let outcome = Command::new(std::env::current_exe()?)
            .arg(seed.to_string())
            .args(self.overrides.to_arguments())
            .args(self.store.iter().flat_map(|folder| {
                let folder = folder.join(seed.to_string());
                ["--store".into(), folder.into_os_string()]
            }))
            .stderr(Stdio::piped())
            .output()?;
        let output = String::from_utf8_lossy(&outcome.stdout);
        let report = output
            .lines()
            .find_map(|line| serde_json::from_str::<Report>(line).ok());
        Ok(match report {
            Some(report) if outcome.status.success() => Ok(report),
            Some(report) => Err(report.wrong.join("; ")),
            None => {
                let output = String::from_utf8_lossy(&outcome.stderr);
                let panicked = panic_of(&output).unwrap_or_else(|| output.trim().to_owned());
                Err(format!("{}: {panicked}", outcome.status))
            }
        })
    }

    /// Writes the coverage of all runs. Returns whether it has no gaps.
    fn covered(
        &self,
        results: &BTreeMap<u64, Result<Report, String>>,
        from: u64,
        file: &Path,
    ) -> anyhow::Result<bool> {
        let mut all = Coverage::default();
        for report in results.values().flatten() {
            all.add(&report.covered);
        }

        let count = self.count;
        let flags = self.overrides.to_arguments().join(" ");
        let command = format!("cargo sim sweep --from {from} --count {count} {flags}");
        all.write(file, "Simulation", &command)?;
        let kinds: Vec<&str> = Kind::value_variants()
            .iter()
            .map(|kind| kind.name())
            .collect();
        let holes = all.holes(&kinds);
        for hole in &holes {
            println!("not covered: {hole}");
        }
        Ok(holes.is_empty())
    }
}

/// Prints the totals of all runs. Returns whether all passed.
fn summary(results: &BTreeMap<u64, Result<Report, String>>, took: f64) -> bool {
    let good: Vec<&Report> = results
        .values()
        .filter_map(|item| item.as_ref().ok())
        .collect();
    let sum = |of: Count| good.iter().map(|report| of(report)).sum::<u64>();
    let minutes =
        std::time::Duration::from_millis(sum(|report| report.simulated_ms)).as_secs_f64() / 60.0;
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for report in &good {
        for (kind, times) in &report.tally.faults {
            *faults.entry(kind.name()).or_default() += times;
        }
    }

    let failed = results.len() - good.len();
    println!("{} seeds, {failed} failed, {took:.0} s", results.len());
    println!("simulated hours        {:>10.2}", minutes / 60.0);
    let a_minute = minutes * 60.0 / took.max(0.01);
    println!("simulated min per min  {a_minute:>10.1}");
    for (label, of) in SUMS {
        println!("{label:<23}{:>10}", sum(*of));
    }

    for (kind, times) in faults {
        println!("fault {kind:<17}{times:>10}");
    }
    failed == 0
}

/// Returns the machine's uptime in seconds, because this process's clocks are simulated.
pub(crate) fn uptime() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    let first = text.split_whitespace().next().context("no uptime")?;
    Ok(first.parse()?)
}

/// Extracts the first panic from a process's standard error.
fn panic_of(errors: &str) -> Option<String> {
    let mut lines = errors
        .lines()
        .skip_while(|line| !line.contains("panicked at"));
    let at = lines.next()?;
    let why = lines.next().unwrap_or_default();
    let (_, place) = at.split_once("panicked at ")?;
    let place = place.rsplit('/').next().unwrap_or(place);
    Some(format!("panic: {why} ({place})"))
}
