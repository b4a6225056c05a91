//! `candor-jepsen mutants`: what finds nothing may be blind, so bugs are planted on purpose, and each must be found.
//!
//! The patches of `jepsen-tests/mutants` go onto a copy of the sources. What is built there holds all bugs, and has
//! the one at work that its environment names.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

/// All bugs, a line each.
const LIST: &str = include_str!("../../mutants/list.txt");
/// Names the bug that is at work.
const VARIABLE: &str = "CANDOR_MUTANT";
/// In front of how often it was so far.
const REACHED: &str = "mutant reached: ";
/// A cluster that breaks its rules may leave a history in which nearly nothing is known, and no order of it is found.
const STATES: &str = "100000";
/// A seed that takes more seconds does not end.
const TOO_LONG: &str = "300";
/// What `timeout` exits with then.
const KILLED: i32 = 137;
/// What was wrong is shown so far.
const SHOWN_CHARS: usize = 110;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// These alone.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// The first seed of each; chosen at random, and printed, when not said.
    #[arg(long)]
    from: Option<u64>,
    /// How many seeds may miss it.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Simulated seconds during which faults come, in each seed.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Processes at once.
    #[arg(long, default_value_t = 2)]
    jobs: u64,
    /// Run the tests too that find what no seed does.
    #[arg(long)]
    tests: bool,
    /// Name them, with what each does, and run nothing. Fails if a patch no longer applies.
    #[arg(long)]
    list: bool,
}

struct Mutant {
    name: &'static str,
    /// The invariant.
    breaks: &'static str,
    by: By,
    does: &'static str,
}

