//! `candor-jepsen growth`: the arguments and the report.

mod scenario;

use std::path::PathBuf;
use std::time::Duration;

use crate::harness::{Cluster, Setup};
use crate::sustained::{GetMix, Intensity, LoadPlan, mib, new_name, print_usage};
use crate::workload::fields;
use candor_client::Fields as _;
use candor_node::config::{StateEngine, StateSection};
use clap::Args;

use self::scenario::{GROWING_NODES, Report};
use super::state;

/// The verifier's scan of the state fills the engine's cache, which lookups of new subjects never
/// do. Frequent passes bring memory use to its plateau before the baseline is taken.
const VERIFIER_PAUSE_S: u64 = 60;

#[derive(Args)]
pub struct Arguments {
    /// Minimum duration of the load, in minutes.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Minimum number of ledger entries. Almost every entry creates a subject.
    #[arg(long, default_value_t = 10_200_000)]
    entries: u64,
    /// `raft.purge_bytes` of every node, in MiB.
    #[arg(long, default_value_t = 32)]
    purge_mib: u64,
    /// `state.memory_bytes` of every node, in MiB.
    #[arg(long, default_value_t = 512)]
    memory_mib: usize,
    /// Number of concurrent clients.
    #[arg(long, default_value_t = 16)]
    workers: usize,
    /// Gets per call. Each appends an entry.
    #[arg(long, default_value_t = 256)]
    batch: usize,
    /// Parent of the nodes' directories, which need about 1 KB per entry and node. Default: the
    /// system's temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let purge_bytes = arguments.purge_mib << 20;
    let state = StateSection {
        engine: StateEngine::Fjall,
        memory_bytes: arguments.memory_mib << 20,
    };
    let sections = format!(
        "\n[state]\nmemory_bytes = {}\n\n[limits]\nsubjects_per_hour = 1000000000\n\
         \n[verifier]\npause_s = {VERIFIER_PAUSE_S}\n",
        state.memory_bytes
    );

    let mut setup = Setup::new(std::env::current_exe()?)
        .nodes(GROWING_NODES)
        .raft(&format!("purge_bytes = {purge_bytes}"))
        .sections(&sections);
    if let Some(dir) = &arguments.dir {
        setup = setup.temp_dir_in(dir);
    }

    let mut cluster = setup.bootstrap().await?;
    let load_plan = LoadPlan {
        duration: Duration::from_mins(arguments.minutes),
        entries: arguments.entries,
        workers: arguments.workers,
        pace: Intensity {
            mix: GetMix::New,
            batch: arguments.batch,
            rest: Duration::ZERO,
        },
        purge_bytes,
        timeout: Duration::from_hours(3),
    };

    let outcome = scenario::grow(&mut cluster, &load_plan).await;
    let grown = outcome.inspect_err(|error| {
        eprintln!("{error:#}");
        cluster.keep_for_debugging();
    })?;

    print(&cluster, &load_plan, &grown)?;
    println!("\n`decide` only, on node 1's state:");

    let (_, _, shared_state) = state::open_all(&cluster.folder(1), &state)?;
    state::latencies(&shared_state, grown.subjects, |number| {
        Ok(fields(&new_name(number))
            .to_fingerprint_fields()?
            .fingerprint())
    })?;
    grown.check_flat()
}

fn print(cluster: &Cluster, load_plan: &LoadPlan, grown: &Report) -> anyhow::Result<()> {
    let counts = &grown.counts;
    println!("\n| measurement | result |\n| --- | --- |");
    println!(
        "| sustained load | {:.0?}: {} new subjects, {} hits, {} sealed sets acknowledged, {} failed; {} entries, {} per second |",
        grown.sustained,
        counts.misses,
        counts.gets,
        counts.sets,
        counts.failed,
        grown.entries,
        grown.entries / grown.sustained.as_secs().max(1)
    );
    print_usage(&grown.nodes);
    println!(
        "| Raft log bound | {} MiB, over {} purges on the leader |",
        mib(load_plan.log_bound()),
        grown.purges
    );
    for (node, before, after) in &grown.flat {
        let state = state::disk_mib(&cluster.folder(*node).join("state"))? << 20;
        println!(
            "| node {node}: peak memory in the first 30% of the entries, and afterwards | \
                 {} and {} MiB: {} %; state on disk {} bytes per subject |",
            mib(*before),
            mib(*after),
            after * 100 / before.max(&1),
            state / grown.subjects.max(1)
        );
    }

    println!(
        "| time until a killed node is ready again | {:.1?} |",
        grown.started
    );
    let labels = ["any subject", "10 hot ones", "never requested"];
    for (name, latency) in labels.iter().zip(&grown.latencies) {
        println!(
            "| single gets, {name} | p50 {:.1?}, p99 {:.1?} |",
            latency.p50, latency.p99
        );
    }

    println!(
        "| acknowledged and present | {} entries, one per request, plus {} from retried \
             gets; {} from requests without a response, {} internal; {} in total |",
        grown.reconciliation.acknowledged,
        grown.reconciliation.again,
        grown.reconciliation.failed,
        grown.reconciliation.internal,
        grown.reconciliation.entries
    );
    println!(
        "| identical ledgers of {GROWING_NODES} nodes | {} files, {} bytes each |",
        grown.ledgers.files, grown.ledgers.bytes
    );
    Ok(())
}
