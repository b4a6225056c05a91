//! Classifies the write latency of the Raft log.

use std::time::Duration;

use tokio::time::Instant;

use crate::data::wal::WriteTimes;

/// The number of slow writes among the last eight that makes a disk slow. One alone may be chance.
const SLOW_WRITES: usize = 3;
/// Writes older than this are ignored.
const WINDOW: Duration = Duration::from_secs(30);

/// The latency level of the writes that must be durable before they are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpeed {
    /// Latency is normal.
    #[default]
    Prompt,
    /// Several recent writes were slow.
    Slow,
    /// A write has started and does not complete.
    Stalled,
}

impl DiskSpeed {
    /// Classifies recent write latencies.
    pub(crate) fn classify(
        writes: &WriteTimes,
        now: Instant,
        slow: Duration,
        stalled: Duration,
    ) -> Self {
        if writes.in_progress(now) >= stalled {
            Self::Stalled
        } else if writes.count_slower(slow, now, WINDOW) >= SLOW_WRITES {
            Self::Slow
        } else {
            Self::Prompt
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_slow_writes_are_slow_and_an_unfinished_write_is_stalled() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let speed = |writes: &WriteTimes, ms: u64| {
            DiskSpeed::classify(
                writes,
                at(ms),
                Duration::from_millis(100),
                Duration::from_secs(1),
            )
        };
        let mut writes = WriteTimes::default();
        assert_eq!(speed(&writes, 0), DiskSpeed::Prompt);

        // Two slow writes may be chance, but a third one in progress is not.
        for (from, to) in [(0, 100), (100, 200)] {
            writes.begin(at(from));
            writes.end(at(to));
            assert_eq!(speed(&writes, to), DiskSpeed::Prompt);
        }

        writes.begin(at(300));
        assert_eq!(speed(&writes, 399), DiskSpeed::Prompt);
        assert_eq!(speed(&writes, 400), DiskSpeed::Slow);
        assert_eq!(speed(&writes, 1_299), DiskSpeed::Slow);
        assert_eq!(speed(&writes, 1_300), DiskSpeed::Stalled);
        writes.end(at(1_400));
        assert_eq!(speed(&writes, 1_400), DiskSpeed::Slow);

        // Slow writes expire after a while,
        assert_eq!(speed(&writes, 30_100), DiskSpeed::Slow);
        assert_eq!(speed(&writes, 30_201), DiskSpeed::Prompt);

        // or once enough fast writes have followed.
        for ms in 2_000..2_006 {
            assert_eq!(speed(&writes, ms), DiskSpeed::Slow);
            writes.begin(at(ms));
            writes.end(at(ms + 1));
        }
        assert_eq!(speed(&writes, 2_006), DiskSpeed::Prompt);
    }
}
