//! `candor-jepsen upgrade`: the figures of one run.

use std::path::PathBuf;
use std::time::Duration;

use candor_jepsen::faults::upgrade::{self, Plan};
use candor_jepsen::harness::Setup;
use clap::Args;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The program that the nodes run at first: `candor` of an older release.
    #[arg(long, value_name = "PROGRAM")]
    from: PathBuf,
    /// The program that replaces it. Default: this one.
    #[arg(long, value_name = "PROGRAM")]
    to: Option<PathBuf>,
    /// Clients that set and get results meanwhile.
    #[arg(long, default_value_t = 8)]
    workers: usize,
    /// Seconds that these work between two steps.
    #[arg(long, default_value_t = 5)]
    calm_seconds: u64,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let from = arguments.from.canonicalize()?;
    let to = arguments.to.as_ref();
    let plan = Plan {
        to: to.map_or_else(std::env::current_exe, |program| program.canonicalize())?,
        workers: arguments.workers,
        calm: Duration::from_secs(arguments.calm_seconds),
    };
    let mut cluster = Setup::plain(from).found().await?;
    let report = upgrade::run(&mut cluster, &plan).await?;
    for (step, pause) in &report.steps {
        println!("longest time without an answer {pause:>8.1?}: {step}");
    }
    println!(
        "{} clients: {} answers, 0 wrong; {} calls without an answer; {} acknowledged requests in the \
         ledger, 0 lost; three equal ledgers of {} bytes",
        plan.workers,
        report.answers,
        report.unanswered,
        report.counted.acknowledged,
        report.same.bytes
    );
    Ok(())
}
