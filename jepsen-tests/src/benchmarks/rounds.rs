//! Runs the same closed-loop load against each system in turn, for several rounds, so that
//! background noise affects all systems alike.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use candor_local::load::{Workers, percentile};
use clap::Args;
use serde_json::{Value, json};

/// One clock tick: `USER_HZ` is 100 on Linux.
const TICK_MS: f64 = 10.0;

/// Clients start staggered over this period, because independent callers are not synchronized.
const RAMP_UP: Duration = Duration::from_millis(200);

/// The interval for checking whether the servers are idle after a measurement.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// Servers that use less CPU time than this in one [`IDLE_CHECK_INTERVAL`] are idle.
const IDLE_MS: f64 = 60.0;

/// The longest wait for idle servers. Ten minutes into a run, nodes start re-verifying their files.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// The arguments that size a comparison.
#[derive(Args)]
pub(crate) struct Sizing {
    /// Numbers of operations in flight. Batches need fewer clients for that, and at least one.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    clients: Vec<usize>,
    /// Number of rounds. The medians are printed.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds per system and number of clients in each round.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<std::path::PathBuf>,
}

/// A call in progress.
pub(crate) type CallFuture<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send + 'a>>;

/// The call that each client repeats.
pub(crate) trait Call: Send + Sync {
    /// Returns the number of operations in one call.
    fn size(&self) -> usize;

    fn call(&self, worker: usize, round: usize) -> CallFuture<'_>;
}

/// One measurement.
#[derive(Clone, Debug)]
struct Measurement {
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// The servers' CPU time per 1,000 operations.
    cpu_ms: f64,
}

/// Measurements by system index and number of clients.
type Measurements = BTreeMap<(usize, usize), Vec<Measurement>>;

/// One row of the table.
pub(crate) struct System {
    pub(crate) name: &'static str,
    /// Whether the systems from here to the next baseline are compared with this one.
    pub(crate) is_baseline: bool,
    pub(crate) call: Arc<dyn Call>,
    /// The process IDs of its servers.
    pub(crate) pids: Vec<u32>,
}

impl System {
    pub(crate) fn new(name: &'static str, call: Arc<dyn Call>, pids: Vec<u32>) -> Self {
        Self {
            name,
            is_baseline: false,
            call,
            pids,
        }
    }

    pub(crate) fn into_baseline(self) -> Self {
        Self {
            is_baseline: true,
            ..self
        }
    }

    /// Returns the CPU time that its servers have used, in milliseconds.
    pub(crate) fn cpu_ms(&self) -> anyhow::Result<f64> {
        let mut ticks = 0;
        for pid in &self.pids {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
            // After the name, which may contain any character, user time is field 12 and system
            // time 13.
            let (_, fields) = stat.rsplit_once(')').context("invalid /proc stat line")?;
            let fields = fields.split_ascii_whitespace().skip(11).take(2);
            ticks += fields
                .filter_map(|field| field.parse::<u32>().ok())
                .sum::<u32>();
        }
        Ok(f64::from(ticks) * TICK_MS)
    }
}

impl Sizing {
    /// Measures the systems, prints the table, and writes the file.
    pub(crate) async fn run(&self, systems: &[System]) -> anyhow::Result<()> {
        let mut measurements = Measurements::new();
        for round in 1..=self.rounds {
            for &clients in &self.clients {
                for (index, system) in systems.iter().enumerate() {
                    wait_until_idle(systems).await?;
                    let measurement = measurement(system, clients, self.seconds).await;
                    let measurement = measurement
                        .with_context(|| format!("{}, {clients} clients", system.name))?;
                    measurements
                        .entry((index, clients))
                        .or_default()
                        .push(measurement);
                }
            }
            eprintln!("round {round} of {}", self.rounds);
        }

        let rows = rows(systems, &self.clients, &measurements);
        print(&rows);
        match &self.json {
            Some(path) => write(path, &rows),
            None => Ok(()),
        }
    }
}

fn write(path: &Path, rows: &[Value]) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(&json!({ "schema_version": 1, "rows": rows }))?;
    Ok(fs::write(path, text + "\n")?)
}

