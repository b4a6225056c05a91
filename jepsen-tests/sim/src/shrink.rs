//! Minimizes a failing seed to the fewest faults and the shortest duration.

use std::process::{Command, Stdio};

use clap::ValueEnum as _;

use crate::swarm::{Kind, Overrides, Swarm};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ShrinkArguments {
    /// The failing seed.
    seed: u64,
    #[command(flatten)]
    overrides: Overrides,
}

/// Prints the command for the smallest failing variant. Returns `true` if the seed does not fail.
///
/// # Errors
/// Fails if a child process cannot be run.
pub(crate) fn run(arguments: &ShrinkArguments) -> anyhow::Result<bool> {
    let seed = arguments.seed;
    let mut overrides = arguments.overrides.clone();
    if !fails(seed, &overrides)? {
        println!("does not fail: {}", command_line(seed, &overrides));
        return Ok(true);
    }

    let faults = Swarm::from_seed(seed, &overrides).faults;
    for kind in Kind::value_variants()
        .iter()
        .filter(|kind| faults.contains(kind))
    {
        let mut fewer = overrides.clone();
        fewer.with.retain(|with| with != kind);
        fewer.without.push(*kind);
        if fails(seed, &fewer)? {
            println!("fails without {}", kind.name());
            overrides = fewer;
        }
    }

    // Bisect the duration.
    let mut passing_seconds = 0;
    let mut failing_seconds = overrides.seconds;
    while failing_seconds - passing_seconds > 1 {
        let middle = passing_seconds.midpoint(failing_seconds);
        overrides.seconds = middle;
        if fails(seed, &overrides)? {
            failing_seconds = middle;
        } else {
            passing_seconds = middle;
        }
    }

    overrides.seconds = failing_seconds;
    println!("{}", command_line(seed, &overrides));
    Ok(false)
}

/// Returns the command that reproduces a run.
pub(crate) fn command_line(seed: u64, overrides: &Overrides) -> String {
    format!("cargo sim {seed} {}", overrides.to_arguments().join(" "))
}

fn fails(seed: u64, overrides: &Overrides) -> anyhow::Result<bool> {
    let outcome = Command::new(std::env::current_exe()?)
        .arg(seed.to_string())
        .args(overrides.to_arguments())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    Ok(!outcome.success())
}
