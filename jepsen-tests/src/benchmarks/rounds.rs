//! The same loop of clients asks one system after another, round after round, so that what else the machine does hits
//! all alike.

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

/// `USER_HZ`, which has been 100 on Linux for ever.
const TICK_MS: f64 = 10.0;

/// The clients of a lap start one after the other within this time: callers who share nothing do not ask all in
/// the same moment.
const STARTS: Duration = Duration::from_millis(200);

/// Between two looks at whether servers are still at work on what a lap left them.
const LOOK: Duration = Duration::from_millis(300);

/// Processor time in a [`LOOK`] of servers that only wait.
const IDLE_MS: f64 = 60.0;

/// For servers to get to rest. Ten minutes into a run, nodes begin to read all their files again.
const REST_MAX: Duration = Duration::from_mins(5);

/// How much is measured.
#[derive(Args)]
pub(crate) struct Measure {
    /// Numbers of clients that ask at once.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    pub(crate) clients: Vec<usize>,
    /// Rounds; medians are printed.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds for each system and number of clients in a round.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Write the figures here as well.
    #[arg(long, value_name = "FILE")]
    json: Option<std::path::PathBuf>,
}

/// Ends with the operations done.
pub(crate) type Calling<'a> = Pin<Box<dyn Future<Output = anyhow::Result<u32>> + Send + 'a>>;

/// A call that a client makes over and over.
pub(crate) trait Call: Send + Sync {
    fn call(&self, worker: usize, round: usize) -> Calling<'_>;
}

/// One measurement.
#[derive(Clone, Debug)]
struct Lap {
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// Of the servers, for a thousand operations.
    cpu_ms: f64,
}

/// By the system's name and the number of clients.
type Laps = BTreeMap<(usize, usize), Vec<Lap>>;

/// One row of the table.
pub(crate) struct System {
    pub(crate) name: &'static str,
    /// What the others stand beside.
    pub(crate) is_measure: bool,
    pub(crate) call: Arc<dyn Call>,
    /// Its servers' processes.
    pub(crate) pids: Vec<u32>,
}

impl System {
    /// Milliseconds of processor that its servers have used.
    pub(crate) fn cpu_ms(&self) -> anyhow::Result<f64> {
        let mut ticks = 0;
        for pid in &self.pids {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
            // After the name, which may hold anything: user time is the 12th word, system time the 13th.
            let (_, words) = stat.rsplit_once(')').context("a stat without a name")?;
            let words = words.split_ascii_whitespace().skip(11).take(2);
            ticks += words
                .filter_map(|word| word.parse::<u32>().ok())
                .sum::<u32>();
        }
        Ok(f64::from(ticks) * TICK_MS)
    }
}

