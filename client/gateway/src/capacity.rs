//! The memory and the processors that the requests in flight share.

use std::sync::Arc;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::shares::Share;

/// A request up to this size is an ordinary one.
const ORDINARY_BYTES_MAX: usize = 1 << 20;
/// A body up to this size is parsed in a few milliseconds, whatever it holds.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Returns the most memory that parsing one request may take.
pub(crate) fn parse_bytes_max(max_body_bytes: usize) -> usize {
    max_body_bytes.saturating_mul(8).max(256 << 20)
}

/// Counts a call against `max_in_flight` until it is dropped.
pub(crate) struct CallPermit {
    _permit: OwnedSemaphorePermit,
    _share: Option<Share>,
}

impl CallPermit {
    /// The gateway's own calls have no share.
    pub(crate) fn new(permit: OwnedSemaphorePermit, share: Option<Share>) -> Self {
        Self {
            _permit: permit,
            _share: share,
        }
    }
}

/// A number of bytes, and an eighth more that only ordinary requests can take. So large requests
/// never lock those out.
pub(crate) struct Budget {
    permits: Arc<Semaphore>,
    reserve: usize,
}

impl Budget {
    pub(crate) fn new(bytes: usize) -> Self {
        let bytes = bytes.min(Semaphore::MAX_PERMITS / 2);
        // Without large requests there is nothing to reserve against.
        let reserve = if bytes > ORDINARY_BYTES_MAX {
            bytes / 8
        } else {
            0
        };
        Self {
            permits: Arc::new(Semaphore::new(bytes + reserve)),
            reserve,
        }
    }

    /// Takes `bytes` for a request that then has `total`.
    pub(crate) fn take(&self, bytes: usize, total: usize) -> Option<OwnedSemaphorePermit> {
        let permits = Arc::clone(&self.permits);
        let permit = permits
            .try_acquire_many_owned(bytes.try_into().ok()?)
            .ok()?;
        let is_in_reserve = self.permits.available_permits() < self.reserve;
        (total <= ORDINARY_BYTES_MAX || !is_in_reserve).then_some(permit)
    }
}

/// Decompresses and parses large requests beside the runtime's threads. On them, a few such requests
/// would stall every other call, and in `candor serve` also the node.
pub(crate) struct Workers(Semaphore);

impl Workers {
    pub(crate) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Semaphore::new(cores.div_ceil(2)))
    }

    /// Runs the work for a body of this length, which is unknown if that is compressed.
    pub(crate) async fn run<T>(&self, len: Option<usize>, work: impl FnOnce() -> T) -> T {
        let is_small = len.is_some_and(|len| len <= INLINE_BYTES_MAX);
        if is_small || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return work();
        }

        let _turn = self.0.acquire().await;
        tokio::task::block_in_place(work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_requests_leave_room_for_an_ordinary_one() {
        let large = 4 * ORDINARY_BYTES_MAX;
        let budget = Budget::new(2 * large);
        let taken: Vec<_> = (0..3).map(|_| budget.take(large, large)).collect();
        assert_eq!(taken.iter().flatten().count(), 2);
        assert!(budget.take(1, large).is_none());
        assert!(budget.take(1_000, 1_000).is_some());
    }
}
