//! Minimizes a failing seed to the fewest faults and the shortest duration.

use std::process::{Command, Stdio};

use clap::ValueEnum as _;

use crate::swarm::{Kind, Overrides, Swarm};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The failing seed.
    seed: u64,
    #[command(flatten)]
    overrides: Overrides,
}

/// Prints the command for the smallest failing variant. Returns `true` if the seed does not fail.
///
/// # Errors
/// Fails if a child process cannot be run.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    let seed = arguments.seed;
    let mut overrides = arguments.overrides.clone();
    if !fails(seed, &overrides)? {
        println!("does not fail: {}", line(seed, &overrides));
        return Ok(true);
    }

    let faults = Swarm::of(seed, &overrides).faults;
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

    let mut good = 0;
    let mut bad = overrides.seconds;
    while bad - good > 1 {
        let middle = good.midpoint(bad);
        overrides.seconds = middle;
        if fails(seed, &overrides)? {
            bad = middle;
        } else {
            good = middle;
        }
    }

    overrides.seconds = bad;
    println!("{}", line(seed, &overrides));
    Ok(false)
}

/// Returns the command that reproduces a run.
pub(crate) fn line(seed: u64, overrides: &Overrides) -> String {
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
