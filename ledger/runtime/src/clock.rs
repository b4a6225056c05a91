//! The wall clock.

use std::time::SystemTime;

use candor_ledger::time::Micros;

/// Returns the system's time, which can step backwards. A time before 1970 reads as zero.
pub fn now() -> Micros {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
}
