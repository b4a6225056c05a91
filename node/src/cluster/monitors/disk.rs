//! Monitors free disk space and write latency. A leader whose disk is nearly full or slow transfers
//! leadership.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::transfer_leadership;
use crate::cluster::members::Cluster;
use crate::commit::consensus::Leadership;
use crate::config::LimitsSection;
use crate::data::storage::{Pace, Room, Storage};
use crate::env::{Disk, Env};

/// At 500 MB/s, the disk fills by less than half of the default reserve between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two transfers. Without it, leadership would rotate endlessly when all disks
/// are full or slow.
const TRANSFER_COOLDOWN: Duration = Duration::from_mins(1);

/// Publishes the disk's condition and transfers leadership if needed, until the node drains.
pub async fn watch_storage<E: Env>(
    cluster: Arc<Cluster<E>>,
    limits: LimitsSection,
    storage: watch::Sender<Storage>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut transferred_at: Option<Instant> = None;
    let mut leadership = cluster.consensus.leadership();
    while !*stopping.borrow() {
        let before = *storage.borrow();
        let now = Storage {
            pace: pace(&cluster, &limits),
            ..room(&cluster, before, limits.disk_reserve_bytes)
        };
        if now != before {
            log_changes(before, now, &limits);
            storage.send_replace(now);
        }

        let is_leader = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        let clock = cluster.env.monotonic();
        let cooldown_over = |at: Instant| clock.saturating_duration_since(at) >= TRANSFER_COOLDOWN;
        if now.is_fit_to_lead() {
            transferred_at = transferred_at.filter(|at| !cooldown_over(*at));
        } else if is_leader && transferred_at.is_none() {
            transferred_at = transfer_leadership(&cluster).await.then_some(clock);
        }

        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = leadership.changed() => {}
            _ = stopping.changed() => {}
        }
    }
}

fn room<E: Env>(cluster: &Cluster<E>, before: Storage, reserve: u64) -> Storage {
    let free = match cluster.env.disk().free_bytes() {
        Ok(free) => free,
        Err(error) => {
            tracing::warn!(problem = %error, "cannot determine the free disk space");
            return before;
        }
    };
    cluster.metrics.disk_free.set(free);
    match before.room.next(free, reserve) {
        room if room == before.room => before,
        room => Storage {
            room,
            free,
            ..before
        },
    }
}

fn pace<E: Env>(cluster: &Cluster<E>, limits: &LimitsSection) -> Pace {
    let writes = cluster.log.wal.write_times();
    let now = cluster.env.monotonic();
    let longest = writes.longest(now).as_micros();
    cluster
        .metrics
        .log_write_longest
        .set(u64::try_from(longest).unwrap_or(u64::MAX));
    let [slow, stalled] =
        [limits.slow_write_ms, limits.stalled_write_ms].map(Duration::from_millis);
    Pace::of(&writes, now, slow, stalled)
}

fn log_changes(before: Storage, now: Storage, limits: &LimitsSection) {
    let free = now.free;
    let reserve = limits.disk_reserve_bytes;
    match now.room {
        room if room == before.room => {}
        Room::Enough => tracing::info!(free, "the disk has enough free space again"),
        room => tracing::error!(free, reserve, ?room, "the disk is nearly full"),
    }

    match now.pace {
        pace if pace == before.pace => {}
        Pace::Prompt => tracing::info!("disk writes are fast again"),
        Pace::Slow => tracing::warn!(slow_ms = limits.slow_write_ms, "the disk is slow"),
        Pace::Stalled => {
            tracing::error!(
                stalled_ms = limits.stalled_write_ms,
                "a disk write has stalled"
            );
        }
    }
}
