//! Schedules the start and end of each fault.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

use crate::swarm::{Kind, Swarm};

/// The time before the first fault, so that there is data to lose.
const WARM_UP_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Begin(Kind, u32),
    End(Kind, u32),
}

/// Returns the actions with their times, in order. Each kind is scheduled independently, so faults
/// overlap.
pub(super) fn schedule(swarm: &Swarm, rng: &mut Rng) -> Vec<(Duration, Action)> {
    let end = u64::try_from(swarm.length.as_millis()).unwrap_or(u64::MAX);
    let mut actions = Vec::new();
    for kind in &swarm.faults {
        let (interval_ms, duration_ms) = recurrence(*kind);
        let mut start_ms = WARM_UP_MS;
        let mut number = 0;
        loop {
            start_ms += rng.random_range(interval_ms.clone()) / swarm.pace;
            let stop_ms = start_ms + 1 + rng.random_range(duration_ms.clone()) / swarm.pace;
            if stop_ms > end {
                break;
            }

            actions.push((
                Duration::from_millis(start_ms),
                Action::Begin(*kind, number),
            ));
            actions.push((Duration::from_millis(stop_ms), Action::End(*kind, number)));
            number += 1;
            // Faults of one kind never overlap each other.
            start_ms = stop_ms;
        }
    }

    actions.sort_unstable();
    actions
}

/// Returns the interval and duration of a kind of fault, in milliseconds.
fn recurrence(kind: Kind) -> (Range<u64>, Range<u64>) {
    match kind {
        Kind::Calls => (3_000..9_000, 1_000..8_000),
        Kind::Clock => (2_000..8_000, 1_000..10_000),
        Kind::ClockFar => (4_000..12_000, 1_000..8_000),
        Kind::ClockRate => (3_000..9_000, 2_000..12_000),
        Kind::Corrupt => (500..2_000, 1..2),
        Kind::Cut => (5_000..12_000, 500..6_000),
        Kind::Full => (4_000..12_000, 1_000..5_000),
        Kind::HandOver => (2_000..8_000, 500..1_500),
        Kind::Hold => (3_000..9_000, 500..6_000),
        Kind::Key => (4_000..12_000, 2_000..12_000),
        Kind::Kill => (2_000..7_000, 100..5_000),
        Kind::Member => (1_000..6_000, 3_000..12_000),
        Kind::OneWay => (5_000..12_000, 500..5_000),
        Kind::Partial => (1_000..3_000, 15_000..16_000),
        Kind::Power => (1_000..6_000, 100..4_000),
        Kind::PowerAll => (3_000..12_000, 100..2_000),
        Kind::Rot => (3_000..12_000, 100..3_000),
        Kind::Slow => (4_000..12_000, 1_000..6_000),
        Kind::Sync => (5_000..12_000, 1_000..2_000),
        Kind::Wipe => (3_000..12_000, 2_000..8_000),
    }
}
