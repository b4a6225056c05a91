//! Load generation: concurrent workers, pacing and latency percentiles.
//!
//! [`Workers`] is a set of tasks with a shared stop signal. A [`Load`] is a set of workers that
//! repeat a [`Workload`], which defines the requests and checks the responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, Error, Fault};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::WAIT_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The pause after a failed call, so that a cluster that is down is not retried in a tight loop.
const PAUSE: Duration = Duration::from_millis(20);

/// A set of tasks with a shared stop signal, each returning a `T`. Dropping it aborts them.
#[derive(Debug)]
pub struct Workers<T> {
    tasks: JoinSet<anyhow::Result<T>>,
    stop: StopSignal,
}

/// A flag that tells workers to stop.
#[derive(Clone, Debug, Default)]
pub struct StopSignal(Arc<AtomicBool>);

impl StopSignal {
    /// Whether the workers should stop.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl<T> Default for Workers<T> {
    fn default() -> Self {
        Self {
            tasks: JoinSet::new(),
            stop: StopSignal::default(),
        }
    }
}

impl<T: Send + 'static> Workers<T> {
    /// Returns the signal that workers check between requests.
    pub fn stop(&self) -> StopSignal {
        self.stop.clone()
    }

    /// Starts another worker.
    pub fn spawn(&mut self, work: impl Future<Output = anyhow::Result<T>> + Send + 'static) {
        self.tasks.spawn(work);
    }

    /// Checks that all workers are still running.
    ///
    /// # Errors
    /// Fails if a worker has failed, panicked or exited.
    pub fn check(&mut self) -> anyhow::Result<()> {
        let Some(result) = self.tasks.try_join_next() else {
            return Ok(());
        };
        result.context("a worker panicked")??;
        bail!("a worker exited unexpectedly")
    }

    /// Stops the workers after their current requests and returns their results.
    ///
    /// # Errors
    /// The first failure of a worker.
    pub async fn finish(self) -> anyhow::Result<Vec<T>> {
        self.stop.0.store(true, Ordering::Relaxed);
        self.join().await
    }

    /// Waits for all workers to exit on their own and returns their results.
    ///
    /// # Errors
    /// The first failure of a worker.
    pub async fn join(mut self) -> anyhow::Result<Vec<T>> {
        let mut results = Vec::new();
        while let Some(result) = self.tasks.join_next().await {
            results.push(result.context("a worker panicked")??);
        }
        Ok(results)
    }
}

/// The operation that the workers of a [`Load`] repeat.
pub trait Workload: Send + Sync + 'static {
    /// The data retained from each response.
    type Answer: Send + 'static;

    /// Runs one round of one worker.
    ///
    /// If a call fails with a transient error (see [`is_transient`]), the round is counted as
    /// failed and the worker continues. Any other error ends the load.
    fn round(
        &self,
        context: RoundContext<'_, Self::Answer>,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// The context of one round of one worker.
#[derive(Debug)]
pub struct RoundContext<'a, A> {
    /// The client to send requests with.
    pub client: &'a Client,
    /// The worker's index, from 0.
    pub worker: u64,
    /// The worker's round number, from 0.
    pub round: u64,
    /// Push each response here immediately, since a later call in the round may fail.
    pub answers: &'a mut Vec<A>,
}

/// A running workload.
#[derive(Debug)]
pub struct Load<W: Workload> {
    workers: Workers<Vec<W::Answer>>,
    progress: Arc<Progress<W>>,
}

#[derive(Debug)]
struct Progress<W> {
    work: W,
    responses: AtomicU64,
    failed_rounds: AtomicU64,
}

impl<W: Workload> Load<W> {
    /// Starts `workers` workers, assigned to the clients round-robin.
    pub fn start(clients: &[Client], workers: usize, work: W) -> Self {
        let mut load = Self {
            workers: Workers::default(),
            progress: Arc::new(Progress {
                work,
                responses: AtomicU64::new(0),
                failed_rounds: AtomicU64::new(0),
            }),
        };

        for (worker, client) in (0..).zip(clients.iter().cycle().take(workers)) {
            let progress = Arc::clone(&load.progress);
            let stop = load.workers.stop();
            let client = client.clone();
            let work = async move { progress.run_worker(&client, worker, &stop).await };
            load.workers.spawn(work);
        }
        load
    }

