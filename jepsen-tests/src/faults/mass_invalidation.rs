//! The mass-invalidation test: many results are superseded by model version, or expire, at the same
//! time, while other clients work and the leader is killed.
//!
//! It checks that no lookup hits one of them after the supersession is acknowledged or the ledger's
//! time passes the expiry; that each is invalidated by exactly one entry on disk; and that all
//! ledgers are identical. That entry is a `cache.supersede`, a `cache.expire`, or the first lookup
//! that found the result expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{ChangeOptions, Client, Fields, FingerprintFields, Lookup, SetItem, WaitFor};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, MissReason, Model, Subject, SupersedeBy};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_local::load::{Load, RoundContext, Workers, Workload, is_transient};
use clap::ValueEnum;
use rand::RngExt as _;
use tokio::time::Instant;

use crate::harness::{Cluster, DirectorySize};
use crate::workload::{TTL, fields, get_each};

/// Sets per call while the results are created.
const BATCH: u64 = 256;
/// Concurrent calls while the results are created.
const LOADERS: u64 = 4;
/// Lookups per probe.
const PROBE: usize = 16;
/// The number of results that the other clients use.
const OTHERS: u64 = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The way in which the results are invalidated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum By {
    /// Supersede their model version.
    Supersession,
    /// Let them all expire at almost the same time.
    Expiry,
}

/// The parameters of the test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How the results are invalidated.
    pub by: By,
    /// The number of results to invalidate.
    pub results: u64,
    /// With expiry, the time from the first set until they expire. It must be enough to create them
    /// all.
    pub life: Duration,
    /// Clients that use other results in the meantime.
    pub workers: usize,
    /// How long those clients run before and after the invalidation.
    pub quiet: Duration,
    /// The timeout for the invalidation to complete.
    pub timeout: Duration,
}

/// The measurements of a completed run.
#[derive(Debug)]
pub struct Report {
    /// The time from the acknowledgement or expiry until the last result's entry.
    pub took: Duration,
    /// Results that already had their entry when the leader was killed.
    pub at_kill: u64,
    /// Lookups of invalidated results, all of which missed.
    pub misses: u64,
    /// Latencies of the other operations before, during and after.
    pub others: [Vec<Duration>; 3],
    /// The longest gap between responses to the other clients, caused by the election.
    pub longest: Duration,
    /// The size of the identical ledgers.
    pub ledgers: DirectorySize,
}

/// Runs the plan on a new cluster.
///
/// # Errors
/// Reports the violated guarantee, or a failure of the harness.
pub async fn run(cluster: &mut Cluster, plan: &Plan) -> anyhow::Result<Report> {
    let clients = [1, 2, 3].map(|first| cluster.client_builder("service-a", first));
    let clients: Vec<Client> = clients
        .into_iter()
        .map(|builder| Ok(builder?.build()?))
        .collect::<anyhow::Result<_>>()?;
    let [first, ..] = clients.as_slice() else {
        bail!("expected three clients")
    };

    let start = Instant::now();
    let deadline = start + plan.life;
    let lifetime = Lifetime {
        by: plan.by,
        deadline,
    };
    make_results(&clients, plan.results, lifetime).await?;
    println!(
        "{} results created in {:.1?}",
        plan.results,
        start.elapsed()
    );

    for number in 0..OTHERS {
        first.set_attested(&other(number), "other", TTL).await?;
    }

    if plan.by == By::Expiry {
        tokio::time::sleep_until(deadline - 2 * plan.quiet).await;
    }
    let others = Load::start(&clients, plan.workers, Others);
    tokio::time::sleep(plan.quiet).await;

    let (requested_at, started_at, from) = match plan.by {
        By::Supersession => {
            let requested_at = Instant::now();
            let cause = supersede(first).await?;
            (requested_at, Instant::now(), cause.0 + 1)
        }
        By::Expiry => {
            ensure!(
                Instant::now() < deadline,
                "results expired before all were created: raise `--ttl-seconds`"
            );
            let from = cluster.status(cluster.leader().await?).await?.ledger_size;
            tokio::time::sleep_until(deadline).await;
            (deadline, deadline, from)
        }
    };

    let invalidated = Invalidated {
        by: plan.by,
        from,
        results: plan.results,
    };
    let probing = Load::start(&clients, 1, invalidated);

    // 1. Kill the leader a third of the way through.
    let leader = cluster.leader().await?;
    let watched = cluster.nodes().find(|node| *node != leader);
    let watched = watched.context("the cluster has no follower")?;
    let third = plan.results / 3;
    let at_kill = invalidated
        .wait_for(cluster, watched, third, plan.timeout)
        .await?;
    cluster.kill(leader)?;
    cluster.start(leader).await?;

    // 2. The next leader completes the invalidation.
    invalidated
        .wait_for(cluster, watched, plan.results, plan.timeout)
        .await?;
    let done = Instant::now();
    let misses = u64::try_from(probing.finish().await?.len())?;
    tokio::time::sleep(plan.quiet).await;
    let (others, longest) = latencies_by_phase(others.finish().await?, (requested_at, done));
    cluster.settle().await?;

    let ledgers = cluster.compare_ledgers()?;
    invalidated.check_entries(&cluster.entries(leader)?)?;
    roll_back(first, plan).await?;
    Ok(Report {
        took: done - started_at,
        at_kill,
        misses,
        others,
        longest,
        ledgers,
    })
}

