//! `candor-jepsen mutants`: mutation testing. Plants known bugs to show that the tests can detect
//! them.
//!
//! The patches in `jepsen-tests/mutants` are applied to a copy of the sources. The resulting
//! programs contain all bugs, and an environment variable enables one of them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

/// The list of mutants, one per line.
const LIST: &str = include_str!("../../mutants/list.txt");
/// The environment variable that selects the mutant.
const VARIABLE: &str = "CANDOR_MUTANT";
/// The prefix of the line that counts how often the mutant's code has run.
const REACHED: &str = "mutant reached: ";
/// The state budget of the linearizability search. A broken cluster may leave a history of mostly
/// unknown outcomes, on which the search would not finish.
const STATES: &str = "100000";
/// The timeout for one seed, in seconds.
const SEED_TIMEOUT_S: &str = "300";
/// SIGKILL. `timeout` sends it to its whole process group, and so ends by it too.
const KILLED: i32 = 9;
/// The maximum length of a finding in the table.
const CELL_CHARS_MAX: usize = 110;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only these mutants.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// The first seed for each mutant. Random by default, and printed.
    #[arg(long)]
    from: Option<u64>,
    /// Maximum number of seeds per mutant.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Simulated seconds of faults per seed.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Number of parallel processes.
    #[arg(long, default_value_t = 2)]
    jobs: u64,
    /// Also run the tests for the mutants that the simulation cannot detect.
    #[arg(long)]
    tests: bool,
    /// List the mutants without running them. Fails if a patch no longer applies.
    #[arg(long)]
    list: bool,
}

struct Mutant {
    name: &'static str,
    /// The invariant that it violates.
    breaks: &'static str,
    by: Detection,
    description: &'static str,
}

/// The way in which a mutant is detected.
enum Detection {
    /// Simulation seeds with only these faults, or with the seed's own faults if none are listed.
    Seeds(&'static str),
    /// A test, given as arguments to `cargo test --workspace`.
    Test(&'static str),
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut mutants = listed_mutants()?;
    let patches = patches(&mutants)?;
    for name in &arguments.only {
        let is_listed = mutants.iter().any(|mutant| mutant.name == name);
        ensure!(is_listed, "unknown mutant `{name}`: see `--list`");
    }

    if !arguments.only.is_empty() {
        mutants.retain(|mutant| arguments.only.iter().any(|name| name == mutant.name));
    }
    if arguments.list {
        for Mutant {
            name,
            breaks,
            description,
            ..
        } in mutants
        {
            println!("{name:24}{breaks:5}{description}");
        }
        return Ok(());
    }

    let started_at = Instant::now();
    let copy = PatchedTree::plant(&patches)?;
    let missed = run_seeds(&mutants, &copy, arguments)? + run_tests(&mutants, &copy, arguments)?;
    let took = started_at.elapsed().as_secs();
    println!("{missed} not caught, {took} s");
    ensure!(missed == 0, "not every bug was caught");
    Ok(())
}

fn listed_mutants() -> anyhow::Result<Vec<Mutant>> {
    let lines = LIST.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mutant = |line: &'static str| {
        let mut fields = line.splitn(4, " | ");
        let mut next = || {
            fields
                .next()
                .with_context(|| format!("missing field in `list.txt`: `{line}`"))
        };
        let name = next()?;
        let breaks = next()?;
        let by = next()?;
        let description = next()?;
        let by = match by.strip_prefix("test ") {
            Some(test) => Detection::Test(test),
            None => Detection::Seeds(by.strip_prefix("seeds").context(by)?.trim()),
        };
        Ok(Mutant {
            name,
            breaks,
            by,
            description,
        })
    };
    lines.map(mutant).collect()
}

/// Returns the patches, after checking that they apply and match the list.
fn patches(mutants: &[Mutant]) -> anyhow::Result<Vec<String>> {
    let mut patches = Vec::new();
    let mut planted = BTreeSet::new();
    for patch in git(&["ls-files", "--", "jepsen-tests/mutants/*.patch"], &[])?.lines() {
        git(&["apply", "--check", patch], &[]).with_context(|| {
            format!(
                "`{patch}` no longer applies: refresh it as described in \
                 `jepsen-tests/mutants/README`"
            )
        })?;

        let text = fs::read_to_string(sources().join(patch))?;
        let calls = text.split("planted(\"").skip(1);
        planted.extend(calls.filter_map(|call| Some(call.split_once('"')?.0.to_owned())));
        patches.push(patch.to_owned());
    }

    let names = mutants.iter().map(|mutant| mutant.name.to_owned());
    let listed: BTreeSet<_> = names.collect();
    let mismatched: Vec<_> = planted.symmetric_difference(&listed).collect();
    ensure!(
        mismatched.is_empty(),
        "mutants that are only in the patches or only in `list.txt`: {mismatched:?}"
    );
    Ok(patches)
}

/// A copy of the sources with all patches applied.
struct PatchedTree {
    tree: PathBuf,
    /// The target directory for its programs.
    programs: PathBuf,
}

impl PatchedTree {
    /// Updates the copy. Only changed files are written, to minimize recompilation.
    fn plant(patches: &[String]) -> anyhow::Result<Self> {
        let folder = sources().join("target/mutants");
        let tree = folder.join("tree");
        let programs = folder.join("programs");
        fs::create_dir_all(&tree)?;

        // Use two private git indexes: one for the working tree, committed or not, and one for the
        // copy.
        let next = folder.join("next");
        let copied = folder.join("copied");
        let index = git(&["rev-parse", "--git-path", "index"], &[])?;
        fs::copy(sources().join(index), &next)?;
        let next = [("GIT_INDEX_FILE", next.as_path())];
        git(&["add", "--update"], &next)?;

        let mut apply = vec!["apply", "--cached"];
        apply.extend(patches.iter().map(String::as_str));
        git(&apply, &next)?;
        let planted = git(&["write-tree"], &next)?;

        let copied = [
            ("GIT_INDEX_FILE", copied.as_path()),
            ("GIT_WORK_TREE", &tree),
        ];
        git(&["read-tree", "--reset", "-u", &planted], &copied)?;
        Ok(Self { tree, programs })
    }