impl Measure {
    /// Measures the systems, prints the table, and writes the file.
    pub(crate) async fn run(&self, systems: &[System]) -> anyhow::Result<()> {
        let mut laps = Laps::new();
        for round in 1..=self.rounds {
            for &clients in &self.clients {
                for (at, system) in systems.iter().enumerate() {
                    rest(systems).await?;
                    let lap = lap(system, clients, self.seconds).await;
                    let lap = lap.with_context(|| format!("{}, {clients} clients", system.name))?;
                    laps.entry((at, clients)).or_default().push(lap);
                }
            }
            eprintln!("round {round} of {}", self.rounds);
        }
        let rows = rows(systems, &self.clients, &laps);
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

/// Waits until no server is at work, so that no lap pays for the one before it: a gateway answers before
/// the ledger has what was said.
async fn rest(systems: &[System]) -> anyhow::Result<()> {
    let used = || {
        systems
            .iter()
            .map(System::cpu_ms)
            .collect::<Result<Vec<_>, _>>()
    };
    let (began, mut before) = (Instant::now(), used()?);
    loop {
        tokio::time::sleep(LOOK).await;
        let now = used()?;
        if now
            .iter()
            .zip(&before)
            .all(|(now, before)| now - before < IDLE_MS)
        {
            return Ok(());
        }
        anyhow::ensure!(
            began.elapsed() < REST_MAX,
            "the servers are still at work {REST_MAX:?} after a lap"
        );
        before = now;
    }
}

async fn lap(system: &System, clients: usize, seconds: u64) -> anyhow::Result<Lap> {
    let cpu = system.cpu_ms()?;
    let began = Instant::now();
    let mut workers = Workers::default();
    for worker in 0..clients {
        let (stop, call) = (workers.stop(), Arc::clone(&system.call));
        let start = STARTS * u32::try_from(worker)? / u32::try_from(clients)?;
        workers.spawn(async move {
            tokio::time::sleep(start).await;
            let mut taken = Vec::new();
            while !stop.is_asked() {
                let asked = Instant::now();
                let done = call.call(worker, taken.len()).await?;
                taken.push((asked.elapsed(), done));
            }
            Ok(taken)
        });
    }
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let taken: Vec<_> = workers.finish().await?.into_iter().flatten().collect();
    let elapsed = began.elapsed().as_secs_f64();
    let done: u32 = taken.iter().map(|(_, done)| done).sum();
    let mut sorted: Vec<Duration> = taken.iter().map(|(taken, _)| *taken).collect();
    sorted.sort_unstable();
    let at = |percent| percentile(&sorted, percent).as_secs_f64() * 1e3;
    let done = f64::from(done);
    Ok(Lap {
        rate: done / elapsed,
        p50_ms: at(50),
        p99_ms: at(99),
        cpu_ms: (system.cpu_ms()? - cpu) * 1e3 / done.max(1.0),
    })
}

/// Medians, each beside the same number of clients of the measure.
fn rows(systems: &[System], clients: &[usize], laps: &Laps) -> Vec<Value> {
    let of = |at: usize, clients: usize| {
        let laps = laps.get(&(at, clients)).map_or(&[][..], Vec::as_slice);
        let median = |figure: fn(&Lap) -> f64| {
            let mut sorted: Vec<f64> = laps.iter().map(figure).collect();
            sorted.sort_by(f64::total_cmp);
            sorted.get(sorted.len() / 2).copied().unwrap_or_default()
        };
        [
            median(|lap| lap.rate),
            median(|lap| lap.p50_ms),
            median(|lap| lap.p99_ms),
            median(|lap| lap.cpu_ms),
        ]
    };
    let beside = systems.iter().position(|system| system.is_measure);
    let mut rows = Vec::new();
    for &clients in clients {
        let measure = beside.map(|at| of(at, clients));
        for (at, system) in systems.iter().enumerate() {
            let [rate, p50, p99, cpu] = of(at, clients);
            let ratio = measure.map(|[other, ..]| rate / other);
            let p50_ratio = measure.map(|[_, other, ..]| p50 / other);
            rows.push(json!({
                "clients": clients, "system": system.name, "per_second": rate, "ratio": ratio,
                "p50_ms": p50, "p50_ratio": p50_ratio, "p99_ms": p99, "cpu_ms_per_1000": cpu,
            }));
        }
    }
    rows
}

fn print(rows: &[Value]) {
    let measure = rows.first().and_then(|row| row.get("system")?.as_str());
    let beside = measure.unwrap_or_default();
    println!(
        "| clients | system | a second | beside {beside} | p50 ms | p99 ms | CPU ms for 1,000 |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- |");
    for row in rows {
        let figure = |name: &str| row.get(name).and_then(Value::as_f64);
        let text = |name: &str| row.get(name).and_then(Value::as_str).unwrap_or_default();
        println!(
            "| {:.0} | {} | {:.0} | {} | {:.2} | {:.2} | {:.0} |",
            figure("clients").unwrap_or_default(),
            text("system"),
            figure("per_second").unwrap_or_default(),
            figure("ratio").map_or(String::new(), |ratio| format!("{ratio:.2}")),
            figure("p50_ms").unwrap_or_default(),
            figure("p99_ms").unwrap_or_default(),
            figure("cpu_ms_per_1000").unwrap_or_default(),
        );
    }
}
