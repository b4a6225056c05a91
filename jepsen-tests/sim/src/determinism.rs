//! Runs each seed twice and compares the traces. Seeds are only useful if runs are deterministic.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, ensure};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Arguments {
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
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let mut same = true;
    for seed in arguments.from..arguments.from + arguments.count {
        match twice(seed, arguments)? {
            Ok(lines) => println!("seed {seed}: {lines} lines, identical in both runs"),
            Err(difference) => {
                println!("seed {seed}: {difference}");
                same = false;
            }
        }
    }
    Ok(same)
}

/// Runs a seed twice. Returns the number of identical lines, or the first difference.
fn twice(seed: u64, arguments: &Arguments) -> anyhow::Result<Result<u64, String>> {
    let mut one = child(seed, arguments)?;
    let mut other = child(seed, arguments)?;
    let mut lines_of_one = lines(&mut one)?;
    let mut lines_of_other = lines(&mut other)?;
    let mut number = 0;
    let difference = loop {
        let left = lines_of_one.next().transpose()?;
        let right = lines_of_other.next().transpose()?;
        number += 1;
        if left != right {
            break Some(format!("line {number} differs:\n  {left:?}\n  {right:?}"));
        }
        if left.is_none() {
            break None;
        }
    };
    if difference.is_some() {
        one.kill().ok();
        other.kill().ok();
    }

    let one = one.wait()?;
    let other = other.wait()?;
    if let Some(difference) = difference {
        return Ok(Err(difference));
    }

    ensure!(
        one.success() && other.success(),
        "seed {seed} fails: {one}, {other}"
    );
    Ok(Ok(number - 1))
}

fn child(seed: u64, arguments: &Arguments) -> anyhow::Result<Child> {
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
