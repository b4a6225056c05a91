//! `candor-jepsen bench`: closed-loop load through the SDK. A get counts once it is verified and
//! its entry is committed; a set counts once it is sealed.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Setup, directories};
use anyhow::Context as _;
use candor_client::Client;
use candor_local::load::{Load, RoundContext, Workload, percentile};
use candor_node::env::offline::line_bytes;
use clap::Args;

use super::fields;

/// The number of connections. Additional clients share them.
const CONNECTIONS_MAX: usize = 9;
/// Distinct results that gets are spread over.
const RESULTS: u64 = 64;
const TTL: Duration = Duration::from_hours(24);
/// The number of writes in the raw disk baseline.
const DISK_WRITES: u32 = 500;
const DISK_BLOCK: [u8; 4_096] = [0; 4_096];

#[derive(Args)]
pub struct Arguments {
    /// Measure a running cluster, using this client configuration (as `candor dev` writes it). By
    /// default, three nodes are started in a temporary directory ($TMPDIR), and their disk writes
    /// are reported too.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Numbers of concurrent clients.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    clients: Vec<usize>,
    /// Seconds for each number of clients.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Value size in bytes.
    #[arg(long, default_value_t = 1_024)]
    value_bytes: usize,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let own_cluster = match arguments.config {
        Some(_) => None,
        None => Some(Setup::new(std::env::current_exe()?).bootstrap().await?),
    };
    if let Some(cluster) = &own_cluster {
        let rate = disk_rate(cluster.root())?;
        println!("raw disk: {rate:.0} sequential 4 KiB appends with fdatasync per second");
    }

    let clients = clients(arguments, own_cluster.as_ref())?;
    let value = vec![b'x'; arguments.value_bytes];
    let first = clients.first().context("there is no client")?;
    for number in 0..RESULTS {
        first
            .set_attested(&fields("shared", number), &value, TTL)
            .await?;
    }

    for (value, name) in [(None, "gets/s"), (Some(value), "sets/s")] {
        println!(
            "{:>8} {name:>9} {:>8} {:>8} {:>8}  one node writes",
            "clients", "p50 ms", "p99 ms", "ratio"
        );
        let mut base = None;
        for &count in &arguments.clients {
            let before = WriteCounters::read(own_cluster.as_ref()).await?;
            let measurement =
                measurement(&clients, count, arguments.seconds, value.clone()).await?;
            let after = WriteCounters::read(own_cluster.as_ref()).await?;

            let ratio = measurement.rate / *base.get_or_insert(measurement.rate);
            let written = before
                .zip(after)
                .map(|(before, after)| after.since(&before));
            measurement.print(count, ratio, written.as_ref());
        }
    }
    Ok(())
}

/// Verified gets, or sealed sets of `value`. Yields the latency of each.
struct Calls {
    value: Option<Vec<u8>>,
    /// Makes the fingerprints of this measurement's sets unique.
    started_at: Instant,
}

struct Measurement {
    done: u64,
    rate: f64,
    sorted: Vec<Duration>,
}

impl Measurement {
    fn print(&self, clients: usize, ratio: f64, written: Option<&WriteCounters>) {
        let percentile_ms = |percent| percentile(&self.sorted, percent).as_secs_f64() * 1e3;
        println!(
            "{clients:>8} {:>9.0} {:>8.2} {:>8.2} {ratio:>8.2}  {}",
            self.rate,
            percentile_ms(50),
            percentile_ms(99),
            written.map_or(String::new(), |written| written.per(self.done))
        );
    }
}

/// One node's write counters since it started, and the sizes of its directories.
struct WriteCounters {
    syncs: u64,
    entries: u64,
    seals: u64,
    lines: u64,
    tree: u64,
    notes: u64,
    values: u64,
    log: u64,
}

impl WriteCounters {
    /// Reads them from the leader, which writes the most. Returns `None` for an external cluster.
    async fn read(cluster: Option<&Cluster>) -> anyhow::Result<Option<Self>> {
        let Some(cluster) = cluster else {
            return Ok(None);
        };

        let leader = cluster.leader().await?;
        let status = cluster.status(leader).await?;
        let bytes = |name: &str| bytes_below(&cluster.folder(leader).join(name));
        Ok(Some(Self {
            syncs: status.log_syncs,
            entries: status.entries_appended,
            seals: status.checkpoints_applied,
            // With their offsets, and before they are compressed.
            lines: line_bytes(&cluster.folder(leader).join("ledger"))? + 8 * status.ledger_size,
            tree: bytes("ledger/tree")?,
            notes: bytes("ledger/checkpoints")?,
            values: bytes("values")?,
            log: bytes("raft")?,
        }))
    }

