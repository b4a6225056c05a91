//! Tracks whether a gateway would learn of an erasure, a block over budget or a wrong hit.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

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
        [&self.erasures, &self.blocks, &self.checks]
            .iter()
            .all(|feed| {
                let succeeded = feed.0.lock().unwrap_or_else(PoisonError::into_inner);
                succeeded.is_some_and(|at| at.elapsed() <= SILENCE_MAX)
            })
    }
}

impl Heartbeat {
    pub(super) fn note(&self, has_succeeded: bool) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = has_succeeded.then(Instant::now);
    }
}
