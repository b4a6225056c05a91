//! The rows of the comparison with etcd.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::harness::Cluster;
use anyhow::Context as _;
use candor_client::{Client, Fields, FingerprintFields, GetOptions, Lookup};

use super::cluster::Etcd;
use super::raw_client::RawClient;
use super::watched::Watched;
use crate::benchmarks::fields;
use crate::benchmarks::rounds::{Call, CallFuture, System};

/// The number of separate clients in the rows that simulate several programs.
const PROGRAMS_MAX: usize = 9;
/// Distinct results that gets are spread over.
const RESULTS: usize = 64;
/// Gets in one batch.
const BATCH: usize = 64;
const TTL: Duration = Duration::from_hours(24);

/// Builds all rows, the baseline first, and stores the results that the gets will look up.
pub(super) async fn all(
    plain: &Cluster,
    secured: &Cluster,
    etcd: Option<&Etcd>,
    clients_max: usize,
    value: &[u8],
) -> anyhow::Result<Vec<System>> {
    let mut systems = Vec::new();
    if let Some(etcd) = etcd {
        systems.push(System {
            name: "etcd put",
            is_baseline: true,
            call: Arc::new(etcd.puts(value)),
            pids: etcd.pids(),
        });
        systems.push(System {
            name: "etcd put, all to the leader",
            is_baseline: false,
            call: Arc::new(etcd.puts_to_leader(value)),
            pids: etcd.pids(),
        });
    }

    for (cluster, get_row_name) in [(plain, "Candor get"), (secured, "Candor get, TLS")] {
        let clients = clients(cluster, clients_max)?;
        let pids = pids(cluster)?;
        let first = clients.first().context("there is no client")?;
        store_results(first, value).await?;

        let mut add_row = |name, call: Arc<dyn Call>| {
            systems.push(System {
                name,
                is_baseline: false,
                call,
                pids: pids.clone(),
            });
        };

        // Like one program whose tasks share a client, as etcd's tasks share connections.
        add_row(get_row_name, Arc::new(Gets(vec![first.clone()])));
        if std::ptr::eq(cluster, plain) {
            add_row("Candor get, 9 programs", Arc::new(Gets(clients.clone())));

            let fields_list = (0..BATCH).map(|number| fields("shared", number)).collect();
            let batches = Batches {
                clients: clients.clone(),
                fields_list,
            };
            add_row("Candor get, 64 at once", Arc::new(batches));

            let gets = RawGets(RawClient::connect(cluster).await?);
            let sets = RawSets(RawClient::connect(cluster).await?, value.to_vec());
            let value = value.to_vec();
            add_row("Candor set, sealed", Arc::new(Sets { clients, value }));
            add_row("Candor get, bare gRPC", Arc::new(gets));
            add_row("Candor set, bare gRPC", Arc::new(sets));
        }
    }
    Ok(systems)
}

/// Builds the rows for each workload: alone as the baseline, then with an anchor and a watcher,
/// whose CPU time is included.
pub(super) async fn pairs(
    plain: &Cluster,
    watched: &Watched,
    clients_max: usize,
    value: &[u8],
) -> anyhow::Result<Vec<[System; 2]>> {
    const NAMES: [[&str; 2]; 3] = [
        ["Candor get", "Candor get, watched"],
        ["Candor get, 64 at once", "Candor get, 64 at once, watched"],
        ["Candor set, sealed", "Candor set, sealed, watched"],
    ];
    let alone = calls(plain, clients_max, value).await?;
    let beside = calls(&watched.cluster, clients_max, value).await?;
    let plain_pids = pids(plain)?;
    let watched_pids: Vec<_> = pids(&watched.cluster)?
        .into_iter()
        .chain(watched.pids())
        .collect();

    let system = |name, is_baseline, call, pids: &[u32]| System {
        name,
        is_baseline,
        call,
        pids: pids.to_vec(),
    };
    let rows = NAMES.into_iter().zip(alone.into_iter().zip(beside));
    let rows = rows.map(|([first, second], (alone, beside))| {
        [
            system(first, true, alone, &plain_pids),
            system(second, false, beside, &watched_pids),
        ]
    });
    Ok(rows.collect())
}

