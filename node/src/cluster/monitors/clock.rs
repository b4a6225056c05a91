//! Compares this node's clock with its peers' to decide whether it may timestamp commands.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::time::Micros;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{is_leader, transfer_leadership};
use crate::cluster::members::Cluster;
use crate::commit::clock::{ClockVerdict, ClockView, POLL_INTERVAL, PeerClocks};
use crate::commit::clock_step::Reading;
use crate::env::Env;
use crate::error::describe_unreachable;

/// How long a leader tolerates a clock that no majority agrees with before it gives up leadership.
const UNTRUSTED_CLOCK_MAX: Duration = Duration::from_secs(2);

/// Polls the peers' clocks and evaluates this node's. A leader with an untrusted clock transfers
/// leadership.
pub(crate) async fn watch_clocks<E: Env>(
    cluster: Arc<Cluster<E>>,
    view: watch::Sender<ClockView>,
    stopping: watch::Receiver<bool>,
) {
    let own = cluster.own.node.0;
    let mut leadership = cluster.consensus.leadership();
    let mut clocks = PeerClocks::default();
    let mut untrusted_since: Option<Instant> = None;

    // The last verdict logged: `true` if too few members were reachable, `false` if too few agreed.
    let mut logged_lacks_majority = None;
    let mut transferred_in_term = None;
    while !*stopping.borrow() {
        let status = cluster.consensus.status();
        let others: BTreeSet<u64> = status
            .peers
            .keys()
            .copied()
            .filter(|peer| *peer != own)
            .collect();
        clocks.set_peers(&others, cluster.env.monotonic());

        let reading = Reading::now(&cluster.env);
        clocks.record_poll(reading.monotonic, reading.wall);
        let step_ms = cluster.check_clock(reading);
        poll_peers(&cluster, others, &mut clocks).await;

        // Before genesis there is nothing to timestamp.
        let max_skew_ms = cluster
            .own
            .genesis
            .borrow()
            .as_ref()
            .map_or(0, |genesis| genesis.params.max_skew_ms);
        let max_skew = Duration::from_millis(max_skew_ms);
        let voters = status.voters.iter().copied();
        let clock_view = clocks
            .evaluate(own, voters, max_skew, cluster.env.monotonic())
            .with_step(step_ms);
        let before = view.send_replace(clock_view.clone());
        report_step(&cluster, before.step_ms, step_ms);

        // A node that is not a voting member has no majority to agree with.
        let is_member = status.voters.contains(&own) && !cluster.own.introductions.is_removed();
        if clock_view.verdict != ClockVerdict::Unsure || !is_member {
            untrusted_since = None;
            logged_lacks_majority = None;
            transferred_in_term = None;
        } else {
            let now = cluster.env.monotonic();
            let since = *untrusted_since.get_or_insert(now);
            // Measure elapsed time rather than rounds, because every leadership change triggers an
            // extra round.
            if now.saturating_duration_since(since) >= UNTRUSTED_CLOCK_MAX {
                if logged_lacks_majority != Some(clock_view.lacks_majority) {
                    logged_lacks_majority = Some(clock_view.lacks_majority);
                    log_verdict(&clock_view);
                }
                let is_new_term = transferred_in_term != Some(status.term);
                if !clock_view.lacks_majority && is_new_term && is_leader(&cluster) {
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

/// Requests the time of all peers at once, and records the responses.
async fn poll_peers<E: Env>(cluster: &Cluster<E>, peers: BTreeSet<u64>, clocks: &mut PeerClocks) {
    struct Sample {
        peer: u64,
        peer_time: Micros,
        sent_wall: Micros,
        received: Instant,
        received_wall: Micros,
    }

    let requests = peers.into_iter().map(|peer| async move {
        let sent_wall = cluster.env.system_wall();
        let peer_time = Micros(cluster.peers.clock(peer).await?);
        Some(Sample {
            peer,
            peer_time,
            sent_wall,
            received: cluster.env.monotonic(),
            received_wall: cluster.env.system_wall(),
        })
    });

    let samples = futures::future::join_all(requests).await;
    for sample in samples.into_iter().flatten() {
        clocks.record_response(
            sample.peer,
            sample.received,
            sample.peer_time,
            sample.sent_wall,
            sample.received_wall,
        );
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
