//! The local clock, in the ledger's unit.

use std::time::{SystemTime, UNIX_EPOCH};

use candor_ledger::time::Micros;

pub(crate) fn now() -> Micros {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    Micros(u64::try_from(now.unwrap_or_default().as_micros()).unwrap_or(0))
}
