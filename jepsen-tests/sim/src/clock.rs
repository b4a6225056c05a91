//! The true simulated time, which nodes only see through their own clocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use candor_ledger::time::Micros;

/// The start time of every run: 2027-01-15, 08:00 UTC.
pub(crate) const EPOCH: Duration = Duration::from_hours(500_000);

/// The time since the run began. Inside a host it has the host's resolution; outside, the tick's.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clock(Arc<AtomicU64>);

impl Clock {
    pub(crate) fn now(&self) -> Duration {
        let tick = Duration::from_nanos(self.0.load(Ordering::SeqCst));
        turmoil::sim_elapsed().unwrap_or_default().max(tick)
    }

    /// Returns the time on an accurate wall clock.
    pub(crate) fn wall(&self) -> Micros {
        let wall = EPOCH + self.now();
        Micros(u64::try_from(wall.as_micros()).unwrap_or(u64::MAX))
    }

    /// Advances to the start of a tick.
    pub(crate) fn advance(&self, to: Duration) {
        let nanos = u64::try_from(to.as_nanos()).unwrap_or(u64::MAX);
        self.0.store(nanos, Ordering::SeqCst);
    }
}
