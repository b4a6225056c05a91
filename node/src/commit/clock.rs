//! Decides whether this node's wall clock may timestamp commands.
//!
//! A leader proposes only while a majority (including itself) is within `max_skew` of its clock,
//! and while its wall clock has not moved by more than `max_skew` against its monotonic clock since
//! the last poll. This bounds the effect of one wrong clock on entry times. It proves nothing to
//! outsiders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::checkpoint::majority;
use candor_ledger::time::Micros;
use tokio::time::Instant;

/// The interval at which peers are polled for their clocks.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which a sample expires. Five consecutive polls may be lost.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(6);

/// The result of comparing this node's clock with its peers' clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockVerdict {
    /// The cluster has one member, so there is nothing to compare with. `cluster status` reports
    /// this.
    Alone,
    /// A majority agrees with this node's clock.
    Sure,
    /// No majority agrees. Proposals are refused with `clock_unsure`.
    Unsure,
}

/// The status of this node's wall clock. The proposer checks it before timestamping a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockView {
    /// The verdict from the peers' latest samples.
    pub verdict: ClockVerdict,
    /// Each peer's clock minus this node's clock, in milliseconds, from the latest sample.
    pub offsets_ms: BTreeMap<u64, i64>,
    /// The other members that have not responded for the lifetime of a sample.
    pub silent: Vec<u64>,
    /// Fewer than a majority respond, so nothing can be committed regardless of clocks.
    pub lacks_majority: bool,
    /// A wall clock step that no operator has accepted, in milliseconds.
    pub step_ms: Option<i64>,
    /// This node's monotonic and wall clocks at the last poll.
    last_poll: Option<(Instant, Micros)>,
    max_skew: Duration,
}

impl ClockView {
    /// Returns the view before the first poll.
    pub fn unsure() -> Self {
        Self {
            verdict: ClockVerdict::Unsure,
            offsets_ms: BTreeMap::new(),
            silent: Vec::new(),
            lacks_majority: false,
            step_ms: None,
            last_poll: None,
            max_skew: Duration::ZERO,
        }
    }

    /// Adds the result of the check for a large wall clock step.
    #[must_use]
    pub fn with_step(self, step_ms: Option<i64>) -> Self {
        let verdict = if step_ms.is_some() {
            ClockVerdict::Unsure
        } else {
            self.verdict
        };
        Self {
            verdict,
            step_ms,
            ..self
        }
    }

    /// Returns whether the wall clock reading `wall` may timestamp a command.
    pub(crate) fn may_stamp(&self, now: Instant, wall: Micros) -> bool {
        match self.verdict {
            ClockVerdict::Alone | ClockVerdict::Sure => !self.jumped(now, wall),
            ClockVerdict::Unsure => false,
        }
    }

    /// Returns whether the clock has stepped, or a majority has responded and disagrees with it.
    /// Until then there is no evidence against the clock; a new leader polls again.
    pub(crate) fn is_refuted(&self) -> bool {
        let has_samples = !self.lacks_majority && !self.offsets_ms.is_empty();
        self.step_ms.is_some() || (has_samples && self.verdict == ClockVerdict::Unsure)
    }

    /// Returns whether the wall clock has moved against the monotonic clock since the last poll.
    fn jumped(&self, now: Instant, wall: Micros) -> bool {
        self.last_poll.is_none_or(|(then, wall_then)| {
            let expected = u64::try_from(now.saturating_duration_since(then).as_micros())
                .unwrap_or(u64::MAX)
                .saturating_add(wall_then.0);
            Duration::from_micros(expected.abs_diff(wall.0)) > self.max_skew
        })
    }
}

/// The latest clock sample of each peer, and this node's clocks at the last poll.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerClocks {
    last_poll: Option<(Instant, Micros)>,
    samples: BTreeMap<u64, ClockSample>,
    /// The time since which each other member has been polled.
    expected: BTreeMap<u64, Instant>,
}

#[derive(Clone, Copy, Debug)]
struct ClockSample {
    at: Instant,
    /// This node's wall clock when the sample was received.
    own: Micros,
    /// The distance between the two clocks, minus the uncertainty of the round trip.
    distance: Duration,
    offset_ms: i64,
}

impl PeerClocks {
    /// Sets the peers that are expected to respond.
    pub(crate) fn set_peers(&mut self, others: &BTreeSet<u64>, now: Instant) {
        self.expected.retain(|peer, _| others.contains(peer));
        for peer in others {
            self.expected.entry(*peer).or_insert(now);
        }
    }

