//! The wall clock, which a server can keep from following a step.
//!
//! Ledger time never goes back, so a clock that is a year ahead for a minute would misdate a year of
//! records. A server therefore goes on counting from before the step until it accepts the new time.

use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use candor_ledger::time::Micros;

use crate::lock::locked;

/// A smaller step is followed at once, as on the nodes of a cluster.
const STEP_MAX: Duration = Duration::from_mins(1);

/// The last reading that is trusted. It is unset in a process that follows every step.
static TRUSTED: OnceLock<Mutex<Reading>> = OnceLock::new();

#[derive(Clone, Copy)]
struct Reading {
    wall: Duration,
    monotonic: Instant,
    /// Unlike the monotonic clock, it counts a suspension. Only Linux has it.
    uptime: Option<Duration>,
}

/// Returns the time, which can step backwards. A time before 1970 reads as zero.
pub fn now() -> Micros {
    let wall = system_time();
    let instead = TRUSTED
        .get()
        .and_then(|trusted| locked(trusted).contradicts(wall));
    Micros(u64::try_from(instead.unwrap_or(wall).as_micros()).unwrap_or(u64::MAX))
}

/// Trusts the system's clock as it is. From now on, [`now`] follows no large step by itself.
pub fn accept_clock() {
    let reading = Reading::now();
    *locked(TRUSTED.get_or_init(|| Mutex::new(reading))) = reading;
}

/// Returns the step since [`accept_clock`] in seconds, if it is large. Otherwise it accepts the clock,
/// so that drift never adds up to a step.
pub fn check_clock() -> Option<i64> {
    let reading = Reading::now();
    let mut trusted = locked(TRUSTED.get()?);
    let Some(expected) = trusted.contradicts(reading.wall) else {
        *trusted = reading;
        return None;
    };
    Some(reading.wall.as_secs().cast_signed() - expected.as_secs().cast_signed())
}

impl Reading {
    fn now() -> Self {
        Self {
            uptime: uptime(),
            monotonic: Instant::now(),
            wall: system_time(),
        }
    }

    /// Returns the time that it should be by now, if `wall` is far from that.
    fn contradicts(&self, wall: Duration) -> Option<Duration> {
        let is_far = |expected: &Duration| expected.abs_diff(wall) > STEP_MAX;
        let expected = Some(self.wall + self.monotonic.elapsed()).filter(is_far)?;

        // Only now is it worth reading a file, to see whether the machine has slept.
        match self.uptime.zip(uptime()) {
            Some((then, now)) => Some(self.wall + now.saturating_sub(then)).filter(is_far),
            None => Some(expected),
        }
    }
}

fn system_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn uptime() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    let seconds = text.split_ascii_whitespace().next()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}