/// What finds a bug.
enum By {
    /// A seed of the simulation, in which these faults exist and no others; where none is named, those of the seed.
    Seeds(&'static str),
    /// A test, by arguments of `cargo test --workspace`.
    Test(&'static str),
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut mutants = listed()?;
    let patches = patches(&mutants)?;
    for name in &arguments.only {
        let is_listed = mutants.iter().any(|mutant| mutant.name == name);
        ensure!(is_listed, "there is no mutant `{name}`");
    }
    if !arguments.only.is_empty() {
        mutants.retain(|mutant| arguments.only.iter().any(|name| name == mutant.name));
    }
    if arguments.list {
        for Mutant {
            name, breaks, does, ..
        } in mutants
        {
            println!("{name:24}{breaks:5}{does}");
        }
        return Ok(());
    }
    let (began, copy) = (Instant::now(), Copy::plant(&patches)?);
    let missed = by_seeds(&mutants, &copy, arguments)? + by_tests(&mutants, &copy, arguments)?;
    let took = began.elapsed().as_secs();
    println!("{missed} not caught, {took} s");
    ensure!(missed == 0, "not every bug was caught");
    Ok(())
}

fn listed() -> anyhow::Result<Vec<Mutant>> {
    let lines = LIST.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mutant = |line: &'static str| {
        let mut fields = line.splitn(4, " | ");
        let mut next = || {
            fields
                .next()
                .with_context(|| format!("too short: `{line}`"))
        };
        let (name, breaks, by, does) = (next()?, next()?, next()?, next()?);
        let by = match by.strip_prefix("test ") {
            Some(test) => By::Test(test),
            None => By::Seeds(by.strip_prefix("seeds").context(by)?.trim()),
        };
        Ok(Mutant {
            name,
            breaks,
            by,
            does,
        })
    };
    lines.map(mutant).collect()
}

/// The patches, if they apply and plant what is listed.
fn patches(mutants: &[Mutant]) -> anyhow::Result<Vec<String>> {
    let (mut patches, mut planted) = (Vec::new(), BTreeSet::new());
    for patch in git(&["ls-files", "--", "jepsen-tests/mutants/*.patch"], &[])?.lines() {
        git(&["apply", "--check", patch], &[]).with_context(|| {
            format!("renew `{patch}` as `jepsen-tests/mutants/README` says: it no longer applies")
        })?;
        let text = fs::read_to_string(sources().join(patch))?;
        let calls = text.split("planted(\"").skip(1);
        planted.extend(calls.filter_map(|call| Some(call.split_once('"')?.0.to_owned())));
        patches.push(patch.to_owned());
    }
    let names = mutants.iter().map(|mutant| mutant.name.to_owned());
    let listed: BTreeSet<_> = names.collect();
    let odd: Vec<_> = planted.symmetric_difference(&listed).collect();
    ensure!(
        odd.is_empty(),
        "in the patches alone or in `list.txt` alone: {odd:?}"
    );
    Ok(patches)
}

/// The sources with all bugs.
struct Copy {
    tree: PathBuf,
    /// What is built from them.
    programs: PathBuf,
}

impl Copy {
    /// Writes those files that are not there yet as they should be, so that little is compiled again.
    fn plant(patches: &[String]) -> anyhow::Result<Self> {
        let folder = sources().join("target/mutants");
        let (tree, programs) = (folder.join("tree"), folder.join("programs"));
        fs::create_dir_all(&tree)?;
        // Two indexes of its own: one takes the files as they are, committed or not, the other knows the copy.
        let (next, copied) = (folder.join("next"), folder.join("copied"));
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

    /// Cargo, which finds crates of others as the sources' own workspace has compiled them.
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

    /// Whether tests pass, and what they print.
    fn test(&self, test: &str, mutant: &str) -> anyhow::Result<(bool, String)> {
        let mut cargo = self.cargo()?;
        cargo.args(["test", "--workspace"]).args(test.split(' '));
        let ran = cargo.env(VARIABLE, mutant).output()?;
        let said = String::from_utf8_lossy(&ran.stdout).into_owned();
        ensure!(
            said.contains("\ntest "),
            "`cargo test {test}` ran no test: {}",
            String::from_utf8_lossy(&ran.stderr)
        );
        Ok((ran.status.success(), said))
    }
}

fn sources() -> &'static Path {
    let parent = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    parent.expect("invariant: this crate lies in the workspace")
}

/// What git prints when it runs among the sources.
fn git(arguments: &[&str], environment: &[(&str, &Path)]) -> anyhow::Result<String> {
    let mut git = Command::new("git");
    git.args(arguments).envs(environment.iter().copied());
    let ran = git.current_dir(sources()).output()?;
    let problem = String::from_utf8_lossy(&ran.stderr);
    ensure!(
        ran.status.success(),
        "git {}: {problem}",
        arguments.join(" ")
    );
    Ok(String::from_utf8(ran.stdout)?.trim_end().to_owned())
}

/// Runs seeds with each bug until one fails, and prints a row of the table; how many bugs none found.
fn by_seeds(mutants: &[Mutant], copy: &Copy, arguments: &Arguments) -> anyhow::Result<u64> {
    let faults = |mutant| match mutant {
        &Mutant {
            by: By::Seeds(faults),
            ..
        } => Some((mutant, faults)),
        _ => None,
    };
    let queue: Vec<_> = mutants.iter().filter_map(faults).collect();
    if queue.is_empty() {
        return Ok(0);
    }
    // Builds it, too.
    let help = copy.cargo()?.args(["sim", "--help"]).output()?;
    let problem = String::from_utf8_lossy(&help.stderr);
    ensure!(
        help.status.success(),
        "the simulation does not start: {problem}"
    );
    let hunt = Hunt {
        simulation: copy.programs.join("sim/candor-sim"),
        from: arguments
            .from
            .unwrap_or_else(|| rand::random::<u64>() >> 16),
        arguments,
    };
    println!("seeds from {}", hunt.from);
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let work = || -> anyhow::Result<u64> {
            let mut missed = 0;
            while let Some((mutant, faults)) = queue.get(next.fetch_add(1, Ordering::Relaxed)) {
                missed += u64::from(!hunt.run(mutant, faults)?);
            }
            Ok(missed)
        };
        let workers: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(work)).collect();
        let ended = workers.into_iter().map(std::thread::ScopedJoinHandle::join);
        ended
            .map(|ended| ended.ok().context("a worker panicked")?)
            .sum()
    })
}

struct Hunt<'a> {
    simulation: PathBuf,
    /// The first seed.
    from: u64,
    arguments: &'a Arguments,
}

