//! `candor-jepsen mass-invalidation`: the arguments and the report.

use std::time::Duration;

use candor_jepsen::faults::mass_invalidation::{self, By, Plan};
use candor_jepsen::harness::Setup;
use candor_local::load::percentile;
use clap::Args;

#[derive(Args)]
pub(crate) struct Arguments {
    /// How the results are invalidated.
    #[arg(long, default_value = "supersession")]
    by: By,
    /// Number of results to invalidate.
    #[arg(long, default_value_t = 100_000)]
    results: u64,
    /// TTL in seconds with `--by expiry`. All results must be created within it.
    #[arg(long, default_value_t = 180)]
    ttl_seconds: u64,
    /// Number of clients that get and set another model's results in the meantime.
    #[arg(long, default_value_t = 16)]
    workers: usize,
    /// Seconds that those clients run before and after the invalidation.
    #[arg(long, default_value_t = 15)]
    quiet_seconds: u64,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut cluster = Setup::new(std::env::current_exe()?).bootstrap().await?;
    let plan = Plan {
        by: arguments.by,
        results: arguments.results,
        life: Duration::from_secs(arguments.ttl_seconds),
        workers: arguments.workers,
        quiet: Duration::from_secs(arguments.quiet_seconds),
        timeout: Duration::from_hours(1),
    };
    let report = mass_invalidation::run(&mut cluster, &plan).await?;

    println!(
        "{} results invalidated by {:?}, with exactly one entry each, within {:.1?}; leader \
             killed after {}; {} later lookups, none served",
        plan.results, plan.by, report.took, report.at_kill, report.misses
    );
    println!(
        "{} other clients, 7 gets per sealed set; longest gap between responses {:.1?}",
        plan.workers, report.longest
    );
    for (name, latencies) in ["before", "during", "after"].iter().zip(&report.others) {
        let p50 = percentile(latencies, 50);
        let p99 = percentile(latencies, 99);
        let max = latencies.last().copied().unwrap_or_default();
        println!(
            "{name:>8}: {:>7} operations, p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?}",
            latencies.len()
        );
    }

    println!(
        "three identical ledgers of {} files, {} bytes",
        report.ledgers.files, report.ledgers.bytes
    );
    Ok(())
}
