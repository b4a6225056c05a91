//! Remembers how far the peers had applied the log a short while ago.
//!
//! Under load a follower is always some entries behind, and no number of them is too many. So lag is
//! measured in time.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The time that a node gets to apply what a peer has applied.
const LAG_MAX: Duration = Duration::from_secs(10);

/// The highest index that any peer had applied, at each time.
#[derive(Debug, Default)]
pub(super) struct PeerProgress(VecDeque<(Instant, u64)>);

impl PeerProgress {
    pub(super) fn push(&mut self, index: u64, now: Instant) {
        let is_old = |(time, _): &(Instant, u64)| *time + LAG_MAX <= now;
        let highest = self.0.back().map_or(index, |(_, last)| index.max(*last));

        // After a pause or a partition, as after a start, a node first has to catch up.
        if self.0.back().is_some_and(is_old) {
            self.0.clear();
        }
        self.0.push_back((now, highest));
        while self.0.get(1).is_some_and(is_old) {
            self.0.pop_front();
        }
    }

    /// Returns what a peer had applied [`LAG_MAX`] ago, or else when one first responded.
    pub(super) fn index_due(&self) -> Option<u64> {
        self.0.front().map(|(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_owes_what_its_peers_had_at_its_start_and_then_what_they_had_ten_seconds_ago() {
        let start = Instant::now();
        let mut progress = PeerProgress::default();
        assert_eq!(progress.index_due(), None);

        for second in 0..=30 {
            let now = start + Duration::from_secs(second);
            progress.push(700 + second, now);
            // A peer that is behind itself lowers nothing.
            progress.push(5, now);
            assert_eq!(progress.index_due(), Some(700 + second.saturating_sub(10)));
        }

        progress.push(900, start + Duration::from_mins(1));
        assert_eq!(progress.index_due(), Some(900));
    }
}
