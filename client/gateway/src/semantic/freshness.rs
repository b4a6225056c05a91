//! Tracks whether a gateway would learn of an erasure, a block over budget or a wrong hit.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time without a finished round after which a feed counts as failed: two client timeouts.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The feeds that can forbid a match.
#[derive(Default)]
pub(super) struct Freshness {
    pub(super) erasures: Heartbeat,
    pub(super) blocks: Heartbeat,
    pub(super) checks: Heartbeat,
}

/// The end of a feed's last round, if that succeeded.
#[derive(Default)]
pub(super) struct Heartbeat(Mutex<Option<Instant>>);

impl Freshness {
    pub(super) fn is_current(&self) -> bool {
        self.erasures.is_recent() && self.blocks.is_recent() && self.checks.is_recent()
    }
}

impl Heartbeat {
    pub(super) fn record_round(&self, has_succeeded: bool) {
        *self.0.lock() = has_succeeded.then(Instant::now);
    }

    fn is_recent(&self) -> bool {
        self.0
            .lock()
            .is_some_and(|succeeded_at| succeeded_at.elapsed() <= SILENCE_MAX)
    }
}
