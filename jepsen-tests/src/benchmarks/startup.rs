//! `candor-jepsen startup`: measures how long a node with many subjects takes to become ready.
//!
//! The code of `candor-jepsen state` writes the subjects directly into the directory of a stopped
//! node. That is 100 times faster than requests and produces the same files.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Setup};
use crate::workload::get_all;
use anyhow::{Context as _, ensure};
use candor_client::Client;
use candor_local::load::percentile;
use candor_node::config::{StateEngine, StateSection};
use clap::Args;

use super::state;

const NODE: u64 = 1;
/// Batches of gets before the node is killed, so that its Raft log extends beyond the last marker.
const BATCHES: u64 = 64;
const BATCH: u64 = 256;
/// The number of sequential lifecycle requests.
const LIFECYCLES: u64 = 200;
const WAIT_TIMEOUT: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Args)]
pub struct Arguments {
    /// Numbers of subjects, in ascending order. One node grows from each to the next.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000,10000000")]
    subjects: Vec<u64>,
    /// `state.memory_bytes` of the node, in MiB.
    #[arg(long, default_value_t = 256)]
    memory_mib: usize,
    /// Parent of the node's directory, which needs 1 KB per subject. Default: the system's
    /// temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The node program, run as `PROGRAM ops node --config FILE`. Default: this program.
    #[arg(long)]
    program: Option<PathBuf>,
    /// Keep the directory and print its path.
    #[arg(long)]
    keep: bool,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let config = StateSection {
        engine: StateEngine::Fjall,
        memory_bytes: arguments.memory_mib << 20,
    };
    let sections = format!("\n[state]\nmemory_bytes = {}\n", config.memory_bytes);
    let program = match &arguments.program {
        Some(program) => program.clone(),
        None => std::env::current_exe()?,
    };
    let mut setup = Setup::new(program)
        .nodes(1)
        .default_timers()
        .sections(&sections);
    if let Some(dir) = &arguments.dir {
        setup = setup.temp_dir_in(dir);
    }

    let mut cluster = setup.bootstrap().await?;
    cluster.stop(NODE).await?;

    let mut rows = Vec::new();
    let mut grown = 0;
    for subjects in &arguments.subjects {
        ensure!(
            *subjects >= grown,
            "`--subjects` must be in ascending order"
        );

        let parts = state::open_all(&cluster.folder(NODE), &config)?;
        let print_progress = |until| {
            println!("{until} subjects");
            Ok(())
        };
        drop(state::grow_by(parts, grown..*subjects, print_progress)?);
        grown = *subjects;
        rows.push(measure(&mut cluster, grown).await?);
    }

    println!(
        "\n| subjects | start after a clean stop | after SIGKILL | peak memory | `auditlog`, p50 and p99 |"
    );
    println!("| --- | --- | --- | --- | --- |");
    for row in rows {
        println!("{row}");
    }

    if arguments.keep {
        println!("\n{}", cluster.keep_folder().display());
    }
    Ok(())
}

async fn measure(cluster: &mut Cluster, subjects: u64) -> anyhow::Result<String> {
    let clean = measure_start(cluster).await?;

    let client = cluster.client("service-a")?;
    for batch in 0..BATCHES {
        let numbers = batch * BATCH..(batch + 1) * BATCH;
        let names: Vec<_> = numbers.map(|at| format!("{subjects}/{at}")).collect();
        get_all(&client, &names).await?;
    }

    cluster.kill(NODE)?;
    let killed = measure_start(cluster).await?;
    let [p50, p99] = lifecycles(&client, subjects).await?;
    let max = peak_mib(cluster)?;
    cluster.stop(NODE).await?;

    Ok(format!(
        "| {subjects} | {clean:.1?} | {killed:.1?} | {max} MiB | {p50:.1?}, {p99:.1?} |"
    ))
}

/// Starts the node and returns the time until `/readyz` succeeds.
async fn measure_start(cluster: &mut Cluster) -> anyhow::Result<Duration> {
    let started_at = Instant::now();
    cluster.spawn(NODE)?;
    loop {
        let response = cluster.http_get(NODE, "/readyz");
        if response.is_ok() {
            return Ok(started_at.elapsed());
        }
        ensure!(cluster.exit_status(NODE)?.is_none(), "the node exited");
        ensure!(
            started_at.elapsed() < WAIT_TIMEOUT,
            "the node did not become ready"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn lifecycles(client: &Client, subjects: u64) -> anyhow::Result<[Duration; 2]> {
    let mut latencies = Vec::new();
    for at in 0..LIFECYCLES {
        let subject = super::scatter(at) % subjects.max(1);
        let subject = state::fingerprint(subject)?.to_string();
        let started_at = Instant::now();
        let trail = client.auditlog(&subject).await?;
        latencies.push(started_at.elapsed());
        ensure!(!trail.entries.is_empty(), "a subject has no entries");
    }

    latencies.sort_unstable();
    Ok([50, 99].map(|percent| percentile(&latencies, percent)))
}

/// Returns the peak memory of the node's process so far.
fn peak_mib(cluster: &Cluster) -> anyhow::Result<u64> {
    let pid = cluster.pid(NODE).context("the node is not running")?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    state::kib(&status, "VmHWM:").map(|kib| kib / 1_024)
}