    /// Returns a cargo command that reuses the dependencies built by the main workspace.
    fn cargo(&self) -> anyhow::Result<Command> {
        let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
        let target = target.unwrap_or_else(|| sources().join("target"));
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(&self.tree)
            .env("CARGO_BUILD_BUILD_DIR", std::path::absolute(target)?)
            .env("CARGO_TARGET_DIR", &self.programs);
        Ok(cargo)
    }

    /// Runs tests with a mutant enabled. Returns whether they pass, and their output.
    fn test(&self, test: &str, mutant: &str) -> anyhow::Result<(bool, String)> {
        let mut cargo = self.cargo()?;
        cargo.args(["test", "--workspace"]).args(test.split(' '));
        let outcome = cargo.env(VARIABLE, mutant).output()?;
        let output = String::from_utf8_lossy(&outcome.stdout).into_owned();
        ensure!(
            output.contains("\ntest "),
            "`cargo test {test}` ran no test: {}",
            String::from_utf8_lossy(&outcome.stderr)
        );
        Ok((outcome.status.success(), output))
    }
}

fn sources() -> &'static Path {
    let parent = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    parent.expect("invariant: this crate is inside the workspace")
}

/// Runs git in the source tree and returns its output.
fn git(arguments: &[&str], environment: &[(&str, &Path)]) -> anyhow::Result<String> {
    let mut git = Command::new("git");
    git.args(arguments).envs(environment.iter().copied());
    let outcome = git.current_dir(sources()).output()?;
    let error = String::from_utf8_lossy(&outcome.stderr);
    ensure!(
        outcome.status.success(),
        "git {}: {error}",
        arguments.join(" ")
    );
    Ok(String::from_utf8(outcome.stdout)?.trim_end().to_owned())
}

/// Runs seeds against each mutant until one fails, and prints a table row for each. Returns the
/// number of mutants missed.
fn run_seeds(mutants: &[Mutant], copy: &PatchedTree, arguments: &Arguments) -> anyhow::Result<u64> {
    let faults = |mutant| match mutant {
        &Mutant {
            by: Detection::Seeds(faults),
            ..
        } => Some((mutant, faults)),
        _ => None,
    };
    let queue: Vec<_> = mutants.iter().filter_map(faults).collect();
    if queue.is_empty() {
        return Ok(0);
    }

    // This also builds the simulation.
    let help = copy.cargo()?.args(["sim", "--help"]).output()?;
    let error = String::from_utf8_lossy(&help.stderr);
    ensure!(
        help.status.success(),
        "cannot start the simulation: {error}"
    );

    let search = SeedSearch {
        simulation: copy.programs.join("sim/candor-sim"),
        from: arguments
            .from
            .unwrap_or_else(|| rand::random::<u64>() >> 16),
        arguments,
    };
    println!("seeds from {}", search.from);

    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let work = || -> anyhow::Result<u64> {
            let mut missed = 0;
            while let Some((mutant, faults)) = queue.get(next.fetch_add(1, Ordering::Relaxed)) {
                if !search.run(mutant, faults)? {
                    missed += 1;
                }
            }
            Ok(missed)
        };
        let workers: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .map(|worker| worker.join().ok().context("a worker panicked")?)
            .sum()
    })
}

struct SeedSearch<'a> {
    simulation: PathBuf,
    /// The first seed.
    from: u64,
    arguments: &'a Arguments,
}

