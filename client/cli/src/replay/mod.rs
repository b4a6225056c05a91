//! `candor replay`: replays a recorded trace against a cluster and reports what the cache saved.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use candor_client::{Client, Error, Fault, Fields as _, GetOptions, Lookup, SetOptions};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Metadata;
use candor_ledger::ids::{RequestId, Seq};
use candor_local::load::{Pace, Workers, percentile};
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;
use tokio::time::Instant;

use self::trace::Request;
use crate::common::duration;
use crate::common::output::{self, Count, HumanDuration, Lines, Output};
use crate::common::session::{self, Connection};

pub(crate) mod trace;

/// Attempts per trace line on transient errors, such as an election or a timeout. Each attempt
/// includes the SDK's own retries.
const ATTEMPTS: u32 = 4;

/// Replay a recorded trace through the cache and report the savings.
///
/// Each request is looked up first. On a miss, the recorded output is stored in place of a real
/// inference, so a later repeat is a verified hit. Requests with the same fingerprint run on the
/// same client in file order, so a repeat always finds the earlier write. The replay continues
/// across leader failures.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Trace file in JSON Lines format. Default: the built-in trace of 517 requests to
    /// SmolLM2-135M-Instruct.
    trace: Option<PathBuf>,
    /// Number of concurrent clients.
    #[arg(long, value_name = "N", default_value = "8")]
    clients: NonZeroUsize,
    /// Maximum requests to start per second.
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// On a miss, wait for as long as the recorded inference took.
    #[arg(long)]
    real_time: bool,
    /// How long the results may be served.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration::parse_positive)]
    ttl: Duration,
    /// Log the ID, kind and sequence number of each request to this file as it is acknowledged.
    #[arg(long, value_name = "FILE")]
    acked: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `candor replay`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let requests = match &args.trace {
        Some(path) => trace::read(path)?,
        None => trace::embedded()?,
    };
    let plan = ReplayOptions {
        clients: args.clients,
        rate: args.rate,
        real_time: args.real_time,
        ttl: args.ttl,
        acked: args.acked.as_deref().map(AckedFile::create).transpose()?,
    };
    session::block_on(async {
        let client = args.connection.client()?;
        let stats = replay(&client, requests, plan).await?;
        output.print(stats.to_json(), || stats.to_text())
    })
}

/// The settings of a replay.
pub(crate) struct ReplayOptions {
    pub(crate) clients: NonZeroUsize,
    pub(crate) rate: Option<NonZeroU32>,
    pub(crate) real_time: bool,
    pub(crate) ttl: Duration,
    pub(crate) acked: Option<AckedFile>,
}

/// The statistics of a replay.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplayStats {
    pub(crate) requests: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) conflicts: u64,
    /// Number of trace lines retried after a transient error.
    pub(crate) retried: u64,
    /// Savings from the hits, according to the writers' metadata.
    pub(crate) input_tokens_saved: u64,
    pub(crate) output_tokens_saved: u64,
    pub(crate) model_time_saved: Duration,
    /// Model time of the misses, as recorded in the trace.
    pub(crate) model_time_spent: Duration,
    pub(crate) acknowledged: u64,
    pub(crate) gets: Vec<Duration>,
    pub(crate) sets: Vec<Duration>,
    pub(crate) took: Duration,
}

/// An acknowledged request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acked {
    pub(crate) id: RequestId,
    pub(crate) kind: &'static str,
    pub(crate) seq: Seq,
}

/// Replays all requests and waits for them to complete.
///
/// # Errors
/// Stops at the first line that fails. Requests acknowledged before it remain recorded.
pub(crate) async fn replay(
    client: &Client,
    requests: Vec<Request>,
    plan: ReplayOptions,
) -> anyhow::Result<ReplayStats> {
    let total = u64::try_from(requests.len()).unwrap_or(u64::MAX);
    let replay = Arc::new(Replay {
        client: client.clone(),
        progress: output::progress_bar(total, "replay"),
        pace: plan
            .rate
            .map(|rate| Pace::new(Duration::from_secs(1) / rate.get())),
        stats: Mutex::default(),
        plan,
    });
    let started = Instant::now();
    let mut workers = Workers::default();
    for share in partition(requests, replay.plan.clients)? {
        let replay = Arc::clone(&replay);
        workers.spawn(async move {
            for (line, request) in share {
                let result = replay.request(&request).await;
                result.with_context(|| format!("request {line} of the trace"))?;
            }
            Ok(())
        });
    }
    workers.join().await?;
    replay.progress.finish_and_clear();
    let mut stats = replay.with_stats(std::mem::take);
    stats.took = started.elapsed();
    stats.gets.sort_unstable();
    stats.sets.sort_unstable();
    Ok(stats)
}

