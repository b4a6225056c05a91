//! Whether this node may date what it proposes: peers are asked for their clocks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::time::Micros;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{hand_over, leads};
use crate::cluster::members::Cluster;
use crate::commit::clock::{ASK_EVERY, ClockVerdict, ClockView, Clocks};
use crate::commit::clock_step::Reading;
use crate::env::Env;
use crate::error::silence_of;

/// A clock that no majority vouches for is doubted for so long before leadership is given up.
const DOUBT_MAX: Duration = Duration::from_secs(2);

/// Asks peers for their clocks and judges this node's; a leader whose clock is unsure hands over.
pub async fn watch_clocks<E: Env>(
    cluster: Arc<Cluster<E>>,
    view: watch::Sender<ClockView>,
    stopping: watch::Receiver<bool>,
) {
    let own = cluster.own.node.0;
    let mut leadership = cluster.consensus.leadership();
    let mut clocks = Clocks::default();
    let mut doubted: Option<Instant> = None;
    // Which of the two was said: too few members answer, or too few agree.
    let mut said = None;
    let mut handed_over_in = None;
    while !*stopping.borrow() {
        let status = cluster.consensus.status();
        let others = status.peers.keys().copied();
        let others: BTreeSet<u64> = others.filter(|peer| *peer != own).collect();
        clocks.expect(&others, cluster.env.monotonic());
        let reading = Reading::now(&cluster.env);
        clocks.asked(reading.monotonic, reading.wall);
        let step_ms = cluster.check_clock(reading);
        let asks = others.into_iter().map(|peer| {
            let cluster = &cluster;
            async move {
                let sent = cluster.env.wall();
                let theirs = cluster.peers.clock(peer).await?;
                let received = (cluster.env.monotonic(), cluster.env.wall());
                Some((peer, Micros(theirs), sent, received))
            }
        });
        for (peer, theirs, sent, (received, own)) in
            futures::future::join_all(asks).await.into_iter().flatten()
        {
            clocks.answered(peer, received, theirs, sent, own);
        }
        // Before genesis there is nothing to stamp.
        let max_skew = cluster
            .own
            .genesis
            .borrow()
            .as_ref()
            .map_or(0, |g| g.params.max_skew_ms);
        let max_skew = Duration::from_millis(max_skew);
        let voters = status.voters.iter().copied();
        let judged = clocks.judge(own, voters, max_skew, cluster.env.monotonic());
        let judged = judged.with_step(step_ms);
        let before = view.send_replace(judged.clone());
        report_step(&cluster, before.step_ms, step_ms);
        // Who is no member, or not yet, has nobody who could agree.
        let is_member = status.voters.contains(&own) && !cluster.own.introductions.is_removed();
        if judged.verdict != ClockVerdict::Unsure || !is_member {
            (doubted, said, handed_over_in) = (None, None, None);
        } else {
            let now = cluster.env.monotonic();
            let since = *doubted.get_or_insert(now);
            // Asked again at once whenever leadership changes: only time tells.
            if now.saturating_duration_since(since) >= DOUBT_MAX {
                if said.replace(judged.lacks_majority) != Some(judged.lacks_majority) {
                    say(&judged);
                }
                let is_new_term = handed_over_in != Some(status.term);
                if !judged.lacks_majority && is_new_term && leads(&cluster) {
                    handed_over_in = Some(status.term);
                    hand_over(&cluster).await;
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(ASK_EVERY) => {}
            // Whoever comes to lead has to know before it dates anything, and shall not wait for
            // it.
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
                "the wall clock made a large step: this node stamps no entry"
            );
        }
        (Some(_), None) => tracing::info!("the wall clock is trusted again"),
        _ => {}
    }
}

fn say(judged: &ClockView) {
    if judged.lacks_majority {
        let silence = silence_of(&judged.silent);
        tracing::warn!("a majority of the members is missing: {silence}");
    } else if judged.step_ms.is_none() {
        tracing::warn!("no majority agrees with this node's clock");
    }
}