    fn since(&self, before: &Self) -> Self {
        Self {
            syncs: self.syncs.saturating_sub(before.syncs),
            entries: self.entries.saturating_sub(before.entries),
            seals: self.seals.saturating_sub(before.seals),
            lines: self.lines.saturating_sub(before.lines),
            tree: self.tree.saturating_sub(before.tree),
            notes: self.notes.saturating_sub(before.notes),
            values: self.values.saturating_sub(before.values),
            log: self.log.saturating_sub(before.log),
        }
    }

    fn per(&self, operations: u64) -> String {
        let average = |bytes: u64, count: u64| bytes / count.max(1);
        format!(
            "{} syncs per 1,000; per entry {} B, {} B tree; {} B per seal ({} seals); per \
                 operation {} B values, {} B raft log",
            average(self.syncs * 1_000, operations),
            average(self.lines, self.entries),
            average(self.tree, self.entries),
            average(self.notes, self.seals),
            self.seals,
            average(self.values, operations),
            average(self.log, operations)
        )
    }
}

async fn measurement(
    clients: &[Client],
    count: usize,
    seconds: u64,
    value: Option<Vec<u8>>,
) -> anyhow::Result<Measurement> {
    let started_at = Instant::now();
    let load = Load::start(clients, count, Calls { value, started_at });
    tokio::time::sleep(Duration::from_secs(seconds)).await;

    let failed = load.failed_rounds();
    let mut sorted = load.finish().await?;
    let elapsed = started_at.elapsed().as_secs_f64();
    anyhow::ensure!(failed == 0, "{failed} calls failed");
    sorted.sort_unstable();

    let done = u64::try_from(sorted.len())?;
    let rate = f64::from(u32::try_from(sorted.len())?) / elapsed;
    Ok(Measurement { done, rate, sorted })
}

impl Workload for Calls {
    type Answer = Duration;

    async fn round(&self, context: RoundContext<'_, Duration>) -> anyhow::Result<()> {
        let client = context.client;
        let started_at = Instant::now();
        let number = context.worker + context.round;

        if let Some(value) = &self.value {
            let lane = format!("lane-{}-{:?}", context.worker, self.started_at);
            client
                .set_attested(&fields(&lane, number), value, TTL)
                .await?;
        } else {
            let request = fields("shared", number % RESULTS);
            let result: Option<Vec<u8>> = client.get_verified(&request).await?;
            anyhow::ensure!(result.is_some(), "a result that was set is missing");
        }

        context.answers.push(started_at.elapsed());
        Ok(())
    }
}

/// Creates clients that start at different nodes, so most requests reach a follower and are
/// forwarded.
fn clients(arguments: &Arguments, cluster: Option<&Cluster>) -> anyhow::Result<Vec<Client>> {
    let max = arguments.clients.iter().copied().max().unwrap_or(1);
    let connect = |number: usize| match (&arguments.config, cluster) {
        (Some(config), _) => {
            Client::from_config(config).with_context(|| format!("`{}`", config.display()))
        }
        (None, Some(cluster)) => {
            let nodes = u64::try_from(cluster.nodes().count())?;
            let first = u64::try_from(number)? % nodes + 1;
            Ok(cluster.client_builder("service-a", first)?.build()?)
        }
        (None, None) => anyhow::bail!("no cluster to measure"),
    };
    (0..max.min(CONNECTIONS_MAX)).map(connect).collect()
}

/// Measures the raw rate of synced appends per second in a directory.
fn disk_rate(folder: &Path) -> anyhow::Result<f64> {
    let path = folder.join("disk-rate");
    let mut file = File::create(&path)?;
    let started = Instant::now();
    for _ in 0..DISK_WRITES {
        file.write_all(&DISK_BLOCK)?;
        file.sync_data()?;
    }

    let taken = started.elapsed().as_secs_f64();
    std::fs::remove_file(&path)?;
    Ok(f64::from(DISK_WRITES) / taken)
}

fn bytes_below(folder: &Path) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for file in directories::list_files(folder)? {
        bytes += std::fs::metadata(folder.join(file))?.len();
    }
    Ok(bytes)
}
