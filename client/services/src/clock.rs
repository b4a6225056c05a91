//! The local clock.

use std::time::SystemTime;

use candor_ledger::time::Micros;

/// Returns the local time.
pub(crate) fn now() -> Micros {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
}
