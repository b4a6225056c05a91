//! Replays a recorded trace through the cache, and measures what the cache saved.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use candor_client::{Client, Error, Fault, Fields as _, GetOptions, Lookup, SetOptions};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Metadata;
use candor_ledger::ids::{RequestId, Seq};
use candor_services::human::HumanDuration;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::trace::Request;
use crate::load::{Pacer, Workers, percentile};

pub mod trace;

/// Attempts per trace line on transient errors, such as an election or a timeout. Each attempt
/// includes the SDK's own retries.
const ATTEMPTS: u32 = 4;

/// The settings of a replay.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplayOptions {
    /// The number of concurrent clients.
    pub clients: NonZeroUsize,
    /// The maximum number of requests to start per second.
    pub rate: Option<NonZeroU32>,
    /// Waits on a miss for as long as the recorded inference took.
    pub real_time: bool,
    /// The time for which the results may be served.
    pub ttl: Duration,
    /// The file that gets a line `<request id> <get|set> <seq>` at each acknowledgement.
    pub acked: Option<PathBuf>,
}

impl ReplayOptions {
    /// Returns the options for a replay at full speed.
    pub fn new(clients: NonZeroUsize, ttl: Duration) -> Self {
        Self {
            clients,
            rate: None,
            real_time: false,
            ttl,
            acked: None,
        }
    }
}

/// The statistics of a replay. Savings are those that the writers' metadata states.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReplayStats {
    /// Lines of the trace that were completed.
    pub requests: u64,
    /// Lookups that returned a verified result.
    pub hits: u64,
    /// Lookups that returned none.
    pub misses: u64,
    /// Outputs that differed from a cached result.
    pub conflicts: u64,
    /// Lines that were retried after a transient error.
    pub retried: u64,
    /// Prompt tokens of the hits.
    pub input_tokens_saved: u64,
    /// Output tokens of the hits.
    pub output_tokens_saved: u64,
    /// Model time of the hits.
    pub model_time_saved: Duration,
    /// Model time of the misses, as recorded in the trace.
    pub model_time_spent: Duration,
    /// Requests that the cluster acknowledged.
    pub acknowledged: u64,
    /// The latencies of lookups, sorted.
    pub gets: Vec<Duration>,
    /// The latencies of writes until they were sealed, sorted.
    pub sets: Vec<Duration>,
    /// The duration of the replay.
    pub took: Duration,
}

/// Replays all requests, and calls `progress` after each. Those with the same fingerprint run on
/// one client in their order, so a repeat always finds the earlier write.
///
/// # Errors
/// Stops at the first line that fails. Requests acknowledged before it remain recorded.
pub async fn replay(
    client: &Client,
    requests: Vec<Request>,
    options: ReplayOptions,
    progress: impl Fn() + Send + Sync + 'static,
) -> anyhow::Result<ReplayStats> {
    let replay = Arc::new(Replay {
        client: client.clone(),
        progress: Box::new(progress),
        acked: options
            .acked
            .as_deref()
            .map(AckedFile::create)
            .transpose()?,
        pacer: options
            .rate
            .map(|rate| Pacer::new(Duration::from_secs(1) / rate.get())),
        stats: Mutex::default(),
        options,
    });

    let started = Instant::now();
    let mut workers = Workers::default();
    for share in partition(requests, replay.options.clients)? {
        let replay = Arc::clone(&replay);
        workers.spawn(async move {
            for (line, request) in share {
                replay
                    .replay_request(&request)
                    .await
                    .with_context(|| format!("request {line} of the trace"))?;
            }
            Ok(())
        });
    }
    workers.join().await?;

    let mut stats = replay.with_stats(std::mem::take);
    stats.took = started.elapsed();
    stats.gets.sort_unstable();
    stats.sets.sort_unstable();
    Ok(stats)
}

/// Partitions the requests among the workers. Requests with the same fingerprint go to the same
/// worker, in order. Each comes with its number in the trace, from 1.
fn partition(
    requests: Vec<Request>,
    workers: NonZeroUsize,
) -> anyhow::Result<Vec<Vec<(usize, Request)>>> {
    let mut shares = vec![Vec::new(); workers.get()];
    let mut assigned_workers = BTreeMap::new();
    for (index, request) in requests.into_iter().enumerate() {
        let fingerprint = request.fields()?.to_fingerprint_fields()?.fingerprint();
        let next = assigned_workers.len() % workers;
        let worker = *assigned_workers.entry(fingerprint.0).or_insert(next);
        if let Some(share) = shares.get_mut(worker) {
            share.push((index + 1, request));
        }
    }
    Ok(shares)
}

/// The state shared by the workers of a replay.
struct Replay {
    client: Client,
    options: ReplayOptions,
    progress: Box<dyn Fn() + Send + Sync>,
    acked: Option<AckedFile>,
    pacer: Option<Pacer>,
    /// Locked only briefly, to update counters.
    stats: Mutex<ReplayStats>,
}

