//! `candor-jepsen disk-full`: the arguments and the report.

use anyhow::{Context as _, ensure};
use candor_jepsen::faults::disk_full::{self, Plan, Round};
use clap::Args;

use super::Seed;

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of times to fill the disk.
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let plan = Plan {
        rounds: arguments.rounds,
        seed: arguments.seed.choose(),
        program: std::env::current_exe()?,
    };
    println!("{} rounds, seed {}", plan.rounds, plan.seed);

    let mut ended = 0;
    let mut not_started = 0;
    let mut last = None;
    let done = disk_full::run(&plan, |round| {
        let Round {
            ended: exited,
            not_started: refused,
            checked,
            took,
        } = round;
        println!(
            "{took:.1?}: {exited} nodes exited, {refused} of them could not restart; {checked:?}"
        );
        ended += exited;
        not_started += refused;
        last = Some(*checked);
    });
    done.await.with_context(|| format!("seed {}", plan.seed))?;

    println!(
        "nearly full {} times, each reported as STORAGE_FULL; on the full disk {ended} \
             nodes exited and {not_started} restarts failed, all with the cause",
        plan.rounds
    );

    let last = last.context("no round was run")?;
    println!(
        "{} requests acknowledged, all found; {} entries, {} checkpoints, identical ledgers \
             of {} files",
        last.acknowledged, last.entries, last.checkpoints, last.files
    );
    ensure!(ended > 0, "inconclusive: no write hit the full disk");
    Ok(())
}