/// Partitions the requests among the workers. Requests with the same fingerprint go to the same
/// worker, in order.
fn partition(
    requests: Vec<Request>,
    workers: NonZeroUsize,
) -> anyhow::Result<Vec<Vec<(usize, Request)>>> {
    let mut shares = vec![Vec::new(); workers.get()];
    let mut worker_of = BTreeMap::new();
    for (at, request) in requests.into_iter().enumerate() {
        let fingerprint = request.fields()?.to_fingerprint_fields()?.fingerprint();
        let next = worker_of.len() % workers;
        let worker = *worker_of.entry(fingerprint.0).or_insert(next);
        if let Some(share) = shares.get_mut(worker) {
            share.push((at + 1, request));
        }
    }
    Ok(shares)
}

/// The state shared by the workers of a replay.
struct Replay {
    client: Client,
    plan: ReplayOptions,
    progress: ProgressBar,
    pace: Option<Pace>,
    /// Locked only briefly, to update counters.
    stats: Mutex<ReplayStats>,
}

impl Replay {
    /// Replays one line of the trace, with retries.
    async fn request(&self, request: &Request) -> anyhow::Result<()> {
        if let Some(pace) = &self.pace {
            pace.wait().await;
        }
        for attempt in 1.. {
            match self.attempt_request(request).await {
                Err(error) if attempt < ATTEMPTS && is_transient(&error) => {
                    self.with_stats(|stats| stats.retried += 1);
                }
                other => {
                    other?;
                    break;
                }
            }
        }
        self.with_stats(|stats| stats.requests += 1);
        self.progress.inc(1);
        Ok(())
    }

    async fn attempt_request(&self, request: &Request) -> anyhow::Result<()> {
        let fields = request.fields()?;
        let started = Instant::now();
        let lookup = self.client.get(&fields, GetOptions::default()).await?;
        let took = started.elapsed();
        match lookup {
            Lookup::Hit(verified) => {
                let about = verified.provenance();
                self.acknowledged(about.request_id, "get", about.read_seq)?;
                self.with_stats(|stats| {
                    stats.gets.push(took);
                    stats.hits += 1;
                    stats.input_tokens_saved += about.input_tokens.unwrap_or(0);
                    stats.output_tokens_saved += about.output_tokens.unwrap_or(0);
                    stats.model_time_saved += Duration::from_millis(about.latency_ms.unwrap_or(0));
                });
                Ok(())
            }
            Lookup::Miss(missed) => {
                if let Some(id) = missed.entry.request_id {
                    self.acknowledged(id, "get", missed.seq)?;
                }
                self.with_stats(|stats| {
                    stats.gets.push(took);
                    stats.misses += 1;
                });
                self.infer_and_set(request).await
            }
        }
    }

    /// Stores the recorded output in place of running the model.
    async fn infer_and_set(&self, request: &Request) -> anyhow::Result<()> {
        let model_time = Duration::from_millis(request.latency_ms);
        if self.plan.real_time {
            tokio::time::sleep(model_time).await;
        }
        let started = Instant::now();
        let options = SetOptions {
            told: metadata(request)?,
            ..SetOptions::default()
        };
        let fields = request.fields()?;
        match self
            .client
            .set(&fields, &request.output, self.plan.ttl, options)
            .await
        {
            Ok(attested) => {
                let recorded = &attested.recorded;
                if let Some(id) = recorded.entry.request_id {
                    self.acknowledged(id, "set", recorded.seq())?;
                }
            }
            Err(Error::Conflict { .. }) => self.with_stats(|stats| stats.conflicts += 1),
            Err(error) => return Err(error.into()),
        }
        self.with_stats(|stats| {
            stats.sets.push(started.elapsed());
            stats.model_time_spent += model_time;
        });
        Ok(())
    }

    fn acknowledged(&self, id: RequestId, kind: &'static str, seq: Seq) -> anyhow::Result<()> {
        if let Some(file) = &self.plan.acked {
            file.write(Acked { id, kind, seq })?;
        }
        self.with_stats(|stats| stats.acknowledged += 1);
        Ok(())
    }

