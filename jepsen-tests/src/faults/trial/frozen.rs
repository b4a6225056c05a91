//! Freezes one node of a healthy cluster, and calls it with a short timeout.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use candor_client::{SetOptions, WaitFor};

use super::{ACTOR, Bounds};
use crate::check::CheckResult;
use crate::check::availability::{self, FrozenCalls};
use crate::harness::{Cluster, freeze};
use crate::workload::fields_with_own_model as fields;

/// The calls that must succeed while a node is frozen.
const CALLS: usize = 10;

/// Freezes a follower, and then the leader.
pub(super) async fn check(cluster: &Cluster, bounds: Bounds) -> anyhow::Result<CheckResult> {
    let leader = cluster.leader().await?;
    let follower = cluster.nodes().find(|node| *node != leader);
    let follower = call_frozen(cluster, follower.context("there is no follower")?, bounds).await?;

    let leader = call_frozen(cluster, cluster.leader().await?, bounds).await?;
    Ok(availability::check(&follower, &leader, bounds.recovery))
}

async fn call_frozen(cluster: &Cluster, node: u64, bounds: Bounds) -> anyhow::Result<FrozenCalls> {
    let settings = cluster.client_builder(ACTOR, node)?;
    let client = settings.timeout(bounds.short_timeout).build()?;
    let fields = fields(&format!("frozen-{node}"));
    let options = SetOptions {
        wait_for: Some(WaitFor::Committed),
        ..SetOptions::default()
    };

    freeze::pause(cluster, node)?;
    let started = Instant::now();
    let mut calls = FrozenCalls::default();
    while calls.successes < CALLS && started.elapsed() < bounds.recovery {
        let ttl = Duration::from_hours(1);
        match client.set(&fields, "yes", ttl, options.clone()).await {
            Ok(_) => {
                calls.successes += 1;
                calls.took = started.elapsed();
            }
            Err(error) => calls.failures.push(error.to_string()),
        }
    }

    freeze::resume(cluster, node)?;
    Ok(calls)
}
