//! The long-running workload: batches of verified gets and some sealed sets. It keeps only the IDs
//! of acknowledged requests.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, Error, Lookup, SetItem, WaitFor};
use candor_ledger::ids::RequestId;
use candor_local::load::{Load, RoundContext, Workload, is_transient};
use clap::ValueEnum;

use crate::workload::{fields, get_each};

/// Results that gets are spread over.
const RESULTS: usize = 64;
/// Longer than any run.
const TTL: Duration = Duration::from_hours(24);
/// One in this many calls is a batch of sets.
const SET_EVERY: u64 = 8;
/// The same for the workload of new fingerprints. The call halfway between two sets looks up known
/// results.
const SET_AMONG_NEW: u64 = 64;
/// Sets per call.
const SETS: usize = 8;
/// How long a set may wait for its seal.
const SET_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed call, so that a cluster that is down is not retried in a tight loop.
const PAUSE: Duration = Duration::from_millis(50);

/// The fingerprints that gets look up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum GetMix {
    /// Existing results, so every get is a hit.
    #[default]
    Known,
    /// Mostly new fingerprints, so each such get is a miss and creates a subject.
    New,
}

/// The intensity of the load.
#[derive(Clone, Copy, Debug)]
pub struct Intensity {
    /// The fingerprints that gets look up.
    pub mix: GetMix,
    /// Gets per call.
    pub batch: usize,
    /// A worker's pause after each call.
    pub rest: Duration,
}

/// Request counts so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Gets whose value was verified.
    pub gets: u64,
    /// Gets of new fingerprints, each with its entry.
    pub misses: u64,
    /// Sets that were sealed.
    pub sets: u64,
    /// Items that failed with a transient error: no leader, no connection or an unknown outcome.
    pub failed: u64,
}

/// The workload's current settings and counters.
#[derive(Debug, Default)]
pub(crate) struct SustainedWorkload {
    gets_new: AtomicBool,
    batch: AtomicUsize,
    rest_us: AtomicU64,
    /// The number of the next unused name.
    next_new: AtomicU64,
    gets: AtomicU64,
    misses: AtomicU64,
    sets: AtomicU64,
    failed: AtomicU64,
}

/// Stores the shared results and starts the workers, assigned to the clients round-robin. Also
/// returns the IDs of those initial sets.
///
/// # Errors
/// Fails if the initial sets fail.
pub(crate) async fn start(
    clients: &[Client],
    workers: usize,
    pace: Intensity,
) -> anyhow::Result<(Load<SustainedWorkload>, Vec<RequestId>)> {
    let workload_state = SustainedWorkload::default();
    workload_state.set_pace(pace);

    let first = clients.first().context("there is no client")?;
    let items = (0..RESULTS).map(|number| item(&shared_name(number)));
    let items = items.collect::<anyhow::Result<_>>()?;
    let mut acknowledged = Vec::new();
    workload_state.set(first, items, &mut acknowledged).await?;
    ensure!(acknowledged.len() == RESULTS, "the first sets failed");
    Ok((Load::start(clients, workers, workload_state), acknowledged))
}

impl Workload for SustainedWorkload {
    type Answer = RequestId;

    async fn round(&self, context: RoundContext<'_, RequestId>) -> anyhow::Result<()> {
        let client = context.client;
        let worker = context.worker;
        let acknowledged = context.answers;
        let round = worker + context.round;

        let before = self.failed.load(Ordering::Relaxed);
        match self.call_kind(round) {
            CallKind::Set => {
                let items = (0..SETS).map(|at| item(&format!("set/{worker}/{round}/{at}")));
                let items = items.collect::<anyhow::Result<_>>()?;
                self.set(client, items, acknowledged).await?;
            }
            CallKind::Get(GetMix::Known) => self.get(client, round, acknowledged).await?,
            CallKind::Get(GetMix::New) => self.get_new(client, acknowledged).await?,
        }

        let failed = self.failed.load(Ordering::Relaxed) > before;
        let rest = Duration::from_micros(self.rest_us.load(Ordering::Relaxed));
        tokio::time::sleep(if failed { rest.max(PAUSE) } else { rest }).await;
        Ok(())
    }
}

impl SustainedWorkload {
    /// Changes the intensity from now on.
    pub(crate) fn set_pace(&self, pace: Intensity) {
        self.gets_new
            .store(pace.mix == GetMix::New, Ordering::Relaxed);
        let rest = u64::try_from(pace.rest.as_micros()).unwrap_or(u64::MAX);
        self.batch.store(pace.batch, Ordering::Relaxed);
        self.rest_us.store(rest, Ordering::Relaxed);
    }