    fn with_stats<T>(&self, change: impl FnOnce(&mut ReplayStats) -> T) -> T {
        change(&mut self.stats.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Builds the metadata of a write from a trace line.
pub(crate) fn metadata(request: &Request) -> anyhow::Result<Metadata> {
    let checksum = request
        .model_checksum
        .as_deref()
        .map(TaggedDigest::parse)
        .transpose()?;
    Ok(Metadata {
        input_tokens: Some(request.prompt_tokens),
        output_tokens: Some(request.completion_tokens),
        latency_ms: Some(request.latency_ms),
        model_checksum: checksum,
        ..Metadata::default()
    })
}

/// Returns whether an error is worth retrying: an election, a timeout or a lagging node.
pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<Error>();
    error.is_some_and(|error| matches!(error.fault(), Fault::World | Fault::Endpoint))
}

/// The `--acked` file: one `<request id> <get|set> <seq>` line per request, flushed on
/// acknowledgement.
pub(crate) struct AckedFile(Mutex<BufWriter<File>>);

impl AckedFile {
    fn create(path: &std::path::Path) -> anyhow::Result<Self> {
        let file =
            File::create(path).with_context(|| format!("cannot write `{}`", path.display()))?;
        Ok(Self(Mutex::new(BufWriter::new(file))))
    }

    fn write(&self, acked: Acked) -> anyhow::Result<()> {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        writeln!(file, "{} {} {}", acked.id, acked.kind, acked.seq)
            .and_then(|()| file.flush())
            .context("cannot write the acknowledged requests")
    }
}

impl ReplayStats {
    /// Returns the total prompt and output tokens of the hits.
    pub(crate) fn tokens_saved(&self) -> u64 {
        self.input_tokens_saved
            .saturating_add(self.output_tokens_saved)
    }

    fn to_json(&self) -> serde_json::Value {
        json!({
            "requests": self.requests,
            "hits": self.hits,
            "misses": self.misses,
            "conflicts": self.conflicts,
            "asked_again": self.retried,
            "acknowledged": self.acknowledged,
            "input_tokens_saved": self.input_tokens_saved,
            "output_tokens_saved": self.output_tokens_saved,
            "model_time_saved_ms": millis(self.model_time_saved),
            "model_time_of_misses_ms": millis(self.model_time_spent),
            "get_p50_us": percentile(&self.gets, 50).as_micros(),
            "get_p99_us": percentile(&self.gets, 99).as_micros(),
            "set_p50_us": percentile(&self.sets, 50).as_micros(),
            "set_p99_us": percentile(&self.sets, 99).as_micros(),
            "took_ms": millis(self.took),
        })
    }

    fn to_text(&self) -> String {
        let mut text = Lines::default();
        text.push(format_args!(
            "requests   {}: {} hits, {} misses, {} conflicts; {} acknowledged, in {}",
            Count(self.requests),
            Count(self.hits),
            Count(self.misses),
            Count(self.conflicts),
            Count(self.acknowledged),
            HumanDuration(self.took),
        ));
        text.push(format_args!(
            "saved      {} tokens ({} prompt, {} output) and {} of model time",
            Count(self.tokens_saved()),
            Count(self.input_tokens_saved),
            Count(self.output_tokens_saved),
            HumanDuration(self.model_time_saved),
        ));
        text.push(format_args!("get        {}", Latencies(&self.gets)));
        text.push(format_args!("set sealed {}", Latencies(&self.sets)));
        if self.retried > 0 {
            let retries = Count(self.retried);
            text.push(format_args!(
                "retried    {retries} requests after transient errors"
            ));
        }
        text.into_text()
    }
}

/// Displays sorted durations as `p50 1.2 ms, p99 8.0 ms`.
pub(crate) struct Latencies<'a>(pub(crate) &'a [Duration]);

impl std::fmt::Display for Latencies<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let at = |percent| HumanDuration(percentile(self.0, percent));
        write!(f, "p50 {}, p99 {}", at(50), at(99))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn each_fingerprint_stays_on_one_worker_in_order_and_no_request_is_lost() {
        let requests = trace::embedded().unwrap();
        let shares = partition(requests.clone(), NonZeroUsize::new(7).unwrap()).unwrap();
        let mut worker_of = BTreeMap::new();
        let mut lines = Vec::new();
        for (worker, share) in shares.iter().enumerate() {
            assert!(share.is_sorted_by_key(|(line, _)| *line));
            assert!(
                share.len() > 40,
                "worker {worker} has {} requests",
                share.len()
            );
            for (line, request) in share {
                let fields = request.fields().unwrap().to_fingerprint_fields().unwrap();
                assert_eq!(
                    *worker_of.entry(fields.fingerprint().0).or_insert(worker),
                    worker
                );
                lines.push(*line);
            }
        }
        lines.sort_unstable();
        assert_eq!(lines, (1..=requests.len()).collect::<Vec<_>>());
    }
}
