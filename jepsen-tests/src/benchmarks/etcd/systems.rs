//! What is measured beside etcd.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::harness::Cluster;
use anyhow::Context as _;
use candor_client::{Client, Fields, FingerprintFields, GetOptions, Lookup};

use super::cluster::Etcd;
use super::raw_client::Bare;
use crate::benchmarks::fields;
use crate::benchmarks::rounds::{Call, Calling, System};

/// Programs whose clients take turns, where it is not one.
const PROGRAMS_MAX: usize = 9;
/// Distinct results that gets are spread over.
const RESULTS: usize = 64;
/// Gets in one batch.
const BATCH: usize = 64;
const TTL: Duration = Duration::from_hours(24);
/// All rows, the measure first; every result that gets ask for is stored.
pub(super) async fn all(
    plain: &Cluster,
    secured: &Cluster,
    etcd: Option<&Etcd>,
    most: usize,
    value: &[u8],
) -> anyhow::Result<Vec<System>> {
    let mut systems = Vec::new();
    if let Some(etcd) = etcd {
        systems.push(System {
            name: "etcd put",
            is_measure: true,
            call: Arc::new(etcd.puts(value)),
            pids: etcd.pids(),
        });
        systems.push(System {
            name: "etcd put, all to the leader",
            is_measure: false,
            call: Arc::new(etcd.puts_to_leader(value)),
            pids: etcd.pids(),
        });
    }
    for (cluster, get) in [(plain, "Candor get"), (secured, "Candor get, TLS")] {
        let clients = clients(cluster, most)?;
        let pids = pids(cluster)?;
        let first = clients.first().context("a client")?;
        for number in 0..RESULTS {
            first
                .set_attested(&fields("shared", number), value, TTL)
                .await?;
        }
        let mut row = |name, call: Arc<dyn Call>| {
            let (is_measure, pids) = (false, pids.clone());
            systems.push(System {
                name,
                is_measure,
                call,
                pids,
            });
        };
        // As in a program: its tasks share one client, as those of etcd share connections.
        row(get, Arc::new(Gets(vec![first.clone()])));
        if std::ptr::eq(cluster, plain) {
            row("Candor get, 9 programs", Arc::new(Gets(clients.clone())));
            let asked = (0..BATCH).map(|number| fields("shared", number)).collect();
            let batches = Batches {
                clients: clients.clone(),
                asked,
            };
            row("Candor get, 64 at once", Arc::new(batches));
            let gets = BareGets(Bare::connect(cluster).await?);
            let sets = BareSets(Bare::connect(cluster).await?, value.to_vec());
            let value = value.to_vec();
            row("Candor set, sealed", Arc::new(Sets { clients, value }));
            row("Candor get, bare gRPC", Arc::new(gets));
            row("Candor set, bare gRPC", Arc::new(sets));
        }
    }
    Ok(systems)
}

struct Gets(Vec<Client>);

impl Call for Gets {
    fn call(&self, worker: usize, round: usize) -> Calling<'_> {
        Box::pin(async move {
            let client = of(&self.0, worker)?;
            let found: Option<Vec<u8>> = client
                .get_verified(&fields("shared", (worker + round) % RESULTS))
                .await?;
            anyhow::ensure!(found.is_some(), "a result that was set is not found");
            Ok(1)
        })
    }
}

struct Batches {
    clients: Vec<Client>,
    asked: Vec<FingerprintFields>,
}

impl Call for Batches {
    fn call(&self, worker: usize, _round: usize) -> Calling<'_> {
        Box::pin(async move {
            let asked: Vec<&(dyn Fields + Sync)> = self.asked.iter().map(plain).collect();
            let client = of(&self.clients, worker)?;
            let found = client.get_batch(&asked, GetOptions::default()).await?;
            let mut done = 0;
            for one in found {
                let is_hit = matches!(one?, Lookup::Hit(_));
                anyhow::ensure!(is_hit, "a result that was set is not found");
                done += 1;
            }
            Ok(done)
        })
    }
}

fn plain(fields: &FingerprintFields) -> &(dyn Fields + Sync) {
    fields
}

struct Sets {
    clients: Vec<Client>,
    value: Vec<u8>,
}

impl Call for Sets {
    fn call(&self, worker: usize, round: usize) -> Calling<'_> {
        Box::pin(async move {
            let client = of(&self.clients, worker)?;
            client
                .set_attested(&new_fields(worker, round), &self.value, TTL)
                .await?;
            Ok(1)
        })
    }
}

struct BareGets(Bare);

impl Call for BareGets {
    fn call(&self, worker: usize, round: usize) -> Calling<'_> {
        let fields = fields("shared", (worker + round) % RESULTS);
        Box::pin(async move { self.0.get(&fields).await.map(|()| 1) })
    }
}

/// With the value that is set.
struct BareSets(Bare, Vec<u8>);

impl Call for BareSets {
    fn call(&self, worker: usize, round: usize) -> Calling<'_> {
        Box::pin(async move {
            let (Self(bare, value), ttl_ms) = (self, TTL.as_secs() * 1_000);
            bare.set(&new_fields(worker, round), value, ttl_ms).await?;
            Ok(1)
        })
    }
}

/// What one lap sets, no later one meets.
fn new_fields(worker: usize, round: usize) -> FingerprintFields {
    fields(&format!("lane-{worker}-{:?}", SystemTime::now()), round)
}

/// Those of several programs, which start at different nodes.
fn clients(cluster: &Cluster, most: usize) -> anyhow::Result<Vec<Client>> {
    let nodes = cluster.nodes().count();
    let one = |number: usize| {
        let first = u64::try_from(number % nodes + 1)?;
        Ok(cluster.client_builder("service-a", first)?.build()?)
    };
    (0..most.min(PROGRAMS_MAX)).map(one).collect()
}

fn of(clients: &[Client], worker: usize) -> anyhow::Result<&Client> {
    let client = clients.get(worker % clients.len().max(1));
    client.context("a client")
}

pub(crate) fn pids(cluster: &Cluster) -> anyhow::Result<Vec<u32>> {
    let read = |node| {
        let text = fs::read_to_string(cluster.root().join(format!("node-{node}.pid")))?;
        Ok(text.trim().parse()?)
    };
    cluster.nodes().map(read).collect()
}