impl SeedSearch<'_> {
    /// Tries seeds against one mutant. Returns whether one of them caught it.
    fn run(&self, mutant: &Mutant, faults: &str) -> anyhow::Result<bool> {
        let Mutant { name, breaks, .. } = mutant;
        let started_at = Instant::now();
        let mut reached_total = 0;
        let count = self.arguments.seeds;
        for tried in 1..=count {
            let seed = self.from + tried - 1;
            let (reached, failure) = self.run_seed(name, faults, seed)?;
            reached_total += reached;
            // A failure does not count if the mutant's code never ran.
            if let Some(finding) = failure
                && reached > 0
            {
                let finding = table_cell(&finding);
                let took = started_at.elapsed().as_secs();
                println!("| {name} | {breaks} | {finding} | {seed} | {tried} | {took} |");
                return Ok(true);
            }
        }

        let took = started_at.elapsed().as_secs();
        let finding = format!("NOT CAUGHT, reached at least {reached_total} times");
        println!("| {name} | {breaks} | {finding} | | {count} | {took} |");
        Ok(false)
    }

    /// Runs one seed. Returns a lower bound on how often the mutant's code ran, and the failure if
    /// any.
    fn run_seed(
        &self,
        name: &str,
        faults: &str,
        seed: u64,
    ) -> anyhow::Result<(u64, Option<String>)> {
        let folder = tempfile::tempdir()?;
        let mut command = Command::new("timeout");
        command
            .args(["--signal=KILL", SEED_TIMEOUT_S])
            .arg(&self.simulation)
            .args([&seed.to_string(), "--states", STATES])
            .args(["--seconds", &self.arguments.seconds.to_string()])
            .arg("--store")
            .arg(folder.path().join("run"))
            // Clients write evidence of misbehaviour to the working directory.
            .current_dir(folder.path())
            .env(VARIABLE, name);
        if !faults.is_empty() {
            command.args(["--only-listed", "--with", faults]);
        }

        let Output {
            status,
            stdout,
            stderr,
        } = command.output()?;
        if status.signal() == Some(KILLED) || status.code() == Some(128 + KILLED) {
            // A timeout is inconclusive on a busy machine.
            println!("seed {seed} of `{name}` timed out after {SEED_TIMEOUT_S} s");
            return Ok((0, None));
        }

        let output = String::from_utf8(stdout)?;
        let errors = String::from_utf8(stderr)?;
        let reached = errors
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix(REACHED));
        let reached = reached.map_or(Ok(0), str::parse)?;

        let mut lines = output.lines();
        let report = lines.find_map(|line| serde_json::from_str::<Report>(line).ok());
        let failure = if let Some(report) = report {
            caught_by(&report.wrong)
        } else {
            let mut lines = errors.lines();
            let panic = lines.position(|line| line.contains("panicked at"));
            panic.with_context(|| format!("seed {seed} of `{name}`: {errors}"))?;
            lines.next().map(|reason| format!("panic: {reason}"))
        };
        Ok((reached, failure))
    }
}

/// The part of a seed's JSON report that is needed here.
#[derive(Deserialize)]
struct Report {
    wrong: Vec<String>,
}

/// Summarizes the failing checkers and the first finding, or the error that ended the run.
/// `unknown` verdicts and insufficient coverage do not count as detections.
fn caught_by(wrong: &[String]) -> Option<String> {
    let verdicts = wrong
        .iter()
        .map(|text| text.split_once(": ").unwrap_or(("", text)));
    let detections =
        verdicts.filter(|(name, reason)| *name != "coverage" && !reason.starts_with("unknown"));
    let (names, reasons): (Vec<_>, Vec<_>) = detections.unzip();
    let reason = reasons.first()?;
    let reason = reason.strip_prefix("false [").unwrap_or(reason);
    Some(format!("{}: {reason}", names.join(", ")))
}

/// Shortens a finding to fit one table cell.
fn table_cell(finding: &str) -> String {
    let line = finding.replace('|', "/").replace('\n', " ");
    let mut table_cell: String = line.chars().take(CELL_CHARS_MAX).collect();
    if table_cell.len() < line.len() {
        table_cell.push_str("..");
    }
    table_cell
}

/// Runs the tests for the mutants that need one, and prints a table row for each. Returns the
/// number of mutants missed.
fn run_tests(mutants: &[Mutant], copy: &PatchedTree, arguments: &Arguments) -> anyhow::Result<u64> {
    let mut passing = BTreeSet::new();
    let mut missed = 0;
    for Mutant {
        name, breaks, by, ..
    } in mutants
    {
        let &Detection::Test(test) = by else { continue };
        if !arguments.tests {
            println!("| {name} | {breaks} | by `cargo test {test}`: `--tests` runs it | | | |");
            continue;
        }
        if passing.insert(test) {
            let (passes, output) = copy.test(test, "")?;
            ensure!(
                passes,
                "`cargo test {test}` fails without a mutant: {output}"
            );
        }

        let started_at = Instant::now();
        let (passes, output) = copy.test(test, name)?;
        let took = started_at.elapsed().as_secs();

        let mut lines = output.lines();
        let failed = lines.find_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
        let finding = match failed {
            Some(failed) if !passes => format!("test `{failed}`"),
            _ => {
                missed += 1;
                format!("NOT CAUGHT by `cargo test {test}`")
            }
        };
        println!("| {name} | {breaks} | {finding} | | | {took} |");
    }
    Ok(missed)
}
