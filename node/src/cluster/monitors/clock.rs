//! Compares this node's clock with its peers' to decide whether it may timestamp commands.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::time::Micros;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{leads, transfer_leadership};
use crate::cluster::members::Cluster;
use crate::commit::clock::{ClockVerdict, ClockView, Clocks, POLL_INTERVAL};
use crate::commit::clock_step::Reading;
use crate::env::Env;
use crate::error::describe_unreachable;

/// How long a leader tolerates a clock that no majority agrees with before it gives up leadership.
const UNTRUSTED_CLOCK_MAX: Duration = Duration::from_secs(2);

/// Polls the peers' clocks and evaluates this node's. A leader with an untrusted clock transfers
/// leadership.
pub async fn watch_clocks<E: Env>(
    cluster: Arc<Cluster<E>>,
    view: watch::Sender<ClockView>,
    stopping: watch::Receiver<bool>,
) {
    let own = cluster.own.node.0;
    let mut leadership = cluster.consensus.leadership();
    let mut clocks = Clocks::default();
    let mut untrusted_since: Option<Instant> = None;

    // The condition last logged: too few members are reachable, or too few agree.
    let mut logged = None;
    let mut transferred_in_term = None;
    while !*stopping.borrow() {
        let status = cluster.consensus.status();
        let others = status.peers.keys().copied();
        let others: BTreeSet<u64> = others.filter(|peer| *peer != own).collect();
        clocks.expect(&others, cluster.env.monotonic());
        let reading = Reading::now(&cluster.env);
        clocks.asked(reading.monotonic, reading.wall);
        let step_ms = cluster.check_clock(reading);
        let requests = others.into_iter().map(|peer| {
            let cluster = &cluster;
            async move {
                let sent = cluster.env.wall();
                let peer_time = cluster.peers.clock(peer).await?;
                let received = (cluster.env.monotonic(), cluster.env.wall());
                Some((peer, Micros(peer_time), sent, received))
            }
        });
        for (peer, peer_time, sent, (received, own)) in futures::future::join_all(requests)
            .await
            .into_iter()
            .flatten()
        {
            clocks.answered(peer, received, peer_time, sent, own);
        }

        // Before genesis there is nothing to timestamp.
        let max_skew = cluster
            .own
            .genesis
            .borrow()
            .as_ref()
            .map_or(0, |g| g.params.max_skew_ms);
        let max_skew = Duration::from_millis(max_skew);
        let voters = status.voters.iter().copied();
        let clock_view = clocks.judge(own, voters, max_skew, cluster.env.monotonic());
        let clock_view = clock_view.with_step(step_ms);
        let before = view.send_replace(clock_view.clone());
        report_step(&cluster, before.step_ms, step_ms);

        // A node that is not a voting member has no majority to agree with.
        let is_member = status.voters.contains(&own) && !cluster.own.introductions.is_removed();
        if clock_view.verdict != ClockVerdict::Unsure || !is_member {
            (untrusted_since, logged, transferred_in_term) = (None, None, None);
        } else {
            let now = cluster.env.monotonic();
            let since = *untrusted_since.get_or_insert(now);
            // Measure elapsed time rather than rounds, because every leadership change triggers an
            // extra round.
            if now.saturating_duration_since(since) >= UNTRUSTED_CLOCK_MAX {
                if logged.replace(clock_view.lacks_majority) != Some(clock_view.lacks_majority) {
                    log_verdict(&clock_view);
                }
                let is_new_term = transferred_in_term != Some(status.term);
                if !clock_view.lacks_majority && is_new_term && leads(&cluster) {
                    transferred_in_term = Some(status.term);
                    transfer_leadership(&cluster).await;
                }
            }
        }

        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            // A new leader needs a verdict before it timestamps anything, so poll immediately.
            Ok(()) = leadership.changed() => {}
        }
    }
}

fn report_step<E: Env>(cluster: &Cluster<E>, before: Option<i64>, step_ms: Option<i64>) {
    let seconds = step_ms.map_or(0, |step| step.unsigned_abs() / 1_000);
    cluster.metrics.clock_step.set(seconds);
    match (before, step_ms) {
        (None, Some(step_ms)) => {
            tracing::error!(
                step_ms,
                "the wall clock made a large step: this node timestamps no entries"
            );
        }
        (Some(_), None) => tracing::info!("the wall clock is trusted again"),
        _ => {}
    }
}

fn log_verdict(clock_view: &ClockView) {
    if clock_view.lacks_majority {
        let unreachable = describe_unreachable(&clock_view.silent);
        tracing::warn!("a majority of the members is missing: {unreachable}");
    } else if clock_view.step_ms.is_none() {
        tracing::warn!("no majority agrees with this node's clock");
    }
}