impl Hunt<'_> {
    /// Whether a seed fails.
    fn run(&self, mutant: &Mutant, faults: &str) -> anyhow::Result<bool> {
        let Mutant { name, breaks, .. } = mutant;
        let (began, mut at_work, count) = (Instant::now(), 0, self.arguments.seeds);
        for tried in 1..=count {
            let seed = self.from + tried - 1;
            let (reached, wrong) = self.one(name, faults, seed)?;
            at_work += reached;
            // What is wrong without the bug is none of its doing.
            if let Some(what) = wrong.filter(|_| reached > 0) {
                let (what, took) = (shown(&what), began.elapsed().as_secs());
                println!("| {name} | {breaks} | {what} | {seed} | {tried} | {took} |");
                return Ok(true);
            }
        }
        let took = began.elapsed().as_secs();
        let what = format!("NOT CAUGHT, at work {at_work} times or more");
        println!("| {name} | {breaks} | {what} | | {count} | {took} |");
        Ok(false)
    }

    /// How often the bug was at work in a seed, at least, and what was wrong.
    fn one(&self, name: &str, faults: &str, seed: u64) -> anyhow::Result<(u64, Option<String>)> {
        let folder = tempfile::tempdir()?;
        let mut command = Command::new("timeout");
        command
            .args(["--signal=KILL", TOO_LONG])
            .arg(&self.simulation)
            .args([&seed.to_string(), "--states", STATES])
            .args(["--seconds", &self.arguments.seconds.to_string()])
            .arg("--store")
            .arg(folder.path().join("run"))
            // Where clients leave what they can prove against the log.
            .current_dir(folder.path())
            .env(VARIABLE, name);
        if !faults.is_empty() {
            command.args(["--alone", "--with", faults]);
        }
        let Output {
            status,
            stdout,
            stderr,
        } = command.output()?;
        if status.code() == Some(KILLED) {
            // On a busy machine that says nothing.
            println!("seed {seed} of `{name}` does not end within {TOO_LONG} s");
            return Ok((0, None));
        }
        let (said, errors) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
        let reached = errors
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix(REACHED));
        let reached = reached.map_or(Ok(0), str::parse)?;
        let mut lines = said.lines();
        let report = lines.find_map(|line| serde_json::from_str::<Report>(line).ok());
        let wrong = if let Some(report) = report {
            caught_by(&report.wrong)
        } else {
            let mut lines = errors.lines();
            let panic = lines.position(|line| line.contains("panicked at"));
            panic.with_context(|| format!("seed {seed} of `{name}`: {errors}"))?;
            lines.next().map(|why| format!("panic: {why}"))
        };
        Ok((reached, wrong))
    }
}

/// Of what a seed prints.
#[derive(Deserialize)]
struct Report {
    wrong: Vec<String>,
}

/// The names of all checkers that say no, and what the first one found; or what ended the run. That nothing could be
/// said, or that the run did too little, finds no bug.
fn caught_by(wrong: &[String]) -> Option<String> {
    let judged = wrong
        .iter()
        .map(|text| text.split_once(": ").unwrap_or(("", text)));
    let no = judged.filter(|(name, why)| *name != "coverage" && !why.starts_with("unknown"));
    let (names, whys): (Vec<_>, Vec<_>) = no.unzip();
    let why = whys.first()?;
    let why = why.strip_prefix("false [").unwrap_or(why);
    Some(format!("{}: {why}", names.join(", ")))
}

/// In one line of a table.
fn shown(what: &str) -> String {
    let line = what.replace('|', "/").replace('\n', " ");
    let mut shown: String = line.chars().take(SHOWN_CHARS).collect();
    if shown.len() < line.len() {
        shown.push_str("..");
    }
    shown
}

/// Runs the tests with the bugs that they find, and prints a row of the table for each; how many pass.
fn by_tests(mutants: &[Mutant], copy: &Copy, arguments: &Arguments) -> anyhow::Result<u64> {
    let (mut sound, mut missed) = (BTreeSet::new(), 0);
    for Mutant {
        name, breaks, by, ..
    } in mutants
    {
        let &By::Test(test) = by else { continue };
        if !arguments.tests {
            println!("| {name} | {breaks} | by `cargo test {test}`: `--tests` runs it | | | |");
            continue;
        }
        if sound.insert(test) {
            let (passes, said) = copy.test(test, "")?;
            ensure!(passes, "`cargo test {test}` fails as it is: {said}");
        }
        let began = Instant::now();
        let (passes, said) = copy.test(test, name)?;
        let took = began.elapsed().as_secs();
        let mut lines = said.lines();
        let failed = lines.find_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
        let failed = failed.filter(|_| !passes);
        missed += u64::from(failed.is_none());
        let missing = || format!("NOT CAUGHT by `cargo test {test}`");
        let what = failed.map_or_else(missing, |failed| format!("test `{failed}`"));
        println!("| {name} | {breaks} | {what} | | | {took} |");
    }
    Ok(missed)
}
