//! The rounds that exports ask the anchor for.
//!
//! Nobody knows the anchor's address, so it polls the leader, which passes requests on. Nothing here
//! is stored or replicated.

use std::time::Duration;

use candor_proto::record_v1::RoundState;
use tokio::time::Instant;

/// An anchor that has not taken a request within this time is not running.
const PICKUP_MAX: Duration = Duration::from_secs(5);

/// Longer than the anchor's default timeout for one party.
const ROUND_MAX: Duration = Duration::from_secs(15);

/// A result answers further requests for so long. A report asks once for each of its cases.
const RESULT_LIFETIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    has_anchor: bool,
    /// The largest size that is asked for, and since when the anchor could have taken it.
    wanted: Option<(u64, Instant)>,
    /// The start of the round in progress.
    started: Option<Instant>,
    last: Option<Finished>,
}

#[derive(Clone, Copy, Debug)]
struct Finished {
    size: u64,
    state: RoundState,
    at: Instant,
}

impl Rounds {
    /// Asks for a round over `size` entries, and returns how far that has come.
    pub(super) fn request(&mut self, size: u64, is_expected: bool, now: Instant) -> RoundState {
        if let Some(last) = self.last
            && size <= last.size
            && now < last.at + RESULT_LIFETIME
        {
            return last.state;
        }
        if !self.has_anchor && !is_expected {
            return RoundState::NoAnchor;
        }

        let (wanted, since) = self.wanted.get_or_insert((size, now));
        *wanted = size.max(*wanted);
        match self.started {
            Some(started) if now >= started + ROUND_MAX => RoundState::Failed,
            None if now >= *since + PICKUP_MAX => RoundState::NoAnchor,
            _ => RoundState::Pending,
        }
    }

    /// Notes a poll of the anchor, which has finished a round over `size` entries unless that is 0.
    pub(super) fn finish(&mut self, size: u64, has_failed: bool, now: Instant) {
        self.has_anchor = true;
        self.started = None;
        self.wanted = match self.wanted {
            Some((wanted, _)) if wanted > size => Some((wanted, now)),
            _ => None,
        };

        if size > 0 {
            let state = if has_failed {
                RoundState::Failed
            } else {
                RoundState::Done
            };
            self.last = Some(Finished {
                size,
                state,
                at: now,
            });
        }
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.wanted.is_some()
    }

    /// Hands the anchor the size of its next round.
    pub(super) fn start(&mut self, now: Instant) -> Option<u64> {
        let (size, _) = self.wanted?;
        self.started = Some(now);
        Some(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use RoundState::{Done, Failed, NoAnchor, Pending};

    #[test]
    fn a_request_ends_with_a_round_that_covers_it_and_never_waits_for_ever() {
        let now = Instant::now();
        let mut rounds = Rounds::default();
        assert_eq!(rounds.request(5, false, now), NoAnchor);
        assert_eq!(rounds.request(5, true, now), Pending);
        assert_eq!(rounds.request(5, true, now + PICKUP_MAX), NoAnchor);

        assert_eq!(rounds.start(now), Some(5));
        assert_eq!(rounds.request(9, true, now + PICKUP_MAX), Pending);
        rounds.finish(5, false, now);
        assert_eq!(rounds.request(5, false, now), Done);
        assert_eq!(rounds.request(9, false, now), Pending);

        assert_eq!(rounds.start(now), Some(9));
        assert_eq!(rounds.request(9, false, now + ROUND_MAX), Failed);
        rounds.finish(9, true, now);
        assert_eq!(rounds.request(9, false, now), Failed);
        assert_eq!(rounds.request(9, false, now + RESULT_LIFETIME), Pending);
    }
}
