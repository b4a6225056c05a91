//! Whether this node's wall clock may stamp commands.
//!
//! A leader proposes only while a majority, itself counted, is within `max_skew` of it, and while
//! its wall clock has not moved against its monotonic clock by more than that since it last asked.
//! This bounds what one wrong clock can do to entry times; it proves nothing to outsiders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::checkpoint::majority;
use candor_ledger::time::Micros;
use tokio::time::Instant;

/// How often peers are asked.
pub const ASK_EVERY: Duration = Duration::from_secs(1);
/// An answer older than this says nothing any more: five asks may be lost in a row.
const ANSWER_LIFE: Duration = Duration::from_secs(6);

/// What the peers' answers allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockVerdict {
    /// One member only: there is nobody to ask, and `cluster status` says so.
    Alone,
    /// A majority agrees.
    Sure,
    /// Proposing is refused with `clock_unsure`.
    Unsure,
}

/// What this node knows of its wall clock; the proposer asks it before it stamps a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockView {
    /// By the peers' last answers.
    pub verdict: ClockVerdict,
    /// Each peer's clock minus this node's, as last answered, in milliseconds.
    pub offsets_ms: BTreeMap<u64, i64>,
    /// Other members that have not answered for as long as an answer counts.
    pub silent: Vec<u64>,
    /// So few members answer that clocks are not the matter: nothing can be committed.
    pub lacks_majority: bool,
    /// A step of the wall clock that nobody has accepted, in milliseconds.
    pub step_ms: Option<i64>,
    /// Both own clocks when peers were last asked.
    asked: Option<(Instant, Micros)>,
    max_skew: Duration,
}

impl ClockView {
    /// Before anybody was asked.
    pub fn unsure() -> Self {
        Self {
            verdict: ClockVerdict::Unsure,
            offsets_ms: BTreeMap::new(),
            silent: Vec::new(),
            lacks_majority: false,
            step_ms: None,
            asked: None,
            max_skew: Duration::ZERO,
        }
    }

    /// This view, after the wall clock was checked for a large step.
    #[must_use]
    pub fn with_step(self, step_ms: Option<i64>) -> Self {
        let verdict = step_ms.map_or(self.verdict, |_| ClockVerdict::Unsure);
        Self {
            verdict,
            step_ms,
            ..self
        }
    }

    /// Whether the wall clock, which stands at `wall`, may date a command.
    pub fn may_stamp(&self, now: Instant, wall: Micros) -> bool {
        match self.verdict {
            ClockVerdict::Alone | ClockVerdict::Sure => !self.jumped(now, wall),
            ClockVerdict::Unsure => false,
        }
    }

    /// Whether a majority has answered and does not agree. Before that nothing speaks against this
    /// clock: whoever comes to lead asks anew.
    pub fn is_refuted(&self) -> bool {
        let is_answered = !self.lacks_majority && !self.offsets_ms.is_empty();
        self.step_ms.is_some() || (is_answered && self.verdict == ClockVerdict::Unsure)
    }

    /// Whether the wall clock moved against the monotonic one since peers were last asked.
    fn jumped(&self, now: Instant, wall: Micros) -> bool {
        self.asked.is_none_or(|(then, wall_then)| {
            let expected = u64::try_from(now.saturating_duration_since(then).as_micros())
                .unwrap_or(u64::MAX)
                .saturating_add(wall_then.0);
            Duration::from_micros(expected.abs_diff(wall.0)) > self.max_skew
        })
    }
}

/// The last answers, and the two clocks when they were asked for.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    asked: Option<(Instant, Micros)>,
    answers: BTreeMap<u64, Answer>,
    /// Since when each other member is asked.
    expected: BTreeMap<u64, Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Answer {
    at: Instant,
    /// What our own wall clock showed then.
    own: Micros,
    /// Distance between the clocks, the round trip's uncertainty taken off.
    distance: Duration,
    offset_ms: i64,
}

impl Clocks {
    /// Notes whom the next answers are expected of.
    pub fn expect(&mut self, others: &BTreeSet<u64>, now: Instant) {
        self.expected.retain(|peer, _| others.contains(peer));
        for peer in others {
            self.expected.entry(*peer).or_insert(now);
        }
    }