/// Stores the shared results, and returns the calls for gets, batches of gets, and sets.
async fn calls(
    cluster: &Cluster,
    clients_max: usize,
    value: &[u8],
) -> anyhow::Result<[Arc<dyn Call>; 3]> {
    let clients = clients(cluster, clients_max)?;
    let first = clients.first().context("there is no client")?.clone();
    store_results(&first, value).await?;

    let batches = Batches {
        clients: clients.clone(),
        fields_list: (0..BATCH).map(|number| fields("shared", number)).collect(),
    };
    let value = value.to_vec();
    Ok([
        Arc::new(Gets(vec![first])),
        Arc::new(batches),
        Arc::new(Sets { clients, value }),
    ])
}

async fn store_results(client: &Client, value: &[u8]) -> anyhow::Result<()> {
    for number in 0..RESULTS {
        let fields = fields("shared", number);
        client.set_attested(&fields, value, TTL).await?;
    }
    Ok(())
}

struct Gets(Vec<Client>);

impl Call for Gets {
    fn call(&self, worker: usize, round: usize) -> CallFuture<'_> {
        Box::pin(async move {
            let client = client_for(&self.0, worker)?;
            let result: Option<Vec<u8>> = client
                .get_verified(&fields("shared", (worker + round) % RESULTS))
                .await?;
            anyhow::ensure!(result.is_some(), "a result that was set is missing");
            Ok(1)
        })
    }
}

struct Batches {
    clients: Vec<Client>,
    fields_list: Vec<FingerprintFields>,
}

impl Call for Batches {
    fn call(&self, worker: usize, _round: usize) -> CallFuture<'_> {
        Box::pin(async move {
            let fields_list: Vec<&(dyn Fields + Sync)> =
                self.fields_list.iter().map(as_dyn_fields).collect();
            let client = client_for(&self.clients, worker)?;
            let result = client
                .get_batch(&fields_list, GetOptions::default())
                .await?;

            let mut done = 0;
            for item in result {
                let is_hit = matches!(item?, Lookup::Hit(_));
                anyhow::ensure!(is_hit, "a result that was set is missing");
                done += 1;
            }
            Ok(done)
        })
    }
}

fn as_dyn_fields(fields: &FingerprintFields) -> &(dyn Fields + Sync) {
    fields
}

struct Sets {
    clients: Vec<Client>,
    value: Vec<u8>,
}

impl Call for Sets {
    fn call(&self, worker: usize, round: usize) -> CallFuture<'_> {
        Box::pin(async move {
            let client = client_for(&self.clients, worker)?;
            client
                .set_attested(&new_fields(worker, round), &self.value, TTL)
                .await?;
            Ok(1)
        })
    }
}

struct RawGets(RawClient);

impl Call for RawGets {
    fn call(&self, worker: usize, round: usize) -> CallFuture<'_> {
        let fields = fields("shared", (worker + round) % RESULTS);
        Box::pin(async move { self.0.get(&fields).await.map(|()| 1) })
    }
}

/// Raw sets of the given value.
struct RawSets(RawClient, Vec<u8>);

impl Call for RawSets {
    fn call(&self, worker: usize, round: usize) -> CallFuture<'_> {
        Box::pin(async move {
            let Self(raw, value) = self;
            let ttl_ms = TTL.as_secs() * 1_000;
            raw.set(&new_fields(worker, round), value, ttl_ms).await?;
            Ok(1)
        })
    }
}

/// Returns a fingerprint that no later measurement reuses.
fn new_fields(worker: usize, round: usize) -> FingerprintFields {
    fields(&format!("lane-{worker}-{:?}", SystemTime::now()), round)
}

/// Creates one client per simulated program, each starting at a different node.
fn clients(cluster: &Cluster, max: usize) -> anyhow::Result<Vec<Client>> {
    let nodes = cluster.nodes().count();
    let connect = |number: usize| {
        let first = u64::try_from(number % nodes + 1)?;
        Ok(cluster.client_builder("service-a", first)?.build()?)
    };
    (0..max.min(PROGRAMS_MAX)).map(connect).collect()
}

fn client_for(clients: &[Client], worker: usize) -> anyhow::Result<&Client> {
    let client = clients.get(worker % clients.len().max(1));
    client.context("there is no client")
}

pub(crate) fn pids(cluster: &Cluster) -> anyhow::Result<Vec<u32>> {
    let read = |node| {
        let text = fs::read_to_string(cluster.root().join(format!("node-{node}.pid")))?;
        Ok(text.trim().parse()?)
    };
    cluster.nodes().map(read).collect()
}