    /// Returns the peers that have been polled for the lifetime of a sample without responding.
    fn silent(&self, now: Instant) -> Vec<u64> {
        let mut silent = Vec::new();
        for (&peer, &polled_since) in &self.expected {
            let silent_since = match self.samples.get(&peer) {
                Some(sample) => sample.at.max(polled_since),
                None => polled_since,
            };
            if now.saturating_duration_since(silent_since) > SAMPLE_LIFETIME {
                silent.push(peer);
            }
        }
        silent
    }

    /// Records this node's monotonic and wall clocks at the start of a poll.
    pub(crate) fn record_poll(&mut self, now: Instant, wall: Micros) {
        self.last_poll = Some((now, wall));
    }

    /// Records a peer's wall clock, which the peer read at some time between `own_sent` and
    /// `own_received` on this node's wall clock.
    pub(crate) fn record_response(
        &mut self,
        peer: u64,
        received: Instant,
        theirs: Micros,
        own_sent: Micros,
        own_received: Micros,
    ) {
        let ahead = theirs.0.saturating_sub(own_received.0);
        let behind = own_sent.0.saturating_sub(theirs.0);
        let middle = own_sent.0.midpoint(own_received.0);
        let offset_ms = i64::try_from(theirs.0.abs_diff(middle) / 1_000).unwrap_or(i64::MAX);

        self.samples.insert(
            peer,
            ClockSample {
                at: received,
                own: own_received,
                distance: Duration::from_micros(ahead.max(behind)),
                offset_ms: if theirs.0 < middle {
                    -offset_ms
                } else {
                    offset_ms
                },
            },
        );
    }

    /// Returns how far this node's wall clock moved against its monotonic clock between a sample
    /// and the last poll. The sample may be wrong by that much.
    fn moved_since(&self, sample: &ClockSample) -> Duration {
        let Some((polled_at, wall)) = self.last_poll else {
            return Duration::MAX;
        };

        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        // The sample may precede or follow the poll, so one of these is zero.
        let before_poll = micros(polled_at.saturating_duration_since(sample.at));
        let after_poll = micros(sample.at.saturating_duration_since(polled_at));
        let expected = sample
            .own
            .0
            .saturating_add_signed(before_poll.saturating_sub(after_poll));
        Duration::from_micros(expected.abs_diff(wall.0))
    }

