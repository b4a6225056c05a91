//! `candor-jepsen catch-up`: the arguments and the report.

use std::path::PathBuf;
use std::time::Duration;

use candor_jepsen::faults::catch_up::{self, CaughtUp, NODES, Plan, Report, SECTIONS};
use candor_jepsen::harness::Setup;
use candor_jepsen::sustained::{GetMix, Intensity, LoadPlan, mib, print_usage};
use clap::Args;

#[derive(Args)]
pub(crate) struct Arguments {
    /// Minimum duration of the load, in minutes.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Minimum number of ledger entries before the nodes catch up. Must fill at least four files of
    /// 65,536 entries.
    #[arg(long, default_value_t = 2_000_000)]
    entries: u64,
    /// The kind of gets to send until the nodes catch up.
    #[arg(long, default_value = "known")]
    workload: GetMix,
    /// Ledger size at which one node is killed.
    #[arg(long, default_value_t = 100_000)]
    absent_after: u64,
    /// `raft.purge_bytes` of every node, in MiB.
    #[arg(long, default_value_t = 32)]
    purge_mib: u64,
    /// Number of concurrent clients.
    #[arg(long, default_value_t = 16)]
    workers: usize,
    /// Gets per call. Each appends an entry and is verified separately.
    #[arg(long, default_value_t = 64)]
    batch: usize,
    /// Number of leaders to kill during each of the two catch-ups.
    #[arg(long, default_value_t = 2)]
    kills: usize,
    /// Parent of the nodes' directories, which need about 1 KB per entry and node. Default: the
    /// system's temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let purge_bytes = arguments.purge_mib << 20;
    let mut setup = Setup::new(std::env::current_exe()?)
        .nodes(NODES)
        .raft(&format!("purge_bytes = {purge_bytes}"))
        .sections(SECTIONS);
    if let Some(dir) = &arguments.dir {
        setup = setup.temp_dir_in(dir);
    }

    let mut cluster = setup.create()?;
    cluster.start_all().await?;
    cluster.bootstrap().await?;

    let plan = Plan {
        load_plan: LoadPlan {
            duration: Duration::from_mins(arguments.minutes),
            entries: arguments.entries,
            workers: arguments.workers,
            pace: Intensity {
                mix: arguments.workload,
                batch: arguments.batch,
                rest: Duration::ZERO,
            },
            purge_bytes,
            timeout: Duration::from_hours(2),
        },
        absent_after: arguments.absent_after,
        kills: arguments.kills,
    };

    let outcome = catch_up::run(&mut cluster, &plan).await;
    let report = outcome.inspect_err(|error| {
        eprintln!("{error:#}");
        cluster.keep_for_debugging();
    })?;
    print(&plan, &report);
    cluster.stop_all().await
}

fn print(plan: &Plan, report: &Report) {
    println!("\n| measurement | result |\n| --- | --- |");
    println!(
        "| sustained load | {:.0?}: {} hits, {} misses and {} sealed sets acknowledged, {} failed; {} entries, {} per second |",
        report.sustained,
        report.counts.gets,
        report.counts.misses,
        report.counts.sets,
        report.counts.failed,
        report.entries,
        report.entries / report.sustained.as_secs().max(1)
    );
    print_usage(&report.nodes);
    println!(
        "| Raft log bound: 2 x {} MiB, a 64 MiB segment and 4 MiB between checks | {} MiB, \
             over {} purges on the leader; at most {} MiB while retained for the catch-ups |",
        mib(plan.load_plan.purge_bytes),
        mib(report.bound_bytes),
        report.purges,
        mib(report.log_max_later)
    );
    for forgery in &report.forgeries {
        println!("| forgery | {forgery}: rejected and logged by both nodes |");
    }

    for (name, caught) in ["long absent", "new"].iter().zip(&report.caught_up) {
        print_caught_up(name, caught);
    }

    let totals = &report.counts_in_all;
    println!(
        "| acknowledged and present | {} hits, {} misses and {} sets: {} entries, one per \
             request, plus {} from retried gets; {} entries from {} requests without a response, \
             {} internal; {} in total |",
        totals.gets,
        totals.misses,
        totals.sets,
        report.reconciliation.acknowledged,
        report.reconciliation.again,
        report.reconciliation.failed,
        totals.failed,
        report.reconciliation.internal,
        report.reconciliation.entries
    );
    println!(
        "| identical ledgers of {} nodes | {} files, {} bytes each |",
        NODES + 1,
        report.ledgers.files,
        report.ledgers.bytes
    );
}

fn print_caught_up(name: &str, caught: &CaughtUp) {
    println!(
        "| {name} node {}: from {} to {} entries | fetched after {:.1?}, installed after \
             {:.1?}, current ({}) and ready after {:.1?} |",
        caught.node,
        caught.base,
        caught.total,
        caught.fetched,
        caught.installed,
        caught.size,
        caught.ready
    );
    println!(
        "| its bytes | {} fetched; its entries and notes grew by {} |",
        caught.fetched_bytes, caught.needed_bytes
    );

    let kills = caught.kills.iter().map(|kill| {
        let percent = kill.done * 100 / kill.total.max(1);
        format!(
            "node {} at {} of {} ({percent} %)",
            kill.leader, kill.done, kill.total
        )
    });
    println!(
        "| leaders killed during its fetch | {}; resumed at {:?}; {} rejected responses |",
        kills.collect::<Vec<_>>().join(", "),
        caught.begun_at,
        caught.refused
    );
}
