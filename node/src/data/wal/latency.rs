//! Tracks the latency of recent writes.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The number of writes tracked.
const HISTORY_LEN: usize = 8;

/// The write in progress and the latencies of the last eight. A write is a group or a vote,
/// including its fsync.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteTimes {
    began: Option<Instant>,
    /// The end time and latency of each completed write.
    ended: VecDeque<(Instant, Duration)>,
}

impl WriteTimes {
    pub(crate) fn begin(&mut self, now: Instant) {
        self.began = Some(now);
    }

    pub(crate) fn end(&mut self, now: Instant) {
        let Some(began) = self.began.take() else {
            return;
        };
        if self.ended.len() == HISTORY_LEN {
            self.ended.pop_front();
        }
        self.ended
            .push_back((now, now.saturating_duration_since(began)));
    }

    /// Returns the duration so far of the write in progress; zero if there is none.
    pub(crate) fn in_progress(&self, now: Instant) -> Duration {
        self.began
            .map_or(Duration::ZERO, |began| now.saturating_duration_since(began))
    }

    /// Returns the highest latency, including the write in progress.
    pub(crate) fn longest(&self, now: Instant) -> Duration {
        let ended = self.ended.iter().map(|(_, latency)| *latency);
        ended.max().unwrap_or_default().max(self.in_progress(now))
    }

    /// Counts the writes that took at least `threshold` and ended within `window`, including the
    /// one in progress.
    pub(crate) fn count_slower(
        &self,
        threshold: Duration,
        now: Instant,
        window: Duration,
    ) -> usize {
        let is_slow = |(ended, latency): &&(Instant, Duration)| {
            *latency >= threshold && now.saturating_duration_since(*ended) <= window
        };
        let completed = self.ended.iter().filter(is_slow).count();

        if self.in_progress(now) >= threshold {
            completed + 1
        } else {
            completed
        }
    }
}
