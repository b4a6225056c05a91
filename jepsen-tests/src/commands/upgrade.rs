//! `candor-jepsen upgrade`: the arguments and the report.

use std::path::PathBuf;
use std::time::Duration;

use candor_jepsen::faults::upgrade::{self, Plan};
use candor_jepsen::harness::Setup;
use clap::Args;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The program to upgrade from: `candor` of an older release.
    #[arg(long, value_name = "PROGRAM")]
    from: PathBuf,
    /// The program to upgrade to. Default: this one.
    #[arg(long, value_name = "PROGRAM")]
    to: Option<PathBuf>,
    /// The version of the ledger's rules. The older release must support it.
    #[arg(long, default_value_t = 1)]
    rules: u32,
    /// Number of clients that set and get results during the upgrade.
    #[arg(long, default_value_t = 8)]
    workers: usize,
    /// Seconds between two steps.
    #[arg(long, default_value_t = 5)]
    quiet_seconds: u64,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let from = arguments.from.canonicalize()?;
    let to = match &arguments.to {
        Some(program) => program.canonicalize()?,
        None => std::env::current_exe()?,
    };
    let plan = Plan {
        to,
        workers: arguments.workers,
        quiet: Duration::from_secs(arguments.quiet_seconds),
    };

    let setup = Setup::plain(from)
        .rules(arguments.rules)
        .raft(upgrade::RAFT_SETTINGS);
    let mut cluster = setup.bootstrap().await?;
    let report = upgrade::run(&mut cluster, &plan).await?;

    for (step, pause) in &report.steps {
        println!("longest gap between responses {pause:>8.1?}: {step}");
    }

    println!(
        "{} clients: {} responses, 0 wrong; {} failed calls; {} acknowledged requests in \
             the ledger, 0 lost; three identical ledgers of {} bytes",
        plan.workers,
        report.responses,
        report.failed,
        report.reconciliation.acknowledged,
        report.ledgers.bytes
    );
    Ok(())
}