/// Waits until all servers are idle, so that no measurement pays for the previous one. A gateway
/// responds before its records reach the ledger.
async fn wait_until_idle(systems: &[System]) -> anyhow::Result<()> {
    let cpu_times = || {
        systems
            .iter()
            .map(System::cpu_ms)
            .collect::<Result<Vec<_>, _>>()
    };

    let started_at = Instant::now();
    let mut before = cpu_times()?;
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let now = cpu_times()?;
        if now
            .iter()
            .zip(&before)
            .all(|(now, before)| now - before < IDLE_MS)
        {
            return Ok(());
        }

        anyhow::ensure!(
            started_at.elapsed() < IDLE_TIMEOUT,
            "the servers are still busy {IDLE_TIMEOUT:?} after a measurement"
        );
        before = now;
    }
}

async fn measurement(
    system: &System,
    in_flight: usize,
    seconds: u64,
) -> anyhow::Result<Measurement> {
    let size = system.call.size();
    let clients = in_flight.div_ceil(size);
    let cpu_before = system.cpu_ms()?;
    let started_at = Instant::now();

    let mut workers = Workers::default();
    for worker in 0..clients {
        let stop = workers.stop();
        let call = Arc::clone(&system.call);
        let start = RAMP_UP * u32::try_from(worker)? / u32::try_from(clients)?;
        workers.spawn(async move {
            tokio::time::sleep(start).await;
            let mut samples = Vec::new();
            while !stop.is_set() {
                let sent_at = Instant::now();
                call.call(worker, samples.len()).await?;
                samples.push(sent_at.elapsed());
            }
            Ok(samples)
        });
    }

    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let mut sorted: Vec<_> = workers.finish().await?.into_iter().flatten().collect();
    let elapsed = started_at.elapsed().as_secs_f64();

    sorted.sort_unstable();
    let percentile_ms = |percent| percentile(&sorted, percent).as_secs_f64() * 1e3;
    let done = f64::from(u32::try_from(sorted.len() * size)?);
    Ok(Measurement {
        rate: done / elapsed,
        p50_ms: percentile_ms(50),
        p99_ms: percentile_ms(99),
        cpu_ms: (system.cpu_ms()? - cpu_before) * 1e3 / done.max(1.0),
    })
}

/// Computes the medians, and their ratios to the baseline with the same number of clients.
fn rows(systems: &[System], clients: &[usize], measurements: &Measurements) -> Vec<Value> {
    let medians = |index: usize, clients: usize| {
        let measurements = measurements
            .get(&(index, clients))
            .map_or(&[][..], Vec::as_slice);
        let median = |value: fn(&Measurement) -> f64| {
            let mut sorted: Vec<f64> = measurements.iter().map(value).collect();
            sorted.sort_by(f64::total_cmp);
            sorted.get(sorted.len() / 2).copied().unwrap_or_default()
        };
        [
            median(|measurement| measurement.rate),
            median(|measurement| measurement.p50_ms),
            median(|measurement| measurement.p99_ms),
            median(|measurement| measurement.cpu_ms),
        ]
    };

    let mut rows = Vec::new();
    for &clients in clients {
        let mut baseline = None;
        for (index, system) in systems.iter().enumerate() {
            if system.is_baseline {
                baseline = Some(medians(index, clients));
            }

            let [rate, p50, p99, cpu] = medians(index, clients);
            let ratio = baseline.map(|[other, ..]| rate / other);
            let p50_ratio = baseline.map(|[_, other, ..]| p50 / other);
            rows.push(json!({
                "clients": clients, "system": system.name, "per_second": rate, "ratio": ratio,
                "p50_ms": p50, "p50_ratio": p50_ratio, "p99_ms": p99, "cpu_ms_per_1000": cpu,
            }));
        }
    }
    rows
}

fn print(rows: &[Value]) {
    println!("| in flight | system | ops/s | ratio | p50 ms | p99 ms | CPU ms per 1,000 |");
    println!("| --- | --- | --- | --- | --- | --- | --- |");

    for row in rows {
        let value = |name: &str| row.get(name).and_then(Value::as_f64);
        let text = |name: &str| row.get(name).and_then(Value::as_str).unwrap_or_default();
        println!(
            "| {:.0} | {} | {:.0} | {} | {:.2} | {:.2} | {:.0} |",
            value("clients").unwrap_or_default(),
            text("system"),
            value("per_second").unwrap_or_default(),
            value("ratio").map_or(String::new(), |ratio| format!("{ratio:.2}")),
            value("p50_ms").unwrap_or_default(),
            value("p99_ms").unwrap_or_default(),
            value("cpu_ms_per_1000").unwrap_or_default(),
        );
    }
}
