//! Runs each seed twice and compares the traces. Seeds are only useful if runs are deterministic.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, ensure};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DeterminismArguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of seeds.
    #[arg(long, default_value_t = 5)]
    count: u64,
    /// Simulated seconds of faults.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// The log filter for the output that is compared along with the report.
    #[arg(long, default_value = "trace,turmoil=info")]
    log: String,
}

/// Returns whether every seed produces the same output twice.
///
/// # Errors
/// Fails if a child process cannot be run.
pub(crate) fn run(arguments: &DeterminismArguments) -> anyhow::Result<bool> {
    let mut all_identical = true;
    for seed in arguments.from..arguments.from + arguments.count {
        match compare_two_runs(seed, arguments)? {
            Ok(lines) => println!("seed {seed}: {lines} lines, identical in both runs"),
            Err(difference) => {
                println!("seed {seed}: {difference}");
                all_identical = false;
            }
        }
    }
    Ok(all_identical)
}

/// Runs a seed twice. Returns the number of identical lines, or the first difference.
fn compare_two_runs(
    seed: u64,
    arguments: &DeterminismArguments,
) -> anyhow::Result<Result<u64, String>> {
    let mut first = spawn_run(seed, arguments)?;
    let mut second = spawn_run(seed, arguments)?;
    let mut first_lines = lines(&mut first)?;
    let mut second_lines = lines(&mut second)?;

    let mut number = 0;
    let difference = loop {
        let left = first_lines.next().transpose()?;
        let right = second_lines.next().transpose()?;
        number += 1;
        if left != right {
            break Some(format!("line {number} differs:\n  {left:?}\n  {right:?}"));
        }
        if left.is_none() {
            break None;
        }
    };
    if difference.is_some() {
        first.kill().ok();
        second.kill().ok();
    }

    let first = first.wait()?;
    let second = second.wait()?;
    if let Some(difference) = difference {
        return Ok(Err(difference));
    }

    ensure!(
        first.success() && second.success(),
        "seed {seed} fails: {first}, {second}"
    );
    Ok(Ok(number - 1))
}

fn spawn_run(seed: u64, arguments: &DeterminismArguments) -> anyhow::Result<Child> {
    Ok(Command::new(std::env::current_exe()?)
        .arg(seed.to_string())
        .args([
            "--seconds",
            &arguments.seconds.to_string(),
            "--log",
            &arguments.log,
        ])
        .stdout(Stdio::piped())
        .spawn()?)
}

fn lines(child: &mut Child) -> anyhow::Result<std::io::Split<BufReader<ChildStdout>>> {
    let out = child
        .stdout
        .take()
        .context("the child has no standard output")?;
    Ok(BufReader::new(out).split(b'\n'))
}
