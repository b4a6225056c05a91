#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
use proptest::prelude::*;

use super::*;

const AGES: ThinningAges = ThinningAges {
    minute_after_ms: 3_600_000,
    hour_after_ms: 7 * 24 * 3_600_000,
};

/// Every checkpoint ever taken, and those that a node retains.
#[derive(Default)]
struct Log {
    taken: Vec<(u64, Micros, bool)>,
    retained: CheckpointMap,
}

impl Log {
    fn take(&mut self, sealed: Micros, new_keys: bool) {
        if new_keys && let Some((&newest, _)) = self.retained.last() {
            self.retained.get_mut(&newest).unwrap().for_good = true;
            self.taken.last_mut().unwrap().2 = true;
        }

        let size = u64::try_from(self.taken.len()).unwrap() + 1;
        self.taken.push((size, sealed, false));
        let meta = CheckpointMeta {
            crc: 0,
            sealed,
            for_good: false,
        };
        self.retained.insert_mut(size, meta);
    }

    fn thin(&mut self, thinner: &mut Thinner, ages: ThinningAges) -> usize {
        let dropped = thinner.superfluous(&self.retained, ages);
        for size in &dropped {
            self.retained.remove_mut(size);
        }
        dropped.len()
    }

    /// Computes the retained checkpoints independently, from everything ever taken.
    fn expected(&self, ages: ThinningAges) -> Vec<u64> {
        let now = self.taken.last().unwrap().1;
        let stays = |at: usize| {
            let (_, sealed, for_good) = self.taken[at];
            let is_last_of = |slot_us: u64| {
                let next = self.taken.get(at + 1);
                next.is_none_or(|next| next.1.0 / slot_us != sealed.0 / slot_us)
            };
            let young = |after_ms| sealed.plus_millis(after_ms) >= now;
            let hourly = young(ages.hour_after_ms) || is_last_of(HOUR_US);
            let minutely = young(ages.minute_after_ms) || is_last_of(MINUTE_US);
            for_good || (hourly && minutely)
        };
        let at = (0..self.taken.len()).filter(|at| stays(*at));
        at.map(|at| self.taken[at].0).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn retains_recent_checkpoints_the_last_of_each_slot_and_key_rotations(
        gaps in prop::collection::vec((0_u8..100, 0_u64..60_000_000), 1..400),
        short in any::<bool>(),
    ) {
        // Short ages make the two passes overlap, and in the reverse order.
        let ages = if short {
            ThinningAges { minute_after_ms: 2 * 3_600_000, hour_after_ms: 3_600_000 }
        } else {
            AGES
        };
        let mut log = Log::default(); let mut now = Micros(1_700_000_000_000_000);
        let mut thinner = Thinner::default();
        for (kind, gap) in gaps {
            now = Micros(now.0 + match kind {
                0 => 8 * 24 * HOUR_US,
                1..10 => gap * 60,
                10..40 => gap,
                _ => gap / 600,
            });
            log.take(now, kind == 99);
            // The result on a node that has just restarted with this list.
            let after_restart = Thinner::default().superfluous(&log.retained, ages);
            let dropped = thinner.superfluous(&log.retained, ages);
            prop_assert_eq!(&after_restart, &dropped);
            for size in &dropped {
                log.retained.remove_mut(size);
            }
            let retained: Vec<u64> = log.retained.keys().copied().collect();
            prop_assert_eq!(retained, log.expected(ages));
        }
    }
}

#[test]
fn a_backlog_is_thinned_in_bounded_steps_even_across_restarts() {
    let mut log = Log::default();
    let begin = 1_700_000_000_000_000;
    (0..36_000).for_each(|number| log.take(Micros(begin + number * 100_000), false));
    let after_a_month = begin + 30 * 24 * HOUR_US;
    let mut thinner = Thinner::default();
    let mut steps = 0;
    for number in 0.. {
        log.take(Micros(after_a_month + number * 100_000), false);
        if number % 7 == 3 {
            thinner = Thinner::default();
        }
        let dropped = log.thin(&mut thinner, AGES);
        assert!(dropped <= DROPPED_MAX);
        if dropped == 0 {
            break;
        }
        steps += 1;
    }

    assert_eq!(steps, 36);
    let retained: Vec<u64> = log.retained.keys().copied().collect();
    assert_eq!(retained, log.expected(AGES));
    let month_old = retained.iter().filter(|size| **size <= 36_000).count();
    assert_eq!(month_old, 2, "the last of each of two hours");
}

#[test]
fn thinning_does_not_scan_recent_checkpoints() {
    let mut log = Log::default();
    let mut thinner = Thinner::default();
    for number in 0..40_000 {
        log.take(Micros(1_700_000_000_000_000 + number * 100_000), false);
        log.thin(&mut thinner, AGES);
    }

    // 400 seconds of checkpoints are older than an hour, and the cursor is at the first newer one.
    assert_eq!(thinner.minutes, 4_000);
    assert_eq!(
        log.retained.keys().copied().collect::<Vec<_>>(),
        log.expected(AGES)
    );
}