async fn supersede(client: &Client) -> anyhow::Result<Seq> {
    let from = model("1");
    let to = model("2");
    let options = ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        ..ChangeOptions::default()
    };
    let recorded = client.supersede_model(&from, &to, "the weights were wrong", options);
    Ok(recorded.await?.seq())
}

/// Reinstates the model, which must take new results and bring back none of the old ones.
async fn roll_back(client: &Client, plan: &Plan) -> anyhow::Result<()> {
    if plan.by != By::Supersession {
        return Ok(());
    }

    let options = ChangeOptions::default();
    client
        .reinstate_model(&model("1"), "a rollback", options)
        .await?;
    client.set_attested(&result(0), "new", TTL).await?;

    let renewed = client.get_verified::<String>(&result(0)).await?;
    ensure!(
        renewed.as_deref() == Some("new"),
        "a reinstated model has no results"
    );
    let last = client
        .get_verified::<String>(&result(plan.results - 1))
        .await?;
    ensure!(last.is_none(), "a reinstated model brought a result back");
    Ok(())
}

/// Computes the TTL for each new result.
#[derive(Clone, Copy)]
struct Lifetime {
    by: By,
    deadline: Instant,
}

impl Lifetime {
    fn ttl(self) -> Duration {
        match self.by {
            By::Supersession => TTL,
            By::Expiry => self.deadline.saturating_duration_since(Instant::now()),
        }
    }
}

async fn make_results(clients: &[Client], results: u64, lifetime: Lifetime) -> anyhow::Result<()> {
    let mut loaders = Workers::default();
    for (loader, client) in (0..LOADERS).zip(clients.iter().cycle().cloned()) {
        loaders.spawn(async move {
            let mut from = loader * BATCH;
            while from < results {
                let until = results.min(from + BATCH);
                let ttl = lifetime.ttl();
                let items = (from..until).map(|number| SetItem::new(&result(number), "old", ttl));
                let items = items.collect::<Result<Vec<_>, _>>()?;
                let timeout = Some(Duration::from_secs(50));
                for made in client
                    .set_batch(items, Some(WaitFor::Committed), timeout)
                    .await?
                {
                    made?;
                }
                from += LOADERS * BATCH;
            }
            Ok(())
        });
    }
    loaders.join().await.map(drop)
}

/// The set of invalidated results.
#[derive(Clone, Copy)]
struct Invalidated {
    by: By,
    /// The first sequence number at which an invalidating entry may appear.
    from: u64,
    results: u64,
}

