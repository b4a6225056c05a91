//! The rows of the comparison with etcd. Each system has one client, which its callers share.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use candor_client::{Client, Fields, GetOptions, Lookup, SetItem, SetOptions, WaitFor};

use super::cluster::Etcd;
use super::records::Records;
use super::watched::Watched;
use crate::benchmarks::fields;
use crate::benchmarks::rounds::{Call, CallFuture, System};
use crate::harness::Cluster;

/// Distinct results that lookups are spread over.
const RESULTS: usize = 64;
/// The operations of a batch or a transaction.
pub(super) const BATCH: usize = 64;
const TTL: Duration = Duration::from_hours(24);

/// The number of the next new result.
static NEXT_RESULT: AtomicU64 = AtomicU64::new(0);

/// Builds all rows: those of single operations, and then those of batches, each after etcd's.
pub(super) async fn all(
    plain: &Cluster,
    secured: &Cluster,
    etcd: Option<&Etcd>,
    records: &Records,
    value: &[u8],
) -> anyhow::Result<Vec<System>> {
    let baseline = |name, size| {
        let etcd = etcd?;
        Some(System::new(name, etcd.puts(value, size), etcd.pids()).into_baseline())
    };
    let cache = Cache::new(plain, value).await?;
    let secured_cache = Cache::new(secured, value).await?;
    let own = pids(plain)?;
    let row = |name, call| System::new(name, call, own.clone());

    let mut systems = Vec::from_iter(baseline("etcd put", 1));
    systems.extend([
        row("verified lookup", cache.lookups(1)),
        System::new(
            "verified lookup, TLS",
            secured_cache.lookups(1),
            pids(secured)?,
        ),
        row("committed write", cache.writes(WaitFor::Committed, 1)),
        row("sealed write", cache.writes(WaitFor::Sealed, 1)),
        row("committed record", records.calls(1)),
    ]);
    systems.extend(baseline("etcd transaction", BATCH));
    systems.extend([
        row("batch of lookups", cache.lookups(BATCH)),
        row("batch of writes", cache.writes(WaitFor::Committed, BATCH)),
        row("batch of records", records.calls(BATCH)),
    ]);
    Ok(systems)
}

/// Builds the rows for each workload: alone as the baseline, then with an anchor and a watcher,
/// whose CPU time is included.
pub(super) async fn pairs(
    plain: &Cluster,
    watched: &Watched,
    value: &[u8],
) -> anyhow::Result<Vec<[System; 2]>> {
    let alone = Cache::new(plain, value).await?;
    let beside = Cache::new(&watched.cluster, value).await?;
    let plain_pids = pids(plain)?;
    let mut watched_pids = pids(&watched.cluster)?;
    watched_pids.extend(watched.pids());

    let pair = |name, watched_name, call: fn(&Cache) -> Arc<dyn Call>| {
        [
            System::new(name, call(&alone), plain_pids.clone()).into_baseline(),
            System::new(watched_name, call(&beside), watched_pids.clone()),
        ]
    };
    Ok(vec![
        pair("verified lookup", "verified lookup, watched", |cache| {
            cache.lookups(1)
        }),
        pair("batch of lookups", "batch of lookups, watched", |cache| {
            cache.lookups(BATCH)
        }),
        pair("sealed write", "sealed write, watched", |cache| {
            cache.writes(WaitFor::Sealed, 1)
        }),
    ])
}

/// A client, and the value of all its results.
#[derive(Clone)]
struct Cache {
    client: Client,
    value: Vec<u8>,
}

impl Cache {
    /// Stores the results that the lookups will find.
    async fn new(cluster: &Cluster, value: &[u8]) -> anyhow::Result<Self> {
        let client = cluster.client("service-a")?;
        let item = |number| SetItem::new(&fields("shared", number), value, TTL);
        let items = (0..RESULTS).map(item).collect::<Result<_, _>>()?;
        for outcome in client.set_batch(items, None, None).await? {
            outcome?;
        }

        let value = value.to_vec();
        Ok(Self { client, value })
    }

    fn lookups(&self, size: usize) -> Arc<dyn Call> {
        let client = self.client.clone();
        Arc::new(Lookups { client, size })
    }

    fn writes(&self, stage: WaitFor, size: usize) -> Arc<dyn Call> {
        let cache = self.clone();
        Arc::new(Writes { cache, stage, size })
    }
}

struct Lookups {
    client: Client,
    size: usize,
}

impl Call for Lookups {
    fn size(&self) -> usize {
        self.size
    }

    fn call(&self, worker: usize, round: usize) -> CallFuture<'_> {
        Box::pin(async move {
            let request = |offset| fields("shared", (worker + round + offset) % RESULTS);
            let options = GetOptions::default();
            let lookups = if self.size == 1 {
                vec![self.client.get(&request(0), options).await]
            } else {
                let requests: Vec<_> = (0..self.size).map(request).collect();
                let requests: Vec<_> = requests.iter().map(as_dyn_fields).collect();
                self.client.get_batch(&requests, options).await?
            };

            for lookup in lookups {
                let is_hit = matches!(lookup?, Lookup::Hit(_));
                ensure!(is_hit, "a result that was set is missing");
            }
            Ok(())
        })
    }
}

fn as_dyn_fields(fields: &(impl Fields + Sync)) -> &(dyn Fields + Sync) {
    fields
}

struct Writes {
    cache: Cache,
    stage: WaitFor,
    size: usize,
}

impl Call for Writes {
    fn size(&self) -> usize {
        self.size
    }

    fn call(&self, _worker: usize, _round: usize) -> CallFuture<'_> {
        Box::pin(async move {
            let Cache { client, value } = &self.cache;
            let request = || fields("new", NEXT_RESULT.fetch_add(1, Ordering::Relaxed));
            let wait_for = Some(self.stage);
            let writes = if self.size == 1 {
                let options = SetOptions {
                    wait_for,
                    ..SetOptions::default()
                };
                vec![client.set(&request(), value, TTL, options).await]
            } else {
                let item = |_| SetItem::new(&request(), value, TTL);
                let items = (0..self.size).map(item).collect::<Result<_, _>>()?;
                client.set_batch(items, wait_for, None).await?
            };

            for write in writes {
                let is_done = write?.recorded.sealed.is_some() || self.stage == WaitFor::Committed;
                ensure!(is_done, "a write was not sealed in time");
            }
            Ok(())
        })
    }
}

pub(crate) fn pids(cluster: &Cluster) -> anyhow::Result<Vec<u32>> {
    let read = |node| {
        let text = fs::read_to_string(cluster.root().join(format!("node-{node}.pid")))?;
        Ok(text.trim().parse()?)
    };
    cluster.nodes().map(read).collect()
}