    /// Compares this node's clock with those of `members` (the voters, including this node).
    pub(crate) fn evaluate(
        &self,
        own: u64,
        members: impl IntoIterator<Item = u64>,
        max_skew: Duration,
        now: Instant,
    ) -> ClockView {
        let is_fresh =
            |sample: &ClockSample| now.saturating_duration_since(sample.at) <= SAMPLE_LIFETIME;
        let agrees = |peer: u64| {
            let sample = self.samples.get(&peer).filter(|sample| is_fresh(sample));
            sample.is_some_and(|sample| {
                sample.distance.saturating_add(self.moved_since(sample)) <= max_skew
            })
        };

        let members: Vec<u64> = members.into_iter().collect();
        let agreeing = members
            .iter()
            .filter(|member| **member == own || agrees(**member));
        let verdict = if members == [own] {
            ClockVerdict::Alone
        } else if !members.is_empty() && agreeing.count() >= majority(members.len()) {
            ClockVerdict::Sure
        } else {
            // A node that knows no members has not caught up, and may become leader before the next
            // poll.
            ClockVerdict::Unsure
        };

        let offsets = self.samples.iter().filter(|(_, sample)| is_fresh(sample));
        let silent = self.silent(now);
        let has_responded = |peer: &u64| self.samples.get(peer).is_some_and(is_fresh);
        let responding = members
            .iter()
            .filter(|member| **member == own || has_responded(member));
        ClockView {
            lacks_majority: !members.is_empty() && responding.count() < majority(members.len()),
            silent,
            step_ms: None,
            verdict,
            offsets_ms: offsets
                .map(|(peer, sample)| (*peer, sample.offset_ms))
                .collect(),
            last_poll: self.last_poll,
            max_skew,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::describe_unreachable;

    const SKEW: Duration = Duration::from_secs(2);
    const WALL: Micros = Micros(1_700_000_000_000_000);

    fn at(wall: Micros, seconds: i64) -> Micros {
        Micros(wall.0.saturating_add_signed(seconds * 1_000_000))
    }

    #[test]
    fn the_clock_is_trusted_only_if_a_majority_is_within_the_skew() {
        let now = Instant::now();
        let mut clocks = PeerClocks::default();
        let verdict = |clocks: &PeerClocks, members: &[u64]| {
            let view = clocks.evaluate(1, members.iter().copied(), SKEW, now);
            (view.verdict, view.may_stamp(now, WALL))
        };
        let is_refuted =
            |clocks: &PeerClocks| clocks.evaluate(1, [1, 2, 3], SKEW, now).is_refuted();
        assert_eq!(verdict(&clocks, &[1, 2, 3]), (ClockVerdict::Unsure, false));
        assert!(!is_refuted(&clocks), "no peer has responded");
        clocks.record_poll(now, WALL);
        clocks.record_response(2, now, at(WALL, 1), WALL, WALL);
        clocks.record_response(3, now, at(WALL, 90), WALL, WALL);
        assert_eq!(verdict(&clocks, &[1, 2, 3]), (ClockVerdict::Sure, true));
        assert!(!is_refuted(&clocks), "one peer agrees");
        clocks.record_response(2, now, at(WALL, -3), WALL, WALL);
        assert_eq!(verdict(&clocks, &[1, 2, 3]), (ClockVerdict::Unsure, false));
        assert!(is_refuted(&clocks));
        assert_eq!(verdict(&clocks, &[1]), (ClockVerdict::Alone, true));
        assert_eq!(verdict(&clocks, &[]), (ClockVerdict::Unsure, false));
        assert_eq!(verdict(&clocks, &[3]), (ClockVerdict::Unsure, false));
        let offsets = clocks.evaluate(1, [1, 2, 3], SKEW, now).offsets_ms;
        assert_eq!(offsets, BTreeMap::from([(2, -3_000), (3, 90_000)]));
    }

    #[test]
    fn a_clock_that_jumped_since_the_last_poll_stamps_nothing() {
        let now = Instant::now();
        let mut clocks = PeerClocks::default();
        clocks.record_poll(now, WALL);
        clocks.record_response(2, now, WALL, WALL, WALL);
        let view = clocks.evaluate(1, [1, 2], SKEW, now);
        let later = now + Duration::from_secs(4);
        assert!(view.may_stamp(later, at(WALL, 4)));
        assert!(!view.may_stamp(later, at(WALL, 9)));
        assert!(!view.may_stamp(later, at(WALL, -9)));
    }

    #[test]
    fn a_sample_from_before_a_jump_no_longer_counts() {
        let now = Instant::now();
        let mut clocks = PeerClocks::default();
        clocks.record_poll(now, WALL);
        clocks.record_response(2, now, WALL, WALL, WALL);

        // Poll again, with no responses.
        let later = now + Duration::from_secs(1);
        for (wall, verdict) in [
            (at(WALL, 1), ClockVerdict::Sure),
            (at(WALL, 1_500), ClockVerdict::Unsure),
            (at(WALL, -1_500), ClockVerdict::Unsure),
        ] {
            clocks.record_poll(later, wall);
            let view = clocks.evaluate(1, [1, 2], SKEW, later);
            assert_eq!(view.verdict, verdict);
            assert_eq!(view.may_stamp(later, wall), verdict == ClockVerdict::Sure);
        }
    }

    #[test]
    fn unreachable_peers_are_listed_and_a_lost_majority_is_reported() {
        let now = Instant::now();
        let mut clocks = PeerClocks::default();
        let others = BTreeSet::from([2, 3]);
        clocks.set_peers(&others, now);
        clocks.record_poll(now, WALL);
        let view = |clocks: &PeerClocks, at| {
            let view = clocks.evaluate(1, [1, 2, 3], SKEW, at);
            (describe_unreachable(&view.silent), view.lacks_majority)
        };
        let nobody = describe_unreachable(&[]);
        assert_eq!(view(&clocks, now), (nobody.clone(), true), "just polled");

        let later = now + Duration::from_secs(7);
        let both = "nodes 2 and 3 are unreachable".to_owned();
        assert_eq!(view(&clocks, later), (both, true));
        clocks.record_response(2, later, at(WALL, 90), WALL, WALL);
        let only_third = "node 3 is unreachable".to_owned();
        assert_eq!(
            view(&clocks, later),
            (only_third, false),
            "a peer with a wrong clock is reachable"
        );

        // A removed member is no longer expected to respond.
        clocks.set_peers(&BTreeSet::from([2]), later);
        assert_eq!(view(&clocks, later), (nobody, false), "node 2 responds");
    }

    #[test]
    fn an_old_sample_expires() {
        let now = Instant::now();
        let mut clocks = PeerClocks::default();
        clocks.record_poll(now, WALL);
        clocks.record_response(2, now, WALL, WALL, WALL);
        let view = clocks.evaluate(1, [1, 2], SKEW, now + Duration::from_secs(7));
        assert_eq!(view.verdict, ClockVerdict::Unsure);
        assert_eq!(view.offsets_ms, BTreeMap::new());
    }
}
