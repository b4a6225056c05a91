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
use crate::data::storage::{DiskSpace, DiskSpeed, StorageHealth};
use crate::env::{Disk, Env};

/// At 500 MB/s, the disk fills by less than half of the default reserve between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two transfers. Without it, leadership would rotate endlessly when all disks
/// are full or slow.
const TRANSFER_COOLDOWN: Duration = Duration::from_mins(1);

/// Publishes the disk's condition and transfers leadership if needed, until the node drains.
pub(crate) async fn watch_storage<E: Env>(
    cluster: Arc<Cluster<E>>,
    limits: LimitsSection,
    storage: watch::Sender<StorageHealth>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut transferred_at: Option<Instant> = None;
    let mut leadership = cluster.consensus.leadership();
    while !*stopping.borrow() {
        let before = *storage.borrow();
        let current = StorageHealth {
            pace: measure_speed(&cluster, &limits),
            ..measure_space(&cluster, before, limits.disk_reserve_bytes)
        };
        if current != before {
            log_changes(before, current, &limits);
            storage.send_replace(current);
        }

        let is_leader = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        let now = cluster.env.monotonic();
        if current.is_fit_to_lead() {
            if transferred_at
                .is_some_and(|at| now.saturating_duration_since(at) >= TRANSFER_COOLDOWN)
            {
                transferred_at = None;
            }
        } else if is_leader && transferred_at.is_none() && transfer_leadership(&cluster).await {
            transferred_at = Some(now);
        }

        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = leadership.changed() => {}
            _ = stopping.changed() => {}
        }
    }
}

fn measure_space<E: Env>(
    cluster: &Cluster<E>,
    before: StorageHealth,
    reserve: u64,
) -> StorageHealth {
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
        room => StorageHealth {
            room,
            free,
            ..before
        },
    }
}

fn measure_speed<E: Env>(cluster: &Cluster<E>, limits: &LimitsSection) -> DiskSpeed {
    let writes = cluster.log.wal.write_times();
    let now = cluster.env.monotonic();
    let longest = writes.longest(now).as_micros();
    cluster
        .metrics
        .log_write_longest
        .set(u64::try_from(longest).unwrap_or(u64::MAX));

    let slow = Duration::from_millis(limits.slow_write_ms);
    let stalled = Duration::from_millis(limits.stalled_write_ms);
    DiskSpeed::classify(&writes, now, slow, stalled)
}

fn log_changes(before: StorageHealth, current: StorageHealth, limits: &LimitsSection) {
    let free = current.free;
    let reserve = limits.disk_reserve_bytes;
    match current.room {
        room if room == before.room => {}
        DiskSpace::Enough => tracing::info!(free, "the disk has enough free space again"),
        room => tracing::error!(free, reserve, ?room, "the disk is nearly full"),
    }

    match current.pace {
        pace if pace == before.pace => {}
        DiskSpeed::Prompt => tracing::info!("disk writes are fast again"),
        DiskSpeed::Slow => tracing::warn!(slow_ms = limits.slow_write_ms, "the disk is slow"),
        DiskSpeed::Stalled => {
            tracing::error!(
                stalled_ms = limits.stalled_write_ms,
                "a disk write has stalled"
            );
        }
    }
}