    /// Who was asked for long enough, and has not answered for as long.
    fn silent(&self, now: Instant) -> Vec<u64> {
        let is_silent = |(peer, asked): (&u64, &Instant)| {
            let heard = self.answers.get(peer).map_or(*asked, |answer| answer.at);
            (now.saturating_duration_since(heard.max(*asked)) > ANSWER_LIFE).then_some(*peer)
        };
        self.expected.iter().filter_map(is_silent).collect()
    }

    /// Notes both own clocks at the moment of asking.
    pub fn asked(&mut self, now: Instant, wall: Micros) {
        self.asked = Some((now, wall));
    }

    /// Notes a peer's wall clock: it was read somewhere between `sent` and `received`, when our own
    /// stood at `own_sent` and `own_received`.
    pub fn answered(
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
        self.answers.insert(
            peer,
            Answer {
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

    /// How far our wall clock moved against the monotonic one between an answer and the last
    /// asking: so much of what the answer said of it is no longer true.
    fn moved_since(&self, answer: &Answer) -> Duration {
        let Some((asked, wall)) = self.asked else {
            return Duration::MAX;
        };
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let before = micros(asked.saturating_duration_since(answer.at));
        let behind = micros(answer.at.saturating_duration_since(asked));
        let expected = answer
            .own
            .0
            .saturating_add_signed(before.saturating_sub(behind));
        Duration::from_micros(expected.abs_diff(wall.0))
    }

    /// Judges this node's clock among `members` (voters, itself included).
    pub fn judge(
        &self,
        own: u64,
        members: impl IntoIterator<Item = u64>,
        max_skew: Duration,
        now: Instant,
    ) -> ClockView {
        let fresh = |answer: &Answer| now.saturating_duration_since(answer.at) <= ANSWER_LIFE;
        let agrees = |peer: u64| {
            let answer = self.answers.get(&peer).filter(|answer| fresh(answer));
            answer.is_some_and(|answer| {
                answer.distance.saturating_add(self.moved_since(answer)) <= max_skew
            })
        };
        let members: Vec<u64> = members.into_iter().collect();
        let agreeing = members.iter().filter(|it| **it == own || agrees(**it));
        let verdict = if members == [own] {
            ClockVerdict::Alone
        } else if !members.is_empty() && agreeing.count() >= majority(members.len()) {
            ClockVerdict::Sure
        } else {
            // Who knows no members has not caught up: it may lead before anybody is asked again.
            ClockVerdict::Unsure
        };
        let offsets = self.answers.iter().filter(|(_, answer)| fresh(answer));
        let silent = self.silent(now);
        let has_answered = |peer: &u64| self.answers.get(peer).is_some_and(fresh);
        let answering = members.iter().filter(|it| **it == own || has_answered(it));
        ClockView {
            lacks_majority: !members.is_empty() && answering.count() < majority(members.len()),
            silent,
            step_ms: None,
            verdict,
            offsets_ms: offsets
                .map(|(peer, answer)| (*peer, answer.offset_ms))
                .collect(),
            asked: self.asked,
            max_skew,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::silence_of;

    const SKEW: Duration = Duration::from_secs(2);
    const WALL: Micros = Micros(1_700_000_000_000_000);

    fn at(wall: Micros, seconds: i64) -> Micros {
        Micros(wall.0.saturating_add_signed(seconds * 1_000_000))
    }

    #[test]
    fn a_majority_within_the_bound_is_sure_and_a_minority_is_not() {
        let now = Instant::now();
        let mut clocks = Clocks::default();
        let verdict = |clocks: &Clocks, members: &[u64]| {
            let view = clocks.judge(1, members.iter().copied(), SKEW, now);
            (view.verdict, view.may_stamp(now, WALL))
        };
        let is_refuted = |clocks: &Clocks| clocks.judge(1, [1, 2, 3], SKEW, now).is_refuted();
        assert_eq!(verdict(&clocks, &[1, 2, 3]), (ClockVerdict::Unsure, false));
        assert!(!is_refuted(&clocks), "nobody has answered");
        clocks.asked(now, WALL);
        clocks.answered(2, now, at(WALL, 1), WALL, WALL);
        clocks.answered(3, now, at(WALL, 90), WALL, WALL);
        assert_eq!(verdict(&clocks, &[1, 2, 3]), (ClockVerdict::Sure, true));
        assert!(!is_refuted(&clocks), "one of them agrees");
        clocks.answered(2, now, at(WALL, -3), WALL, WALL);
        assert_eq!(verdict(&clocks, &[1, 2, 3]), (ClockVerdict::Unsure, false));
        assert!(is_refuted(&clocks));
        assert_eq!(verdict(&clocks, &[1]), (ClockVerdict::Alone, true));
        assert_eq!(verdict(&clocks, &[]), (ClockVerdict::Unsure, false));
        assert_eq!(verdict(&clocks, &[3]), (ClockVerdict::Unsure, false));
        let offsets = clocks.judge(1, [1, 2, 3], SKEW, now).offsets_ms;
        assert_eq!(offsets, BTreeMap::from([(2, -3_000), (3, 90_000)]));
    }

    #[test]
    fn a_clock_that_jumped_since_peers_were_asked_dates_nothing() {
        let now = Instant::now();
        let mut clocks = Clocks::default();
        clocks.asked(now, WALL);
        clocks.answered(2, now, WALL, WALL, WALL);
        let view = clocks.judge(1, [1, 2], SKEW, now);
        let later = now + Duration::from_secs(4);
        assert!(view.may_stamp(later, at(WALL, 4)));
        assert!(!view.may_stamp(later, at(WALL, 9)));
        assert!(!view.may_stamp(later, at(WALL, -9)));
    }

    #[test]
    fn an_answer_from_before_the_clock_jumped_says_nothing_of_it_any_more() {
        let now = Instant::now();
        let mut clocks = Clocks::default();
        clocks.asked(now, WALL);
        clocks.answered(2, now, WALL, WALL, WALL);
        // Asked again, and nobody answers.
        let later = now + Duration::from_secs(1);
        for (wall, verdict) in [
            (at(WALL, 1), ClockVerdict::Sure),
            (at(WALL, 1_500), ClockVerdict::Unsure),
            (at(WALL, -1_500), ClockVerdict::Unsure),
        ] {
            clocks.asked(later, wall);
            let view = clocks.judge(1, [1, 2], SKEW, later);
            assert_eq!(view.verdict, verdict);
            assert_eq!(view.may_stamp(later, wall), verdict == ClockVerdict::Sure);
        }
    }

    #[test]
    fn who_is_silent_is_named_and_only_a_lost_majority_is_one() {
        let now = Instant::now();
        let mut clocks = Clocks::default();
        let others = BTreeSet::from([2, 3]);
        clocks.expect(&others, now);
        clocks.asked(now, WALL);
        let view = |clocks: &Clocks, at| {
            let view = clocks.judge(1, [1, 2, 3], SKEW, at);
            (silence_of(&view.silent), view.lacks_majority)
        };
        let nobody = silence_of(&[]);
        assert_eq!(view(&clocks, now), (nobody.clone(), true), "just asked");
        let later = now + Duration::from_secs(7);
        let both = "nodes 2 and 3 do not answer".to_owned();
        assert_eq!(view(&clocks, later), (both, true));
        clocks.answered(2, later, at(WALL, 90), WALL, WALL);
        let one = "node 3 does not answer".to_owned();
        assert_eq!(view(&clocks, later), (one, false), "a wrong clock answers");
        // Who is no member any more is not waited for.
        clocks.expect(&BTreeSet::from([2]), later);
        assert_eq!(view(&clocks, later), (nobody, false), "node 2 answers");
    }

    #[test]
    fn an_old_answer_says_nothing_any_more() {
        let now = Instant::now();
        let mut clocks = Clocks::default();
        clocks.asked(now, WALL);
        clocks.answered(2, now, WALL, WALL, WALL);
        let view = clocks.judge(1, [1, 2], SKEW, now + Duration::from_secs(7));
        assert_eq!(view.verdict, ClockVerdict::Unsure);
        assert_eq!(view.offsets_ms, BTreeMap::new());
    }
}