impl Replay {
    /// Replays one line of the trace, with retries.
    async fn replay_request(&self, request: &Request) -> anyhow::Result<()> {
        if let Some(pacer) = &self.pacer {
            pacer.wait().await;
        }

        for attempt in 1.. {
            match self.attempt_request(request).await {
                Err(error) if attempt < ATTEMPTS && should_retry(&error) => {
                    self.with_stats(|stats| stats.retried += 1);
                }
                Err(error) => return Err(error),
                Ok(()) => break,
            }
        }

        self.with_stats(|stats| stats.requests += 1);
        (self.progress)();
        Ok(())
    }

    /// Looks a request up, and stores its recorded output after a miss.
    async fn attempt_request(&self, request: &Request) -> anyhow::Result<()> {
        let fields = request.fields()?;
        let started = Instant::now();
        let lookup = self.client.get(&fields, GetOptions::default()).await?;
        let latency = started.elapsed();

        match lookup {
            Lookup::Hit(verified) => {
                let provenance = verified.provenance();
                self.record_ack(provenance.request_id, "get", provenance.read_seq)?;
                self.with_stats(|stats| {
                    stats.gets.push(latency);
                    stats.hits += 1;
                    stats.input_tokens_saved += provenance.input_tokens.unwrap_or(0);
                    stats.output_tokens_saved += provenance.output_tokens.unwrap_or(0);
                    stats.model_time_saved +=
                        Duration::from_millis(provenance.latency_ms.unwrap_or(0));
                });
                Ok(())
            }
            Lookup::Miss(missed) => {
                if let Some(id) = missed.entry.request_id {
                    self.record_ack(id, "get", missed.seq)?;
                }
                self.with_stats(|stats| {
                    stats.gets.push(latency);
                    stats.misses += 1;
                });
                self.infer_and_set(request).await
            }
        }
    }

    /// Stores the recorded output in place of running the model.
    async fn infer_and_set(&self, request: &Request) -> anyhow::Result<()> {
        let model_time = Duration::from_millis(request.latency_ms);
        if self.options.real_time {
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
            .set(&fields, &request.output, self.options.ttl, options)
            .await
        {
            Ok(attested) => {
                let recorded = &attested.recorded;
                if let Some(id) = recorded.entry.request_id {
                    self.record_ack(id, "set", recorded.seq())?;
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

    fn record_ack(&self, id: RequestId, kind: &str, seq: Seq) -> anyhow::Result<()> {
        if let Some(file) = &self.acked {
            file.write(id, kind, seq)?;
        }
        self.with_stats(|stats| stats.acknowledged += 1);
        Ok(())
    }

    fn with_stats<T>(&self, change: impl FnOnce(&mut ReplayStats) -> T) -> T {
        change(&mut self.stats.lock())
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
fn should_retry(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<Error>();
    error.is_some_and(|error| matches!(error.fault(), Fault::World | Fault::Endpoint))
}

/// The file of [`ReplayOptions::acked`], flushed after each line.
struct AckedFile(Mutex<BufWriter<File>>);

impl AckedFile {
    fn create(path: &std::path::Path) -> anyhow::Result<Self> {
        let file =
            File::create(path).with_context(|| format!("cannot write `{}`", path.display()))?;
        Ok(Self(Mutex::new(BufWriter::new(file))))
    }

    fn write(&self, id: RequestId, kind: &str, seq: Seq) -> anyhow::Result<()> {
        let mut file = self.0.lock();
        writeln!(file, "{id} {kind} {seq}")
            .and_then(|()| file.flush())
            .context("cannot write the acknowledged requests")
    }
}

impl ReplayStats {
    /// Returns the total prompt and output tokens of the hits.
    pub fn tokens_saved(&self) -> u64 {
        self.input_tokens_saved
            .saturating_add(self.output_tokens_saved)
    }
}

/// Displays sorted durations as `p50 1.2 ms, p99 8.0 ms`.
pub struct Latencies<'a>(pub &'a [Duration]);

impl std::fmt::Display for Latencies<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let latency_at = |percent| HumanDuration(percentile(self.0, percent));
        write!(f, "p50 {}, p99 {}", latency_at(50), latency_at(99))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn each_fingerprint_stays_on_one_worker_in_order_and_no_request_is_lost() {
        let requests = trace::embedded().unwrap();
        let shares = partition(requests.clone(), NonZeroUsize::new(7).unwrap()).unwrap();
        let mut assigned_workers = BTreeMap::new();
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
                    *assigned_workers
                        .entry(fields.fingerprint().0)
                        .or_insert(worker),
                    worker
                );
                lines.push(*line);
            }
        }
        lines.sort_unstable();
        assert_eq!(lines, (1..=requests.len()).collect::<Vec<_>>());
    }
}
