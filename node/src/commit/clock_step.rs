//! Detects large steps of the wall clock by comparing it with a clock that cannot step.
//!
//! Comparing clocks between nodes does not help when one bad time server moves them all. Ledger
//! time never goes back, so a single entry stamped a year ahead would make a year of timestamps
//! wrong.

use std::time::Duration;

use candor_ledger::time::Micros;
use tokio::time::Instant;

use crate::env::Env;

/// The baseline is renewed this often, so that drift never adds up to a step.
const BASELINE_LIFETIME: Duration = Duration::from_hours(1);

/// A simultaneous reading of all of a node's clocks.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// See [`Env::monotonic`].
    pub monotonic: Instant,
    /// See [`Env::uptime`].
    pub uptime: Option<Duration>,
    /// See [`Env::system_wall`].
    pub wall: Micros,
}

impl Reading {
    /// Reads the clocks.
    pub fn now(env: &impl Env) -> Self {
        Self {
            uptime: env.uptime(),
            monotonic: env.monotonic(),
            wall: env.system_wall(),
        }
    }

    /// Returns the time since `earlier`, by uptime if known, because that includes a suspension.
    fn since(&self, earlier: &Self) -> Duration {
        match (self.uptime, earlier.uptime) {
            (Some(now), Some(then)) => now.saturating_sub(then),
            _ => self.monotonic.saturating_duration_since(earlier.monotonic),
        }
    }
}

/// Detects steps relative to the last trusted reading.
#[derive(Debug)]
pub struct StepGuard {
    baseline: Reading,
    limit: Duration,
}

impl StepGuard {
    /// Creates a guard that trusts `baseline`.
    pub fn new(baseline: Reading, limit: Duration) -> Self {
        Self { baseline, limit }
    }

    /// Returns the step in milliseconds if it exceeds the limit. `ledger_time` is `None` before
    /// genesis.
    ///
    /// A step that lands near the ledger's time is accepted: the cluster is at that time already.
    pub fn check(&mut self, now: Reading, ledger_time: Option<Micros>) -> Option<i64> {
        let step = self.step_ms(now);
        let is_harmless = ledger_time
            .is_none_or(|time| Duration::from_micros(time.0.abs_diff(now.wall.0)) <= self.limit);
        if step.is_some() && !is_harmless {
            return step;
        }

        if step.is_some() || now.since(&self.baseline) >= BASELINE_LIFETIME {
            self.baseline = now;
        }
        None
    }

    /// Trusts the current reading, and returns the step that this accepts.
    pub fn accept(&mut self, now: Reading) -> Option<i64> {
        let step = self.step_ms(now);
        self.baseline = now;
        step
    }

    /// Returns how far the wall clock has stepped since the baseline; `None` within the limit.
    fn step_ms(&self, now: Reading) -> Option<i64> {
        let elapsed = i128::try_from(now.since(&self.baseline).as_micros()).unwrap_or(i128::MAX);
        let moved = i128::from(now.wall.0) - i128::from(self.baseline.wall.0);
        let step_ms = moved.saturating_sub(elapsed) / 1_000;
        let is_large = step_ms.unsigned_abs() > self.limit.as_millis();
        is_large.then(|| i64::try_from(step_ms).unwrap_or(i64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u64 = 365 * 86_400;
    const START: u64 = 1_700_000_000;

    fn wall(seconds: u64) -> Micros {
        Micros((START + seconds) * 1_000_000)
    }

    /// Returns a guard, and a function that builds a reading from seconds of uptime and of wall
    /// clock.
    fn started() -> (StepGuard, impl Fn(u64, u64) -> Reading) {
        let monotonic = Instant::now();
        let read = move |uptime, seconds| Reading {
            monotonic,
            uptime: Some(Duration::from_secs(uptime)),
            wall: wall(seconds),
        };
        (StepGuard::new(read(0, 0), Duration::from_mins(1)), read)
    }

    #[test]
    fn a_large_step_is_reported_until_it_is_undone_or_accepted() {
        let (mut guard, read) = started();
        let step = i64::try_from(YEAR * 1_000).ok();
        assert_eq!(guard.check(read(5, 5 + YEAR), Some(wall(4))), step);
        assert_eq!(guard.check(read(9_000, 9_000 + YEAR), Some(wall(4))), step);
        assert_eq!(guard.check(read(9_001, 9_001), Some(wall(4))), None);
        assert_eq!(guard.accept(read(9_002, 9_002 + YEAR)), step);
        assert_eq!(guard.check(read(9_003, 9_003 + YEAR), Some(wall(4))), None);
        assert!(guard.check(read(9_004, 9_004), Some(wall(YEAR))) < Some(0));
    }

    #[test]
    fn small_steps_add_up_within_an_hour_but_drift_does_not() {
        let (mut guard, read) = started();
        assert_eq!(guard.check(read(1, 51), Some(wall(0))), None);
        assert_eq!(guard.check(read(2, 102), Some(wall(0))), Some(100_000));
        let (mut guard, read) = started();
        for hour in 1..100 {
            assert_eq!(
                guard.check(read(hour * 3_600, hour * 3_602), Some(wall(0))),
                None
            );
        }
    }

    #[test]
    fn a_step_to_the_time_of_the_ledger_needs_no_operator() {
        let (mut guard, read) = started();
        assert_eq!(guard.check(read(1, YEAR), Some(wall(YEAR - 30))), None);
        assert_eq!(guard.check(read(100, YEAR + 99), Some(wall(0))), None);
    }
}
