//! The local clock, and the check of ledger time against it.
//!
//! Ledger time never decreases. After the nodes' clocks were ahead, it stands still until real time
//! catches up, and meanwhile nothing seems to grow older.

use candor_ledger::time::Micros;
pub(crate) use candor_runtime::now;

/// The lead that differing clocks explain. Nodes and auditors tolerate the same.
const LEAD_MAX_MS: u64 = 60_000;

/// Ledger time is ahead of another clock.
#[derive(Debug, thiserror::Error)]
#[error(
    "ledger time is ahead: a checkpoint was sealed at {sealed}, but {clock} says {time}; check that \
     clock and the nodes' (docs/operate/troubleshooting.md, Clocks)"
)]
pub(crate) struct TimeAhead {
    sealed: Micros,
    clock: &'static str,
    time: Micros,
}

/// Fails if a ledger time is in the future by the local clock.
pub(crate) fn require_past(sealed: Micros) -> Result<(), TimeAhead> {
    require_past_by(sealed, "this machine's clock", now())
}

/// Fails if a ledger time is in the future by a `clock` that shows `time`.
pub(crate) fn require_past_by(
    sealed: Micros,
    clock: &'static str,
    time: Micros,
) -> Result<(), TimeAhead> {
    if sealed > time.plus_millis(LEAD_MAX_MS) {
        return Err(TimeAhead {
            sealed,
            clock,
            time,
        });
    }
    Ok(())
}
