//! Limits the connections of each port, so that they cannot take the descriptors that storage needs.

use std::sync::Arc;

use candor_proto::tls::Listener as Port;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::metrics::{Gauge, Metrics};

/// Storage keeps this many descriptors, or three quarters of a small limit.
const STORAGE_FILES: u64 = 4_096;
/// The limit of a process that has none.
const UNLIMITED_FILES: u64 = 1 << 20;
const CONNECTIONS_MIN: u64 = 8;

pub(super) struct ConnectionLimit {
    name: &'static str,
    free: Arc<Semaphore>,
    open: Gauge,
    /// Whether the last connection was refused.
    is_full: bool,
}

/// Counts one connection until it is dropped.
pub(super) struct Slot {
    _permit: OwnedSemaphorePermit,
    open: Gauge,
}

impl ConnectionLimit {
    /// Each port has a share of its own, so that clients cannot lock out the peers or a health check.
    pub(super) fn new(port: Port, open_files_max: Option<u64>, metrics: &Metrics) -> Self {
        let files = open_files_max.unwrap_or(u64::MAX).min(UNLIMITED_FILES);
        let sockets = files - STORAGE_FILES.min(files / 4 * 3);
        let (name, share) = match port {
            Port::Clients => ("client", sockets / 4 * 3),
            Port::Peers => ("peer", sockets / 8),
            Port::Http => ("http", sockets / 8),
        };

        let max = share.max(CONNECTIONS_MIN);
        let label = [("port", name)];
        metrics.connections_max.get_or_create(&label).set(max);
        Self {
            name,
            free: Arc::new(Semaphore::new(max.try_into().unwrap_or(usize::MAX))),
            open: metrics.connections.get_or_create(&label).clone(),
            is_full: false,
        }
    }

    /// Counts a new connection. Without a slot it must be closed, so that its client tries another node.
    pub(super) fn admit(&mut self) -> Option<Slot> {
        let permit = Arc::clone(&self.free).try_acquire_owned();
        let was_full = std::mem::replace(&mut self.is_full, permit.is_err());
        if self.is_full && !was_full {
            tracing::warn!(
                port = self.name,
                "too many connections: new ones are closed until others end, or the limit of open files is raised"
            );
        }

        let slot = Slot {
            _permit: permit.ok()?,
            open: self.open.clone(),
        };
        self.open.inc();
        Some(slot)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.open.dec();
    }
}