    /// Returns the workload.
    pub fn work(&self) -> &W {
        &self.progress.work
    }

    /// Returns the number of responses so far.
    pub fn responses(&self) -> u64 {
        self.progress.responses.load(Ordering::Relaxed)
    }

    /// Returns the number of rounds that ended in a transient error, such as no leader, no
    /// connection or an unknown outcome.
    pub fn failed_rounds(&self) -> u64 {
        self.progress.failed_rounds.load(Ordering::Relaxed)
    }

    /// Waits for `more` additional responses.
    ///
    /// # Errors
    /// Fails on timeout, or if a worker hit a non-transient error.
    pub async fn wait_for(&mut self, more: u64) -> anyhow::Result<()> {
        let target = self.responses() + more;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.responses() < target {
            self.check()?;
            ensure!(
                Instant::now() < deadline,
                "fewer than {more} requests were acknowledged in {} s",
                WAIT_TIMEOUT.as_secs()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Checks that all workers are still running.
    ///
    /// # Errors
    /// Fails if a worker hit a non-transient error.
    pub fn check(&mut self) -> anyhow::Result<()> {
        self.workers.check()
    }

    /// Stops the workers after their current rounds and returns all responses.
    ///
    /// # Errors
    /// Fails if a worker hit a non-transient error.
    pub async fn finish(self) -> anyhow::Result<Vec<W::Answer>> {
        let results = self.workers.finish().await?;
        Ok(results.into_iter().flatten().collect())
    }
}

impl<W: Workload> Progress<W> {
    /// Repeats the workload until the stop signal, and returns the worker's responses.
    async fn run_worker(
        &self,
        client: &Client,
        worker: u64,
        stop: &StopSignal,
    ) -> anyhow::Result<Vec<W::Answer>> {
        let mut answers = Vec::new();
        for round in 0.. {
            if stop.is_set() {
                break;
            }

            let before = answers.len();
            let context = RoundContext {
                client,
                worker,
                round,
                answers: &mut answers,
            };
            let result = self.work.round(context).await;
            let new_responses = u64::try_from(answers.len() - before)?;
            self.responses.fetch_add(new_responses, Ordering::Relaxed);

            if let Err(error) = result {
                if !error.downcast_ref::<Error>().is_some_and(is_transient) {
                    return Err(error.context(format!("worker {worker}, round {round}")));
                }
                self.failed_rounds.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(answers)
    }
}

/// Whether a crash or an election can explain the error. An invalid proof is never transient.
pub fn is_transient(error: &Error) -> bool {
    error.fault() == Fault::World || matches!(error, Error::Stale { .. })
}

/// Spaces out operations evenly across all callers.
#[derive(Debug)]
pub struct Pacer {
    interval: Duration,
    /// The earliest start of the next operation. The lock is held only to advance it.
    next: Mutex<Instant>,
}

impl Pacer {
    /// Allows one operation per `interval`.
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            next: Mutex::new(Instant::now()),
        }
    }

    /// Waits for the caller's slot.
    pub async fn wait(&self) {
        let start = {
            let mut next = self.next.lock();
            let start = (*next).max(Instant::now());
            *next = start + self.interval;
            start
        };
        tokio::time::sleep_until(start).await;
    }
}

/// Returns the nearest-rank percentile of sorted durations, or zero if there are none.
pub fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let rank = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(rank).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn percentiles_are_values_that_occurred() {
        let sorted: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(percentile(&sorted, 50), Duration::from_millis(100));
        assert_eq!(percentile(&sorted, 99), Duration::from_millis(198));
        assert_eq!(percentile(&sorted[..1], 99), Duration::from_millis(1));
        assert_eq!(percentile(&[], 50), Duration::ZERO);
    }
}