    /// Returns the request counts so far.
    pub(crate) fn counts(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts {
            gets: read(&self.gets),
            misses: read(&self.misses),
            sets: read(&self.sets),
            failed: read(&self.failed),
        }
    }

    /// Returns the number of new names used. All [`new_name`]s below it exist, except those of
    /// failed gets.
    pub(crate) fn new_names_used(&self) -> u64 {
        self.next_new.load(Ordering::Relaxed)
    }

    fn call_kind(&self, round: u64) -> CallKind {
        if !self.gets_new.load(Ordering::Relaxed) {
            return if round.is_multiple_of(SET_EVERY) {
                CallKind::Set
            } else {
                CallKind::Get(GetMix::Known)
            };
        }

        match round % SET_AMONG_NEW {
            0 => CallKind::Set,
            at if at == SET_AMONG_NEW / 2 => CallKind::Get(GetMix::Known),
            _ => CallKind::Get(GetMix::New),
        }
    }

    async fn get(
        &self,
        client: &Client,
        round: u64,
        acknowledged: &mut Vec<RequestId>,
    ) -> anyhow::Result<()> {
        let count = self.batch.load(Ordering::Relaxed);
        let start = usize::try_from(round).unwrap_or(0) % RESULTS;
        let names: Vec<_> = (start..)
            .take(count)
            .map(|at| shared_name(at % RESULTS))
            .collect();
        let requests: Vec<_> = names.iter().map(|name| fields(name)).collect();
        let responses = get_each(client, &requests).await?;

        for (name, response) in names.iter().zip(responses) {
            match response {
                Ok(Lookup::Hit(result)) => {
                    ensure!(result.value()[..] == value(name), "wrong value");
                    acknowledged.push(result.provenance().request_id);
                    self.gets.fetch_add(1, Ordering::Relaxed);
                }
                Ok(Lookup::Miss(missed)) => bail!("a sealed set is missing: {missed:?}"),
                Err(error) => self.count_transient(error)?,
            }
        }
        Ok(())
    }

    async fn get_new(
        &self,
        client: &Client,
        acknowledged: &mut Vec<RequestId>,
    ) -> anyhow::Result<()> {
        let count = u64::try_from(self.batch.load(Ordering::Relaxed))?;
        let from = self.next_new.fetch_add(count, Ordering::Relaxed);
        let requests: Vec<_> = (from..from + count)
            .map(|number| fields(&new_name(number)))
            .collect();
        for response in get_each(client, &requests).await? {
            match response {
                Ok(Lookup::Hit(result)) => bail!(
                    "unexpected hit for a result that was never set: {:?}",
                    result.provenance()
                ),
                Ok(Lookup::Miss(missed)) => {
                    let id = missed.entry.request_id;
                    acknowledged.push(id.context("a read has no request ID")?);
                    self.misses.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => self.count_transient(error)?,
            }
        }
        Ok(())
    }

    async fn set(
        &self,
        client: &Client,
        items: Vec<SetItem>,
        acknowledged: &mut Vec<RequestId>,
    ) -> anyhow::Result<()> {
        let responses = client
            .set_batch(items, Some(WaitFor::Sealed), Some(SET_TIMEOUT))
            .await?;
        for response in responses {
            match response {
                // Without a proof, the set is committed but was not sealed in time.
                Ok(attested) if attested.recorded.sealed.is_none() => {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
                Ok(attested) => {
                    let id = attested.recorded.entry.request_id;
                    acknowledged.push(id.context("a write has no request ID")?);
                    self.sets.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => self.count_transient(error)?,
            }
        }
        Ok(())
    }

    fn count_transient(&self, error: Error) -> anyhow::Result<()> {
        if !is_transient(&error) {
            return Err(error.into());
        }
        self.failed.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// The kind of one call.
enum CallKind {
    Set,
    Get(GetMix),
}

/// Returns a name that is never set and is looked up once.
pub fn new_name(number: u64) -> String {
    format!("new/{number}")
}

fn shared_name(number: usize) -> String {
    format!("shared/{number}")
}

fn item(name: &str) -> anyhow::Result<SetItem> {
    Ok(SetItem::new(&fields(name), value(name), TTL)?)
}

/// Returns about 1 KB that is unique to `name`.
fn value(name: &str) -> Vec<u8> {
    format!("{name} ").repeat(1_024 / (name.len() + 1)).into()
}
