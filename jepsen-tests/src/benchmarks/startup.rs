//! `candor-jepsen start`: a node with many subjects, from its start until it serves.
//!
//! The subjects come by the road of `candor-jepsen state`, into the folder of a real node that is down: a
//! hundred times quicker than by requests, and the node finds what requests would have left.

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
/// Gets before the node is killed, so that its Raft log holds what no marker counts.
const BATCHES: u64 = 64;
const BATCH: u64 = 256;
/// Subjects whose lifecycle is asked for, one after another.
const LIFECYCLES: u64 = 200;
const PATIENCE: Duration = Duration::from_hours(1);
const LOOK_EVERY: Duration = Duration::from_millis(10);

#[derive(Args)]
pub struct Arguments {
    /// Numbers of subjects, ascending: one node grows from each to the next.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000,10000000")]
    subjects: Vec<u64>,
    /// `state.memory_bytes` of the node, in MiB.
    #[arg(long, default_value_t = 256)]
    memory_mib: usize,
    /// Where the node's folder is made: 1 KB a subject. The system's temporary folder when not said.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// What runs the node, by its command `node --config FILE`: this program when not said.
    #[arg(long)]
    program: Option<PathBuf>,
    /// Leave the folder, and say where it is.
    #[arg(long)]
    keep: bool,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let config = StateSection {
        engine: StateEngine::Fjall,
        memory_bytes: arguments.memory_mib << 20,
    };
    let sections = format!("\n[state]\nmemory_bytes = {}\n", config.memory_bytes);
    let program = arguments.program.clone();
    let mut setup = Setup::new(program.map_or_else(std::env::current_exe, Ok)?)
        .nodes(1)
        .usual_timers()
        .sections(&sections);
    if let Some(dir) = &arguments.dir {
        setup = setup.below(dir);
    }
    let mut cluster = setup.found().await?;
    cluster.stop(NODE).await?;
    let mut rows = Vec::new();
    let mut grown = 0;
    for subjects in &arguments.subjects {
        ensure!(*subjects >= grown, "the numbers of subjects descend");
        let parts = state::open_all(&cluster.folder(NODE), &config)?;
        let said = |until| {
            println!("{until} subjects");
            Ok(())
        };
        drop(state::grow_by(parts, grown..*subjects, said)?);
        grown = *subjects;
        rows.push(measure(&mut cluster, grown).await?);
    }
    println!(
        "\n| subjects | start after a clean stop | after SIGKILL | most memory | `auditlog`, median and p99 |"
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
    let clean = starts(cluster).await?;
    let client = cluster.client("service-a")?;
    for batch in 0..BATCHES {
        let numbers = batch * BATCH..(batch + 1) * BATCH;
        let names: Vec<_> = numbers.map(|at| format!("{subjects}/{at}")).collect();
        get_all(&client, &names).await?;
    }
    cluster.kill(NODE)?;
    let killed = starts(cluster).await?;
    let [p50, p99] = lifecycles(&client, subjects).await?;
    let most = most_mib(cluster)?;
    cluster.stop(NODE).await?;
    Ok(format!(
        "| {subjects} | {clean:.1?} | {killed:.1?} | {most} MiB | {p50:.1?}, {p99:.1?} |"
    ))
}

/// Until load balancers would send clients to it.
async fn starts(cluster: &mut Cluster) -> anyhow::Result<Duration> {
    let began = Instant::now();
    cluster.spawn(NODE)?;
    loop {
        let answer = cluster.http_get(NODE, "/readyz");
        if answer.is_ok_and(|answer| answer.starts_with("HTTP/1.1 200")) {
            return Ok(began.elapsed());
        }
        ensure!(cluster.ended(NODE)?.is_none(), "the node ended");
        ensure!(began.elapsed() < PATIENCE, "the node does not serve");
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn lifecycles(client: &Client, subjects: u64) -> anyhow::Result<[Duration; 2]> {
    let mut took = Vec::new();
    for at in 0..LIFECYCLES {
        let subject = at.wrapping_mul(0x9e37_79b9_7f4a_7c15) % subjects.max(1);
        let subject = state::fingerprint(subject)?.to_string();
        let began = Instant::now();
        let trail = client.auditlog(&subject).await?;
        took.push(began.elapsed());
        ensure!(!trail.entries.is_empty(), "a subject without an entry");
    }
    took.sort_unstable();
    Ok([50, 99].map(|percent| percentile(&took, percent)))
}

/// The most memory that the node's process has had so far.
fn most_mib(cluster: &Cluster) -> anyhow::Result<u64> {
    let pid = cluster.pid(NODE).context("the node runs")?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    state::kib(&status, "VmHWM:").map(|kib| kib / 1_024)
}