impl Invalidated {
    /// Waits until at least `want` results are invalidated on a node. Returns the actual number.
    async fn wait_for(
        self,
        cluster: &Cluster,
        node: u64,
        want: u64,
        timeout: Duration,
    ) -> anyhow::Result<u64> {
        let deadline = Instant::now() + timeout;
        let mut next = self.from;
        let mut invalidated = BTreeSet::new();
        loop {
            let operator = cluster.operator(node)?;
            // Retry a page that fails, for example during an election.
            if let Ok(page) = operator.list_entries(next).await {
                for line in &page.entries {
                    let entry = Entry::parse(line)?;
                    next += 1;
                    invalidated.extend(
                        self.invalidation(&entry)
                            .map(|(fingerprint, _)| fingerprint),
                    );
                }

                let count = u64::try_from(invalidated.len())?;
                if count >= want {
                    return Ok(count);
                }
                if next < page.size {
                    continue;
                }
            }

            let count = invalidated.len();
            ensure!(
                Instant::now() < deadline,
                "only {count} of {want} results were invalidated"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the result that this entry invalidates, and how.
    fn invalidation(self, entry: &Entry) -> Option<(Fingerprint, Invalidation)> {
        let end = match (&entry.body, self.by) {
            (Body::Supersede(body), By::Supersession) => match &body.by {
                SupersedeBy::Model { cause, .. } if cause.0 + 1 == self.from => Invalidation::Entry,
                _ => return None,
            },
            (Body::Expire(_), By::Expiry) => Invalidation::Entry,
            (Body::ReadMiss(body), By::Expiry) if body.reason == MissReason::Expired => {
                Invalidation::Lookup
            }
            _ => return None,
        };
        match entry.subject {
            Subject::Fingerprint(fingerprint) => Some((fingerprint, end)),
            _ => None,
        }
    }

    /// Checks that each result is invalidated exactly once and never served afterwards.
    fn check_entries(self, entries: &[Entry]) -> anyhow::Result<()> {
        let mut states: BTreeMap<Fingerprint, ResultState> = BTreeMap::new();
        for number in 0..self.results {
            let fingerprint = result(number).to_fingerprint_fields()?.fingerprint();
            states.insert(fingerprint, ResultState::default());
        }

        for entry in entries {
            let end = self.invalidation(entry);
            let Subject::Fingerprint(fingerprint) = &entry.subject else {
                continue;
            };
            let Some(state) = states.get_mut(fingerprint) else {
                ensure!(
                    end.is_none(),
                    "entry {} invalidated an unrelated result",
                    entry.seq
                );
                continue;
            };

            if let Some((_, end)) = end {
                // Later lookups also report the expiry, but change nothing.
                let again = state.ended && end == Invalidation::Entry;
                ensure!(!again, "entry {} invalidated a result twice", entry.seq);
                state.ended = true;
            }

            match &entry.body {
                Body::Write(write) => state.deadline = Some(entry.time.plus_millis(write.ttl_ms)),
                Body::ReadHit(_) => {
                    let late = match self.by {
                        By::Supersession => entry.seq.0 >= self.from,
                        By::Expiry => state.deadline.is_none_or(|deadline| entry.time >= deadline),
                    };
                    ensure!(
                        !late && !state.ended,
                        "entry {} served an invalidated result",
                        entry.seq
                    );
                }
                _ => {}
            }
        }

        let remaining = states.values().filter(|state| !state.ended).count();
        ensure!(remaining == 0, "{remaining} results were not invalidated");
        Ok(())
    }
}

/// The kind of entry that invalidates a result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Invalidation {
    /// A dedicated entry; one per result.
    Entry,
    /// A lookup that found the result expired before a tick did.
    Lookup,
}

/// A result's state according to the entries so far.
#[derive(Default)]
struct ResultState {
    deadline: Option<Micros>,
    ended: bool,
}

/// Looks up invalidated results throughout the test, and counts the misses.
impl Workload for Invalidated {
    type Answer = ();

    async fn round(&self, context: RoundContext<'_, ()>) -> anyhow::Result<()> {
        let fields: Vec<_> = {
            let mut rng = rand::rng();
            let numbers = (0..PROBE).map(|_| rng.random_range(0..self.results));
            numbers.map(result).collect()
        };
        for response in get_each(context.client, &fields).await? {
            match response {
                Ok(Lookup::Miss(_)) => context.answers.push(()),
                // Expiry times differ by milliseconds, so `check_entries` decides whether a hit was
                // late.
                Ok(Lookup::Hit(_)) if self.by == By::Expiry => {}
                Ok(Lookup::Hit(_)) => bail!("a superseded result was served"),
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// Gets and sealed sets for another model. Yields the start and end time of each.
struct Others;

type Interval = (Instant, Instant);

impl Workload for Others {
    type Answer = Interval;

    async fn round(&self, context: RoundContext<'_, Interval>) -> anyhow::Result<()> {
        let number = context.worker + context.round + 1;
        let fields = other(number % OTHERS);
        let begun = Instant::now();

        // Every eighth operation is a set.
        if number.is_multiple_of(8) {
            context.client.set_attested(&fields, "other", TTL).await?;
        } else {
            context.client.get_verified::<Vec<u8>>(&fields).await?;
        }
        context.answers.push((begun, Instant::now()));
        Ok(())
    }
}

/// Returns the sorted latencies before, during and after, and the longest gap between responses.
fn latencies_by_phase(
    mut all: Vec<Interval>,
    (requested_at, done): Interval,
) -> ([Vec<Duration>; 3], Duration) {
    all.sort_unstable_by_key(|(_, end)| *end);
    let gaps = all.windows(2).filter_map(|pair| match pair {
        [(_, previous), (_, next)] => Some(*next - *previous),
        _ => None,
    });
    let longest = gaps.max().unwrap_or_default();

    let mut latencies_by_phase = [Vec::new(), Vec::new(), Vec::new()];
    let [before, during, after] = &mut latencies_by_phase;
    for (begin, end) in all {
        let phase = if end < requested_at {
            &mut *before
        } else if begin < done {
            &mut *during
        } else {
            &mut *after
        };
        phase.push(end - begin);
    }

    for phase in &mut latencies_by_phase {
        phase.sort_unstable();
    }
    (latencies_by_phase, longest)
}

fn model(version: &str) -> Model {
    Model {
        name: "superseded".to_owned(),
        version: version.to_owned(),
    }
}

fn result(number: u64) -> FingerprintFields {
    let Model { name, version } = model("1");
    FingerprintFields {
        model_name: name,
        model_version: version,
        prompt_hash: TaggedDigest::sha3(sha3_256(number.to_string().as_bytes())).to_string(),
        ..fields("")
    }
}

fn other(number: u64) -> FingerprintFields {
    fields(&format!("other {number}"))
}
