//! The rows for records: decisions of about 300 bytes, each with a person and an erasable text.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use candor_client::{ChangeOptions, Client, NewRecord, TenantKey, WaitFor};
use candor_ledger::entry::Subject;
use serde_json::json;
use tokio::task::JoinSet;

use crate::benchmarks::rounds::{Call, CallFuture};
use crate::harness::Cluster;

/// A tenant of their own, because its registered key would also apply to the other rows.
const TENANT: &str = "globex";
const ACTOR: &str = "service-g";
/// The calls in flight while the ledger is filled, and the records in each.
const FILL_CLIENTS: usize = 32;
const FILL_BATCH: usize = 64;
const PERSONS: u64 = 1_000_000;

/// Adds new decisions through the SDK, and waits for their commit.
#[derive(Clone)]
pub(super) struct Records {
    client: Client,
    /// The number of the next decision.
    next: Arc<AtomicU64>,
    /// The records in one call.
    size: usize,
}

impl Records {
    pub(super) fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        let key = TenantKey::generate(TENANT, &mut |bytes| rand::fill(bytes))?;
        Ok(Self {
            client: cluster.client_builder(ACTOR, 1)?.tenant_key(key).build()?,
            next: Arc::default(),
            size: FILL_BATCH,
        })
    }

    /// Adds at least `count` records, and one batch that registers the tenant's key.
    pub(super) async fn fill(&self, count: u64) -> anyhow::Result<()> {
        let started_at = Instant::now();
        self.add_batch().await?;

        let mut clients = JoinSet::new();
        for _ in 0..FILL_CLIENTS {
            let records = self.clone();
            clients.spawn(async move {
                while records.next.load(Ordering::Relaxed) < count {
                    records.add_batch().await?;
                }
                anyhow::Ok(())
            });
        }

        while let Some(result) = clients.join_next().await {
            result??;
        }
        if count > 0 {
            let added = self.next.load(Ordering::Relaxed);
            eprintln!("added {added} records in {:.0?}", started_at.elapsed());
        }
        Ok(())
    }

    pub(super) fn calls(&self, size: usize) -> Arc<dyn Call> {
        Arc::new(Self {
            size,
            ..self.clone()
        })
    }

    async fn add_batch(&self) -> anyhow::Result<()> {
        let next = |_| decision(self.next.fetch_add(1, Ordering::Relaxed));
        let records: anyhow::Result<_> = (0..self.size).map(next).collect();
        let options = ChangeOptions {
            wait_for: Some(WaitFor::Committed),
            ..ChangeOptions::default()
        };

        for recorded in self.client.add_records(records?, options).await {
            recorded?;
        }
        Ok(())
    }
}

impl Call for Records {
    fn size(&self) -> usize {
        self.size
    }

    fn call(&self, _worker: usize, _round: usize) -> CallFuture<'_> {
        Box::pin(self.add_batch())
    }
}

fn decision(number: u64) -> anyhow::Result<NewRecord> {
    let fields = json!({
        "model": "risk",
        "model_version": "3.2",
        "prediction": if rand::random() { "approved" } else { "declined" },
        "confidence": f64::from(rand::random_range(0..1_000)) / 1_000.0,
        "person": format!("p{}", rand::random_range(0..PERSONS)),
        "occurred": format!("2026-{:02}-{:02}T10:00:00Z", 1 + number % 12, 1 + number % 28),
    });
    let subject = Subject::Decision(format!("loan-{number}"));
    let record = NewRecord::new(
        subject,
        "decision",
        "candor.decision/1",
        &fields.to_string(),
    )?;

    let reason = format!("income {number} is low beside the debts of this applicant. ");
    Ok(record.with("explanation", "text/plain; charset=utf-8", reason.repeat(2)))
}
